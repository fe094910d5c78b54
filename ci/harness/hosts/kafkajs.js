// kafkajs. Arguments: bootstrap address.
// Reads one JSON object per line from stdin and prints one response per line, as serve.py does. The records are those
// of records.py.
'use strict'

const { createHash } = require('crypto')
const fs = require('fs')
const readline = require('readline')
const { setTimeout: sleep } = require('timers/promises')
const { Kafka, CompressionTypes, CompressionCodecs, ConfigResourceTypes, Partitioners, logLevel } = require('kafkajs')
const Cluster = require('kafkajs/src/cluster')
const { createLogger } = require('kafkajs/src/loggers')
const defaultSocketFactory = require('kafkajs/src/network/socketFactory')
const snappy = require('kafkajs-snappy')
const lz4 = require('lz4-napi')
const { ZstdCodec } = require('zstd-codec')

// Codecs that kafkajs lacks, added as its documentation says.
CompressionCodecs[CompressionTypes.Snappy] = snappy
CompressionCodecs[CompressionTypes.LZ4] = () => ({
  compress: async encoder => lz4.compressFrameSync(encoder.buffer),
  decompress: async buffer => lz4.decompressFrameSync(buffer),
})
const zstdReady = new Promise(resolve => ZstdCodec.run(zstd => resolve({ simple: new zstd.Simple(), streaming: new zstd.Streaming() })))
CompressionCodecs[CompressionTypes.ZSTD] = () => ({
  compress: async encoder => Buffer.from((await zstdReady).simple.compress(encoder.buffer)),
  // Java and librdkafka leave the size out of the frame. Only the streaming interface accepts such frames.
  decompress: async buffer => Buffer.from((await zstdReady).streaming.decompress(buffer)),
})
const CODECS = { none: 0, gzip: 1, snappy: 2, lz4: 3, zstd: 4 }

const brokers = process.argv[2].split(',')
const onStderr = () => ({ namespace, level, log }) => process.stderr.write(JSON.stringify({ namespace, level, ...log }) + '\n')
const common = { brokers, logLevel: logLevel.INFO, logCreator: onStderr, retry: { retries: 4 } }
const kafka = new Kafka({ clientId: 'clients', ...common })
const admin = kafka.admin()

const PATTERN = Buffer.alloc(256 + 60000)
for (let i = 0; i < PATTERN.length; i++) PATTERN[i] = 7 * i

function made(seed, index, base, partitions, profile) {
  let x = (Math.imul(index, 2654435761) + Math.imul(seed, 40503)) >>> 0
  x = (x ^ (x >>> 15)) >>> 0
  if (profile === 'text') return { key: `key-${x % 1000}`, value: `value-${index}-${x}` }
  const message = { key: Buffer.from(`key-${x % 1000}`), timestamp: String(base + index - (index % 7 === 0 ? 50 : 0)) }
  if (index % 10 === 3) {
    message.key = null
    message.partition = index % partitions
  } else if (index % 10 === 7) {
    message.key = Buffer.alloc(0)
  }
  const length = index % 5000 === 4999 ? 60000 : (x % 200) + 1
  message.value = PATTERN.subarray(x & 255, (x & 255) + length)
  if (index % 16 === 6) message.value = null
  else if (index % 16 === 12) message.value = Buffer.alloc(0)
  message.headers = [
    {},
    { a: String(x) },
    { a: ['1', '2'], b: Buffer.alloc(0) },
    { größe: x.toString(16) },
  ][index % 4]
  return message
}

const spelled = data => (data === null || data === undefined ? '-' : Buffer.from(data).toString('hex'))

class Digest {
  constructor(dump) {
    this.count = 0
    this.content = createHash('sha256')
    this.times = createHash('sha256')
    this.dump = dump ? fs.openSync(dump, 'w') : null
  }

  add({ offset, key, value, headers, timestamp }) {
    const pairs = Object.keys(headers || {}).flatMap(name =>
      [headers[name]].flat().map(data => `${Buffer.from(name).toString('hex')}:${spelled(data)}`))
    const line = `${offset} ${spelled(key)} ${spelled(value)} ${pairs.join(';')}\n`
    this.count++
    this.content.update(line)
    this.times.update(`${offset} ${timestamp}\n`)
    if (this.dump !== null) fs.writeSync(this.dump, `${timestamp} ${line}`)
  }

