"""A gigabyte with aborted transactions goes through a local retention of 16 MiB, and Kafka's tools read it."""

import random
import time

import pytest

from harness import install
from harness.program import execute
from harness.tiered_topic import LATEST, MIB, RECORDS_PER_MIB, TIERED, TieredTopic, eventually, segment_bytes

pytestmark = pytest.mark.full

ROUND_COUNT, SAMPLE_COUNT = 128, 2500


def test_kcat_and_java_read_a_gigabyte_from_any_offset_and_find_it_by_time(testbed, seed):
    chance = random.Random(seed)
    node = testbed.ouzel(settings={"remote.storage.url": f"file://{testbed.path('bucket')}"})
    topic = TieredTopic(node, {**TIERED, "local.retention.bytes": 16 * MIB}, batch_record_count=100)
    producers = [topic.producer(**{"transactional.id": name}) for name in ("one", "two")]

    # A lookup also finds markers, which have the present time.
    first_ms, round_starts = int(time.time() + 1800) * 1000, []
    for number in range(ROUND_COUNT):
        for producer in producers:
            producer.begin_transaction()
        sent = [topic.produce(4, producer, timestamp=first_ms + number) for producer in producers]
        round_starts.append(sent[0][0])
        for producer, numbers in zip(producers, sent):
            if chance.random() < 0.3:
                producer.abort_transaction()
                topic.aborted.update(numbers)
            else:
                producer.commit_transaction()
    topic.wait_until_tiered(local_mib=32)
    assert eventually(lambda: segment_bytes(node) <= 48 * MIB)

    kcat, java = install.need("kcat"), testbed.client("kafka-tools", node)
    for isolation in "read_committed", "read_uncommitted":
        printed = execute(
            kcat, "-b", node.bootstrap, "-Ceq", "-t", "t", "-X", f"isolation.level={isolation}", "-f", "%o "
        )
        assert list(map(int, printed.split())) == [offset for offset, _ in topic.expected(0, isolation)]

        start = chance.randrange(topic.offset(LATEST) // 2)
        found = java.consume("t", 0, start, SAMPLE_COUNT, options=["--isolation-level", isolation])
        assert [(offset, int(value)) for _, _, offset, _, value in found] == topic.expected(start, isolation)[
            :SAMPLE_COUNT
        ]

    for number in chance.sample(range(ROUND_COUNT), 3):
        assert topic.records[java.do_offset("t", 0, first_ms + number)] == round_starts[number]
    start, local, tiered, end = (
        java.do_offset("t", 0, at) for at in ("earliest", "earliest-local", "latest-tiered", "latest")
    )
    assert start == 0 and end - 32 * RECORDS_PER_MIB <= local <= tiered + 1 <= end
