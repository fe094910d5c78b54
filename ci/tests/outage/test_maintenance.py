"""The maintenance of a node, with the commands of its page."""

import json
import subprocess

import pytest

from harness import wire
from harness.results import until
from harness.runbook import Section

pytestmark = pytest.mark.full

PREFERRED_LEADER_NOT_AVAILABLE = 80
# More than the time after which a preferred leader would take over again.
RETURN_S = 8


def leads(node):
    return any(one["leader"] == node.id for one in node.replica_sets() if one["partitions"] or one["id"] == 0)


def test_a_rolling_restart_moves_only_leaders_and_an_open_transaction_commits(testbed, cluster, ouzel):
    ouzel("topic create orders -p 6")
    replicas = cluster.replicas_of("orders")
    producer = subprocess.Popen(
        [
            testbed.binary,
            "produce",
            "orders",
            "--format",
            "json",
            "--transactional-id",
            "shop",
            "--transaction-timeout",
            "10m",
        ],
        stdin=subprocess.PIPE,
        text=True,
    )
    testbed.callback(producer.kill)

    for node in cluster.nodes:
        # The transaction gains another partition before each restart.
        print(json.dumps({"value": str(node.id), "partition": node.id}), file=producer.stdin, flush=True)
        assert until(True, lambda: "Ongoing" in ouzel("transaction list").stdout)
        with Section("guides/maintenance.md", "Restart each node") as steps:
            steps.run(node, replaced={"2": str(node.id)})
            assert not leads(node) and not cluster.moving()

            node.end(is_clean=True)
            cluster.start()
            assert f"node {node.id} is in maintenance" in steps.run(node)
            steps.run(node, replaced={"2": str(node.id)})

    producer.stdin.close()
    assert producer.wait() == 0
    assert sorted(ouzel("consume orders --from earliest --count 3").stdout.split()) == ["1", "2", "3"]
    cluster.wait_for_preferred_leaders()
    assert cluster.replicas_of("orders") == replicas


def test_maintenance_lasts_and_names_its_limits(cluster, ouzel):
    first, second, _ = cluster.nodes
    ouzel("topic create single -p 1 -r 1")
    ouzel("topic reassign single -p 0 --nodes 1")
    assert "1 partition with one replica (in topics such as single)" in ouzel("cluster maintenance 1").stderr
    assert "numbered from 0" in ouzel("topic reassign single -p 1 --nodes 1", status=1).stderr
    assert "no node 9" in ouzel("cluster maintenance 9", status=1).stderr

    cluster.kill()
    cluster.start()
    assert until(False, lambda: leads(first)) is False
    ouzel("topic create orders -p 3")
    ouzel("topic reassign orders -p 0 --nodes 1,3,2")
    assert not until(True, lambda: leads(first), RETURN_S)
    assert ["ouzel_node_maintenance 1" in node.get("/metrics")[1].splitlines() for node in cluster.nodes] == [
        True,
        False,
        False,
    ]
    with wire.Client(first.bootstrap) as client:
        response = client.request("ElectLeaders", 1, TopicPartitions=[{"Topic": "orders", "Partitions": [0]}])
    assert response["ReplicaElectionResults"][0]["PartitionResult"][0]["ErrorCode"] == PREFERRED_LEADER_NOT_AVAILABLE

    assert "because node 1 is in maintenance" in ouzel("cluster maintenance 3 --timeout 0", status=1).stderr
    second.kill()
    cluster.wait_for_successors(second)
    for place in ("single", "orders -p 0", "orders -p 1", "orders -p 2"):
        ouzel(f"produce {place}")
    assert "node 2 is down" in ouzel("cluster maintenance 1 --timeout 0", status=1).stderr


def test_a_partition_loses_replicas_only_on_request_and_the_status_names_it(cluster, ouzel):
    ouzel("topic create orders -p 3")
    assert "--fewer-replicas" in ouzel("topic reassign orders -p 1 --nodes 2", status=1).stderr

    ouzel("topic reassign orders -p 1 --nodes 2 --fewer-replicas")
    assert "topics with one replica: orders" in ouzel("cluster status --wait 30").stdout
    assert "one replica" in ouzel("topic list").stdout
