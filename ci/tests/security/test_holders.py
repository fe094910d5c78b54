"""The user that fills a shared table pays for it, and the operator sees that user."""

import itertools
import json
import time

import pytest

from harness import connections, schemas, wire
from harness.connections import acl, log_in, refusal
from harness.results import until

POLICY_VIOLATION = 44
# The producers of one partition, with 16 MiB for its shard.
PARTITION_PRODUCERS = 1536


def add_users(node):
    with log_in(node) as admin:
        admin.add_users("tenant", "shop")
        admin.grant(
            acl("*", "Create", "Topic", "*"),
            acl("*", "Write", "Topic", "*"),
            acl("*", "Read", "Topic", "*"),
            acl("*", "Read", "Group", "*"),
        )


def holders(node, table):
    """Returns holder -> part for a table of the cluster, or of a single node."""
    [row] = [row for row in json.loads(node.get("/api/v1/cluster/usage")[1])["tables"] if row["table"] == table]
    return {one["holder"]: one["held"] for one in row["holders"]}


@pytest.mark.parametrize(("setting", "shards"), [("connections.max", 2), ("connections.per.source.max", 1)])
def test_a_user_with_all_connections_keeps_nobody_out(deployment, setting, shards):
    node = deployment.node(shards=shards, settings={setting: 8})
    add_users(node)
    assert until({}, lambda: holders(node, "connections")) == {}
    held = [log_in(node, "tenant") for _ in range(8)]
    assert refusal(lambda: log_in(node, "tenant")) == "closed"

    shop = log_in(node, "shop", connections.Native)
    assert held[-1].is_closed() and held[0].is_served()
    assert holders(node, "connections") == {"User:tenant": 7, "User:shop": 1}
    assert "User:tenant" in node.run("cluster", "usage", "--json")
    node.run("user", "delete", "tenant")
    assert held[0].is_closed() and shop.is_served()


def test_without_a_token_the_address_with_all_connections_keeps_nobody_out(testbed):
    broker = testbed.ouzel(settings={"connections.max": 4})
    assert until({}, lambda: holders(broker, "connections")) == {}
    held = []
    while (connection := connections.Kafka(broker.bootstrap, source="127.0.0.2")).is_served():
        held.append(connection)
    assert len(held) == 4
    assert connections.Kafka(broker.bootstrap).is_served() and held[-1].is_closed()


@pytest.mark.slow
def test_a_user_with_all_producers_and_series_leaves_some_to_others(deployment):
    node = deployment.node(shards=1, settings={"memory.bytes.max": "16MiB"})
    add_users(node)
    tenant, shop = log_in(node, "tenant"), log_in(node, "shop")
    shop.create_topic("orders")

    def is_admitted(client, producer):
        return not schemas.errors(
            client.append("orders", wire.batch(b"job", timestamp=int(time.time() * 1000), producer=(producer, 0, 0)))
        )

    assert sum(is_admitted(tenant, producer) for producer in range(PARTITION_PRODUCERS + 10)) == PARTITION_PRODUCERS
    assert all(is_admitted(shop, producer) for producer in range(5000, 5020))
    assert holders(node, "producers")["User:shop"] == 20

    def commit(client, group):
        return schemas.errors(
            client.request("OffsetCommit", 7, GroupId=group, Topics=[{"Name": "orders", "Partitions": [{}]}])
        )

    for client, group in [
        *((tenant, f"own.{number}") for number in range(1200)),
        *((shop, f"shop.{number}") for number in range(50)),
    ]:
        assert until(True, lambda: not commit(client, group))
    assert node.get("/metrics")[1].count('ouzel_consumergroup_members{consumergroup="shop.') == 50


@pytest.mark.slow
def test_a_user_with_all_memory_for_topics_leaves_room_also_after_a_restart(deployment):
    cluster = deployment.cluster(shards=1, settings={"memory.bytes.max": "16MiB"})
    add_users(cluster.nodes[0])
    names = (f"topic-{number}" for number in itertools.count())

    def create(node, user, partitions):
        with log_in(node, user) as client:
            topics = [{"Name": next(names), "NumPartitions": partitions, "ReplicationFactor": -1}]
            return client.request("CreateTopics", 7, Topics=topics)["Topics"][0]["ErrorCode"]

    for partitions in 1000, 100, 10, 1:
        while not create(cluster.nodes[0], "tenant", partitions):
            pass

    cluster.stop()
    cluster.start()
    assert [(create(node, "tenant", 1), create(node, "shop", 6)) for node in cluster.nodes] == [
        (POLICY_VIOLATION, 0)
    ] * 3
    assert holders(cluster.nodes[1], "partitions")["User:shop"] == 18
    assert "topic_memory, and User:tenant holds" in cluster.nodes[2].command_line("cluster", "status").stdout
    assert cluster.nodes[2].run("cluster", "usage").count("User:tenant") >= 5
    assert cluster.nodes[2].run("cluster", "usage", "--topics").count("User:shop") == 3


@pytest.mark.slow
def test_a_user_with_all_memory_for_groups_costs_only_its_own_groups_their_restore(deployment):
    node = deployment.node(
        shards=1, settings={"memory.bytes.max": "16MiB", "remote.storage.url": f"file://{deployment.path('bucket')}"}
    )
    add_users(node)
    node.run("topic", "create", "orders", "news", "--partitions", 8)
    tenant, shop = log_in(node, "tenant"), log_in(node, "shop")

    def commit(client, group, topic, metadata=""):
        rows = [{"PartitionIndex": index, "CommittedMetadata": metadata} for index in range(8)]
        return not schemas.errors(
            client.request("OffsetCommit", 7, GroupId=group, Topics=[{"Name": topic, "Partitions": rows}])
        )

    def fill(topic):
        assert any(not commit(tenant, f"own.{topic}.{number}", topic, "x" * 4000) for number in range(10_000))

    shops = [f"shop.{number}" for number in range(10)]
    for group in shops:
        assert until(True, lambda: commit(shop, group, "orders"))
    fill("orders")
    node.run("backup", "create")
    node.run("topic", "delete", "orders", "--yes")
    assert until(0, lambda: holders(node, "group_memory").get("User:tenant", 0) >> 20) == 0
    fill("news")

    refused = node.command_line("backup", "restore", "--topic", "orders")
    assert refused.returncode == 1 and "own.orders." in refused.stderr and "shop." not in refused.stderr, refused.stderr
    report = json.loads(node.run("backup", "restore", "--topic", "orders", "--accept-loss", "--json"))
    assert set(shops) <= set(report["groups"])
