"""The producers of compacted topics, and their reader."""

import functools
import time

import confluent_kafka
import confluent_kafka.admin

from harness import ledger, logins

WITHIN_S = 60
# Keys that get new records again and again. Low ones get more of them, so that some latest values become old.
KEYS = 300
BURST_MAX = 40
TOMBSTONE_MS = 1000
# Reads of a partition before a fault that may come from a slow reader counts.
READS_MAX = 10
# Partitions and codec of each topic, and its settings.
COMPACTED = {
    "cleanup.policy": "compact",
    "segment.bytes": "1048576",
    "min.cleanable.dirty.ratio": "0.01",
    "delete.retention.ms": str(TOMBSTONE_MS),
}
TOPICS = {
    "plain": (2, "none", COMPACTED),
    "gzip": (1, "gzip", COMPACTED),
    "lz4": (1, "lz4", COMPACTED),
    "zstd": (1, "zstd", COMPACTED),
    "deleted-too": (1, "snappy", {**COMPACTED, "cleanup.policy": "compact,delete", "retention.bytes": "1500000"}),
}


class Topic:
    """A topic with its producers and the ledgers of its partitions. One producer sends, the other one rests."""

    def __init__(self, name, bootstrap, rng):
        self.name, self.bootstrap, self.rng = name, bootstrap, rng
        partitions, self.codec, self.settings = TOPICS[name]
        self.ledgers = [ledger.Ledger(name, index) for index in range(partitions)]
        # Keys that are written once and deleted once, and the ones of them that are still to be deleted.
        self.once, self.undeleted = 0, [[] for _ in range(partitions)]
        self.is_given_up = False
        self.producer, self.resting = self.connect(), self.connect()

    def connect(self):
        return confluent_kafka.Producer(
            {
                "bootstrap.servers": self.bootstrap,
                "enable.idempotence": True,
                "compression.type": self.codec,
                "linger.ms": 2,
                "queue.buffering.max.messages": 300,
                "batch.num.messages": self.rng.choice((10, 100, 1000)),
                "reconnect.backoff.ms": 10,
                "reconnect.backoff.max.ms": 100,
                "retry.backoff.ms": 10,
                "log_level": 0,
                "error_cb": self.failed,
                **logins.librdkafka(),
            }
        )

    def send(self):
        """Sends some records to one partition. Returns how many there was room for."""
        log = self.rng.choice(self.ledgers)
        count = self.rng.randint(1, BURST_MAX)
        for sent in range(count):
            offset, record = len(log.records), self.draw(log)
            try:
                self.producer.produce(
                    self.name,
                    record.value,
                    record.key,
                    log.index,
                    timestamp=record.timestamp,
                    headers=record.headers,
                    on_delivery=functools.partial(self.delivered, log, offset),
                )
            except BufferError:
                return sent
            log.records.append(record)
        return count

    def draw(self, log):
        """Returns a random record."""
        rng, undeleted, offset = self.rng, self.undeleted[log.index], len(log.records)
        kind, size = rng.random(), int(ledger.VALUE_BYTES_MAX ** rng.random()) - 1
        if kind < 0.1 and undeleted:
            key, size = undeleted.pop(rng.randrange(len(undeleted))), None
        elif kind < 0.2:
            self.once += 1
            key = b"once %d" % self.once
            undeleted.append(key)
        else:
            key = b"key %d" % (KEYS * rng.random() ** 2)
            size = None if kind < 0.3 else size
        # Timestamps are unique, so that tombstones can be told apart, and not in order.
        timestamp = self.epoch_ms + offset * 7919 % 1_000_003
        headers = [("offset", b"%d" % offset), ("none", None)] if offset % 3 == 0 else None
        return ledger.Record(key, rng.randrange(len(ledger.POOL) - ledger.VALUE_BYTES_MAX), size, timestamp, headers)

    # An hour ago. Records are deleted at the age of a week.
    epoch_ms = int(time.time() * 1000) - 3_600_000

    def delivered(self, log, expected, error, message):
        if error is None:
            log.acknowledge(expected, message.offset())
        elif not self.is_given_up:
            log.faults.append(f"record {expected} was refused: {error.name()}")

    def failed(self, error):
        """Notes errors that end a producer. The other ones are broken connections."""
        if error.fatal():
            self.ledgers[0].faults.append(f"the producer of {self.name} ended: {error.str()}")

    def give_up(self):
        """Ends the producer as the end of its process would: records on their way may be in the log or not."""
        self.is_given_up = True
        for _ in range(100):
            # A batch that is about to be sent again can escape one purge.
            self.producer.purge()
            if not self.producer.flush(0.1):
                break
        self.is_given_up = False
        self.producer = self.connect()

    def flush(self):
        """Waits until everything is acknowledged. Then the producers may change places, because the log may have lost
        all records of the resting one.
        """
        left = self.producer.flush(WITHIN_S)
        if left:
            self.ledgers[0].faults.append(f"{left} records were not acknowledged within {WITHIN_S} s")
        self.producer, self.resting = self.rng.sample((self.producer, self.resting), 2)

    def close(self):
        """Ends both producers, which would otherwise keep connecting during later tests."""
        for producer in (self.producer, self.resting):
            producer.purge()
            producer.flush(0)
        self.producer = self.resting = None


