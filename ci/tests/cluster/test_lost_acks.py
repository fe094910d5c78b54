"""What stalled disks and a crash do to records that were acknowledged before their fsync, and who is told about it."""

import contextlib
import fcntl
import os
import re
import subprocess
import time

import pytest

from harness import vdisk, wire
from harness.results import until

TOPIC = "early"
EARLY = [("ouzel.durability", "replicated")]
LOST = "acknowledged records were lost in a crash"
FREEZE, THAW = 0xC0045877, 0xC0045878
OUT_OF_ORDER_SEQUENCE = 45


def becomes(expected, look):
    return until(expected, look, 60, 0.2) == expected


def start_cluster(testbed, topics, shards=1):
    cluster = testbed.cluster(3, disks=[testbed.disk() for _ in range(3)], shards=shards, settings=vdisk.SETTINGS)
    with wire.Client(cluster.nodes[0].bootstrap) as client:
        client.create_topics(topics, config=EARLY, replicas=3)
    cluster.wait_until_whole()
    cluster.wait_for_preferred_leaders()
    return cluster


@contextlib.contextmanager
def stalled(nodes):
    """Freezes the file systems of these nodes."""
    with contextlib.ExitStack() as stack:
        for node in nodes:
            mount = os.open(node.disk.mount, os.O_RDONLY)
            stack.callback(os.close, mount)
            fcntl.ioctl(mount, FREEZE, 0)
            stack.callback(fcntl.ioctl, mount, THAW, 0)
        yield


@contextlib.contextmanager
def losing_writes(cluster):
    """Stalls all disks during the block. Then all nodes lose power, and start again."""
    with stalled(cluster.nodes):
        yield
        for node in cluster.nodes:
            node.process.kill()
            node.disk.send("cut")
    for node in cluster.nodes:
        node.end()
        node.process = None
        node.disk.send("power-on")
    cluster.start()


def leader_of(cluster, topic):
    return cluster.node(cluster.nodes[0].leaders(topic)[0])


def send(cluster, topic, producer=(-1, -1, -1), within_s=30):
    """Sends one record to the leader. Returns the error code, or None without a response."""
    with wire.Client(leader_of(cluster, topic).bootstrap, within_s) as client, contextlib.suppress(TimeoutError):
        return client.produce_to_each(topic, [0], wire.batch(b"record", producer=producer))[0][1]


def new_producer(cluster):
    with wire.Client(cluster.nodes[0].bootstrap) as client:
        return client.init_producers([None])[0]["ProducerId"]


def expect_gap(cluster, producer, sequence):
    """Sends a batch until the leader has stopped waiting for the ones before it."""
    assert becomes(OUT_OF_ORDER_SEQUENCE, lambda: send(cluster, TOPIC, (producer, 0, sequence)))


def reports(cluster):
    """Returns how often the status, the logs and the metrics report a loss."""
    logs = ""
    for node in cluster.nodes:
        with open(node.log) as log:
            logs += log.read()
    metrics = "".join(node.get("/metrics")[1] for node in cluster.nodes)
    partition_count = sum(map(int, re.findall(r"^ouzel_partitions_with_lost_records\S* (\d+)", metrics, re.MULTILINE)))
    return cluster.nodes[0].ask("status", within_s=30)[1].count(LOST), logs.count(LOST), partition_count


@contextlib.contextmanager
def producing(cluster):
    """Runs `ouzel produce`, which prints a line for each acknowledgement."""
    command = [cluster.binary, "produce", TOPIC, "--verbose", "--bootstrap", cluster.native]
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, bufsize=1
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def produce_line(process):
    process.stdin.write("line\n")
    assert "offset" in process.stdout.readline()


def test_a_quiet_topic_is_not_acknowledged_early_once_any_other_write_has_waited_for_the_disk(testbed):
    topics = [f"topic-{number}" for number in range(6)]
    cluster = start_cluster(testbed, topics, shards=2)
    busy, *quiet = topics
    assert [send(cluster, topic) for topic in topics] == [0] * len(topics)

    # The topics are spread over all shards and leaders. If a leader's disk works, only its followers know of the stall.
    working = leader_of(cluster, quiet[0])
    for nodes in (cluster.others(working), cluster.nodes):
        time.sleep(1)
        with stalled(nodes):
            send(cluster, busy, within_s=0.5)
            time.sleep(0.5)
            ordered = sorted(quiet, key=lambda topic: leader_of(cluster, topic) is not working)
            assert [topic for topic in ordered if send(cluster, topic, within_s=0.5) == 0] == []
        cluster.wait_until_whole()

    time.sleep(1)
    with stalled(cluster.nodes):
        assert send(cluster, quiet[0], within_s=5) == 0, "disks that have caught up allow early acknowledgements again"


