"""Reads in a rack (docs/guides/follower-fetching.md), interrupted moves, and added cores (docs/guides/scaling.md)."""

import collections
import concurrent.futures
import glob
import os
import re
import subprocess

import confluent_kafka
import pytest

from harness import install, kafka, nodes
from harness.results import until
from tests.runbooks.cluster import SETTINGS
from tests.runbooks.records import PARTITIONS, Topic

pytestmark = pytest.mark.full

TOPIC, RECORD_BYTES = "orders", 1000
# Without a rack, a node sends a third of the bytes.
NEAR_SHARE_MIN = 0.95
SHARDS = 4


@pytest.fixture
def cluster(request, testbed):
    """Three nodes without a token that have not started yet. An indirect parameter gives another number."""
    cluster = nodes.Cluster(
        testbed.binary, testbed.directory, getattr(request, "param", 3), shards=SHARDS, settings=SETTINGS
    )
    testbed.callback(cluster.kill)
    return cluster


def test_clients_read_in_their_rack_and_go_on_when_its_node_ends(cluster):
    for node in cluster.nodes:
        node.extra += ["--rack", f"zone-{node.id}"]
    cluster.start()
    orders, near = Topic(cluster, TOPIC), cluster.nodes[-1]
    orders.write(100, RECORD_BYTES)
    cluster.order("verify")
    count = sum(map(len, orders.written.values()))

    for name, read in READERS.items():
        before = [sent_bytes(node) for node in cluster.nodes]
        assert read(cluster, f"zone-{near.id}", count) == count, f"records that {name} reads"
        sent = [sent_bytes(node) - old for node, old in zip(cluster.nodes, before, strict=True)]
        assert sent[-1] >= NEAR_SHARE_MIN * sum(sent) > 0, f"it reads in its rack; bytes by node: {sent}"
        assert read(cluster, "elsewhere", count) == count, "records that it reads in a rack without a node"

    with concurrent.futures.ThreadPoolExecutor() as pool:
        before, total = sent_bytes(near), count + 25 * PARTITIONS
        reads = {name: pool.submit(read, cluster, f"zone-{near.id}", total) for name, read in READERS.items()}
        until(True, lambda: sent_bytes(near) - before >= len(READERS) * NEAR_SHARE_MIN * sum(sent))
        near.end()
        orders.write()
        for name, read in reads.items():
            assert read.result() == total, f"records that {name} reads while the node of its rack ends"


def sent_bytes(node):
    found = re.search(rf'^ouzel_topic_bytes_out_total{{topic="{TOPIC}"}} (\d+)$', node.get("/metrics")[1], re.MULTILINE)
    return int(found[1]) if found else 0


def read_with_librdkafka(cluster, rack, count):
    settings = {"client.rack": rack, "enable.partition.eof": False, "log_level": 0}
    consumer = kafka.Client(cluster.bootstrap).consumer(**settings)
    consumer.assign([confluent_kafka.TopicPartition(TOPIC, index, 0) for index in range(PARTITIONS)])
    found = sum(not message.error() for message in consumer.consume(count, kafka.WITHIN_S))
    consumer.close()
    return found


def read_with_java(cluster, rack, count):
    tool = [
        "java",
        "-XX:TieredStopAtLevel=1",
        "-cp",
        os.path.join(install.Installed().jars(), "*"),
        "org.apache.kafka.tools.consumer.ConsoleConsumer",
    ]
    return lines_of(
        *tool,
        "--bootstrap-server",
        cluster.bootstrap,
        "--topic",
        TOPIC,
        "--from-beginning",
        "--max-messages",
        count,
        "--command-property",
        f"client.rack={rack}",
    )


def read_natively(cluster, rack, count):
    return lines_of(
        cluster.binary,
        "consume",
        TOPIC,
        "--bootstrap",
        cluster.native,
        "--from",
        "earliest",
        "--count",
        count,
        "--rack",
        rack,
    )


