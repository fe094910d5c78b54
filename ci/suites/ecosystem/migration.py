"""The steps of docs/migration.md: MirrorMaker 2 moves topics and a group from Apache Kafka, with the shipped files."""
import os
import subprocess
import time

from suites import command, install
from suites.ecosystem import mirror, packages
from suites.ecosystem.mirror import COMPACTED, GROUP, TOPIC
from suites.results import until

SHIPPED = os.path.join(command.ROOT, "tools", "migration")
# The first step of the guide.
BROKER_SETTINGS = {"auto.create.topics.enable": "false", "log.retention.ms": -1}
# Kafka's brokers keep records longer than ouzel does by default. MirrorMaker does not copy that setting.
RETENTION_MS = 60 * 86_400_000
PRICES = [(b"key %d" % number, b"price") for number in range(100)]


def kafka_configs(found, cluster, *words):
    return subprocess.run(["java", "-Xmx256M", "-XX:TieredStopAtLevel=1", "-cp", os.path.join(found.jars(), "*"),
                           "org.apache.kafka.tools.ConfigCommand", "--bootstrap-server", cluster.bootstrap, *words],
                          capture_output=True, text=True, timeout=120, check=True).stdout


def check_settings(source, target, found, checks, directory):
    """Runs the fifth step of the guide."""

    def described(name, cluster):
        with open(os.path.join(directory, name), "w") as file:
            file.write(kafka_configs(found, cluster, "--describe", "--all", "--entity-type", "topics"))
            return file.name

    def compared():
        done = subprocess.run(["awk", "-f", os.path.join(SHIPPED, "compare-settings"), of_kafka, described("ouzel.txt", target)],
                              stdout=subprocess.PIPE, text=True, timeout=120)
        return done.returncode, sorted(done.stdout.splitlines())

    of_kafka = described("kafka.txt", source)
    # This is the policy of a topic that its first use has created.
    target.configure(COMPACTED, "cleanup.policy", "delete")
    differences = [f"{COMPACTED}: cleanup.policy is compact at Kafka and delete at ouzel",
                   f"{COMPACTED}: retention.ms is {RETENTION_MS} at Kafka and -1 at ouzel"]
    checks.equal("the comparison finds a lost policy and the retention of Kafka's brokers", compared(), (1, differences))
    target.configure(COMPACTED, "cleanup.policy", "compact")
    kafka_configs(found, target, "--alter", "--entity-type", "brokers", "--entity-default", "--add-config", f"log.retention.ms={RETENTION_MS}")
    checks.equal("it passes when both are mended", compared(), (0, ["topics with equal settings: 2"]))


def run(target, found, checks, directory):
    source = mirror.Cluster("kafka", target.start_another("source", {"log.retention.ms": RETENTION_MS}, "kafka"), 3)
    source.kafka.configure(TOPIC, "retention.ms", "86400000")
    source.kafka.create(COMPACTED, **{"cleanup.policy": "compact", "max.message.bytes": str(1 << 30)})
    month_ago = int((time.time() - 30 * 86_400) * 1000)
    prices = [{"key": key, "value": value, "timestamp": month_ago} for key, value in PRICES]
    checks.equal("Kafka acknowledges old records in a compacted topic", source.kafka.produce(COMPACTED, prices), [])
    checks.equal("Kafka acknowledges records", source.produce(), [])
    source.kafka.read_as(GROUP, TOPIC)
    topics = source.kafka.topics()
    text = install.contents(os.path.join(SHIPPED, "mirror.properties"))
    text = text.replace("kafka.example:9092", source.kafka.bootstrap).replace("localhost:9092", target.bootstrap)
    maker = mirror.MirrorMaker(text, found.jars(*packages.MIRROR), directory)

    def copied():
        return until(True, lambda: TOPIC in target.topics() and target.read_partitions(TOPIC) == source.records)

    maker.program.start()
    try:
        if not checks.check(copied(), "the topic arrives with its name, partitions and order"):
            return
        checks.equal("it has its settings", target.config(TOPIC, "retention.ms"), "86400000")
        checks.equal("producers go on at Kafka, and then stop", source.produce(), [])
        source.kafka.read_as(GROUP, TOPIC)
        checks.check(copied(), "their last records arrive")
        checks.equal("the group has read all at Kafka, and its lag at the target falls to 0", until(0, lambda: target.lag(GROUP, [TOPIC])), 0)
        checks.equal("the compacted topic has all its keys", until(PRICES, lambda: target.read(COMPACTED)), PRICES)
        checks.equal("MirrorMaker logs no error", maker.errors(), [])
    finally:
        maker.program.stop()
    checks.equal("Kafka has no new topic", source.kafka.topics(), topics)
    check_settings(source.kafka, target, found, checks, directory)
    checks.equal("producers go on at the target", target.produce(TOPIC, [{"partition": 0, "value": b"new"}]), [])
    checks.equal("the group goes on there, without a gap or a repetition", target.read_as(GROUP, TOPIC), {0: [(None, b"new")]})
