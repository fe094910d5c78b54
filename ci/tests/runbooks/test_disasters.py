"""The procedures of docs/guides/disaster-recovery.md."""

import os
import shutil

import pytest

from harness.results import until
from harness.runbook import BACKUP, Section
from tests.runbooks import faults, journals
from tests.runbooks.billing import Billing
from tests.runbooks.records import Topic

pytestmark = pytest.mark.full

PAGE = "guides/disaster-recovery.md"
GROUP = "readers"
# The page removes these nodes.
LOST_IDS = (4, 5)
# The page has these words as examples.
PLAN, INVENTORIES = "1a2b3c4d", "/tmp/survivors"
CRASH_COUNT_MAX = 5


def test_the_backups_of_all_nodes_restore_the_cluster(cluster):
    orders = Topic(cluster, "orders")
    kept = cluster.application.counts_on(cluster.nodes)
    for node in cluster.nodes:
        back_up(cluster, node)

    restore(cluster, cluster.nodes)
    cluster.start()
    cluster.application.restart_after_loss(kept)
    orders.expect_whole()


def test_the_backup_of_one_node_becomes_a_cluster(cluster):
    orders = Topic(cluster, "orders")
    orders.client().commit(GROUP, "orders", 3, 17, "")
    node = cluster.coordinator(GROUP)
    kept = cluster.application.counts_on([node])
    back_up(cluster, node)

    saved = orders.records_on([node])
    committed = orders.client().committed(GROUP)
    orders.write()
    restore(cluster, [node])
    recover(cluster, node)
    cluster.application.restart_after_loss(kept)
    orders.written = saved
    orders.expect_whole()
    assert orders.client().committed(GROUP) == committed, "the group has its offsets"


def back_up(cluster, node):
    with Section(PAGE, "Back up") as steps:
        steps.run(node)
        node.end(is_clean=True)
        steps.run(node, replaced={BACKUP: f"{node.data}.backup"})
        cluster.start()


def restore(cluster, saved_nodes):
    for node in cluster.nodes:
        node.end()
        shutil.rmtree(node.data)
    cluster.application.expect_loss()

    for node in saved_nodes:
        with Section(PAGE, "Restore a backup") as steps:
            steps.run(node, replaced={BACKUP: f"{node.data}.backup"})


def test_one_survivor_becomes_a_cluster_and_refuses_an_old_member(cluster):
    orders = Topic(cluster, "orders")
    first, *lost, survivor = cluster.nodes
    kept = cluster.application.counts_on([survivor])
    orders.written = orders.records_on([survivor])
    for node in cluster.nodes:
        node.end()
    cluster.application.expect_loss()
    for node in lost:
        shutil.rmtree(node.data)
    os.rename(first.data, aside := f"{first.data}.old")
    recover(cluster, survivor)
    cluster.application.restart_after_loss(kept)
    orders.expect_whole()

    first.end(is_clean=True)
    shutil.rmtree(first.data)
    os.rename(aside, first.data)
    first.spawn()
    cluster.let_leave(first)
    orders.expect_whole()
    assert survivor.complaint(10), "the old directory of a member does not count as that member"
    cluster.order("remove", first.id)


def recover(cluster, survivor):
    with Section(PAGE, "Recover from one node") as steps:
        assert "may be lost" in steps.run(survivor, status=1), "the command first tells what may be lost"
        steps.run(survivor)
        for node in cluster.nodes:
            node.join([survivor, *cluster.others(survivor)])
        cluster.start()
        steps.run(survivor)
    assert set(map(len, cluster.replicas_of("orders"))) == {3}, "numbers of copies after the wait"


def test_two_survivors_keep_every_partition_that_either_has(cluster):
    orders = Topic(cluster, "orders")
    billing = Billing(cluster, LOST_IDS)
    survivors = [billing.behind, billing.healthy]
    orders.written = orders.records_on(survivors)
    kept = cluster.application.counts_on(survivors)
    billing.go_ahead()
    for node in cluster.nodes:
        node.end()
        if node not in survivors:
            shutil.rmtree(node.data)
        node.join(cluster.nodes)
    cluster.application.expect_loss()

    recover_from_several(cluster, survivors)
    cluster.application.restart_after_loss(kept)
    orders.expect_whole()
    assert set(map(len, cluster.replicas_of("orders"))) == {3}, "numbers of copies"
    billing.expect_working()


def recover_from_several(cluster, survivors):
    with Section(PAGE, "Recover from several nodes") as steps:
        for status in 0, 1, 0:
            line = steps.lines.pop(0)
            for node in survivors:
                steps.execute(node, line, status, {INVENTORIES: os.path.join(cluster.directory, "survivors")})
        cluster.start()
        steps.run(survivors[0])


