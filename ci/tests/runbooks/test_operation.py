"""The procedures that start, watch, maintain, grow, shrink and upgrade a cluster."""

import glob
import json
import shutil
import tarfile

import pytest

from harness.results import until
from harness.runbook import Section
from tests.runbooks import application, faults
from tests.runbooks.cluster import flagged
from tests.runbooks.records import Topic

pytestmark = pytest.mark.full

CLUSTER = "guides/cluster.md"
HEALTH = "guides/health.md"
LOGS = "guides/logs.md"
SCALING = "guides/scaling.md"
UPGRADES = "guides/upgrades.md"


def test_a_cluster_is_started_configured_and_maintained(new_cluster):
    first, *_, last = new_cluster.nodes
    with Section(CLUSTER, "Start three nodes") as steps:
        serve_all(steps, new_cluster.nodes)
    cluster = new_cluster.open()

    with Section(CLUSTER, "Settings of the cluster") as steps:
        steps.run_rest(first)
    first.run("topic", "create", "orders")
    assert len(cluster.replicas_of("orders")) == 6

    with Section(CLUSTER, "Maintain and repair it") as steps:
        first.end(is_clean=True)
        cluster.application.expect_progress()
        first.spawn()
        steps.run_quoted(first, "ouzel cluster status --wait 600")

        faults.replace_by_copy(last)
        with flagged(steps.quote("--moved"), last):
            cluster.start()
        assert glob.glob(f"{last.data}/*/kept-*") == [], "a moved directory is the same member"


def serve_all(steps, members):
    """Gives the nodes the section's lines for three nodes. Further nodes get the last line."""
    steps.lines += steps.lines[-1:] * (len(members) - len(steps.lines))
    for node in members:
        steps.serve(node, members)


def test_each_node_is_restarted_in_maintenance(cluster):
    for node in cluster.nodes:
        with Section("guides/maintenance.md", "Restart each node") as steps:
            steps.run(node, replaced={"2": node.id})
            assert node.id not in node.leaders(application.TOPIC).values()

            node.end()
            cluster.application.expect_progress()
            node.spawn()
            steps.run_rest(node, replaced={"2": node.id})
    cluster.wait_for_preferred_leaders()


def test_an_operator_looks_at_a_cluster_and_reports_a_bug(testbed, cluster):
    first, second, *_ = cluster.nodes
    with Section(HEALTH, "The health of a cluster") as steps:
        assert all("5 of 5 nodes" in output for output in steps.run_rest(first))

    with Section("guides/troubleshooting.md", "Troubleshooting") as steps:
        assert application.TOPIC in steps.run_rest(first, replaced={"ouzel top": "ouzel top --once"})[-1]

    with Section(LOGS, "Change the level of running nodes") as steps:
        assert [output.count("debug") for output in steps.run_rest(first)] == [0, 1, 0]

    with Section(LOGS, "The debug bundle") as steps:
        real = {
            "a.lan": second.bootstrap,
            "node-0.log": first.log,
            "node-1.log": second.log,
            "/etc/ouzel/ouzel.toml": "/dev/null",
        }
        while steps.lines:
            steps.run(first, replaced=real)
            [path] = glob.glob(testbed.path("ouzel-debug-*.tar.gz"))
            with tarfile.open(shutil.move(path, testbed.mkdir("bundle"))) as bundle:
                assert all(f"node-{node.id}/" in " ".join(bundle.getnames()) for node in cluster.nodes)


def test_one_node_grows_to_five_and_gets_more_cores(new_cluster):
    members = new_cluster.nodes
    first = members[0]
    for node in members:
        node.shards = 1
    first.stand_alone()
    new_cluster.nodes = [first]
    cluster = new_cluster.open()

    with Section(SCALING, "Grow from one node") as steps:
        first.end(is_clean=True)
        cluster.nodes = members[:3]
        serve_all(steps, cluster.nodes)
        cluster.start()
        steps.run_quoted(first, "ouzel cluster status --wait 600")
    assert set(map(len, cluster.replicas_of(application.TOPIC))) == {3}

    for node in members[3:]:
        with Section(SCALING, "Add a node") as steps:
            cluster.nodes.append(node)
            steps.serve(node, cluster.nodes)
            cluster.start()
            assert f"of {node.id} nodes" in steps.run_quoted(first, "ouzel cluster status", "--wait 60")
    assert until({1, 2, 3, 4, 5}, lambda: holders_of(cluster)) == {1, 2, 3, 4, 5}
    cluster.wait_for_moves()

    with Section(SCALING, "Add cores") as steps:
        steps.run_quoted(first, "ouzel cluster config balance.enable=false")
        for node in members:
            node.shards = 2
        cluster.restart_in_turn()
        steps.run_quoted(first, "ouzel cluster config balance.enable=false", replaced={"false": "true"})
    assert until(True, lambda: any(row["shard"] == 1 for row in first.api(f"topics/{application.TOPIC}")["partitions"]))


def holders_of(cluster):
    return {node_id for ids in cluster.replicas_of(application.TOPIC) for node_id in ids}


def test_nodes_are_drained_balanced_and_removed(cluster):
    first, second, _, fourth, fifth = cluster.nodes
    orders = Topic(cluster, "orders", 1)
    with Section(SCALING, "Change a replication factor") as steps:
        steps.run(first)
    assert until({3}, lambda: set(map(len, cluster.replicas_of("orders")))) == {3}

    with Section(SCALING, "Drain a node") as steps:
        steps.run(first)
        assert second.id not in holders_of(cluster)
        steps.run(first)

    with Section(SCALING, "Balance") as steps:
        steps.run_rest(first)
    assert second.id in holders_of(cluster)

    with Section("guides/stuck-operations.md", "A decommission") as steps:
        cluster.place("single", [fourth.id])
        fourth.end()
        cluster.order("remove", fourth.id, "--no-wait")
        cluster.expect_status(steps.quote("has replicas of"))
        steps.run_quoted(first, "ouzel cluster remove 4 --cancel")
        cluster.start()

    with Section(SCALING, "Decommission a broker") as steps:
        steps.run(first)
        steps.run_quoted(first, "ouzel cluster shrink --from-id 3", replaced={"3": fifth.id})
    for node in second, fifth:
        cluster.let_leave(node)
        assert node.process.wait(60) == 0
    orders.expect_whole()


# The first run may have to build both binaries.
@pytest.mark.timeout(3600)
def test_a_cluster_is_upgraded(new_cluster, next_binary):
    cluster = new_cluster.open()

    def install(node, binary, steps):
        steps.run(node)
        node.end(is_clean=True)
        node.binary = binary
        node.spawn()
        steps.run(node)
        cluster.application.expect_progress()

    first = cluster.nodes[0]
    with Section(UPGRADES, "Give each node the new binary") as steps:
        install(first, next_binary, steps)
    with Section(UPGRADES, "Roll back") as steps:
        install(first, cluster.binary, steps)

    for node in cluster.nodes:
        with Section(UPGRADES, "Give each node the new binary") as steps:
            install(node, next_binary, steps)

    with Section(UPGRADES, "Raise the level") as steps:
        steps.run(node)
    assert (
        node.api("cluster")["feature_level"] == json.loads(steps.execute(node, "ouzel version --json"))["feature_level"]
    )
