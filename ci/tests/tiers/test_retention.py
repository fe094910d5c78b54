"""Uploads, retention, deletions and the settings of tiered topics, on one node."""

import json
import os
import time

import pytest
from confluent_kafka import KafkaException

from harness import brokers
from harness.full_disk import fill
from harness.tiered_topic import (
    EARLIEST,
    EARLIEST_LOCAL,
    LATEST,
    LATEST_TIERED,
    MIB,
    RECORDS_PER_MIB,
    TIERED,
    TieredTopic,
    eventually,
    quick_settings,
    segment_bytes,
)


@pytest.fixture
def node(testbed):
    return testbed.ouzel(shards=2, settings=quick_settings(testbed))


def test_an_open_transaction_holds_the_tier_back_and_its_abort_survives_a_kill(node):
    topic = TieredTopic(node)
    stable = len(topic.produce(2))
    producer = topic.producer(**{"transactional.id": "slow"})
    producer.begin_transaction()
    topic.aborted.update(topic.produce(1, producer))
    topic.produce(4)
    assert eventually(lambda: topic.offset(EARLIEST_LOCAL) > RECORDS_PER_MIB)
    assert topic.offset(EARLIEST_LOCAL) <= topic.offset(LATEST_TIERED) + 1 <= stable

    producer.abort_transaction()
    topic.produce(3)
    node.restart()
    topic.wait_until_tiered()
    topic.check()
    assert topic.read(stable + 3, "read_uncommitted") == topic.expected(stable + 3, "read_uncommitted")
    assert eventually(lambda: segment_bytes(node) <= 4 * MIB)


def test_deleted_records_stay_deleted_and_uploads_go_on(node):
    topic = TieredTopic(node)
    end = len(topic.produce(5))
    topic.wait_until_tiered()
    assert topic.delete_before(RECORDS_PER_MIB + 3) == topic.delete_before(1) == RECORDS_PER_MIB + 3
    node.restart()
    topic.check(RECORDS_PER_MIB + 3)
    assert eventually(lambda: 3.5 * MIB < remote_bytes(node) < 4.5 * MIB)

    topic.produce(4 / RECORDS_PER_MIB)
    assert topic.delete_before(end + 2) == end + 2
    topic.produce(4)
    topic.wait_until_tiered()
    topic.check(end + 2)


def test_retention_counts_the_records_in_the_bucket(node):
    topic = TieredTopic(node, {**TIERED, "retention.ms": "1h"})
    topic.produce(4)
    topic.wait_until_tiered()
    # Old records take no younger ones with them.
    topic.produce(4, timestamp=int(time.time() - 7200) * 1000)
    topic.wait_until_tiered()
    topic.client.configure("t", "retention.bytes", str(6 * MIB))
    assert eventually(lambda: topic.offset(EARLIEST) >= 1.5 * RECORDS_PER_MIB)
    assert topic.offset(EARLIEST) <= 2.1 * RECORDS_PER_MIB

    topic.client.configure("t", "retention.ms", "1")
    assert eventually(lambda: topic.offset(EARLIEST) == topic.offset(LATEST))
    assert remote_bytes(node) == 0


def test_a_quiet_partition_leaves_the_disk_after_its_local_retention(node):
    topic = TieredTopic(node, {"remote.storage.enable": "true", "local.retention.ms": 300})
    topic.produce(2 / RECORDS_PER_MIB)
    topic.wait_until_tiered(local_mib=0)
    topic.check()


def test_without_the_bucket_the_disk_keeps_records_up_to_the_total_retention(testbed, node):
    kept, limited = TieredTopic(node), TieredTopic(node, {**TIERED, "retention.bytes": 3 * MIB}, name="limited")
    uploaded = len(kept.produce(3))
    kept.wait_until_tiered()

    os.rename(testbed.path("bucket"), testbed.path("away"))
    kept.produce(4)
    limited.produce(6)
    assert eventually(lambda: limited.offset(EARLIEST) > 2 * RECORDS_PER_MIB)
    assert kept.offset(EARLIEST_LOCAL) <= uploaded

    os.rename(testbed.path("away"), testbed.path("bucket"))
    kept.wait_until_tiered()
    kept.check()


def test_a_tier_is_switched_off_only_on_purpose_and_can_begin_again(node):
    topic = TieredTopic(node)
    topic.produce(4)
    topic.wait_until_tiered()
    for name, value in ("remote.storage.enable", "false"), ("cleanup.policy", "compact"):
        with pytest.raises(KafkaException, match="INVALID_CONFIG.*records in the bucket"):
            topic.client.configure("t", name, value)
    topic.client.configure("t", "remote.log.copy.disable", "true")
    topic.check()

    topic.client.configure("t", "remote.log.delete.on.disable", "true")
    topic.client.configure("t", "remote.storage.enable", "false")
    node.restart()
    start = topic.offset(EARLIEST_LOCAL)
    topic.check(start)

    topic.client.configure("t", "remote.log.copy.disable", "false")
    topic.client.configure("t", "remote.storage.enable", "true")
    topic.produce(3)
    topic.wait_until_tiered()
    topic.check(start)


def test_a_topic_with_chunks_for_backups_keeps_its_records_and_can_become_compacted(node):
    topic = TieredTopic(node, {"segment.bytes": MIB, "local.retention.bytes": MIB})
    topic.produce(4)
    assert eventually(lambda: remote_bytes(node) > 3 * MIB)
    assert topic.offset(EARLIEST_LOCAL) == 0

    topic.client.configure("t", "cleanup.policy", "compact")
    assert eventually(lambda: len(topic.read()) <= 2 * RECORDS_PER_MIB)
    assert remote_bytes(node) == 0


@pytest.mark.slow
def test_a_full_disk_drops_tiered_segments_early(testbed):
    volume = testbed.volume(512 * MIB)
    settings = {**quick_settings(testbed), "remote.storage.chunk.bytes": "1MiB", "journal.bytes.max": "64MiB"}
    node = brokers.Ouzel(testbed.binary, testbed.mkdir("broker"), settings=settings)
    node.data = os.path.join(volume.mount, "data")
    testbed.start(node)
    topic = TieredTopic(node, {"remote.storage.enable": "true", "segment.bytes": 8 * MIB}, batch_record_count=200)
    topic.produce(150)

    fill(os.path.join(volume.mount, "filler"))
    topic.produce(100)
    assert topic.offset(EARLIEST_LOCAL) > 0
    topic.check()


def remote_bytes(node):
    return json.loads(node.run("topic", "describe", "t", "--json"))["partitions"][0]["remote_bytes"] or 0