@pytest.mark.slow
def test_a_gap_is_only_reported_as_a_loss_if_a_crash_of_the_majority_explains_it(testbed):
    cluster = start_cluster(testbed, [TOPIC])
    honest, hostile = new_producer(cluster), new_producer(cluster)
    assert [send(cluster, TOPIC, (producer, 0, 0)) for producer in (honest, hostile)] == [0, 0]
    expect_gap(cluster, hostile, 50)

    leader_of(cluster, TOPIC).end()
    cluster.start()
    cluster.wait_for_preferred_leaders()
    expect_gap(cluster, hostile, 50)
    time.sleep(2)
    assert reports(cluster) == (0, 0, 0)

    with losing_writes(cluster):
        assert send(cluster, TOPIC, (honest, 0, 1)) == 0
    cluster.wait_for_preferred_leaders()
    assert send(cluster, TOPIC, (hostile, 0, 1)) == 0
    expect_gap(cluster, hostile, 50)
    time.sleep(2)
    assert reports(cluster) == (0, 0, 0), "this producer has written since the crash"

    for _ in range(5):
        expect_gap(cluster, honest, 2)
        time.sleep(0.5)
    assert becomes((1, 1, 1), lambda: reports(cluster))
    code, status = cluster.nodes[0].ask("status", within_s=30)
    assert code == 0 and f"{LOST}: {TOPIC} partition 0 (a gap of 1 record)" in status

    with wire.Client(cluster.nodes[0].bootstrap) as client:
        client.delete_topics([TOPIC])
    assert becomes((0, 1, 0), lambda: reports(cluster))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("has_earlier_line", "has_later_line"),
    [(True, True), (False, True), (True, False)],
    ids=["a gap", "an unknown producer", "the last line"],
)
def test_ouzel_produce_fails_if_an_acknowledged_line_is_lost(testbed, has_earlier_line, has_later_line):
    cluster = start_cluster(testbed, [TOPIC])
    with producing(cluster) as process:
        if has_earlier_line:
            produce_line(process)
        time.sleep(2)
        with losing_writes(cluster):
            produce_line(process)
        _, errors = process.communicate("line\n" if has_later_line else "", timeout=60)
    assert process.returncode == 1 and "the broker lost records that it had acknowledged" in errors, errors


@pytest.mark.slow
def test_ouzel_produce_succeeds_after_a_crash_that_lost_nothing(testbed):
    cluster = start_cluster(testbed, [TOPIC])
    with producing(cluster) as process:
        time.sleep(2)
        with stalled(cluster.nodes):
            produce_line(process)
        time.sleep(2)
        with losing_writes(cluster):
            pass
        produce_line(process)
        _, errors = process.communicate(timeout=60)
    assert process.returncode == 0 and "sent 2 records" in errors and "warning" not in errors, errors
    assert reports(cluster) == (0, 0, 0)


@pytest.mark.parametrize("has_later_line", [True, False])
def test_a_single_node_reports_the_written_records_that_a_power_cut_has_lost(testbed, has_later_line):
    cluster = testbed.cluster(1, disks=[testbed.disk()], shards=1, settings=vdisk.SETTINGS)
    [node] = cluster.nodes
    node.run("topic", "create", TOPIC, "--partitions", 1)
    with producing(cluster) as process:
        produce_line(process)
        node.run(
            "topic", "alter", TOPIC, "--config", "ouzel.durability=written", "--config", "ouzel.flush.interval.ms=10000"
        )
        time.sleep(2)
        # A flush for any other reason, such as ext4's journal, would save the record if it came before the cut.
        node.disk.send("latency flushes 3000")
        produce_line(process)
        node.disk.send("cut lose-all")
        node.end()
        node.process = None
        node.disk.send("power-on")
        cluster.start()
        _, errors = process.communicate("line\n" if has_later_line else "", timeout=60)
    assert process.returncode == 1 and "the broker lost records that it had acknowledged" in errors, errors
    if has_later_line:
        assert becomes((1, 1, 1), lambda: reports(cluster))
