"""The steps of docs/migration.md: MirrorMaker 2 moves a topic and a group from Apache Kafka, with the shipped file."""
import os

from suites import command, install
from suites.ecosystem import mirror, packages
from suites.ecosystem.mirror import GROUP, TOPIC
from suites.results import until


def run(target, found, checks, directory):
    source = mirror.Cluster("kafka", target.start_another("source", "kafka"), 3)
    source.kafka.configure(TOPIC, "retention.ms", "86400000")
    checks.equal("Kafka acknowledges records", source.produce(), [])
    source.kafka.read_as(GROUP, TOPIC)
    topics = source.kafka.topics()
    text = install.contents(os.path.join(command.ROOT, "tools", "migration", "mirror.properties"))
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
        checks.equal("MirrorMaker logs no error", maker.errors(), [])
    finally:
        maker.program.stop()
    checks.equal("Kafka has no new topic", source.kafka.topics(), topics)
    checks.equal("producers go on at the target", target.produce(TOPIC, [{"partition": 0, "value": b"new"}]), [])
    checks.equal("the group goes on there, without a gap or a repetition", target.read_as(GROUP, TOPIC), {0: [(None, b"new")]})
