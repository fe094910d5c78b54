"""Each of seven nodes shows the lag and the sizes that Kafka's tools compute, and names the part that it cannot see."""

import collections
import json
import re
import signal
import time

import confluent_kafka
import pytest

from harness import kafka
from harness.group_command import GroupCommand
from harness.results import until

pytestmark = pytest.mark.full

NODES = 7
# Topic -> partitions and replicas. A group of the same name reads each topic.
TOPICS = {"wide": (14, 3), "single": (NODES, 1), **{f"small-{number}": (1, 3) for number in range(8)}}
AGE_S = 3600
SCRAPE_S_MAX = 5


def test_each_of_seven_nodes_agrees_with_the_tools_of_kafka(testbed):
    cluster = testbed.cluster(NODES, shards=2)
    written = time.time() - AGE_S
    records = fill(cluster, written)
    cluster.wait_until_whole()

    tools = testbed.client("kafka-tools", cluster)
    lags = {group: sum(map(int, GroupCommand(tools).offsets(group, "LAG").values())) for group in TOPICS}
    sizes = sizes_by_kafka(tools)
    assert all(lags.values()) and all(sizes.values())

    for name, expected in [
        ("consumergroup_lag_sum", lags),
        ("consumergroup_lag", lags),
        ("topic_size_bytes", sizes),
        ("topic_records", records),
        ("topic_records_in_total", records),
    ]:
        assert until(expected, lambda name=name: summed(cluster.nodes, name)) == expected, (
            f"the sum of {name} over all nodes"
        )
    for node in cluster.nodes:
        check_node(node, lags, sizes, written)

    first = cluster.nodes[0]
    expected = [(sum(lags.values()), [])]
    assert (
        until(
            expected,
            lambda: [(last["lag"], last["missing_nodes"]) for last in first.api("cluster/history")["samples"][-1:]],
            60,
        )
        == expected
    )
    assert first.api("groups/wide/history")["samples"][-1]["lag"] == lags["wide"]

    assert sum("small-0" in summed([node], "topic_size_bytes") for node in cluster.nodes) == 1, (
        "only the leader has a size"
    )

    check_frozen_node(cluster, lags, sizes)
    check_lost_coordinator(cluster)
    cluster.start()
    check_node(cluster.nodes[-1], lags, sizes, written)


def test_rates_name_the_busiest_client_and_a_marker_has_no_age(testbed):
    cluster = testbed.cluster()
    node = cluster.nodes[0]
    cluster.run("topic", "create", "orders", "--partitions", 1)
    producer = confluent_kafka.Producer(
        {"bootstrap.servers": cluster.bootstrap, "client.id": "shop", "transactional.id": "shop"}
    )
    producer.init_transactions()
    producer.begin_transaction()
    sent = []

    def busiest():
        producer.produce("orders", bytes(50_000), on_delivery=lambda _, message: sent.append(message.offset()))
        producer.flush()
        topic = max(node.api("cluster/topics")["topics"], key=lambda row: row["bytes_in_per_s"] or 0)
        client = node.api("cluster/clients")["clients"][0]
        return topic["topic"], client["client"], client["bytes_in_per_s"] >= 25_000

    assert until(("orders", "shop", True), busiest) == ("orders", "shop", True)

    producer.commit_transaction()
    kafka.Client(cluster.bootstrap).commit("billing", "orders", 0, sent[-1] + 1, "")
    assert until(
        [(1, 0)], lambda: [(row["lag"], row["lag_seconds"]) for row in node.api("cluster/groups")["groups"]]
    ) == [(1, 0)]


def test_the_lag_is_a_lower_bound_while_a_member_has_partitions_without_an_offset(testbed):
    cluster = testbed.cluster()
    cluster.run("topic", "create", "orders", "--partitions", 3)
    kafka.Client(cluster.bootstrap).commit("billing", "orders", 0, 0, "")
    consumer = confluent_kafka.Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "billing"})
    consumer.subscribe(["orders"])

    def uncommitted():
        consumer.poll(0.1)
        return [row["uncommitted_partitions"] for row in cluster.nodes[0].api("cluster/groups")["groups"]]

    assert until([2], uncommitted, 30) == [2]
    assert "at least 0" in cluster.nodes[0].ask("lag", within_s=30)[1]
    consumer.close()


