"""The clusters that the tests mirror between."""

import pytest

from harness import brokers, nodes
from harness.transactions import launch

from .sides import Mirror, Side

# Without auto-creation, a client that looks for a topic cannot create it before the copier does.
SETTINGS = launch.SETTINGS | {"log.retention.check.interval.ms": 100, "auto.create.topics.enable": "false"}
KAFKA_SETTINGS = {
    "offsets.topic.num.partitions": 2,
    "transaction.state.log.num.partitions": 1,
    "share.coordinator.state.topic.num.partitions": 1,
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": 500,
    "group.initial.rebalance.delay.ms": 0,
}


@pytest.fixture
def new_side(testbed):
    """A function that starts `count` ouzel nodes and returns their `Side`."""

    def new(count=1, **arguments):
        broker = nodes.ouzel(testbed.binary, testbed.mkdir("ouzel"), count, settings=SETTINGS, **arguments)
        side = Side(testbed.start(broker))
        testbed.callback(side.close)
        return side

    return new


@pytest.fixture
def source(new_side):
    return new_side()


@pytest.fixture
def target(new_side):
    return new_side(shards=2)


@pytest.fixture
def mirror(testbed, source, target):
    """The commands between two single nodes. No copier is running yet."""
    return Mirror(testbed, source, target)


@pytest.fixture
def from_kafka(testbed, new_side):
    """The commands between Apache Kafka and three nodes, both without security."""
    apache = brokers.Kafka(testbed.installed.jars(), testbed.mkdir("kafka"), heap="512M", settings=KAFKA_SETTINGS)
    return Mirror(testbed, Side(testbed.start(apache)), new_side(3))
