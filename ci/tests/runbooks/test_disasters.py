"""The procedures of docs/guides/disaster-recovery.md."""
import copy
import glob
import os
import shutil

import pytest

from harness.results import until
from harness.runbook import Section
from tests.runbooks.billing import Billing
from tests.runbooks.records import Topic

pytestmark = pytest.mark.full

PAGE, GROUP = "guides/disaster-recovery.md", "readers"
# The page removes these nodes.
LOST_IDS = (4, 5)
# The page has these words as examples.
PLAN, INVENTORIES = "1a2b3c4d", "/tmp/survivors"
BLOCK_BYTES = 4096


def test_the_backup_of_one_node_becomes_a_cluster(cluster):
    cluster.start()
    orders, node = Topic(cluster, "orders"), cluster.nodes[1]
    orders.client().commit(GROUP, "orders", 3, 17, "")
    backup = os.path.join(cluster.directory, "backup")
    with Section(PAGE, "Back up") as steps:
        steps.run(node)
        node.end(is_clean=True)
        steps.run(node, backup=backup)
        cluster.start()

    saved, committed = copy.deepcopy(orders.written), orders.client().committed(GROUP)
    orders.write()
    for lost in cluster.nodes:
        lost.end()
        shutil.rmtree(lost.data)

    with Section(PAGE, "Restore a backup") as steps:
        steps.run(node, backup=backup)
    recover(cluster, node)
    orders.written = saved
    orders.expect_whole()
    assert orders.client().committed(GROUP) == committed, "the group has its offsets"


def test_one_survivor_becomes_a_cluster_and_refuses_an_old_member(cluster):
    cluster.start()
    orders, (first, second, survivor) = Topic(cluster, "orders"), cluster.nodes
    cluster.wait_until_whole()
    # A record is acknowledged by two nodes. Only this makes sure that the survivor has all.
    cluster.order("verify")
    for node in cluster.nodes:
        node.end()
    shutil.rmtree(second.data)
    os.rename(first.data, aside := f"{first.data}.old")
    recover(cluster, survivor)
    orders.expect_whole()

    first.end(is_clean=True)
    shutil.rmtree(first.data)
    os.rename(aside, first.data)
    first.spawn()
    cluster.let_leave(first)
    orders.expect_whole()
    assert survivor.complaint(10), "the old directory of a member does not count as that member"


def recover(cluster, survivor):
    with Section(PAGE, "Recover from one node") as steps:
        assert "may be lost" in steps.run(survivor, status=1), "the command first tells what may be lost"
        steps.run(survivor)
        for node in cluster.nodes:
            node.join([survivor, *cluster.others(survivor)])
        cluster.start()
        steps.run(survivor)
    assert set(map(len, cluster.replicas_of("orders"))) == {3}, "numbers of copies after the wait"


@pytest.mark.parametrize("cluster", [5], indirect=True)
def test_two_survivors_keep_every_partition_that_either_has(cluster):
    cluster.start()
    orders = Topic(cluster, "orders")
    billing = Billing(cluster, LOST_IDS)
    survivors = [billing.behind, billing.healthy]
    gone = [index for index, ids in enumerate(cluster.replicas_of("orders")) if all(node.id not in ids for node in survivors)]
    cluster.order("verify")
    billing.go_ahead()
    for node in cluster.nodes:
        node.end()
        if node not in survivors:
            shutil.rmtree(node.data)
        node.join(cluster.nodes)

    for node in survivors:
        steps = Section(PAGE, "Recover from several nodes")
        steps.run(node, replaced=(shared := {INVENTORIES: os.path.join(cluster.directory, "survivors")}))
    later_lines = steps.lines
    for node in survivors:
        steps.lines = later_lines.copy()
        steps.run(node, status=1, replaced=shared)
        steps.run(node, replaced=shared)
    cluster.start()
    with steps:
        steps.run(survivors[0])

    orders.written.update({index: [] for index in gone})
    orders.expect_whole()
    assert set(map(len, cluster.replicas_of("orders"))) == {3}, "numbers of copies"
    billing.expect_working()


@pytest.mark.parametrize("cluster", [5], indirect=True)
def test_partitions_that_have_lost_their_majority_are_rescued(cluster):
    cluster.start()
    orders, single = Topic(cluster, "orders"), Topic(cluster, "single", 1)
    billing = Billing(cluster, LOST_IDS)
    cluster.order("verify")
    gone = [index for index, [node] in enumerate(cluster.replicas_of("single")) if node in LOST_IDS]
    stranded = [ids for ids in cluster.replicas_of("orders") if set(LOST_IDS) <= set(ids)]
    assert gone and stranded, f"{len(stranded)} partitions lose their majority, {len(gone)} their only copy"
    billing.go_ahead()
    for node in map(cluster.node, LOST_IDS):
        node.end()
        cluster.let_leave(node)
    billing.behind.spawn()
    until(True, lambda: "--plan" in billing.behind.ask("rescue", "4", "5", within_s=30)[1], 60)
    asked = cluster.nodes[0]
    until(True, lambda: sum(leader < 0 for leader in asked.leaders("orders").values()) == len(stranded))

    for words, refusal in [("--accept-loss", "not named as lost: 4,5"), ("3 4 5", "node 3 runs"),
                           (f"4 5 --accept-loss --plan {PLAN}", "no longer the one that was shown")]:
        status, output = asked.ask("rescue", *words.split(), within_s=30)
        assert status == 1 and refusal in output, f"`rescue {words}` is refused: {refusal}"

    with Section(PAGE, "Rescue partitions") as steps:
        shown = steps.run(asked, status=1)
        # Each lost node also has a partition of `billing`.
        assert f"all records of {len(gone) + len(LOST_IDS)} partition" in shown, "the command first tells what is lost"
        steps.run(asked, replaced={PLAN: shown.partition("--plan ")[2][:len(PLAN)]})
        while steps.lines:
            steps.run(asked)

    single.written.update({index: [] for index in gone})
    orders.expect_whole()
    single.expect_whole()
    assert set(map(len, cluster.replicas_of("orders"))) == {3}, "numbers of copies"
    billing.expect_working()
    assert cluster.strangers() == [], "members that are left over"


def test_a_rescue_keeps_the_records_before_damage_in_all_journals(cluster):
    cluster.start()
    orders = Topic(cluster, "orders")
    sound_count = len(orders.written[0])
    orders.write(size=100)
    # Later commits prove that the damaged ones were durable.
    orders.write()
    for node in cluster.nodes:
        node.end()
    for node in cluster.nodes:
        for path in glob.glob(os.path.join(node.data, "journals", "*", "*.journal")):
            erase_block(path, orders.written[0][sound_count][1])
        node.spawn()
    until(True, lambda: cluster.nodes[0].ask("rescue", within_s=30)[1].count("\n orders ") == len(orders.written))
    cluster.rescue()
    cluster.order("status", "--wait", 60)

    # Each node has another order of commits, so some partitions keep more.
    kept = orders.client().read_partitions("orders")
    for index, records in orders.written.items():
        del records[max(len(kept.get(index, [])), sound_count):]
    orders.expect_whole()


def erase_block(path, content):
    """Overwrites the first block of a file that has this content with zeroes."""
    with open(path, "r+b") as file:
        if (position := file.read().find(content)) >= 0:
            os.pwrite(file.fileno(), bytes(BLOCK_BYTES), position - position % BLOCK_BYTES)