  result() {
    if (this.dump !== null) fs.closeSync(this.dump)
    return { count: this.count, content: this.content.digest('hex'), times: this.times.digest('hex') }
  }
}

class Unsupported extends Error {}

// kafkajs has no consumer without a group. This uses its internal cluster as its consumer does, but without a group.
async function withCluster(work) {
  const cluster = new Cluster({
    logger: createLogger({ level: logLevel.INFO, logCreator: onStderr }), retry: common.retry, offsets: new Map(),
    socketFactory: defaultSocketFactory(), brokers, clientId: 'clients', connectionTimeout: 5000,
    requestTimeout: 30000, enforceRequestTimeout: true, metadataMaxAge: 300000, allowAutoTopicCreation: false,
    maxInFlightRequests: null, isolationLevel: 0,
  })
  await cluster.connect()
  try {
    return await work(cluster)
  } finally {
    await cluster.disconnect()
  }
}

async function fetchFrom(cluster, topic, partition, offset) {
  const [nodeId] = Object.keys(cluster.findLeaderForPartitions(topic, [partition]))
  const broker = await cluster.findBroker({ nodeId })
  const { responses } = await broker.fetch({
    replicaId: -1, isolationLevel: 0, maxWaitTime: 1000, minBytes: 1, maxBytes: 10485760,
    topics: [{ topic, partitions: [{ partition, fetchOffset: String(offset), maxBytes: 10485760 }] }],
  })
  // A batch may begin before the requested offset.
  return responses[0].partitions[0].messages.filter(m => BigInt(m.offset) >= BigInt(offset))
}

// Returns a client with the fields of a login (logins.py).
function secured({ ca, user, password, mechanism, bearer, certificate, key }) {
  const read = path => (path ? fs.readFileSync(path, 'utf8') : undefined)
  const oauthBearerProvider = async () => ({ value: read(bearer).trim() })
  const sasl = mechanism ? { mechanism: mechanism.toLowerCase(), username: user, password, oauthBearerProvider } : undefined
  return new Kafka({ ...common, ssl: { ca: read(ca), cert: read(certificate), key: read(key) }, sasl })
}

const transactional = new Map()

// Returns a verb that works with the transactional producer that a command names.
const ofProducer = work => async command => {
  await work(transactional.get(command.name), command)
  return null
}

