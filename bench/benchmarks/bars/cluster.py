"""The samples that compare three nodes with one. Each node has one shard. Nodes and generator share all cores, so the
rates of comparisons are far below saturation. ci/pytest ci/tests/cluster --bars measures the gaps of a fail-over under
load.
"""

import collections
import contextlib
import subprocess
import time

from benchmarks.bars.fixtures import on
from benchmarks.bars.slices import Probe
from benchmarks.measuring import Missing
from harness import command, nodes, vdisk, wire

TOPIC = "load"
# Records of 1 KiB that fill the journal three times (rule M2).
WARM_UP_RECORDS = 3 * 64 * 1024
# 100,000 partitions, in topics of the largest size.
MANY, MANY_TOPICS = 10_000, [TOPIC, *(f"more-{number}" for number in range(9))]
FAIL_OVER_S_MAX = 30
OUTAGE_S, CATCH_UP_S_MAX = 3, 20
# A round of copies that takes longer than this puts the follower out of sync.
STEADY_S = 3
# The time that an fsync takes on the slow disks.
FLUSH_MS = 2


@contextlib.contextmanager
def started(machine, count, partitions, settings=vdisk.SETTINGS):
    """Starts `count` nodes, with a topic that has a replica on each. Topics with one replica bypass replication."""
    try:
        with (
            machine.new_directory() as directory,
            nodes.Cluster(machine.binary, directory, count, settings=settings) as cluster,
        ):
            cluster.run("topic", "create", TOPIC, "--partitions", partitions)
            cluster.wait_until_whole()
            yield cluster
    except RuntimeError as error:
        raise Missing(str(error)) from error


def produce(machine, cluster, *words):
    report = machine.bench("produce", "--topic", TOPIC, "--bootstrap", cluster.native, *words)
    if report["errors"]:
        raise Missing(f"{report['errors']} errors, first: {report['first_error']}")
    return report


def warm_up(machine, cluster):
    produce(
        machine,
        cluster,
        "--batch-bytes",
        "64KiB",
        "--in-flight",
        9,
        "--records",
        4096 if machine.is_quick else WARM_UP_RECORDS,
    )


def cpu_during(cluster, work):
    """Returns the result of a call, and the CPU seconds that each node used meanwhile."""
    before = [node.cpu_s() for node in cluster.nodes]
    result = work()
    return result, [node.cpu_s() - earlier for node, earlier in zip(cluster.nodes, before)]


@contextlib.contextmanager
def one_and_three(machine):
    """Starts one node and three nodes side by side. Each of the three leads a partition."""
    with started(machine, 1, 3) as one, started(machine, 3, 3) as three:
        warm_up(machine, one)
        warm_up(machine, three)
        three.wait_for_preferred_leaders()
        machine.settle(*one.nodes, *three.nodes)
        yield one, three


@on(one_and_three)
def latency(machine, clusters):
    """Sends 1,000 requests a second to both in turns. A turn ends when its nodes have stopped writing."""

    def probe_of(cluster):
        leaders = cluster.nodes[0].leaders(TOPIC)
        return Probe(
            TOPIC, 1000, 1, "ack", *(cluster.node(leaders[partition]).bootstrap for partition in sorted(leaders))
        )

    with probe_of(clusters[0]) as one, probe_of(clusters[1]) as three:
        for side, probe, cluster in (
            [("reference", one, clusters[0]), ("subject", three, clusters[1])] * 2 * machine.seconds
        ):
            with probe.sending(0.05):
                probe.measure(side, 1)
            wait_for_writes(cluster)
    return {"reference": one.slices["reference"], "subject": three.slices["subject"]}


def wait_for_writes(cluster):
    before = None
    for _ in range(100):
        written = [node.device_bytes()[1] for node in cluster.nodes]
        if written == before:
            return
        before = written
        time.sleep(0.1)
    raise Missing("the nodes keep writing without a load")


@contextlib.contextmanager
def on_slow_disks(machine):
    """Starts three nodes whose fsyncs are slow, with a topic for each durability level."""
    if why := vdisk.missing():
        raise Missing(why)
    program = command.built("ouzel-vdisk", "ouzel-vdisk", "release")
    with machine.new_directory() as directory, contextlib.ExitStack() as stack:
        disks = [stack.enter_context(vdisk.Disk(program, f"{directory}/disk-{number}")) for number in range(3)]
        cluster = stack.enter_context(nodes.Cluster(machine.binary, directory, 3, disks=disks, settings=vdisk.SETTINGS))
        for level in ("disk", "replicated"):
            cluster.run("topic", "create", level, "--config", f"ouzel.durability={level}")
        cluster.wait_until_whole()
        cluster.wait_for_preferred_leaders()
        for disk in disks:
            disk.send(f"latency flushes {FLUSH_MS}")
        yield cluster


