"""Mirrors and schemas through a restore of the standby, of the source, or of one topic."""

import pytest

from harness import brokers, nodes
from harness.backups import Backups
from harness.mirror_sides import WITHIN_S, Mirror, eventually
from harness.queues import Queue
from harness.registry import Registry, label_of, labelled
from harness.transactions import errors, records
from tests.mirror.applications import expect_progress, expect_queue_start, finish_jobs, producing, remaining_jobs

pytestmark = pytest.mark.slow

SUBJECT = "orders-value"


@pytest.fixture
def backups(testbed):
    return Backups(testbed)


def restore_cluster(backups, side, backup):
    """Destroys a cluster and restores it at the same addresses, as the guide describes."""
    members = nodes.nodes_of(side.broker)
    side.broker.kill()
    for node in members:
        brokers.remove(node.data)
    node_id = getattr(members[0], "id", 0)
    backups.run(
        "backup", "restore", "--from", backups.url, *backup, "--data-dir", members[0].data, "--node-id", node_id
    )
    side.broker.start()
    side.close()


def restore_topic(backups, side, *flags, status=0):
    """Runs `ouzel backup restore --topic orders`. Returns its output."""
    addresses = {"OUZEL_ADMIN": side.broker.admin, "OUZEL_BOOTSTRAP": side.broker.native}
    return backups.report("backup", "restore", "--topic", "orders", *flags, status=status, **addresses)


def restart_after_its_exit(copier, cluster):
    """Does what systemd does for a copier that has found another cluster at one of its addresses."""
    assert copier.process.wait(WITHIN_S) == 1
    with open(copier.log) as log:
        assert f"{cluster} now has the id" in log.read()
    copier.start()


def labels(node, ids):
    """Returns id -> the label of its schema, or None if the node does not have it."""
    responses = {one: Registry.of(node).call("GET", f"/schemas/ids/{one}") for one in ids}
    return {one: label_of(body) if status == 200 else None for one, (status, body) in responses.items()}


def test_a_restored_standby_catches_up_and_can_be_promoted(testbed, new_side, backups):
    source, target = new_side(has_http=True), new_side(3, has_http=True, settings=backups.settings)
    mirror, registry, node = Mirror(testbed, source, target), Registry.of(source.broker), target.broker.nodes[0]
    copied = {registry.register(SUBJECT, labelled("early")): "early"}
    for topic in ("orders", "jobs", "payments"):
        source.create(name=topic)
        source.write(topic, *"abcdef")
        source.commit("billing", topic, 2)
    queue = Queue(source, "jobs").start()
    finish_jobs(queue, 2)
    copier = mirror.run("--schemas", registry.url)
    mirror.expect_position("billing", "orders", 2)
    expect_queue_start(mirror, queue, 2)
    mirror.promote("payments", "--schemas", registry.url)
    target.write("payments", "ours")
    target.commit("billing", "payments", 7)
    own = {Registry.of(node).register("payments-value", labelled("ours")): "ours"}

    with producing(source, "orders"):
        expect_progress(mirror, "orders")
        backup = backups.create(target.broker)
        # The restore loses all of this. `jobs` is idle afterwards, so no failed import shows that to the copier.
        lost_id = Registry.of(node).register("payments-value", labelled("lost"))
        copied[registry.register(SUBJECT, labelled("late"))] = "late"
        source.write("jobs", *"ghij")
        source.commit("billing", "jobs", 9)
        finish_jobs(queue, 6)
        mirror.expect_position("billing", "jobs", 9)
        expect_queue_start(mirror, queue, 8)

        restore_cluster(backups, target, backup)

        assert mirror.states() == {"orders": "following", "jobs": "following", "payments": "promoted"}
        assert target.produce("jobs", records.build(["stray"]))[0] == errors.POLICY_VIOLATION
        assert target.position("billing", "jobs") <= target.offset("jobs")
        restart_after_its_exit(copier, "this cluster")
        expect_progress(mirror, "orders")

    mirror.expect_equal("orders", "jobs")
    source.commit("billing", "orders", 5)
    mirror.expect_position("billing", "orders", 5)
    assert eventually(copied | own, lambda: labels(node, copied | own)) == copied | own
    assert Registry.of(node).register("payments-value", labelled("new")) not in {lost_id, *copied, *own}
    assert labels(node, [lost_id]) == {lost_id: None}

    mirror.promote("*", "--schemas", registry.url)
    assert [target.position("billing", topic) for topic in ("orders", "jobs", "payments")] == [5, 9, 7]
    assert target.append("orders", "ours") == source.offset("orders")
    assert target.append("payments", "again") == 7
    assert remaining_jobs(target, queue) == ["i", "j"]


def test_a_schema_whose_id_a_restored_standby_may_have_used_blocks_the_promotion(testbed, new_side, backups):
    source, target = new_side(has_http=True), new_side(has_http=True, settings=backups.settings)
    mirror, registry = Mirror(testbed, source, target), Registry.of(source.broker)
    source.create(name="orders")
    # Without any schema in its backup, the standby cannot tell which ids it had issued itself.
    restore_cluster(backups, target, backups.create(target.broker))
    schema_id = registry.register(SUBJECT, labelled("first"))

    mirror.run("--schemas", registry.url)
    mirror.expect_problem("orders", "schema")
    assert "force" in mirror.refusal("orders", "--schemas", registry.url)

    target.broker.run("schema", "copy", "--from", registry.url, "--force")
    mirror.promote("orders", "--schemas", registry.url)
    assert labels(target.broker, [schema_id]) == {schema_id: "first"}


