"""The procedures for lost, full, slow and damaged disks and for their copies, and their alerts."""

import os
import shutil

import pytest

from harness import full_disk, kafka, logins, wire
from harness.program import Program
from harness.runbook import Section
from tests.runbooks import faults
from tests.runbooks.cluster import expect_refusal, expect_text, flagged
from tests.runbooks.prometheus import Prometheus
from tests.runbooks.records import Topic

pytestmark = pytest.mark.full

FAILURES = "guides/disk-failures.md"
REPAIR = "guides/repair.md"
SNAPSHOTS = "guides/snapshots.md"
STUCK = "guides/stuck-operations.md"


def test_a_lost_disk_is_replaced(cluster):
    first, node = cluster.nodes[:2]
    single = Topic(cluster, "single", 1)
    single.written = single.records_on(cluster.others(node))

    with Section(FAILURES, "Replace a lost disk") as steps:
        node.end()
        shutil.rmtree(node.data)
        assert "4 of 5 nodes are up" in steps.run_quoted(first, "ouzel cluster status", status=1)
        cluster.application.expect_progress()

        steps.serve(node, cluster.nodes)
        expect_refusal(node, "single")
        with flagged(steps.quote("--accept-loss"), node):
            node.start()
        steps.run_quoted(first, "ouzel cluster status --wait 600")
    single.expect_whole()
    cluster.order("verify")


def test_a_disk_fills_and_fails(testbed, new_cluster):
    node = new_cluster.node(5)
    disk = new_cluster.put_on_disk(testbed, node)
    cluster = new_cluster.open()
    cluster.place("bulk", [node.id])
    prometheus = Prometheus(testbed, cluster)

    filler = os.path.join(disk.mount, "filler")
    with prometheus.fires("OuzelDiskNearlyFull", "OuzelDiskFull", at=node):
        full_disk.fill(filler)
        load = start_load(testbed, node)
    load.kill()
    with Section(STUCK, "A catch-up") as steps:
        cluster.expect_status(steps.quote("the disk on node N is full").replace("N", str(node.id)))
    with Section(FAILURES, "A full disk") as steps:
        assert steps.quote("disk-full") in steps.run_quoted(node, "ouzel cluster status", status=1)
        cluster.application.expect_progress()
        full_disk.free(filler)
        cluster.wait_until_healthy()

    with Section(FAILURES, "A failed fsync") as steps:
        with prometheus.fires("OuzelDown", at=node):
            disk.send("fail flushes forever")
        assert node.process.wait(90) == 1
        assert steps.quote("leaving the cluster") in logins.text_of(node.log)
        cluster.application.expect_progress()

        disk.send("power-on")
        node.start()
    cluster.wait_until_healthy()
    prometheus.expect_resolved()
    cluster.order("verify")


def test_a_single_node_serves_reads_after_a_failed_fsync(testbed, new_cluster):
    node = new_cluster.node(1)
    node.stand_alone()
    new_cluster.nodes = [node]
    disk = new_cluster.put_on_disk(testbed, node)
    cluster = new_cluster.open()
    prometheus = Prometheus(testbed, cluster)

    with prometheus.fires("OuzelLogPoisoned", at=node):
        disk.send("fail flushes forever")
    assert all(cluster.application.stored())

    node.end()
    disk.send("power-on")
    node.start()
    prometheus.expect_resolved()


def test_a_slow_disk_fires(testbed, new_cluster):
    node = new_cluster.node(5)
    node.settings["journal.bytes.max"] = "16MiB"
    disk = new_cluster.put_on_disk(testbed, node)
    cluster = new_cluster.open()
    cluster.place("bulk", [node.id], 200)
    prometheus = Prometheus(testbed, cluster)

    with prometheus.fires("OuzelFlushSlow", at=node):
        with prometheus.fires("OuzelJournalNearlyFull", at=node):
            disk.send("latency writes 10")
            load = start_load(testbed, node)
        load.kill()
        disk.send("latency writes 0")
        disk.send("latency flushes 400")

    disk.send("latency flushes 0")
    prometheus.expect_resolved()


def start_load(testbed, node):
    """Starts a producer whose batches are small enough to go through the journal."""
    flags = (
        f"--bootstrap {node.native} --admin {node.admin} --topic bulk --seconds 300 --batch-bytes 16KiB --in-flight 256"
    )
    return testbed.start(Program([node.binary, "bench", "produce", *flags.split()], testbed.path("load.log")))