def test_partitions_that_have_lost_their_majority_are_rescued(cluster):
    orders, single = Topic(cluster, "orders"), Topic(cluster, "single", 1)
    billing = Billing(cluster, LOST_IDS)
    gone = [index for index, [node] in enumerate(cluster.replicas_of("single")) if node in LOST_IDS]
    stranded = [ids for ids in cluster.replicas_of("orders") if set(LOST_IDS) <= set(ids)]
    assert gone and stranded, f"{len(stranded)} partitions lose their majority, {len(gone)} their only copy"
    with cluster.application.paused():
        cluster.order("verify")
        billing.go_ahead()
        for node in map(cluster.node, LOST_IDS):
            node.end()
            cluster.let_leave(node)
    billing.behind.spawn()
    until(True, lambda: "--plan" in billing.behind.ask("rescue", "4", "5", within_s=30)[1], 60)
    asked = cluster.nodes[0]
    until(True, lambda: sum(leader < 0 for leader in asked.leaders("orders").values()) == len(stranded))

    for words, refusal in [
        ("--accept-loss", "not listed as lost: 4,5"),
        ("3 4 5", "node 3 is still running"),
        (f"4 5 --accept-loss --plan {PLAN}", "has changed since it was shown"),
    ]:
        status, output = asked.ask("rescue", *words.split(), within_s=30)
        assert status == 1 and refusal in output, f"`rescue {words}` is refused: {refusal}"

    with Section(PAGE, "Rescue partitions") as steps:
        shown = steps.run(asked, status=1)
        # Each lost node also has a partition of `billing`.
        assert f"all records of {len(gone) + len(LOST_IDS)} partition" in shown, "the command first tells what is lost"
        steps.run(asked, replaced={PLAN: shown.partition("--plan ")[2][: len(PLAN)]})
        steps.run_rest(asked)

    single.written.update({index: [] for index in gone})
    orders.expect_whole()
    single.expect_whole()
    assert set(map(len, cluster.replicas_of("orders"))) == {3}, "numbers of copies"
    billing.expect_working()
    assert cluster.strangers() == [], "members that are left over"


def test_a_rescue_keeps_the_records_before_damage_in_all_journals(cluster):
    orders = Topic(cluster, "orders")
    with cluster.application.paused():
        sound_count = crash_after_writes(cluster, orders)
    for node in cluster.nodes:
        faults.erase_in_journals(node, orders.written[0][sound_count][1])
        node.spawn()
    # The table of a plan has only its first rows.
    until(
        True, lambda: cluster.nodes[0].ask("rescue", "--json", within_s=30)[1].count('"orders"') == len(orders.written)
    )
    with Section("guides/repair.md", "Damage that is not repaired"):
        cluster.rescue()
    cluster.order("status", "--wait", 60)

    # Each node has another order of commits, so some partitions keep more.
    kept = orders.client().read_partitions("orders")
    for index, records in orders.written.items():
        del records[max(len(kept.get(index, [])), sound_count) :]
    orders.expect_whole()


def crash_after_writes(cluster, topic):
    """Kills all nodes after writes during which the metadata has not changed, so that damage to these writes leaves its
    log whole. Returns the number of earlier records in each partition.
    """
    for _ in range(CRASH_COUNT_MAX):
        count = len(topic.written[0])
        changes = list(map(journals.last_change, cluster.nodes))
        # A new producer id may change the metadata.
        topic.write(size=100, is_idempotent=False)
        # Later commits prove that the damaged ones were durable.
        topic.write(is_idempotent=False)
        cluster.crash()
        if list(map(journals.last_change, cluster.nodes)) == changes:
            return count

        print("the cluster has changed its metadata during the writes")
        for node in cluster.nodes:
            node.spawn()
        cluster.wait_until_healthy()
    raise RuntimeError("the metadata never rests")


def test_a_recovery_from_all_directories_ends_damage_that_leaves_the_metadata_leaderless(cluster):
    orders = Topic(cluster, "orders")
    kept = cluster.application.counts_on(cluster.nodes)
    later = Topic(cluster, "later")
    cluster.run("user", "create", "last-change")
    later.write(is_idempotent=False)
    cluster.application.expect_progress(5)
    cluster.crash()
    cluster.application.expect_loss()

    for node in cluster.nodes:
        journals.erase_around_last_change(node)
        node.spawn()
    for node in cluster.nodes:
        node.wait_until_ready()
    first = cluster.node(1)
    _, shown = first.ask("status", "--wait", "10", within_s=60)
    assert "there is no metadata leader" in shown
    assert "all journals are damaged, see" in shown and "how to use `ouzel cluster recover`" in shown
    status, output = first.ask("rescue", within_s=60)
    assert status == 1 and "cannot confirm its users and ACLs" in output

    with Section("guides/repair.md", "Damage that is not repaired"):
        assert cluster.stop()
        recover_from_several(cluster, cluster.nodes)
    cluster.application.restart_after_loss(kept)
    orders.expect_whole()
    assert "last-change" in cluster.run("user", "list")
