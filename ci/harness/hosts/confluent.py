"""confluent-kafka, which uses librdkafka. Arguments: bootstrap address."""

import contextlib
import functools
import sys
import threading
import time

import confluent_kafka
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import (
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    NewPartitions,
    NewTopic,
    OffsetSpec,
    ResourceType,
)

from harness import logins
from harness.hosts.member import POLL_S, Members, parts_of, place_of
from harness.hosts.records import Digests, record
from harness.hosts.serve import Refused, serve

COMMON = {"bootstrap.servers": sys.argv[1], **logins.librdkafka()}
WAIT_S = 30
# Retries of a commit that was refused for its member epoch.
STALE_RETRIES = 3
# The errors for a commit that follows the member's own JoinGroup: the first if the client has not seen the response
# yet, and the second if it has, but the group is still waiting for its assignment.
REJOINED = (KafkaError.ILLEGAL_GENERATION, KafkaError.REBALANCE_IN_PROGRESS)


def configuration(settings):
    found = {
        **COMMON,
        "group.id": settings.get("group", "in-no-group"),
        "enable.auto.commit": False,
        "auto.offset.reset": "earliest",
        "client.id": settings["name"],
    }
    is_hasty = not settings.get("has_defaults")
    if is_hasty:
        found |= {"fetch.wait.max.ms": 100, "reconnect.backoff.max.ms": 500, "topic.metadata.refresh.interval.ms": 5000}
    if settings.get("protocol") == "consumer":
        found["group.protocol"] = "consumer"
    elif is_hasty:
        # Only for the classic protocol. In the new protocol the broker sets the session timeout.
        found |= {"session.timeout.ms": settings["session_ms"], "heartbeat.interval.ms": 500}
        if settings.get("assignor"):
            found["partition.assignment.strategy"] = {"cooperative": "cooperative-sticky"}.get(
                settings["assignor"], settings["assignor"]
            )
    if settings.get("instance"):
        found["group.instance.id"] = settings["instance"]
    return found