@on(on_slow_disks)
def early_acks(machine, cluster):
    """Sends one record at a time to each topic in turn. Returns the median latency of each, in microseconds."""
    load = (
        "--bootstrap",
        cluster.native,
        "--connections",
        1,
        "--in-flight",
        1,
        "--record-bytes",
        100,
        "--batch-bytes",
        100,
    )
    return {
        level: machine.bench("produce", "--topic", level, *load, "--seconds", machine.seconds)["p50_us"]
        for level in ("disk", "replicated")
    }


def many_partitions(machine):
    """Measures idle nodes with a record in each partition. Then kills a node, and measures the time until each of its
    partitions has acknowledged another record."""
    topics = MANY_TOPICS[:1] if machine.is_quick else MANY_TOPICS
    with started(machine, 3, MANY, settings={}) as cluster:
        for topic in topics[1:]:
            cluster.run("topic", "create", topic, "--partitions", MANY)
        for topic in topics:
            produce_to_each(cluster, topic, range(MANY))
        time.sleep(1)
        _, cpu_s = cpu_during(cluster, lambda: time.sleep(machine.seconds))
        # The first node leads the metadata as well.
        victim = cluster.nodes[0]
        led = {
            topic: [partition for partition, leader in victim.leaders(topic).items() if leader == victim.id]
            for topic in topics
        }
        if not any(led.values()):
            raise Missing(f"node {victim.id} leads no partition")
        killed = time.monotonic()
        victim.kill()
        for topic, partitions in led.items():
            produce_to_each(cluster, topic, partitions)
        return {
            "idle_cpu": max(cpu_s) / machine.seconds,
            "fail_over_s": time.monotonic() - killed,
            "partitions": sum(map(len, led.values())),
        }


def catch_up(machine):
    """Kills a follower under a producer that sends as fast as it can. Measures the time from the follower's next start
    until it is in sync, and copies no more."""
    with started(machine, 3, 1, settings={}) as cluster:
        leader = cluster.node(cluster.nodes[0].leaders(TOPIC)[0])
        follower = next(node for node in cluster.nodes if node is not leader)
        appended_mb = lambda: leader.metric("ouzel_payload_bytes_total") / 1e6
        words = [
            "--topic",
            TOPIC,
            "--bootstrap",
            leader.native,
            "--batch-bytes",
            "64KiB",
            "--in-flight",
            "64",
            "--seconds",
            "600",
        ]
        with subprocess.Popen(
            [machine.binary, "bench", "produce", *words], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
        ) as load:
            try:
                time.sleep(1)
                follower.kill()
                before = appended_mb()
                time.sleep(OUTAGE_S)
                begun, missed_mb = time.monotonic(), appended_mb() - before
                follower.start()
                seconds = last_copy(cluster, follower, begun) - begun
                if load.poll() is not None:
                    raise Missing("the producer has ended")
                rate = (appended_mb() - before - missed_mb) / (time.monotonic() - begun)
                return {"seconds": seconds, "missed_mb": missed_mb, "mb_per_s": rate}
            finally:
                load.kill()


def last_copy(cluster, follower, begun):
    """Returns the last time at which the follower was behind or ended a round of copies. Gives up after a while."""

    def copies():
        with open(follower.log) as log:
            return log.read().count("a replica finished copying its leader's state")

    first = seen = copies()
    last = time.monotonic()
    while time.monotonic() < last + STEADY_S and last < begun + CATCH_UP_S_MAX:
        time.sleep(nodes.LOOK_S)
        before, seen = seen, copies()
        if seen == first or seen > before or cluster.lack():
            last = time.monotonic()
    return last


def produce_to_each(cluster, topic, partitions):
    """Sends a record to the leader of each partition, until all are acknowledged."""
    left, deadline = set(partitions), time.monotonic() + FAIL_OVER_S_MAX
    while left:
        if time.monotonic() > deadline:
            raise Missing(f"{len(left)} partitions take no record within {FAIL_OVER_S_MAX} s")
        leaders, led = cluster.nodes[-1].leaders(topic), collections.defaultdict(list)
        for partition in left:
            led[leaders.get(partition)].append(partition)
        for node in cluster.nodes:
            if node.runs() and led[node.id]:
                left.difference_update(acknowledged(node, topic, led[node.id]))


def acknowledged(node, topic, partitions):
    """Sends one request with a record for each partition. Returns the partitions that have no error."""
    with wire.Client(node.bootstrap) as client:
        return [
            partition
            for partition, error, _ in client.produce_to_each(topic, partitions, wire.batch(b"one"))
            if not error
        ]


SAMPLES = {
    "cluster-latency": latency,
    "early-acks": early_acks,
    "three-nodes-partitions": many_partitions,
    "three-nodes-catch-up": catch_up,
}
