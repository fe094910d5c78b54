"""Measures moves of partitions on four nodes that share this machine. Checks that the moves end, but judges no speed.

The figures need `--long --profile release -s`. docs/reference/benchmarks.md has results.
"""

import contextlib
import functools
import itertools
import json
import os
import statistics
import subprocess
import threading
import time

import pytest

from harness import wire
from harness.results import until

pytestmark = [pytest.mark.full, pytest.mark.timeout(3600)]

TOPIC, MIB = "load", 1 << 20
ROUNDS, TOPIC_COUNT, ENDED_WITHIN_S = 3, 10, 900
# The sizes of a usual run, and of a long one.
SIZES = {"moves": (20, 200), "mib": (64, 1024), "partitions": (2_000, 100_000)}
SETTINGS = {"balance.enable": "false", "memory.bytes.max": "1GiB"}


@pytest.fixture
def sizes(options):
    return {name: both[options.long] for name, both in SIZES.items()}


@pytest.fixture
def cluster(testbed):
    return testbed.cluster(4, settings=SETTINGS)


def wait_for_moves(cluster, every_s):
    left = until(0, lambda: cluster.nodes[0].api("cluster/moves", 60)["count"], ENDED_WITHIN_S, every_s)
    assert not left, f"{left} moves have not ended after {ENDED_WITHIN_S} s"


def test_the_pause_of_a_producer_in_each_move(cluster, sizes):
    """Measures the longest time without an acknowledgement, for a producer that retries at once."""
    cluster.run("topic", "create", TOPIC, "--partitions", 1)
    cluster.wait_until_whole()
    acked, ending, pauses = [], threading.Event(), []
    threading.Thread(target=produce_until, args=(cluster, ending, acked), daemon=True).start()
    for number in range(sizes["moves"]):
        await_more(acked, 1)
        first = len(acked) - 1
        with wire.Client(cluster.bootstrap) as client:
            client.reassign(TOPIC, [[cluster.nodes[(number + at) % 4].id for at in range(3)]])
        wait_for_moves(cluster, 0.05)
        await_more(acked, 10)
        pauses.append(1000 * max(later - earlier for earlier, later in itertools.pairwise(acked[first:])))
    ending.set()
    p50, p99 = statistics.median(pauses), statistics.quantiles(pauses, n=100, method="inclusive")[-1]
    print(f"{len(pauses)} moves with a new leader pause for {p50:.0f} ms at p50, and {p99:.0f} ms at p99")


def test_a_verification_follows_the_partitions_that_move_while_it_runs(cluster):
    partition_count = 64
    cluster.run("topic", "create", TOPIC, "--partitions", partition_count, "--config", "cleanup.policy=compact")
    cluster.wait_until_whole()
    cluster.run("produce", TOPIC, "--key-separator", ":", lines="".join(f"{key}:v\n" for key in range(20_000)))
    for number in range(4):
        with wire.Client(cluster.bootstrap) as client:
            client.reassign(TOPIC, [[cluster.nodes[(number + at) % 4].id for at in range(3)]] * partition_count)
        deadline = time.monotonic() + ENDED_WITHIN_S
        while cluster.moving():
            assert time.monotonic() < deadline
            cluster.order("verify")


def await_more(acked, count):
    wanted = len(acked) + count
    until(True, lambda: len(acked) >= wanted, every_s=0.01)


def produce_until(cluster, ending, acked):
    """Appends one record after the other, and notes the time of each acknowledgement."""
    node = cluster.nodes[0]
    while not ending.wait(0.005):
        with contextlib.suppress(OSError, StopIteration), wire.Client(node.bootstrap) as client:
            with contextlib.suppress(wire.Refused):
                while not ending.wait(0.002):
                    client.produce(TOPIC, b"x")
                    acked.append(time.monotonic())
            node = cluster.node(client.leaders(TOPIC)[TOPIC, 0])


def bench(cluster, topic, *words):
    report = json.loads(cluster.run("bench", "produce", "--topic", topic, "--json", *words))
    assert not report["errors"], report["first_error"]
    return report


def fill(cluster, mib):
    """Writes a topic, and restarts the nodes, so that all its records are in segments."""
    cluster.run("topic", "create", TOPIC, "--partitions", 32)
    bench(cluster, TOPIC, "--records", mib * 1024, "--batch-bytes", "256KiB", "--in-flight", 16)
    cluster.stop()
    cluster.start()


