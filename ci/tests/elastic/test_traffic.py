"""Balancing by traffic (docs/guides/scaling.md#traffic), under clients that stay up."""

import concurrent.futures
import contextlib
import json
import threading
import time

import confluent_kafka
import pytest

from harness import nodes
from harness.results import until

pytestmark = pytest.mark.full

TOPIC, WINDOW_S = "orders", 5
SETTINGS = {"journal.bytes.max": "32MiB", "balance.window.ms": WINDOW_S * 1000, "balance.enable": "false"}
# Each hot partition gets 400 kB in a second.
RECORD, PAUSE_S = bytes(20_000), 0.05
WITHIN_S = 120


def test_three_hot_partitions_of_one_node_end_on_three_and_then_nothing_moves(testbed):
    cluster = testbed.cluster(5, shards=2, settings=SETTINGS)
    cluster.run("topic", "create", TOPIC, "--partitions", 15)
    hot = partitions_of_first_node(cluster)
    producer = confluent_kafka.Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True})
    errors = []

    def produce():
        for partition in hot:
            producer.produce(TOPIC, RECORD, partition=partition, on_delivery=lambda error, _: errors.append(error))
        producer.poll(0)

    with repeating(produce):
        reason = "of traffic, but its fair share is"
        assert until(True, lambda: reason in cluster.order("balance", "--dry-run"), WITHIN_S), "a dry run explains"
        print(cluster.order("balance", "--dry-run"))
        assert leader_count(cluster, hot) == 1

        cluster.run("cluster", "config", "balance.enable=true")
        assert until(3, lambda: leader_count(cluster, hot), WITHIN_S) == 3
        assert any(rests(cluster) for _ in range(3)), "the moves of followers and between cores end too"
        settled = cluster.replicas_of(TOPIC)

        [leader] = [one["leader"] for one in cluster.nodes[0].replica_sets() if one["id"] == nodes.METADATA_SET]
        cluster.node(leader).end()
        cluster.start()
        assert rests(cluster, 4 * WINDOW_S), "a new leader of the metadata, and a node without its history"

    assert producer.flush(WITHIN_S) == 0 and set(errors) == {None}
    assert rests(cluster), "the end of the load"
    assert cluster.replicas_of(TOPIC) == settled and leader_count(cluster, hot) == 3


def test_the_command_spreads_partitions_that_are_only_read_and_copies_nothing(testbed):
    cluster = testbed.cluster(3, shards=2, settings=SETTINGS)
    cluster.run("topic", "create", TOPIC, "--partitions", 9)
    hot = partitions_of_first_node(cluster)
    producer = confluent_kafka.Producer({"bootstrap.servers": cluster.bootstrap})
    for partition in hot:
        producer.produce(TOPIC, 10 * RECORD, partition=partition)
    assert producer.flush(WITHIN_S) == 0

    consumer = confluent_kafka.Consumer(
        {
            "bootstrap.servers": cluster.bootstrap,
            "group.id": "readers",
            "fetch.wait.max.ms": 10,
            "enable.auto.commit": False,
        }
    )
    testbed.callback(consumer.close)

    def read():
        consumer.assign([confluent_kafka.TopicPartition(TOPIC, partition, 0) for partition in hot])
        consumer.consume(len(hot), 1)

    def balance():
        plan = json.loads(cluster.order("balance", "--json", "--no-wait"))
        assert all(move["copy_bytes"] == 0 and move["reason"] for move in plan["moves"]), plan
        return leader_count(cluster, hot)

    with repeating(read):
        assert until(3, balance, WITHIN_S, every_s=1) == 3


def partitions_of_first_node(cluster):
    led = [index for index, replicas in enumerate(cluster.replicas_of(TOPIC)) if replicas[0] == cluster.nodes[0].id]
    assert len(led) == 3
    return led


def leader_count(cluster, partitions):
    replicas = cluster.replicas_of(TOPIC)
    return len({replicas[index][0] for index in partitions})


def rests(cluster, seconds=2 * WINDOW_S):
    """Returns whether no partition changes its replica set in this time, and the balancer logs no move."""

    def state():
        logged = 0
        for node in cluster.nodes:
            with open(node.log, errors="replace") as log:
                logged += log.read().count("moving a partition to balance the cluster")
        assert logged > 0
        return logged, {one["id"]: one["partitions"] for one in cluster.nodes[0].replica_sets() if one["partitions"]}

    before = state()
    time.sleep(seconds)
    return state() == before and not cluster.moving()


@contextlib.contextmanager
def repeating(action):
    """Repeats an action on another thread."""
    ended = threading.Event()

    def repeat():
        while not ended.wait(PAUSE_S):
            action()

    with concurrent.futures.ThreadPoolExecutor() as pool:
        running = pool.submit(repeat)
        try:
            yield
        finally:
            ended.set()
        running.result()
