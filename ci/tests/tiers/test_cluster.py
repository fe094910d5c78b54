"""Tiered partitions under new leaders, moves, new disks, and the loss of all replicas."""

import shutil

import pytest

from harness import wire
from harness.tiered_topic import LATEST, LATEST_TIERED, MIB, TieredTopic, eventually, quick_settings, segment_bytes


@pytest.fixture
def cluster(testbed):
    return testbed.cluster(shards=2, settings={**quick_settings(testbed), "balance.enable": "false"})


@pytest.mark.slow
def test_a_move_and_a_new_disk_copy_only_the_tail_and_each_leader_continues_the_tier(cluster):
    topic = TieredTopic(cluster, batch_record_count=50)
    topic.produce(10)
    topic.wait_until_tiered()
    assert topic.delete_before(5) == 5
    # From now on, each replica keeps all that it has copied.
    topic.client.configure("t", "local.retention.bytes", "-1")
    move(cluster, [3, 2, 1])

    renewed = cluster.node(3)
    renewed.end()
    shutil.rmtree(renewed.data)
    topic.produce(1)
    cluster.start()
    cluster.wait_for_preferred_leaders()
    topic.check(5)
    assert renewed.api("topics/t")["partitions"][0]["bytes"] < 4 * MIB

    topic.client.configure("t", "local.retention.bytes", str(MIB))
    topic.produce(4)
    topic.wait_until_tiered()
    assert eventually(lambda: all(segment_bytes(node) <= 4 * MIB for node in cluster.nodes))
    renewed.end()
    topic.check(5)


@pytest.mark.parametrize("remedy", ["rescue", pytest.param("accept-loss", marks=pytest.mark.slow)])
def test_a_partition_without_any_replica_keeps_its_tiered_records_and_their_offsets(cluster, remedy):
    topic = TieredTopic(cluster, batch_record_count=50)
    move(cluster, [3])
    topic.produce(5)
    topic.wait_until_tiered()
    last_tiered = topic.offset(LATEST_TIERED)

    lost = cluster.node(3)
    lost.end()
    shutil.rmtree(lost.data)
    if remedy == "rescue":
        cluster.wait_for_successors(lost)
        cluster.let_leave(lost)
        plan = cluster.rescue(lost.id)
        assert f"offsets below {topic.offset(LATEST)}" in plan and "lost: all records" not in plan
    else:
        lost.extra.append("--accept-loss")
        cluster.start()

    end = topic.offset(LATEST)
    assert end > last_tiered
    topic.records = {offset: number for offset, number in topic.records.items() if offset < end}
    topic.check()

    topic.produce(4)
    topic.wait_until_tiered()
    cluster.node(cluster.replicas_of("t")[0][0]).restart()
    topic.check()


def move(cluster, nodes):
    with wire.Client(cluster.bootstrap) as client:
        client.reassign("t", [nodes])
    assert eventually(lambda: cluster.replicas_of("t") == [nodes] and not cluster.moving())