const verbs = {
  send_as: async ({ login, topic, value }) => {
    const producer = secured(login).producer({ idempotent: true })
    await producer.connect()
    await producer.send({ topic, messages: [{ value }] })
    await producer.disconnect()
    return null
  },

  read_as: async ({ login, topic, group }) => {
    const consumer = secured(login).consumer({ groupId: group, maxWaitTimeInMs: 100 })
    await consumer.connect()
    await consumer.subscribe({ topic, fromBeginning: true })
    const message = await new Promise((resolve, reject) => {
      consumer.run({ autoCommit: false, eachMessage: async ({ message }) => resolve(message) }).catch(reject)
    })
    await consumer.commitOffsets([{ topic, partition: 0, offset: String(BigInt(message.offset) + 1n) }])
    await consumer.disconnect()
    return message.value.toString()
  },

  start: async settings => inBackground(start(settings), settings.name),
  close: async ({ name }) => inBackground(close(name), name),
  stream: async settings => { endStream = await stream(settings); return null },
  stream_end: () => endStream(),
  hello: async () => ({ name: 'kafkajs', version: require('kafkajs/package.json').version, codecs: ['gzip', 'snappy', 'lz4', 'zstd'] }),

  create: async ({ topic, partitions, replicas = 1, configs = {} }) => {
    const configEntries = Object.entries(configs).map(([name, value]) => ({ name, value }))
    const made = await admin.createTopics({ topics: [{ topic, numPartitions: partitions, replicationFactor: replicas, configEntries }] })
    // For an existing topic kafkajs returns false and no error.
    if (!made) throw Object.assign(new Error('topic exists'), { code: 36 })
    return null
  },
  transaction_init: async ({ name, id, codec = 'none', timeout_ms = 60000 }) => {
    const producer = kafka.producer({ transactionalId: id, transactionTimeout: timeout_ms, idempotent: true, maxInFlightRequests: 1 })
    await producer.connect()
    // kafkajs gets its producer id when the first transaction begins.
    transactional.set(name, { producer, compression: CODECS[codec], transaction: await producer.transaction() })
    return null
  },
  transaction_begin: ofProducer(async named => {
    if (!named.transaction.isActive()) named.transaction = await named.producer.transaction()
  }),
  transaction_send: ofProducer(({ transaction, compression }, { topic, values }) =>
    transaction.send({ topic, compression, messages: values.map(value => ({ value })) })),
  transaction_offset: ofProducer(({ transaction }, { group, input, offset }) =>
    transaction.sendOffsets({ consumerGroupId: group, topics: [{ topic: input, partitions: [{ partition: 0, offset: String(offset) }] }] })),
  transaction_commit: ofProducer(({ transaction }) => transaction.commit()),
  transaction_abort: ofProducer(({ transaction }) => transaction.abort()),
  transaction_close: ofProducer(({ producer }) => producer.disconnect()),
  // Only a consumer in a group hides aborted records.
  values: async ({ topic, isolation, last }) => {
    const consumer = kafka.consumer({ groupId: `${topic}-${isolation}`, readUncommitted: isolation !== 'read_committed', maxWaitTimeInMs: 100 })
    await consumer.connect()
    await consumer.subscribe({ topic, fromBeginning: true })
    const found = []
    await new Promise((resolve, reject) => {
      setTimeout(reject, 30000, new Error('the last value does not arrive'))
      consumer.run({ autoCommit: false, eachMessage: async ({ message }) => {
        found.push([Number(message.offset), String(message.value)])
        if (String(message.value) === last) resolve()
      } }).catch(reject)
    }).finally(() => consumer.disconnect())
    return found
  },
  delete: async ({ topic }) => { await admin.deleteTopics({ topics: [topic] }); return null },
  list: async () => (await admin.listTopics()).sort(),
  describe: async ({ topic }) => {
    const { topics: [found] } = await admin.fetchTopicMetadata({ topics: [topic] })
    return { partitions: found.partitions.sort((a, b) => a.partitionId - b.partitionId)
      .map(p => ({ id: p.partitionId, leader: p.leader, replicas: p.replicas.length, isr: p.isr.length })) }
  },
  cluster: async () => {
    const found = await admin.describeCluster()
    return { brokers: found.brokers.length, controller_is_a_broker: found.brokers.some(b => b.nodeId === found.controller), has_id: !!found.clusterId }
  },
  grow: async ({ topic, partitions }) => {
    await admin.createPartitions({ topicPartitions: [{ topic, count: partitions }] })
    return null
  },
  config_get: async ({ topic, name }) => {
    const { resources: [found] } = await admin.describeConfigs({ includeSynonyms: false,
      resources: [{ type: ConfigResourceTypes.TOPIC, name: topic, configNames: [name] }] })
    const [entry] = found.configEntries
    return { value: entry.configValue, source: entry.configSource }
  },
  config_replace: async ({ topic, name, value }) => {
    await admin.alterConfigs({ resources: [{ type: ConfigResourceTypes.TOPIC, name: topic, configEntries: [{ name, value }] }] })
    return null
  },
  delete_records: async ({ topic, partition, before }) => {
    // kafkajs looks for the leader before it has the metadata. Without this request the first call fails.
    await admin.fetchTopicOffsets(topic)
    await admin.deleteTopicRecords({ topic, partitions: [{ partition, offset: String(before) }] })
    return { low: null }
  },
  offset: async ({ topic, partition, at }) => {
    if (at === 'max') throw new Unsupported('max timestamp')
    if (at === 'earliest' || at === 'latest') {
      const found = (await admin.fetchTopicOffsets(topic)).find(p => p.partition === partition)
      return Number(at === 'earliest' ? found.low : found.high)
    }
    const found = await admin.fetchTopicOffsetsByTimestamp(topic, Number(at))
    return Number(found.find(p => p.partition === partition).offset)
  },
  produce: async ({ topic, count, seed, base, partitions, codec = 'none', profile = 'full', acks = 'all', idempotent = false }) => {
    const producer = kafka.producer({ createPartitioner: Partitioners.DefaultPartitioner, idempotent, maxInFlightRequests: 1 })
    await producer.connect()
    const level = acks === 'all' ? -1 : Number(acks)
    for (let from = 0; from < count; from += 1000) {
      const messages = []
      for (let index = from; index < Math.min(from + 1000, count); index++) messages.push(made(seed, index, base, partitions, profile))
      await producer.send({ topic, acks: level, compression: CODECS[codec], messages })
    }
    await producer.disconnect()
    return { acked: count }
  },
  send: async ({ topic, partition, size = 10, timestamp }) => {
    const producer = kafka.producer({ createPartitioner: Partitioners.DefaultPartitioner, allowAutoTopicCreation: true })
    await producer.connect()
    try {
      const message = { value: 'x'.repeat(size), ...(partition === undefined ? {} : { partition }), ...(timestamp ? { timestamp: String(timestamp) } : {}) }
      const [placed] = await producer.send({ topic, acks: -1, messages: [message] })
      return { partition: placed.partition, offset: Number(placed.baseOffset) }
    } finally {
      await producer.disconnect()
    }
  },
  read: async ({ topic, partitions, dump }) => withCluster(async cluster => {
    await cluster.addTargetTopic(topic)
    const ends = await admin.fetchTopicOffsets(topic)
    const results = []
    for (let partition = 0; partition < partitions; partition++) {
      const digest = new Digest(dump ? `${dump}.${partition}` : null)
      const { high, low } = ends.find(p => p.partition === partition)
      for (let at = BigInt(low); at < BigInt(high);) {
        for (const message of await fetchFrom(cluster, topic, partition, at)) {
          digest.add(message)
          at = BigInt(message.offset) + 1n
        }
      }
      results.push(digest.result())
    }
    return { partitions: results }
  }),
  fetch: async ({ topic, partition, offset }) => withCluster(async cluster => {
    await cluster.addTargetTopic(topic)
    const [found] = await fetchFrom(cluster, topic, partition, offset)
    if (!found) return null
    const appended = found.batchContext && found.batchContext.timestampType === 1
    return { offset: Number(found.offset), time_type: appended ? 'append' : 'create', timestamp: Number(found.timestamp) }
  }),
}

