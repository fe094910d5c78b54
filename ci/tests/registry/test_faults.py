"""An id never changes its meaning, whatever the cluster loses. `ci/nemesis --scenario registry` has the other faults.

With --mutations, the tests run the same scenarios against a broker with a planted bug, and expect to notice it.
"""

import os
import shutil

import pytest

from harness import nodes, wire
from harness.backups import Backups
from harness.options import only_if
from harness.program import execute
from harness.registry import TOPIC, UNAVAILABLE, UNAVAILABLE_CODE, Registry, label_of, labelled
from harness.results import until
from programs.nemesis.registry.clients import Clients

pytestmark = pytest.mark.full

without_mutations = only_if(lambda options: not options.mutations)
with_mutations = only_if(lambda options: options.mutations)

SUBJECT = "orders-value"
BATCH_COUNT = 5
# A race counts as survived after so many acknowledgements.
RACE_ACK_COUNT = 1500
# The time limit for those, which a dev build on a busy host needs.
RACE_S = 600


class Issued:
    """The ids that a cluster and its successors have issued, which consumers may remember forever."""

    def __init__(self):
        self.labels, self.reused = {}, []

    def register(self, node, name, count=BATCH_COUNT):
        """Registers new schemas at a node. Returns their ids."""
        registry, ids = Registry.of(node), []
        for label in (f"{name} {number}" for number in range(count)):
            # A leader may still be changing after a start or a rescue.
            assert until(200, lambda: registry.register_code(SUBJECT, labelled(label))) == 200
            ids.append(registry.when_ready().register(SUBJECT, labelled(label)))
            if self.labels.get(ids[-1], label) != label:
                self.reused.append(f"id {ids[-1]} means both `{self.labels[ids[-1]]}` and `{label}`")
            self.labels[ids[-1]] = label
        return ids

    def expect_served(self, node, ids):
        registry = Registry.of(node)
        assert [label_of(registry.get(f"/schemas/ids/{one}")) for one in ids] == [self.labels[one] for one in ids]


def restore_backup(testbed, kept_count=BATCH_COUNT, flags=()):
    """Restores one backup twice, after the original has registered more schemas. Returns the reused ids."""
    backups, issued = Backups(testbed), Issued()
    original = testbed.ouzel(has_http=True, settings=backups.settings)
    original.run("topic", "create", "orders")
    kept = issued.register(original, "kept", kept_count)
    backup = backups.create(original)
    issued.register(original, "lost")
    original.kill()

    for name in "first restore", "second restore":
        with backups.restored(backup, has_http=True, extra=flags) as node:
            issued.expect_served(node, kept)
            # The node must still know of the loss if it restarts before its first write.
            node.restart()
            issued.expect_served(node, kept + issued.register(node, name))
    return issued.reused


def restore_copies(testbed, kept_count=BATCH_COUNT, flags=(), node_count=1):
    """Does the same with copies of all data directories."""
    broker = nodes.ouzel(testbed.binary, testbed.mkdir("copied"), node_count, has_http=True)
    members, issued = nodes.nodes_of(broker), Issued()
    for node in members:
        node.extra = [*node.extra, *flags]
    testbed.start(broker)

    kept = issued.register(members[0], "kept", kept_count)
    broker.stop()
    for node in members:
        execute("cp", "-a", "--sparse=always", node.data, f"{node.data}.copy")
    broker.start()
    issued.register(members[0], "lost")

    for name in "first restore", "second restore":
        broker.kill()
        for node in members:
            # While the old directory exists, the new one cannot get its inodes.
            os.rename(node.data, f"{node.data}.before {name}")
            execute("cp", "-a", "--sparse=always", f"{node.data}.copy", node.data)
        broker.start()
        new = issued.register(members[-1], name)
        issued.expect_served(members[0], kept + new)
    return issued.reused


at_each_age = pytest.mark.parametrize("kept_count", [BATCH_COUNT, 0], ids=["older-backup", "before-the-first-schema"])


@without_mutations
@at_each_age
def test_no_id_is_reused_after_restoring_a_backup_twice(testbed, kept_count):
    assert restore_backup(testbed, kept_count) == []


@without_mutations
@at_each_age
@pytest.mark.parametrize("node_count", [1, 3])
def test_no_id_is_reused_after_starting_on_a_copy_twice(testbed, kept_count, node_count):
    assert restore_copies(testbed, kept_count, node_count=node_count) == []


@without_mutations
def test_an_id_that_a_restore_may_have_lost_is_only_imported_with_force(testbed):
    backups, issued = Backups(testbed), Issued()
    original = testbed.ouzel(has_http=True, settings=backups.settings)
    issued.register(original, "kept", 1)
    backup = backups.create(original)
    [lost] = issued.register(original, "lost", 1)
    original.kill()

    with backups.restored(backup, has_http=True) as node:
        registry = Registry.of(node)
        registry.ok("PUT", "/mode/imported", {"mode": "IMPORT"})
        assert registry.register_code("imported", labelled("other", id=lost, version=1)) == 42205
        assert registry.register("imported", labelled("lost 0", id=lost, version=1), "?force=true") == lost