def test_a_restore_leaves_no_gap_in_a_mirror_whose_groups_are_ahead_of_the_backup(testbed, new_side, source, backups):
    target = new_side(3, settings=backups.settings)
    mirror, cluster = Mirror(testbed, source, target), target.broker
    source.create(name="orders")
    source.write("orders", *"abc")
    copier = mirror.run()
    mirror.expect_equal("orders")
    cluster.move("orders", [2])
    backups.create(cluster)

    source.write("orders", *"defgh")
    source.commit("billing", "orders", 7)
    queue = Queue(source, "orders").start()
    finish_jobs(queue, 6)
    mirror.expect_position("billing", "orders", 7)
    expect_queue_start(mirror, queue, 6)
    copier.kill()
    cluster.node(2).end()
    cluster.wait_for_successors(cluster.node(2))
    restore_cluster(backups, target, backups.create(cluster))

    # An ordinary topic would continue at the group's offset.
    assert target.offset("orders") == 3
    mirror.promote("orders")
    mirror.expect_equal("orders")
    assert target.position("billing", "orders") == 7
    assert remaining_jobs(target, queue) == ["g", "h"]


def test_a_standby_follows_a_restored_source_and_keeps_what_that_has_lost(testbed, new_side, target, backups):
    source = new_side(settings=backups.settings)
    mirror = Mirror(testbed, source, target)
    for topic in ("intact", "truncated"):
        source.create(name=topic)
        source.write(topic, "a", "b")
    backup = backups.create(source.broker)
    source.write("truncated", "lost")
    source.create(name="younger")
    source.write("younger", "lost")
    copier = mirror.run()
    mirror.expect_equal("intact", "truncated", "younger")

    restore_cluster(backups, source, backup)
    for topic in ("intact", "truncated"):
        source.write(topic, "new", "newer")
    source.commit("billing", "intact", 3)
    restart_after_its_exit(copier, "the source")

    mirror.expect_equal("intact")
    mirror.expect_position("billing", "intact", 3)
    mirror.expect_problem("truncated", "diverged")
    mirror.expect_problem("younger", "deleted")
    assert (target.values("truncated"), target.values("younger")) == (["a", "b", "lost"], ["lost"])
    assert "diverged" in mirror.refusal("*")

    for topic in ("truncated", "younger"):
        target.broker.run("topic", "delete", topic)
    assert eventually(set(), lambda: mirror.problems("truncated")) == set()
    mirror.expect_equal("truncated")
    mirror.promote("*")
    assert mirror.states() == {"intact": "promoted", "truncated": "promoted"}


def test_a_primary_that_is_restored_after_a_failover_adopts_its_topics(testbed, new_side, target, backups):
    source = new_side(settings=backups.settings)
    mirror = Mirror(testbed, source, target)
    source.create(name="orders")
    source.write("orders", "a", "b")
    source.commit("billing", "orders", 1)
    backup = backups.create(source.broker)
    source.write("orders", "c")
    mirror.copy("orders")
    source.broker.kill()
    mirror.promote("orders", "--accept-loss")
    target.write("orders", "d")
    target.commit("billing", "orders", 4)

    restore_cluster(backups, source, backup)
    back = mirror.reversed()
    back.run("--adopt")

    back.expect_equal("orders")
    back.expect_position("billing", "orders", 4)
    back.promote("orders")
    assert source.append("orders", "e") == 4


def test_a_topic_that_is_restored_at_the_source_is_copied_again_with_its_gap(testbed, new_side, target, backups):
    source = new_side(settings=backups.settings)
    mirror = Mirror(testbed, source, target)
    source.create(name="orders")
    source.write("orders", *"abc")
    queue = Queue(source, "orders").start()
    finish_jobs(queue, 1)
    _, *backup = backups.create(source.broker)
    source.write("orders", "lost", "lost")
    mirror.run()
    mirror.expect_equal("orders")

    restore_topic(backups, source, "--replace", *backup)
    mirror.expect_problem("orders", "diverged")
    assert source.append("orders", "new") == 5
    assert target.values("orders") == [*"abc", "lost", "lost"]

    target.broker.run("topic", "delete", "orders")
    assert eventually(set(), lambda: mirror.problems("orders")) == set()
    mirror.expect_equal("orders")
    mirror.promote("orders")
    assert remaining_jobs(target, queue) == ["b", "c", "new"]


def test_a_deleted_mirror_is_restored_as_an_ordinary_topic_with_a_warning(testbed, new_side, source, backups):
    target = new_side(settings=backups.settings)
    mirror = Mirror(testbed, source, target)
    source.create(name="orders")
    source.write("orders", *"abc")
    source.commit("billing", "orders", 2)
    copier = mirror.run()
    mirror.expect_position("billing", "orders", 2)
    _, *backup = backups.create(target.broker)
    source.write("orders", "d")
    mirror.expect_equal("orders")

    assert "is a mirror" in restore_topic(backups, target, "--replace", *backup, status=1)
    assert mirror.states() == {"orders": "following"}

    # A running copier would create the mirror again.
    copier.kill()
    target.delete("orders")
    assert "was a mirror" in restore_topic(backups, target)
    assert mirror.states() == {}
    assert target.position("billing", "orders") == 2
    first = target.produce_once("orders", "ours")
    assert (first["ErrorCode"], first["BaseOffset"]) == (errors.NONE, 4)

    source.create(name="payments")
    source.write("orders", "e")
    copier.start()
    mirror.expect_problem("payments", "unmirrored")
    assert target.values("orders") == [*"abc", "ours"]