def lines_of(*words):
    done = subprocess.run(list(map(str, words)), capture_output=True, text=True, timeout=kafka.WITHIN_S)
    if done.returncode:
        raise RuntimeError(f"{words[0]} ended with {done.returncode}: {done.stderr[-1000:]}")
    return sum(line[:1].isdigit() for line in done.stdout.splitlines())


READERS = {"librdkafka": read_with_librdkafka, "Java": read_with_java, "the native client": read_natively}


@pytest.mark.parametrize("cluster", [4], indirect=True)
def test_partitions_that_leave_a_node_and_return_have_sound_files(cluster):
    def drain(node_id):
        cluster.order("drain", node_id)
        cluster.wait_for_preferred_leaders()

    def shards():
        return not cluster.moving() and {row["shard"] for row in cluster.nodes[0].api(f"topics/{TOPIC}")["partitions"]}

    for node in cluster.nodes:
        node.shards = 1
    cluster.start()
    cluster.run("cluster", "config", "balance.enable=false")
    cluster.run("topic", "create", TOPIC, "--partitions", 12)
    cluster.stop()
    for node in cluster.nodes:
        node.shards = 2
    cluster.start()
    drain(4)
    # Large batches go straight into a segment, and the journal refers to it.
    cluster.run("bench", "produce", "--topic", TOPIC, "--records", 48 * 512, "--batch-bytes", "512KiB")
    cluster.run("cluster", "config", "balance.enable=true")
    assert until({0, 1}, shards) == {0, 1}, "shards with partitions"

    # The second stay has other files.
    cluster.run("topic", "alter", TOPIC, "--config", "segment.bytes=1048576")
    for staying, leaving in (4, 3), (3, 4):
        cluster.order("drain", staying, "--cancel")
        drain(leaving)

    node = cluster.node(3)
    node.end(is_clean=True)
    done = subprocess.run([node.binary, "inspect", node.data, "--verify"], capture_output=True, text=True)
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize("cluster", [4], indirect=True)
def test_a_node_copies_the_lost_segments_of_a_move_again(cluster):
    node = cluster.node(4)

    def copied():
        return glob.glob(os.path.join(node.data, "partitions", "*", "*.segment"))

    cluster.start()
    cluster.run("cluster", "config", "balance.enable=false")
    cluster.order("drain", node.id)
    orders = Topic(cluster, TOPIC)
    orders.write(2000, RECORD_BYTES)
    cluster.order("drain", node.id, "--cancel")
    cluster.run("cluster", "config", "balance.bytes.per.second=1048576")
    cluster.order("balance", "--no-wait")
    until(True, lambda: bool(copied()), every_s=0.01)
    node.end(is_clean=True)
    assert copied(), "a node stops during a copy, and loses the segments of it"

    for path in copied():
        os.remove(path)
    cluster.nodes[0].run("cluster", "config", "balance.bytes.per.second=104857600")
    cluster.start()
    assert until(None, lambda: cluster.moving() or None) is None, "moves that have not ended"
    orders.expect_whole()
    cluster.order("verify")


def test_an_old_topic_spreads_over_added_shards(cluster):
    for node in cluster.nodes:
        node.shards = 1
    cluster.start()
    orders = Topic(cluster, TOPIC)
    for node in cluster.nodes:
        node.end(is_clean=True)
        node.shards = SHARDS
        cluster.start()
        orders.write()

    def spread():
        orders.write(1)
        rows = cluster.nodes[0].api(f"topics/{TOPIC}")["partitions"]
        return not cluster.moving() and sorted(collections.Counter(row["shard"] for row in rows).values())

    even = [PARTITIONS // SHARDS] * SHARDS
    assert until(even, spread) == even, "partitions by shard, without a command"
    orders.expect_whole()
    for node in cluster.nodes:
        node.end()
    cluster.start()
    orders.expect_whole()
    cluster.order("verify")
