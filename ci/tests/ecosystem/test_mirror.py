"""MirrorMaker 2: each of two clusters, A and B, has copies of the other one's topics."""
import re

from harness.mirror import COMPACTED, GROUP, HEARTBEATS, JARS, TOPIC, Cluster, MirrorMaker, without_repetitions
from harness.results import until

# MirrorMaker stores the copy's offset for at least every 100th record (offset.lag.max). It translates committed offsets
# to such offsets.
REPEATED_MAX = 100

SETTINGS = {
    "clusters": "A,B", "A->B.enabled": "true", "B->A.enabled": "true",
    "sync.group.offsets.enabled": "true",
    **{f"{task}.interval.seconds": 1 for task in ("refresh.topics", "refresh.groups", "sync.topic.configs", "sync.group.offsets",
                                                  "emit.checkpoints", "emit.heartbeats")},
    "replication.factor": 1,
    **{f"{topic}.replication.factor": 1 for topic in ("checkpoints.topic", "heartbeats.topic", "offset-syncs.topic",
                                                      "config.storage", "offset.storage", "status.storage")},
    # Scanning all classes takes 10 s.
    "plugin.discovery": "service_load"}

# Settings of a worker. Each cluster has one, which writes the copies.
WORKER_SETTINGS = {
    "plugin.discovery": "service_load", "offset.flush.interval.ms": 500,
    # A new worker gets the tasks of a killed one soon.
    "session.timeout.ms": 6000, "scheduled.rebalance.max.delay.ms": 0}

# A worker gives up its tasks if its cluster is down for longer than its session timeout.
ERRORS_OF_AN_OUTAGE = re.compile("|".join((
    # The worker cannot store its offsets.
    "Timed out waiting to flush offsets", "Failed to commit offsets",
    # The tasks cannot send their last records.
    "Graceful stop of task .* failed", "Connector .* failed to properly shut down",
    # The tasks run once more after their clients were closed.
    "IllegalStateException: Cannot .* (closed|closing)")))


def both_ways(clusters):
    """Returns the properties with which the clusters copy each other."""
    of_workers = {f"{cluster.name}.{setting}": value for cluster in clusters
                  for setting, value in {"bootstrap.servers": cluster.kafka.bootstrap, **WORKER_SETTINGS}.items()}
    return "".join(f"{setting}={value}\n" for setting, value in (SETTINGS | of_workers).items())


def check_settings(a, b, checks):
    """Checks that a topic's settings are copied when the copy is created, and when they change."""
    copy, settings = f"A.{COMPACTED}", {"cleanup.policy": "compact", "retention.ms": "86400000"}

    def copied():
        return {name: b.kafka.config(copy, name) for name in settings} if copy in b.kafka.topics() else None

    a.kafka.create(COMPACTED, **settings)
    checks.equal("the copy of a new topic has the topic's settings", until(settings, copied), settings)
    settings["retention.ms"] = "172800000"
    a.kafka.configure(COMPACTED, "retention.ms", settings["retention.ms"])
    checks.equal("a changed setting is copied", until(settings, copied), settings)


def check_group(a, b, checks):
    """Checks that a group can move from A to B."""
    copy, repeated_max = f"A.{TOPIC}", REPEATED_MAX * len(a.records)
    read = a.kafka.read_as(GROUP, TOPIC)
    checks.equal("a group reads all records at A", read == a.records, True)
    translated = until(True, lambda: (lag := b.kafka.lag(GROUP, [copy])) is not None and lag <= repeated_max)
    checks.equal("the group's committed offsets are translated for B", translated, True)
    checks.equal("more records are acknowledged at A", a.produce(), [])
    checks.equal("all records arrive at B", a.copied(b), True)
    for partition, records in b.kafka.read_as(GROUP, copy).items():
        read[partition] += records
    checks.equal("the group goes on at B without a gap", without_repetitions(read) == a.records, True)
    repeated = sum(map(len, read.values())) - sum(map(len, a.records.values()))
    checks.equal(f"the group reads at most {repeated_max} records again", repeated <= repeated_max, True)


def run(kafka, found, checks, directory):
    jars = found.jars(*JARS)
    a, b = Cluster("A", kafka, 3), Cluster("B", kafka.start_another("other-broker"), 2)
    mirror = MirrorMaker(both_ways([a, b]), jars, directory)
    checks.equal("records are acknowledged at both clusters", a.produce() + b.produce(), [])
    mirror.program.start()
    try:
        copied = [a.copied(b), b.copied(a)]
        if not checks.equal("all records arrive at the other cluster, in their partitions and order", copied, [True] * 2):
            return
        copy = f"A.{HEARTBEATS}"
        checks.equal("heartbeats arrive", until(True, lambda: copy in b.kafka.topics() and b.kafka.range(copy)[1] > 0), True)
        directions = {"A->B", "B->A"}
        checks.equal("MirrorMaker finds that there is no access control", until(directions, mirror.without_access_rules, 30), directions)
        check_settings(a, b, checks)
        check_group(a, b, checks)

        a.add_partition()
        checks.equal("records are acknowledged in a new partition", a.produce(), [])
        checks.equal("the copy gets the new partition and its records", a.copied(b), True)

        mirror.program.kill()
        checks.equal("more records are acknowledged at both clusters", a.produce() + b.produce(), [])
        mirror.program.start()
        copied = [a.copied_at_least_once(b), b.copied_at_least_once(a)]
        checks.equal("after kill -9 of MirrorMaker, no record is missing", copied, [True] * 2)
        checks.equal("MirrorMaker logs no error", mirror.errors(), [])

        b.kafka.broker.kill()
        checks.equal("more records are acknowledged at A", a.produce(), [])
        b.kafka.broker.start()
        checks.equal("more records are acknowledged at B", b.produce(), [])
        copied = [a.copied_at_least_once(b), b.copied_at_least_once(a)]
        checks.equal("after kill -9 of a broker, no record is missing", copied, [True] * 2)
        errors = [error for error in mirror.errors() if not ERRORS_OF_AN_OUTAGE.search(error)]
        checks.equal("MirrorMaker logs no errors but those of the outage", errors, [])
        topics = {topic for topic in b.kafka.topics() if not topic.startswith("__") and not topic.endswith(".internal")}
        checks.equal("no copy is copied back", topics, {TOPIC, HEARTBEATS, f"A.{TOPIC}", f"A.{COMPACTED}", f"A.{HEARTBEATS}"})
    finally:
        mirror.program.stop()