class Verbs(Members):
    @functools.cached_property
    def admin(self):
        return AdminClient(COMMON)

    def do_hello(self):
        return {
            "name": "confluent-kafka",
            "version": f"{confluent_kafka.version()} (librdkafka {confluent_kafka.libversion()[0]})",
            "codecs": ["gzip", "snappy", "lz4", "zstd"],
        }

    def do_create(self, topic, partitions, replicas=1, configs=None):
        new = NewTopic(topic, num_partitions=partitions, replication_factor=replicas, config=configs or {})
        only(self.admin.create_topics([new])).result(WAIT_S)

    def do_delete(self, topic):
        only(self.admin.delete_topics([topic])).result(WAIT_S)

    def do_list(self):
        return sorted(self.admin.list_topics(timeout=WAIT_S).topics)

    def do_describe(self, topic):
        found = only(self.admin.describe_topics(confluent_kafka.TopicCollection([topic]))).result(WAIT_S)
        return {
            "partitions": [
                {"id": p.id, "leader": p.leader.id, "replicas": len(p.replicas), "isr": len(p.isr)}
                for p in found.partitions
            ]
        }

    def do_grow(self, topic, partitions):
        only(self.admin.create_partitions([NewPartitions(topic, partitions)])).result(WAIT_S)

    def do_config_get(self, topic, name):
        entry = only(self.admin.describe_configs([ConfigResource(ResourceType.TOPIC, topic)])).result(WAIT_S)[name]
        # The client returns the source as an int if the response has one.
        return {"value": entry.value, "source": int(entry.source)}

    def do_config_set(self, topic, name, value):
        entry = ConfigEntry(name, value, incremental_operation=AlterConfigOpType.SET)
        resource = ConfigResource(ResourceType.TOPIC, topic, incremental_configs=[entry])
        only(self.admin.incremental_alter_configs([resource])).result(WAIT_S)

    def do_config_replace(self, topic, name, value):
        only(self.admin.alter_configs([ConfigResource(ResourceType.TOPIC, topic, set_config={name: value})])).result(
            WAIT_S
        )

    def do_delete_records(self, topic, partition, before):
        return {
            "low": only(self.admin.delete_records([TopicPartition(topic, partition, before)]))
            .result(WAIT_S)
            .low_watermark
        }

    def do_offset(self, topic, partition, at):
        spec = {"earliest": OffsetSpec.earliest, "latest": OffsetSpec.latest, "max": OffsetSpec.max_timestamp}
        asked = spec[at]() if at in spec else OffsetSpec.for_timestamp(int(at))
        return only(self.admin.list_offsets({TopicPartition(topic, partition): asked})).result(WAIT_S).offset

    def do_cluster(self):
        found = self.admin.describe_cluster().result(WAIT_S)
        return {
            "brokers": len(found.nodes),
            "controller_is_a_broker": found.controller.id in [n.id for n in found.nodes],
            "has_id": bool(found.cluster_id),
        }

    def do_produce(
        self, topic, count, seed, base, partitions, codec="none", profile="full", acks="all", idempotent=False
    ):
        settings = {
            **COMMON,
            "partitioner": "murmur2_random",
            "compression.type": codec,
            "linger.ms": 20,
            "acks": acks,
            "enable.idempotence": idempotent,
            "queue.buffering.max.messages": 1_000_000,
        }
        producer = Producer(settings)
        failures, delivered = [], [0]

        def done(error, message):
            if error:
                failures.append(error)
            else:
                delivered[0] += 1

        for index in range(count):
            key, value, headers, timestamp, partition = record(seed, index, base, partitions, profile)
            extra = {} if partition is None else {"partition": partition}
            producer.produce(
                topic, value=value, key=key, headers=headers, timestamp=timestamp or 0, on_delivery=done, **extra
            )
            if index % 1000 == 0:
                producer.poll(0)
        left = producer.flush(90)
        if failures or left:
            raise Refused(
                failures[0].code() if failures else None, f"{len(failures)} failed, {left} left, {failures[:1]}"
            )
        return {"acked": delivered[0]}

    def do_send(self, topic, partition=None, size=10, timestamp=0):
        producer = Producer({**COMMON, "message.timeout.ms": 8000, "message.max.bytes": 10_000_000})
        responses = []
        extra = {} if partition is None else {"partition": partition}
        producer.produce(
            topic,
            value=b"x" * size,
            timestamp=timestamp,
            on_delivery=lambda *response: responses.append(response),
            **extra,
        )
        producer.flush(20)
        error, message = responses[0]
        if error:
            raise Refused(error.code(), error.str())
        return {"partition": message.partition(), "offset": message.offset()}

    @functools.cached_property
    def producers(self):
        return {}

    def do_transaction_init(self, name, id, codec="none", timeout_ms=60_000, **_):
        producer = Producer(
            {**COMMON, "transactional.id": id, "compression.type": codec, "transaction.timeout.ms": timeout_ms}
        )
        # Without a connection, the library looks for the coordinator again only after 500 ms.
        producer.list_topics(timeout=WAIT_S)
        producer.init_transactions(WAIT_S)
        self.producers[name] = producer

    def do_transaction_begin(self, name):
        self.producers[name].begin_transaction()

    def do_transaction_send(self, name, topic, values):
        errors = []
        for value in values:
            self.producers[name].produce(topic, value, on_delivery=lambda error, _: errors.append(error))
        # Otherwise the library learns the partitions of a new topic only after a second.
        self.producers[name].list_topics(topic, WAIT_S)
        self.producers[name].flush(WAIT_S)
        if errors != [None] * len(values):
            raise Refused(None, f"the deliveries are {errors}")

    def do_transaction_offset(self, name, group, input, offset):
        consumer = Consumer({**COMMON, "group.id": group})
        self.producers[name].send_offsets_to_transaction(
            [TopicPartition(input, 0, offset)], consumer.consumer_group_metadata(), WAIT_S
        )
        consumer.close()

    def do_transaction_commit(self, name):
        self.producers[name].commit_transaction(WAIT_S)

    def do_transaction_abort(self, name):
        self.producers[name].abort_transaction(WAIT_S)

    def do_transaction_close(self, name):
        del self.producers[name]

    def do_stable_offset(self, group, input):
        """Returns the group's offset of partition 0, once no transaction has a pending one."""
        with contextlib.closing(Consumer({**COMMON, "group.id": group})) as consumer:
            return consumer.committed([TopicPartition(input, 0)], WAIT_S)[0].offset

    def do_values(self, topic, isolation, last):
        """Without `last`, reads up to the end of the partition."""
        settings = {"isolation.level": isolation, "enable.partition.eof": last is None, "fetch.wait.max.ms": 100}
        with contextlib.closing(self.consumer(settings)) as consumer:
            consumer.assign([TopicPartition(topic, 0, 0)])
            found = []
            while not found or found[-1][1] != last:
                message = consumer.poll(WAIT_S)
                if message is None:
                    raise Refused(None, f"the last value does not follow {found[-1:]}")
                if message.error() and message.error().code() == KafkaError._PARTITION_EOF:
                    break
                if message.error():
                    raise KafkaException(message.error())
                found.append([message.offset(), message.value().decode()])
            return found

    def do_send_as(self, login, topic, value):
        outcomes = []
        # The library would repeat a failed login until its record expires, so the first error ends the wait.
        producer = Producer({**secured(login), "enable.idempotence": True, "error_cb": outcomes.append})
        producer.produce(topic, value.encode(), on_delivery=lambda error, _: outcomes.append(error))
        while not outcomes:
            producer.poll(POLL_S)
        producer.purge()
        producer.close()
        if outcomes[0]:
            raise KafkaException(outcomes[0])

    def do_read_as(self, login, topic, group):
        consumer = Consumer(
            {**secured(login), "group.id": group, "auto.offset.reset": "earliest", "enable.auto.commit": False}
        )
        consumer.subscribe([topic])
        message = consumer.poll(WAIT_S)
        if message is None or message.error():
            raise KafkaException(message.error() if message else KafkaError(KafkaError._TIMED_OUT))
        consumer.commit(message, asynchronous=False)
        consumer.close()
        return message.value().decode()

    def consumer(self, more=None):
        return Consumer(
            {
                **COMMON,
                "group.id": "never-joined",
                "enable.auto.commit": False,
                "auto.offset.reset": "error",
                "allow.auto.create.topics": False,
                **(more or {}),
            }
        )

    def do_read(self, topic, partitions, dump=None):
        consumer, digests = self.consumer(), Digests(partitions, dump)
        low_high = [consumer.get_watermark_offsets(TopicPartition(topic, p), timeout=WAIT_S) for p in range(partitions)]
        wanted = sum(high - low for low, high in low_high)
        consumer.assign([TopicPartition(topic, p, OFFSET_BEGINNING) for p in range(partitions)])
        got, deadline = 0, time.monotonic() + 90
        while got < wanted and time.monotonic() < deadline:
            for message in consumer.consume(5000, 1.0):
                if message.error():
                    raise KafkaException(message.error())
                digests.add(
                    message.partition(),
                    message.offset(),
                    message.key(),
                    message.value(),
                    message.headers(),
                    message.timestamp()[1],
                )
                got += 1
        consumer.close()
        return digests.result()

    def do_fetch(self, topic, partition, offset):
        """Returns the first record at or after an offset. With `latest` it waits for the next record that another
        client sends.
        """
        consumer = self.consumer()
        consumer.assign([TopicPartition(topic, partition, offset)])
        message = consumer.poll(WAIT_S)
        consumer.close()
        if message is None:
            return None
        if message.error():
            raise KafkaException(message.error())
        kind, timestamp = message.timestamp()
        return {"offset": message.offset(), "time_type": {1: "create", 2: "append"}.get(kind), "timestamp": timestamp}

    def do_stream(self, **settings):
        self.stream = Stream(**settings)

    def do_stream_end(self):
        self.stream.ending.set()
        self.stream.producing.join()
        return self.stream.turns

    def member(self, settings, ledger, closing):
        consumer = Consumer(configuration(settings))

        def generation():
            # librdkafka's own serialised form has a tag of 7 bytes, followed by the generation.
            return int.from_bytes(consumer.consumer_group_metadata()[7:11], "little", signed=True)

        def commit(places, retries=STALE_RETRIES, is_revoking=False):
            offsets = ledger.uncommitted(places)
            if not offsets or "assign" in settings:
                return
            sent = time.monotonic_ns()
            try:
                done = consumer.commit(
                    offsets=[TopicPartition(*parts_of(place), at) for place, at in offsets.items()], asynchronous=False
                )
                for one in done:
                    if one.error:
                        ledger.say("refused", why=str(one.error))
                good = {place_of(one.topic, one.partition) for one in done if not one.error}
                ledger.acked({place: at for place, at in offsets.items() if place in good})
            except KafkaException as error:
                ledger.say("refused", why=str(error))
                if is_revoking and error.args[0].code() in REJOINED:
                    ledger.say("overtaken", at=offsets, sent=sent)
                # The response to a heartbeat with a new epoch is on its way. librdkafka leaves this retry to us.
                if retries and error.args[0].code() == KafkaError.STALE_MEMBER_EPOCH:
                    time.sleep(POLL_S)
                    commit(places, retries - 1, is_revoking)

        def assigned(_, partitions):
            ledger.owns(ledger.owned | {place_of(p.topic, p.partition) for p in partitions}, generation())

        def revoked(_, partitions):
            gone = {place_of(p.topic, p.partition) for p in partitions}
            commit(gone, is_revoking=True)
            ledger.owns(ledger.owned - gone)

        def lost(_, partitions):
            ledger.owns(ledger.owned - {place_of(p.topic, p.partition) for p in partitions})

        if "assign" in settings:
            consumer.assign([TopicPartition(*parts_of(place), at) for place, at in settings["assign"].items()])
            ledger.owns(settings["assign"])
        else:
            consumer.subscribe(
                [settings["pattern"]] if "pattern" in settings else settings["topics"],
                on_assign=assigned,
                on_revoke=revoked,
                on_lost=lost,
            )
        committed_at = time.monotonic()
        while not closing.is_set():
            wait_s = POLL_S
            for _ in range(500):
                # One record at a time, so that a rebalance happens between two records and never within the result of a
                # call.
                message = consumer.poll(wait_s)
                if message is None:
                    break
                if message.error():
                    ledger.say("refused", why=str(message.error()))
                    break
                ledger.record(message.topic(), message.partition(), message.offset())
                wait_s = 0
            ledger.flush()
            if time.monotonic() - committed_at >= settings["commit_ms"] / 1000:
                commit(ledger.owned)
                committed_at = time.monotonic()
        # close() can leave the group before `revoked` runs. The broker would refuse the commit of that callback.
        commit(ledger.owned)
        ledger.say("closing")
        consumer.close()
        if ledger.owned:
            ledger.owns([])


