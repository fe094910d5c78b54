"""A topic with one tiered partition, and the ledger of its records."""

import itertools
import os

from confluent_kafka import Producer, TopicPartition

from harness import kafka, nodes, wire
from harness.results import until

MIB = 1 << 20
RECORD_BYTES, BATCH_RECORD_COUNT = 4096, 8
RECORDS_PER_MIB = MIB // RECORD_BYTES
# The special timestamps of ListOffsets.
LATEST, EARLIEST, EARLIEST_LOCAL, LATEST_TIERED = -1, -2, -4, -5
TIERED = {"remote.storage.enable": "true", "local.retention.bytes": MIB}
WITHIN_S = 60


def quick_settings(testbed):
    return {
        "remote.storage.url": f"file://{testbed.path('bucket')}",
        "remote.storage.chunk.bytes": "64KiB",
        "remote.storage.upload.interval.ms": 100,
        "log.retention.check.interval.ms": 100,
    }


def eventually(holds):
    return until(True, holds, WITHIN_S, 0.05)


def segment_bytes(node):
    """Returns the size of all segment files of a node."""
    paths = (
        os.path.join(folder, name)
        for folder, _, names in os.walk(os.path.join(node.data, "partitions"))
        for name in names
    )
    try:
        return sum(os.path.getsize(path) for path in paths if path.endswith(".segment"))
    except FileNotFoundError:
        return segment_bytes(node)


class TieredTopic:
    def __init__(self, broker, config=TIERED, replicas=1, name="t", batch_record_count=BATCH_RECORD_COUNT):
        self.batch_record_count = batch_record_count
        self.broker, self.name, self.numbers = broker, name, itertools.count()
        # The number of the record at each offset, and the numbers of the aborted ones.
        self.records, self.aborted = {}, set()
        self.client = kafka.Client(broker.bootstrap, replicas)
        self.client.create(name, **config)

    def producer(self, **settings):
        producer = Producer(
            {
                **self.client.settings,
                "enable.idempotence": True,
                "batch.num.messages": self.batch_record_count,
                **settings,
            }
        )
        producer.list_topics(self.name, WITHIN_S)
        if "transactional.id" in settings:
            producer.init_transactions(WITHIN_S)
        return producer

    def produce(self, mib, producer=None, **fields):
        """Produces records, and returns their numbers."""

        def note(error, sent):
            assert error is None
            self.records[sent.offset()] = int(sent.value())

        producer = self.producer() if producer is None else producer
        numbers = list(itertools.islice(self.numbers, int(mib * RECORDS_PER_MIB)))
        for number in numbers:
            producer.produce(self.name, str(number).ljust(RECORD_BYTES), key="k", on_delivery=note, **fields)
        assert producer.flush(WITHIN_S) == 0
        return numbers

    def offset(self, timestamp):
        """Returns the result of ListOffsets at the leader."""

        def ask(node):
            with wire.Client(node.bootstrap) as client:
                rows = [{"PartitionIndex": 0, "CurrentLeaderEpoch": -1, "Timestamp": timestamp}]
                response = client.request(
                    "ListOffsets", 9, ReplicaId=-1, Topics=[{"Name": self.name, "Partitions": rows}]
                )
            found.extend(row["Offset"] for row in wire.rows_of(response).values() if not row["ErrorCode"])
            return bool(found)

        found = []
        assert eventually(lambda: any(ask(node) for node in nodes.nodes_of(self.broker) if node.runs())), (
            "no node leads"
        )
        return found[0]

    def wait_until_tiered(self, local_mib=2):
        """Waits until the leader has only the last records."""
        assert eventually(lambda: self.offset(LATEST) - self.offset(EARLIEST_LOCAL) <= local_mib * RECORDS_PER_MIB)

    def delete_before(self, offset):
        """Returns the new start."""
        return kafka.only(self.client.admin.delete_records([TopicPartition(self.name, 0, offset)])).low_watermark

    def expected(self, start=0, isolation="read_committed"):
        hidden = self.aborted if isolation == "read_committed" else ()
        return [
            (offset, number)
            for offset, number in sorted(self.records.items())
            if offset >= start and number not in hidden
        ]

    def read(self, start=0, isolation="read_committed"):
        consumer = self.client.consumer(
            **{"isolation.level": isolation, "auto.offset.reset": "error", "fetch.wait.max.ms": 50}
        )
        try:
            consumer.assign([TopicPartition(self.name, 0, start)])
            return [(message.offset(), int(message.value())) for message in kafka.read_to_end(consumer, 1)[0]]
        finally:
            consumer.close()

    def check(self, start=0):
        """Checks that the topic begins at an offset, and has all later records."""
        assert self.offset(EARLIEST) == start
        assert self.read(start) == self.expected(start)
