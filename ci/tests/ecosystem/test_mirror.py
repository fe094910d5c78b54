"""MirrorMaker 2: each of two clusters, A and B, has copies of the other one's topics."""

import re

import pytest

from harness.mirror import COMPACTED, GROUP, HEARTBEATS, JARS, TOPIC, Cluster, MirrorMaker, without_repetitions
from harness.queues import LOCK_MS, Queue
from harness.results import until
from harness.transactions.client import Client

pytestmark = pytest.mark.full

# MirrorMaker stores the copy's offset for at least every 100th record (offset.lag.max). It translates committed offsets
# to such offsets.
REPEATED_MAX = 100

SETTINGS = {
    "clusters": "A,B",
    "A->B.enabled": "true",
    "B->A.enabled": "true",
    "sync.group.offsets.enabled": "true",
    **{
        f"{task}.interval.seconds": 1
        for task in (
            "refresh.topics",
            "refresh.groups",
            "sync.topic.configs",
            "sync.group.offsets",
            "emit.checkpoints",
            "emit.heartbeats",
        )
    },
    "replication.factor": 1,
    **{
        f"{topic}.replication.factor": 1
        for topic in (
            "checkpoints.topic",
            "heartbeats.topic",
            "offset-syncs.topic",
            "config.storage",
            "offset.storage",
            "status.storage",
        )
    },
    # Scanning all classes takes 10 s.
    "plugin.discovery": "service_load",
}

# Settings of a worker. Each cluster has one, which writes the copies.
WORKER_SETTINGS = {
    "plugin.discovery": "service_load",
    "offset.flush.interval.ms": 500,
    # A new worker gets the tasks of a killed one soon.
    "session.timeout.ms": 6000,
    "scheduled.rebalance.max.delay.ms": 0,
}

# A worker gives up its tasks if its cluster is down for longer than its session timeout.
ERRORS_OF_AN_OUTAGE = re.compile(
    "|".join(
        (
            # The worker cannot store its offsets.
            "Timed out waiting to flush offsets",
            "Failed to commit offsets",
            # The tasks cannot send their last records.
            "Graceful stop of task .* failed",
            "Connector .* failed to properly shut down",
            # The tasks run once more after their clients were closed.
            "IllegalStateException: Cannot .* (closed|closing)",
        )
    )
)


def both_ways(clusters):
    """Returns the properties with which the clusters copy each other."""
    of_workers = {
        f"{cluster.name}.{setting}": value
        for cluster in clusters
        for setting, value in {"bootstrap.servers": cluster.kafka.bootstrap, **WORKER_SETTINGS}.items()
    }
    return "".join(f"{setting}={value}\n" for setting, value in (SETTINGS | of_workers).items())


def check_settings(a, b):
    """Checks that a topic's settings are copied when the copy is created, and when they change."""
    copy, settings = f"A.{COMPACTED}", {"cleanup.policy": "compact", "retention.ms": "86400000"}

    def copied():
        return {name: b.kafka.config(copy, name) for name in settings} if copy in b.kafka.topics() else None

    a.kafka.create(COMPACTED, **settings)
    assert until(settings, copied) == settings, "the copy of a new topic has the topic's settings"
    settings["retention.ms"] = "172800000"
    a.kafka.configure(COMPACTED, "retention.ms", settings["retention.ms"])
    assert until(settings, copied) == settings, "a changed setting is copied"


def check_group(a, b):
    """Checks that a group can move from A to B."""
    copy, repeated_max = f"A.{TOPIC}", REPEATED_MAX * len(a.records)
    read = a.kafka.read_as(GROUP, TOPIC)
    assert read == a.records, "a group reads all records at A"
    translated = until(True, lambda: (lag := b.kafka.lag(GROUP, [copy])) is not None and lag <= repeated_max)
    assert translated, "the group's committed offsets are translated for B"
    assert a.produce() == []
    assert a.copied(b), "all records arrive at B"
    for partition, records in b.kafka.read_as(GROUP, copy).items():
        read[partition] += records
    assert without_repetitions(read) == a.records, "the group goes on at B without a gap"
    repeated = sum(map(len, read.values())) - sum(map(len, a.records.values()))
    assert repeated <= repeated_max, f"the group reads at most {repeated_max} records again"


def start_queue(cluster, topic):
    """Returns a share group at the beginning of a topic."""
    client = Client(cluster.kafka.bootstrap)
    client.look_up(topic)
    return Queue(client, topic, "workers").start({LOCK_MS: 60_000})


def test_two_clusters_copy_each_other_when_mirror_maker_or_a_broker_is_killed(testbed, new_kafka):
    jars = testbed.installed.jars(*JARS)
    a, b = Cluster("A", new_kafka(), 3), Cluster("B", new_kafka(), 2)
    mirror = MirrorMaker(both_ways([a, b]), jars, testbed.directory)
    assert a.produce() + b.produce() == []
    worker = start_queue(a, TOPIC).session()
    accepted = worker.settle(worker.take())
    testbed.start(mirror.program)

    copied = [a.copied(b), b.copied(a)]
    assert copied == [True] * 2, "all records arrive at the other cluster, in their partitions and order"
    copy = f"A.{HEARTBEATS}"
    assert until(True, lambda: copy in b.kafka.topics() and b.kafka.range(copy)[1] > 0), "heartbeats arrive"
    directions = {"A->B", "B->A"}
    assert until(directions, mirror.without_access_rules, 30) == directions, (
        "MirrorMaker finds that there is no access control"
    )
    check_settings(a, b)
    check_group(a, b)
    assert start_queue(b, f"A.{TOPIC}").session().take() == accepted, (
        "the jobs of a queue are copied, and its state is not"
    )

    a.add_partition()
    assert a.produce() == []
    assert a.copied(b), "the copy gets the new partition and its records"

    mirror.program.kill()
    assert a.produce() + b.produce() == []
    mirror.program.start()
    copied = [a.copied_at_least_once(b), b.copied_at_least_once(a)]
    assert copied == [True] * 2, "after kill -9 of MirrorMaker, no record is missing"
    assert mirror.errors() == [], "MirrorMaker logs no error"

    b.kafka.broker.kill()
    assert a.produce() == []
    b.kafka.broker.start()
    assert b.produce() == []
    copied = [a.copied_at_least_once(b), b.copied_at_least_once(a)]
    assert copied == [True] * 2, "after kill -9 of a broker, no record is missing"
    errors = [error for error in mirror.errors() if not ERRORS_OF_AN_OUTAGE.search(error)]
    assert errors == [], "MirrorMaker logs no errors but those of the outage"
    topics = {topic for topic in b.kafka.topics() if not topic.startswith("__") and not topic.endswith(".internal")}
    assert topics == {TOPIC, HEARTBEATS, f"A.{TOPIC}", f"A.{COMPACTED}", f"A.{HEARTBEATS}"}, "no copy is copied back"