class Stream:
    """The producer and the consumer of ci/tests/cluster. stream_ledger.py describes their ledger."""

    def __init__(self, topic, partitions, turn_ms, ledger, timeout_ms, producer=(), consumer=(), has_defaults=False):
        self.topic, self.partitions, self.turn_s, self.ledger = (
            topic,
            range(partitions),
            turn_ms / 1000,
            open(ledger, "ab", buffering=0),
        )
        self.turns, self.ending = 0, threading.Event()
        # A successful connection does not reset this back-off. It would grow to 10 s over the rounds.
        hasty = {} if has_defaults else {"reconnect.backoff.max.ms": 500}
        common = {**COMMON, **hasty}
        early = {"socket.timeout.ms": timeout_ms} if timeout_ms else {}
        self.producer = Producer({**common, **early, "enable.idempotence": True, **dict(producer)})
        self.consumer = Consumer(
            {
                **common,
                "group.id": "never-joined",
                "enable.auto.commit": False,
                "auto.offset.reset": "error",
                **dict(consumer),
            }
        )
        self.producing = threading.Thread(target=self.produce, daemon=True)
        self.producing.start()
        threading.Thread(target=self.consume, daemon=True).start()

    def produce(self):
        while not self.ending.is_set():
            for partition in self.partitions:
                self.producer.produce(
                    self.topic,
                    b"%d" % self.turns,
                    partition=partition,
                    on_delivery=functools.partial(self.note, "acked"),
                )
            self.turns += 1
            due = time.monotonic() + self.turn_s
            while (left_s := due - time.monotonic()) > 0.001:
                self.producer.poll(left_s)
        self.producer.flush()

    def consume(self):
        self.consumer.assign([TopicPartition(self.topic, partition, 0) for partition in self.partitions])
        while True:
            if (message := self.consumer.poll(1)) is not None:
                self.note("read", message.error(), message)

    def note(self, event, error, message):
        offset = -1 if message.offset() is None else message.offset()
        line = (
            f"failed {error}"
            if error
            else f"{event} {message.partition()} {int(message.value())} {offset} {time.monotonic_ns()}"
        )
        self.ledger.write(f"{line}\n".encode())


def secured(fields):
    """Returns the settings for the fields of a login."""
    login = logins.Login(**fields)
    bearer = {"oauth_cb": lambda _: (login.bearer_token(), time.time() + 600)} if login.bearer else {}
    return {**COMMON, **login.librdkafka(), **bearer}


def only(futures):
    [(_, future)] = futures.items()
    return future


def refusal(error):
    if isinstance(error, KafkaException) and error.args and isinstance(error.args[0], KafkaError):
        return error.args[0].code()
    return None


serve(Verbs(), refusal)