def fill(cluster, written):
    """Writes records with the timestamp `written`, behind an older one that the groups commit. Returns their numbers."""
    for topic, (partitions, replicas) in TOPICS.items():
        cluster.run("topic", "create", topic, "--partitions", partitions, "--replication-factor", replicas)

    client, counts = kafka.Client(cluster.bootstrap), {}
    for count, (topic, (partitions, _)) in enumerate(TOPICS.items(), 10):
        for times in ([written - AGE_S], [written] * count):
            records = [
                {"value": b"x" * 100, "partition": index, "timestamp": int(at * 1000)}
                for index in range(partitions)
                for at in times
            ]
            assert not client.produce(topic, records)
        for index in range(partitions):
            client.commit(topic, topic, index, 1, "")
        counts[topic] = partitions * (count + 1)
    return counts


def sizes_by_kafka(tools):
    """Returns the size of one copy of each topic, from `kafka-log-dirs`."""
    printed = tools.tool("org.apache.kafka.tools.LogDirsCommand", "--bootstrap-server", "BOOTSTRAP", "--describe")
    brokers = json.loads(printed[printed.index("{") :])["brokers"]
    sizes = {row["partition"]: row["size"] for broker in brokers for row in broker["logDirs"][0]["partitions"]}
    return {
        topic: sum(sizes[f"{topic}-{index}"] for index in range(partitions))
        for topic, (partitions, _) in TOPICS.items()
    }


def summed(nodes, metric):
    """Returns the sums of a metric by its first label."""
    sums = collections.Counter()
    for node in nodes:
        for name, value in re.findall(
            rf'^ouzel_{metric}{{\w+="([^"]+)".*}} (\S+)$', node.get("/metrics")[1], re.MULTILINE
        ):
            sums[name] += float(value)
    return {name: value for name, value in sums.items() if name in TOPICS}


def column(node, kind, field):
    return {row[kind]: row[field] for row in node.api(f"cluster/{kind}s")[f"{kind}s"] if row[kind] in TOPICS}


def check_node(node, lags, sizes, written):
    assert until(lags, lambda: column(node, "group", "lag")) == lags
    assert until(sizes, lambda: column(node, "topic", "bytes")) == sizes
    assert sum(row["lag"] for row in node.api("groups/wide")["offsets"]) == lags["wide"]
    assert sum(row["bytes"] for row in node.api("topics/wide")["partitions"]) == sizes["wide"]

    def wrong_ages():
        return [
            age
            for age in column(node, "group", "lag_seconds").values()
            if age is None or abs(time.time() - written - age) > 5
        ]

    assert until([], wrong_ages) == []
    code, printed = node.ask("lag", within_s=30)
    assert code == 0 and re.search(rf"wide +Empty +0 +{lags['wide']} +1h", printed), printed


def check_frozen_node(cluster, lags, sizes):
    frozen = cluster.node(cluster.replicas_of("single")[0][0])
    others = cluster.others(frozen)
    frozen.process.send_signal(signal.SIGSTOP)
    assert others[0].get("/metrics", SCRAPE_S_MAX)[0] == 200

    lags, sizes = {**lags, "single": None}, {**sizes, "single": None}
    for node in others:
        assert until(lags, lambda node=node: column(node, "group", "lag")) == lags
        assert until(sizes, lambda node=node: column(node, "topic", "bytes")) == sizes
    frozen.end()
    for path in ("cluster/topics", "cluster/groups", "cluster/clients", "topics/single", "groups/single"):
        assert others[0].api(path)["missing"]["nodes"] == [frozen.id], path

    assert "single" not in summed(others, "consumergroup_lag_sum")
    assert summed(others, "consumergroup_unknown_partitions")["single"] > 0
    assert json.loads(others[0].run("topic", "describe", "single", "--json"))["partitions"][0]["bytes"] is None
    rows = json.loads(others[0].run("group", "describe", "single", "--json"))["offsets"]
    assert rows[0]["lag"] is None and any(row["lag"] for row in rows)
    cluster.start()


def check_lost_coordinator(cluster):
    lost = [cluster.node(node) for node in cluster.replicas_of("__consumer_offsets")[0][:2]]
    for node in lost:
        node.end()

    asked = cluster.others(*lost)[0]
    assert until(True, lambda: 0 in asked.api("cluster/groups")["missing"]["coordinators"])
    code, printed = asked.ask("lag", within_s=30)
    assert code == 1 and "Empty" in printed and "__consumer_offsets are not shown" in printed, printed