let endStream

// Starts the producers and consumers of ci/tests/cluster. stream_ledger.py describes their ledger. Returns a function
// that ends the producers.
async function stream({ topic, partitions, turn_ms, ledger, timeout_ms }) {
  const file = fs.openSync(ledger, 'a')
  const note = (...words) => fs.writeSync(file, `${words.join(' ')} ${process.hrtime.bigint()}\n`)
  const failed = error => note('failed', error)
  const retry = { initialRetryTime: 100, maxRetryTime: 250, retries: Number.MAX_SAFE_INTEGER }
  const client = new Kafka({ ...common, retry, ...(timeout_ms ? { requestTimeout: timeout_ms } : {}) })
  let turns = 0
  let ending = false
  const clock = setInterval(() => turns++, turn_ms)

  // kafkajs has no queue of records. It keeps their order only if each call waits for the previous one.
  async function produce(partition) {
    const producer = client.producer({ idempotent: true, retry })
    // If ApiVersions times out, kafkajs keeps the connection and never asks again. The producer keeps its id.
    const reconnect = async error => {
      if (error.message !== 'Broker not connected') return
      await producer.disconnect()
      await persist(() => producer.connect())
    }
    await persist(() => producer.connect(), () => producer.disconnect())
    for (let next = 0; !ending || next < turns; await sleep(2 * turn_ms)) {
      const messages = []
      while (next < turns) messages.push({ partition, value: String(next++) })
      if (messages.length === 0) continue
      const [placed] = await persist(() => producer.send({ topic, messages }), reconnect)
      messages.forEach(({ value }, index) => note('acked', partition, value, Number(placed.baseOffset) + index))
    }
  }

  const consume = partition => withCluster(async cluster => {
    await cluster.addTargetTopic(topic)
    for (let at = 0; ;) {
      for (const { value, offset } of await persist(() => fetchFrom(cluster, topic, partition, at), () => cluster.refreshMetadata())) {
        note('read', partition, value, offset)
        at = Number(offset) + 1
      }
    }
  })

  const all = [...Array(partitions).keys()]
  const producing = all.map(partition => produce(partition).catch(failed))
  all.forEach(partition => consume(partition).catch(failed))
  return async () => {
    clearInterval(clock)
    ending = true
    await Promise.all(producing)
    return turns
  }
}