@without_mutations
@pytest.mark.parametrize(
    ("node_count", "replicas", "lost_ids"),
    [(3, [3], [3]), (5, [4, 5, 3], [4, 5])],
    ids=["no-replica-is-left", "an-old-replica-is-left"],
)
def test_after_a_rescue_a_node_that_kept_running_agrees_with_the_others(testbed, node_count, replicas, lost_ids):
    cluster, issued = testbed.cluster(node_count, has_http=True), Issued()
    witness, writer = cluster.nodes[:2]
    issued.register(witness, "early")
    move_topic(cluster, replicas)
    survivors = [cluster.node(one) for one in replicas if one not in lost_ids]
    for node in survivors:
        node.end(is_clean=True)
    lost = issued.register(witness, "lost")

    for node in map(cluster.node, lost_ids):
        node.end()
        shutil.rmtree(node.data)
        cluster.let_leave(node)
    for node in survivors:
        node.spawn()
    assert until(None, lambda: try_rescue(cluster, lost_ids)) is None

    # The new log grows past the offset that the witness has read, so its end does not give the loss away.
    new = issued.register(writer, "rescued", 4 * BATCH_COUNT)
    new += issued.register(witness, "at the witness")
    assert issued.reused == []
    for node in cluster.nodes:
        issued.expect_served(node, new)
    [versions, *others] = [Registry.of(node).versions() for node in cluster.nodes]
    assert all(one == versions for one in others)
    assert {row["id"] for row in versions}.isdisjoint(lost), "the rescue has really lost schemas"


@without_mutations
def test_known_ids_are_served_without_a_leader_and_nothing_is_denied(testbed):
    cluster, issued = testbed.cluster(has_http=True), Issued()
    survivor, *others = cluster.nodes
    ids = issued.register(others[0], "known")
    registry = Registry.of(survivor)
    for node in others:
        node.end()

    assert until(UNAVAILABLE, lambda: registry.call("GET", "/subjects")[0]) == UNAVAILABLE
    assert registry.code("GET", f"/schemas/ids/{ids[-1] + 1}") == UNAVAILABLE_CODE
    assert registry.register_code(SUBJECT, labelled("unconfirmed")) == UNAVAILABLE_CODE
    assert [label_of(registry.get(f"/schemas/ids/{one}")) for one in ids] == [issued.labels[one] for one in ids]

    cluster.start()
    issued.register(survivor, "afterwards")
    assert issued.reused == []


@with_mutations
@pytest.mark.parametrize("restore", [restore_backup, restore_copies])
def test_the_restores_catch_a_registry_that_ignores_a_loss(testbed, restore):
    assert restore(testbed, flags=["--mutation", "schema_loss_ignored"]) != []


@with_mutations
@pytest.mark.parametrize("flags", [[], ["--mutation", "schema_append_unchecked"]], ids=["intact", "mutated"])
def test_the_clients_of_the_nemesis_catch_an_append_that_ignores_its_offset(testbed, seed, flags):
    cluster = nodes.Cluster(testbed.binary, testbed.mkdir("cluster"), 3, has_http=True)
    for node in cluster.nodes:
        node.extra += flags
    testbed.start(cluster)

    def failed_nodes():
        return [node for node in cluster.nodes if node.has_failed()]

    with Clients(cluster.nodes, seed) as clients:
        ledger = clients.ledger
        assert until(True, lambda: len(ledger.acks) >= RACE_ACK_COUNT or bool(failed_nodes() or ledger.noted), RACE_S)
    # A node may notice the broken log before a client does.
    found = [node.last_words() for node in failed_nodes()] or list(ledger.violations())
    if not found:
        clients.read_final_state()
        found = list(ledger.violations())

    print(found[:5])
    assert bool(found) == bool(flags)


def move_topic(cluster, replicas):
    with wire.Client(cluster.bootstrap) as client:
        client.reassign(TOPIC, [replicas])
    assert until(True, lambda: cluster.replicas_of(TOPIC) == [replicas] and not cluster.moving()), cluster.moving()
    cluster.wait_until_whole()


def try_rescue(cluster, lost_ids):
    """Rescues the registry's partition. Returns the reason if the cluster is not ready for that yet."""
    plan = cluster.nodes[0].ask("rescue", *map(str, lost_ids), within_s=30)[1]
    if TOPIC not in plan:
        return plan
    try:
        cluster.rescue(*lost_ids)
    except RuntimeError as error:
        return str(error)
    return None
