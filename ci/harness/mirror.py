"""MirrorMaker 2, the records that it copies, and the settings of the guide to a migration."""

import os
import re

from harness import command, install
from harness.program import Jvm
from harness.results import until

JARS = ("ecosystem/mirror", (f"org.apache.kafka:connect-mirror:{install.KAFKA}", install.JAVA_LOGGER))
TOPIC, COMPACTED, HEARTBEATS, GROUP = "orders", "prices", "heartbeats", "billing"
RECORDS = 2_000

SHIPPED = os.path.join(command.ROOT, "tools", "migration")
# The first step of the guide.
BROKER_SETTINGS = {"auto.create.topics.enable": "false", "log.retention.ms": -1}
# The command of the guide that makes exported settings those of MirrorMaker's target.
PREFIX = ["sed", "s/^[a-z]/ouzel.&/"]


class Cluster:
    """A cluster, and the records that were produced to each partition of its topic `orders`."""

    def __init__(self, name, kafka, partitions):
        self.name, self.kafka, self.records = name, kafka, {partition: [] for partition in range(partitions)}
        kafka.create(TOPIC, partitions)

    def add_partition(self):
        self.records[len(self.records)] = []
        self.kafka.grow(TOPIC, len(self.records))

    def produce(self):
        """Produces records to all partitions. Returns the errors."""
        first, sent = sum(map(len, self.records.values())), []
        for number in range(first, first + RECORDS):
            partition, key, value = (
                number % len(self.records),
                b"key %d" % (number % 100),
                f"{self.name} {number}".encode(),
            )
            self.records[partition].append((key, value))
            sent.append({"partition": partition, "key": key, "value": value})
        # Kafka refuses the first batch if a new partition has no leader yet. Later ones must not overtake it.
        return self.kafka.produce(TOPIC, sent, **{"max.in.flight": 1})

    def copy(self, target):
        """Returns the records of each partition in the copy on the other cluster."""
        topic = f"{self.name}.{TOPIC}"
        return target.kafka.read_partitions(topic) if topic in target.kafka.topics() else {}

    def copied(self, target):
        """Returns whether all records arrive on the other cluster, in their partitions and order."""
        return until(self.records, lambda: self.copy(target)) == self.records

    def copied_at_least_once(self, target):
        """Returns the same, but allows repeated records."""
        return until(self.records, lambda: without_repetitions(self.copy(target))) == self.records


def without_repetitions(partitions):
    return {partition: list(dict.fromkeys(records)) for partition, records in partitions.items()}


class MirrorMaker:
    def __init__(self, properties, jars, directory):
        config = os.path.join(directory, "mirror.properties")
        with open(config, "w") as file:
            file.write(properties)
        self.program = Jvm(
            "org.apache.kafka.connect.mirror.MirrorMaker",
            os.path.join(jars, "*"),
            os.path.join(directory, "mirror.log"),
            [config],
        )

    def log(self):
        return install.contents(self.program.log)

    def errors(self):
        """Returns the messages of level ERROR, each with its exception."""
        return re.findall(r"^.*\] ERROR .*(?:\n(?!\d\d:).*)?", self.log(), re.MULTILINE)

    def without_access_rules(self):
        """Returns the directions in which MirrorMaker copies no ACLs, because the source has no access control."""
        return set(re.findall(r"MirrorSourceConnector: (A->B|B->A).* No ACL authorizer is configured", self.log()))