def test_records_that_are_damaged_in_all_replicas_are_given_up(testbed, cluster):
    holders = cluster.nodes[2:]
    cluster.place("orders", [node.id for node in holders])
    records = faults.write_large_records(cluster, "orders")
    prometheus = Prometheus(testbed, cluster)

    with prometheus.fires("OuzelSegmentsDamaged"):
        for node in holders:
            node.end(is_clean=True)
            faults.flip(node, b"orders number 1")
        cluster.start()
        assert cluster.node(1).ask("verify", "orders", within_s=60)[0] == 1
    with Section(STUCK, "A repair") as steps:
        cluster.expect_status(steps.quote("no node has an intact replica of offset O").replace("O", "1"))

    with Section(REPAIR, "Damaged segments") as steps:
        steps.run(cluster.node(1))
        # The comparison may still meet the damage.
        steps.run(cluster.node(1), status=None)
        steps.run_rest(cluster.node(1))
    assert cluster.client().read("orders") == [records[0], *records[2:]]
    prometheus.expect_resolved()


def test_groups_return_when_their_damaged_commit_is_given_up(testbed, cluster):
    cluster.run("topic", "create", "orders", "--partitions", 20)
    prometheus = Prometheus(testbed, cluster)
    # The hash of the group `d` selects partition 0.
    with wire.Client(cluster.coordinator("d").bootstrap) as client:
        for offset in range(4):
            assert client.commit("d", "orders", offset, f"commit number {offset}".ljust(3000), 20) == 0
    cluster.order("verify")

    with prometheus.fires("OuzelGroupsUnreadable"):
        for node in map(cluster.node, cluster.replicas_of("__consumer_offsets")[0]):
            node.end(is_clean=True)
            faults.flip(node, b"commit number 1")
        cluster.start()

    cluster.run("topic", "alter", "__consumer_offsets", "--config", "ouzel.accept.loss=true")
    prometheus.expect_resolved()
    assert kafka.committed_in_cluster(cluster.bootstrap, "d")["orders/0"][0] == 3


def test_a_replica_that_differs_is_repaired(testbed, cluster):
    first, *_, node = cluster.nodes
    cluster.place("orders", [5, 4, 3])
    records = faults.write_large_records(cluster, "orders")
    prometheus = Prometheus(testbed, cluster)

    with Section(REPAIR, "Compare the replicas") as steps:
        with prometheus.fires("OuzelReplicasDiffer", at=node):
            node.end(is_clean=True)
            faults.flip(node, b"orders number 1", faults.POLYNOMIAL)
            cluster.start()
            assert "orders" in steps.run(first, status=1)
        steps.run(first)
    prometheus.expect_resolved()
    cluster.wait_for_preferred_leaders()
    assert cluster.client().read("orders") == records


def test_a_node_with_a_damaged_journal_loses_only_records_with_one_replica(cluster):
    node = cluster.node(5)
    cluster.place("single", [node.id])
    for value in "kept".ljust(10_000), "erased record", "later".ljust(10_000), "last":
        cluster.run("produce", "single", lines=value)
    node.end()
    faults.erase_in_journals(node, b"erased record")

    with Section(REPAIR, "Damage at a start"):
        expect_refusal(node, "single")
    with Section(FAILURES, "Damaged files") as steps:
        steps.run_quoted(node, "ouzel inspect --verify D", status=1, replaced={"D": node.data})
        steps.run(node, replaced={"D": node.data})
        with flagged(steps.lines.pop().removeprefix("ouzel serve --data-dir D "), node):
            cluster.start()
    assert cluster.client().read("single") == [(None, b"kept".ljust(10_000))]
    cluster.order("verify")


def test_an_old_copy_joins_as_a_new_member_and_its_records_can_be_read(cluster):
    node = cluster.node(5)
    cluster.place("orders", [5, 4, 3])
    records = faults.write_large_records(cluster, "orders")

    with Section(SNAPSHOTS, "A new member"):
        faults.replace_by_copy(node)
        cluster.application.expect_progress()
        cluster.start()
        cluster.wait_until_healthy()

    [(segment, _)] = faults.places_of(node, "partitions/kept-*/*.segment", b"orders number 0")
    with Section(REPAIR, "Files that are set aside") as steps:
        cluster.expect_status("aside")
        steps.run_quoted(node, "ouzel topic create orders-kept")
        listing, *_ = steps.run_rest(
            node, replaced={"./ouzel-data": node.data, "kept-4-0000000000000007": segment.parent.name}
        )
    assert segment.parent.name in listing
    # The end of the last batch may be in the journal.
    assert cluster.client().read("orders-kept") in (records, records[:-1])


def test_a_majority_of_copies_waits_until_the_operator_restores_it(cluster):
    copies = cluster.nodes[2:]
    for node in copies:
        faults.replace_by_copy(node)
    for node in copies:
        node.spawn()

    with Section(STUCK, "A start on a copy or an old snapshot") as steps:
        for words in "this data directory is a copy or an old snapshot", "outdated":
            expect_text(steps.quote(words), lambda: logins.text_of(copies[0].log))

    with Section(SNAPSHOTS, "Most nodes are outdated") as steps, flagged(steps.quote("--restored"), *cluster.nodes):
        for node in cluster.nodes:
            node.end()
        cluster.start()
