"""The replicas and reassignments that clients have declared, as opposed to those that the cluster adds (rule V11)."""

import json
import os
import re

from harness import schemas, wire
from harness.tiered_topic import eventually

BROKER = 4
NO_REASSIGNMENT_IN_PROGRESS = 85


def test_a_kafka_client_can_only_cancel_a_reassignment_that_a_client_has_declared(testbed):
    cluster = testbed.cluster()
    first = cluster.nodes[0]
    with wire.Client(first.bootstrap) as client:

        def cancel(topic):
            rows = [{"Name": topic, "Partitions": [{"PartitionIndex": 0, "Replicas": None}]}]
            return schemas.errors(
                client.request("AlterPartitionReassignments", 0, Topics=rows, TimeoutMs=wire.WITHIN_MS)
            )

        def moving():
            return {move["topic"] for move in first.api("cluster/moves")["moves"]}

        # At one byte per second, neither move can finish.
        throttle = {"Name": "follower.replication.throttled.rate", "ConfigOperation": 0, "Value": "1"}
        client.change(
            "IncrementalAlterConfigs",
            0,
            Resources=[{"ResourceType": BROKER, "ResourceName": "", "Configs": [throttle]}],
        )
        for topic in "grown", "named":
            first.run("topic", "create", topic, "--partitions", 1, "--replication-factor", 1)
            first.run("produce", topic, lines=f"{os.urandom(50_000).hex()}\n" * 80)

        first.run("topic", "alter", "grown", "--replication-factor", 3)
        client.reassign("named", [[node.id for node in cluster.nodes]])
        assert eventually(lambda: moving() == {"grown", "named"}), first.api("cluster/moves")

        assert cancel("grown") == [NO_REASSIGNMENT_IN_PROGRESS]
        assert cancel("named") == []
        assert eventually(lambda: moving() == {"grown"})


def test_topic_describe_shows_an_even_replication_factor_beside_the_real_replicas(testbed):
    node = testbed.cluster().nodes[0]
    node.run("topic", "create", "orders", "--partitions", 1, "--replication-factor", 2)
    described = json.loads(node.run("topic", "describe", "orders", "--json"))

    assert len(described["partitions"][0]["replicas"]) == 3
    assert described["configs"].get("replication.factor") == "2"
    assert described["configs"] == node.api("topics/orders")["configs"]
    assert re.search(r"replication\.factor +2 +topic", node.run("topic", "describe", "orders"))