def create(bootstrap):
    """Creates the topics."""
    admin = confluent_kafka.admin.AdminClient({"bootstrap.servers": bootstrap, **logins.librdkafka()})
    topics = [
        confluent_kafka.admin.NewTopic(name, partitions, 1, config=settings)
        for name, (partitions, _, settings) in TOPICS.items()
    ]
    for created in admin.create_topics(topics).values():
        created.result(WITHIN_S)


class Reader:
    """A consumer that reads whole partitions."""

    def __init__(self, bootstrap):
        self.consumer = confluent_kafka.Consumer(
            {
                "bootstrap.servers": bootstrap,
                "group.id": "crash",
                "enable.auto.commit": False,
                "auto.offset.reset": "earliest",
                "enable.partition.eof": True,
                "check.crcs": True,
                "fetch.wait.max.ms": 10,
                "log_level": 0,
                **logins.librdkafka(),
            }
        )

    def range(self, log):
        """Returns the first offset of a partition and the one behind its last."""
        return self.consumer.get_watermark_offsets(
            confluent_kafka.TopicPartition(log.topic, log.index), WITHIN_S, cached=False
        )

    def read(self, log):
        """Returns all records of a partition."""
        found = []
        self.consumer.assign([confluent_kafka.TopicPartition(log.topic, log.index, log.start)])
        while True:
            message = self.consumer.poll(WITHIN_S)
            if message is None:
                raise TimeoutError(f"{log.name}: nothing comes after {len(found)} records, and not the end either")
            if message.error() is None:
                found.append(
                    ledger.Read(
                        message.offset(), message.key(), message.value(), message.timestamp()[1], message.headers()
                    )
                )
            elif message.error().code() == confluent_kafka.KafkaError._PARTITION_EOF:
                return found
            else:
                raise RuntimeError(f"{log.name}: {message.error().str()}")

    def check(self, log):
        """Returns the number of records in a partition, and the rule that they break or None."""
        for _ in range(READS_MAX):
            started = time.monotonic()
            log.start = self.range(log)[0]
            found = self.read(log)
            took_s = time.monotonic() - started
            fault = log.check_records(found)
            if fault:
                break
            fault = log.check_state(found)
            # A slow reader may read a value and miss its tombstone, and segments may be deleted while it reads. Nothing
            # is sent now, so both end soon.
            if fault is None or (took_s * 1000 < TOMBSTONE_MS / 2 and self.range(log)[0] == log.start):
                break
        return len(found), fault

    def close(self):
        self.consumer.close()