def test_the_p99_of_another_topic_while_the_cluster_balances(cluster, sizes):
    fill(cluster, sizes["mib"])
    cluster.run("topic", "create", "other", "--partitions", 3)
    with wire.Client(cluster.bootstrap) as client:
        client.reassign("other", [[1, 2, 3], [2, 3, 1], [3, 1, 2]])
    pairs, load = [], ["--rate", 2000, "--batch-bytes", "1KiB", "--seconds", 4]
    for _ in range(ROUNDS):
        cluster.order("drain", 4), cluster.order("drain", 4, "--cancel")
        # The load generator follows no new leader.
        wait_for_moves(cluster, 0.2)
        cluster.wait_for_preferred_leaders()
        without = bench(cluster, "other", *load)["p99_us"]
        cluster.order("balance", "--no-wait")
        pairs.append((bench(cluster, "other", *load)["p99_us"], without))
        wait_for_moves(cluster, 0.2)
    ratio = statistics.median(during / without for during, without in pairs)
    print(f"p99 is {ratio:.2f} x that without moves; in microseconds: {pairs}")


def test_the_rate_of_a_drain_beside_the_copy_of_a_file(cluster, sizes):
    fill(cluster, sizes["mib"])
    ratios, shares = [], []
    for _ in range(ROUNDS):
        cluster.order("balance")
        stored = sizes["mib"] * MIB * statistics.mean(4 in ids for ids in cluster.replicas_of(TOPIC))
        reference_s = copy_s(cluster.directory, int(stored) // MIB)
        began, before = time.monotonic(), sum(node.device_bytes()[1] for node in cluster.nodes)
        cluster.order("drain", 4)
        ratios.append((reference_s / (time.monotonic() - began), stored / reference_s / 1e6))
        shares.append((sum(node.device_bytes()[1] for node in cluster.nodes) - before) / stored)
        cluster.order("drain", 4, "--cancel")
    ratio, rate = statistics.median_low(ratios)
    print(f"{statistics.median(shares):.2f} bytes written for each byte, at {ratio:.2f} x a copy of {rate:.0f} MB/s")


def copy_s(directory, mib):
    """Returns the time for a synced copy of a file, past the page cache."""
    first, second = os.path.join(directory, "first"), os.path.join(directory, "second")
    words = ["dd", "bs=4M", f"count={mib // 4}", "oflag=direct", "conv=fsync", "status=none"]
    subprocess.run([*words, "if=/dev/urandom", f"of={first}", "iflag=fullblock"], check=True)
    began = time.monotonic()
    subprocess.run([*words, f"if={first}", f"of={second}", "iflag=direct"], check=True)
    seconds = time.monotonic() - began
    os.remove(first), os.remove(second)
    return seconds


def test_the_time_until_a_fourth_node_has_its_share_of_many_partitions(testbed, sizes):
    cluster = testbed.cluster(3, settings=SETTINGS)
    count = sizes["partitions"] // TOPIC_COUNT
    topics = [f"{TOPIC}-{number}" for number in range(TOPIC_COUNT)]
    cluster.run("topic", "create", *topics, "--partitions", count)
    cluster.wait_for_preferred_leaders()
    for topic in topics:
        # Without a rate, the first connection would send all records.
        bench(
            cluster,
            topic,
            "--rate",
            count,
            "--seconds",
            3,
            "--record-bytes",
            100,
            "--batch-bytes",
            100,
            "--batches-per-request",
            10,
        )
        empty = until(0, functools.partial(empty_count, cluster, topic))
        assert not empty, f"{empty} partitions of {topic} have no record"
    began = time.monotonic()
    cluster.add()
    cluster.start()
    cluster.order("balance", "--no-wait")
    wait_for_moves(cluster, 1)
    copies = [node["copies"] for node in cluster.nodes[0].api("cluster/moves")["nodes"]]
    print(f"{time.monotonic() - began:.0f} s after the start of the fourth node, the nodes have {copies} copies")


def empty_count(cluster, topic):
    return sum(one["end_offset"] == 0 for one in cluster.nodes[0].api(f"topics/{topic}", 60)["partitions"])
