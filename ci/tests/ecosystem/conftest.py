"""The brokers of the tools."""

import os

import pytest

from harness import brokers, nodes
from harness.kafka import Client

SETTINGS = {"log.retention.check.interval.ms": 100}
# By default Kafka looks for records to compact every 15 s and for records to delete every 5 min, and creates 50
# partitions for committed offsets.
KAFKA_SETTINGS = {
    "log.cleaner.backoff.ms": 200,
    "log.retention.check.interval.ms": 200,
    "log.initial.task.delay.ms": 200,
    "offsets.topic.num.partitions": 4,
    "share.coordinator.state.topic.num.partitions": 1,
}


@pytest.fixture
def new_kafka(testbed, options):
    """A function that starts a broker or `count` nodes. It returns a client, with the broker in its field `broker`."""

    def new(settings=None, count=1):
        directory = testbed.mkdir("broker")
        if options.broker == "kafka":
            # Kafka starts in two thirds of the time if the JVM compiles less.
            os.environ["JDK_JAVA_OPTIONS"] = "-XX:TieredStopAtLevel=1"
            broker = brokers.Kafka(
                testbed.installed.jars(), directory, heap="512M", settings=KAFKA_SETTINGS | (settings or {})
            )
        else:
            broker = nodes.ouzel(testbed.binary, directory, count, shards=2, settings=SETTINGS | (settings or {}))
        testbed.start(broker)

        client = Client(broker.bootstrap, len(nodes.nodes_of(broker)))
        client.broker = broker
        return client

    return new


@pytest.fixture
def kafka(new_kafka):
    return new_kafka()
