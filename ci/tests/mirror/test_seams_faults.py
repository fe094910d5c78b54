"""A running copier through a drain, a replaced disk, a rescue and a full disk on our side."""

import os

import pytest

from harness import brokers
from harness.full_disk import fill
from harness.mirror_sides import SETTINGS, Mirror, Side, eventually
from harness.queues import Queue
from tests.mirror.applications import expect_progress, expect_queue_start, finish_jobs, producing, remaining_jobs

pytestmark = pytest.mark.slow

RECORD_BYTES = 500_000


def test_a_mirror_with_gaps_goes_on_through_a_drain_and_a_replaced_disk(testbed, new_side, source):
    target = new_side(4)
    mirror, cluster = Mirror(testbed, source, target), target.broker
    source.create(name="orders")
    source.write("orders", *"abcde")
    source.delete_records("orders", 2)
    queue = Queue(source, "orders").start()
    finish_jobs(queue, 2)
    mirror.run()

    with producing(source, "orders"):
        expect_progress(mirror, "orders")
        drained = cluster.nodes[0].leaders("orders")[0]
        cluster.order("drain", drained)
        assert eventually(False, lambda: drained in cluster.replicas_of("orders")[0] or bool(cluster.moving())) is False
        expect_progress(mirror, "orders")

        replaced = cluster.node(max(cluster.replicas_of("orders")[0]))
        replaced.end()
        brokers.remove(replaced.data)
        expect_progress(mirror, "orders")
        cluster.start()
        expect_progress(mirror, "orders")

    mirror.expect_equal("orders")
    cluster.order("verify")
    mirror.promote("orders")
    assert target.starts("orders") == {0: 2}
    assert remaining_jobs(target, queue) == source.values("orders", offset=4)


def test_an_idle_mirror_is_copied_again_after_a_rescue(testbed, new_side, source):
    target = new_side(3)
    mirror, cluster = Mirror(testbed, source, target), target.broker
    source.create(name="orders")
    source.write("orders", *"abcde")
    source.commit("billing", "orders", 4)
    queue = Queue(source, "orders").start()
    finish_jobs(queue, 3)
    mirror.run()
    mirror.expect_equal("orders")
    cluster.move("orders", [3])
    mirror.expect_position("billing", "orders", 4)
    expect_queue_start(mirror, queue, 3)

    lost = cluster.node(3)
    lost.end()
    cluster.let_leave(lost)
    assert eventually(True, lambda: "orders" in cluster.nodes[0].ask("rescue", "3", within_s=30)[1])
    cluster.rescue(3)

    # The source gets no more records, so no failed import tells the copier that the mirror is empty.
    mirror.expect_equal("orders")
    mirror.promote("orders")
    assert target.position("billing", "orders") == 4
    assert remaining_jobs(target, queue) == ["d", "e"]


def test_a_mirror_on_a_full_disk_frees_space_when_its_source_deletes_records(testbed, source):
    mount = testbed.volume(160 << 20).mount
    settings = SETTINGS | {"journal.bytes.max": "8MiB", "memory.bytes.max": "128MiB"}
    node = brokers.Ouzel(testbed.binary, testbed.mkdir("ouzel"), settings=settings)
    node.data = os.path.join(mount, "data")
    target = Side(testbed.start(node))
    testbed.callback(target.close)
    mirror = Mirror(testbed, source, target)
    source.create(config={"segment.bytes": 1 << 20}, name="orders")
    source.write("orders", *["old".ljust(RECORD_BYTES)] * 100)
    mirror.run()
    assert eventually({0: 100}, lambda: target.ends("orders")) == {0: 100}

    fill(os.path.join(mount, "filler"))
    source.write("orders", *["new".ljust(RECORD_BYTES)] * 40)
    mirror.expect_problem("orders", "stalled")
    assert target.offset("orders") < 140

    # A mirror has no retention and rejects DeleteRecords, so this is the only way to free its space.
    source.delete_records("orders", 100)
    mirror.expect_equal("orders")
    mirror.promote("orders")
    assert target.append("orders", "ours") == 140