// kafkajs wraps a retriable error once it has used up its own attempts.
const isRetriable = error => error.name === 'KafkaJSNumberOfRetriesExceeded' ? isRetriable(error.cause) : error.retriable

// Repeats a call until it succeeds, or until the broker responds with an error that is not retriable.
async function persist(call, repair = async () => {}) {
  for (;;) {
    try {
      return await call()
    } catch (error) {
      if (codeOf(error) !== null && !isRetriable(error)) throw error
      process.stderr.write(`${error}\n`)
      await sleep(100)
      await repair(error).catch(error => process.stderr.write(`${error}\n`))
    }
  }
}

const members = new Map()

// Starts a member of a group. member.py describes its ledger.
async function start(settings) {
  const kafka = new Kafka({ clientId: settings.name, brokers, logLevel: logLevel.INFO, logCreator: onStderr,
    retry: { initialRetryTime: 100, maxRetryTime: 500, retries: 60 } })
  const consumer = kafka.consumer({ groupId: settings.group, sessionTimeout: settings.session_ms, heartbeatInterval: 500,
    rebalanceTimeout: 10000, maxWaitTimeInMs: 100, metadataMaxAge: 5000 })
  const say = (e, facts = {}) =>
    fs.writeSync(1, JSON.stringify({ m: settings.name, t: Number(process.hrtime.bigint()), e, ...facts }) + '\n')
  members.set(settings.name, { consumer, say })
  const { GROUP_JOIN, REBALANCING, CRASH } = consumer.events
  consumer.on(GROUP_JOIN, ({ payload }) => say('owns', { at: Object.entries(payload.memberAssignment)
    .flatMap(([topic, partitions]) => partitions.map(p => `${topic}/${p}`)).sort() }))
  consumer.on(REBALANCING, () => say('owns', { at: [] }))
  consumer.on(CRASH, ({ payload }) => say('refused', { why: String(payload.error) }))
  await consumer.connect()
  await consumer.subscribe({ topics: settings.topics, fromBeginning: true })
  await consumer.run({
    autoCommit: false,
    eachBatchAutoResolve: false,
    eachBatch: async ({ batch, resolveOffset, isRunning, isStale }) => {
      if (!isRunning() || isStale() || batch.isEmpty()) return
      const place = `${batch.topic}/${batch.partition}`
      const offset = Number(batch.lastOffset()) + 1
      say('read', { at: { [place]: [Number(batch.firstOffset()), offset - 1] } })
      resolveOffset(batch.lastOffset())
      try {
        await consumer.commitOffsets([{ topic: batch.topic, partition: batch.partition, offset: String(offset) }])
        say('acked', { at: { [place]: offset } })
      } catch (error) {
        say('refused', { why: String(error) })
        // kafkajs handles the error itself: it rejoins, or looks for the new coordinator.
        throw error
      }
    },
  })
}

async function close(name) {
  const { consumer, say } = members.get(name)
  // stop() waits until the current batch is processed and committed. Then the member leaves the group.
  await consumer.stop()
  say('owns', { at: [] })
  await consumer.disconnect()
  say('closed')
}

function inBackground(work, name) {
  work.catch(error => members.get(name).say('failed', { why: String(error) }))
  return null
}

// Returns the first of Kafka's error codes in an error or in its causes.
function codeOf(error) {
  for (let at = error, depth = 0; at && depth < 8; depth++, at = at.cause || (at.errors && at.errors[0]) || at.error ||
    (at.partitions && at.partitions[0]) || at.originalError) {
    if (typeof at.code === 'number' && at.code >= 0) return at.code
  }
  return null
}

async function main() {
  let connected
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const command = JSON.parse(line)
    let reply
    try {
      if (!verbs[command.do]) throw new Unsupported(command.do)
      if (!['hello', 'start', 'close', 'send_as', 'read_as'].includes(command.do)) await (connected ??= admin.connect())
      reply = { ok: await verbs[command.do](command) }
    } catch (error) {
      process.stderr.write(`${error.stack}\n`)
      reply = error instanceof Unsupported ? { unsupported: error.message }
        : { error: { code: codeOf(error), text: `${error.name}: ${error.message}` } }
    }
    fs.writeSync(1, JSON.stringify(reply) + '\n')
  }
  process.exit(0)
}

main()
