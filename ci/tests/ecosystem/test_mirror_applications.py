"""Applications move from Apache Kafka to three nodes with a backlog, and continue exactly where they were."""

import os
import time

import pytest

from harness import brokers, kafka
from harness.mirror_sides import Mirror, Side, eventually, start_side
from harness.program import Jvm
from harness.results import until
from harness.transactions.client import OF_GROUP
from harness.transactions.records import build

from . import packages
from .test_exactly_once import INPUT, OUTPUT, PARTITIONS, Application, Counts, faults

pytestmark = pytest.mark.full

# The input that an application gets on Kafka while it runs, on Kafka after it has stopped, and on ouzel.
BEFORE, BACKLOG, AFTER = range(600), range(600, 900), range(900, 1200)
PROMOTION_S_MAX = 10
KAFKA_SETTINGS = {
    "offsets.topic.num.partitions": 2,
    "transaction.state.log.num.partitions": 1,
    "share.coordinator.state.topic.num.partitions": 1,
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": 500,
    "group.initial.rebalance.delay.ms": 0,
}


@pytest.fixture
def from_kafka(testbed):
    """The commands between Apache Kafka and three nodes, both without security."""
    apache = brokers.Kafka(testbed.installed.jars(), testbed.mkdir("kafka"), heap="512M", settings=KAFKA_SETTINGS)
    return Mirror(testbed, Side(testbed.start(apache)), start_side(testbed, 3))


@pytest.fixture
def old(from_kafka):
    """A librdkafka client of Kafka, which has the input and output topics."""
    for topic in (INPUT, OUTPUT):
        from_kafka.source.create(PARTITIONS, name=topic)
    return kafka.Client(from_kafka.source.broker.bootstrap)


@pytest.fixture
def new(from_kafka):
    return kafka.Client(from_kafka.target.broker.bootstrap, 3)


def feed(application, numbers):
    application.feed(numbers)
    assert application.flush() == []


def expect_each_result_once(application, count):
    expected = application.results(count)
    assert until({}, lambda: faults(application.kafka.read(OUTPUT), expected), 180, 1) == {}


def test_a_consumer_group_skips_and_repeats_nothing(from_kafka, old, new):
    from_kafka.run()
    feed(Application(old), BEFORE)
    read = [old.read_as("billing", INPUT)]
    feed(Application(old), BACKLOG)

    from_kafka.promote("*")

    feed(Application(new), AFTER)
    read.append(new.read_as("billing", INPUT))
    numbers = [int(value) for part in read for records in part.values() for _, value in records]
    assert sorted(numbers) == list(range(AFTER.stop))


def test_streams_with_exactly_once_writes_each_count_once(testbed, from_kafka, old, new):
    classes = testbed.installed.compiled("ecosystem/streams", packages.path("StreamsCounts.java"), *packages.KAFKA)
    from_kafka.run()
    application = Counts(old, classes, testbed.mkdir("streams"))
    testbed.start(application.program)
    feed(application, BEFORE)
    expect_each_result_once(application, BEFORE.stop)
    # The kill usually leaves a transaction open, which the promotion has to wait for.
    feed(application, BACKLOG[:150])
    application.program.kill()
    feed(application, BACKLOG[150:])

    from_kafka.promote("*", "--wait", "120s")

    # Without its local state, the application has to restore its counts from the mirrored changelogs.
    application = Counts(new, classes, testbed.mkdir("streams"))
    testbed.start(application.program)
    feed(application, AFTER)
    expect_each_result_once(application, AFTER.stop)


def test_flink_continues_from_a_savepoint_and_copies_each_record_once(testbed, from_kafka, old, new):
    source = packages.path("FlinkSavepoint.java")
    classes = testbed.installed.compiled("mirror-flink-job", source, *packages.FLINK)

    def start_job(client, *arguments):
        directory = testbed.mkdir("flink")
        words = [client.bootstrap, INPUT, OUTPUT, directory, *arguments]
        log = os.path.join(directory, "flink.log")
        return testbed.start(Jvm("FlinkSavepoint", classes, log, words, "512M", packages.FLINK_FLAGS, responds=True))

    from_kafka.run()
    job = start_job(old, "sink")
    feed(Application(old), BEFORE)
    expect_each_result_once(Application(old), BEFORE.stop)
    feed(Application(old), BACKLOG[:150])
    [savepoint] = job.ask()
    feed(Application(old), BACKLOG[150:])

    from_kafka.promote("*")

    # The guide asks for a new uid, because the old sink's state would commit Kafka's transactions again on ouzel.
    start_job(new, "sink-on-ouzel", savepoint)
    feed(Application(new), AFTER)
    expect_each_result_once(Application(new), AFTER.stop)


@pytest.mark.timed
def test_promoting_1000_partitions_takes_under_10_s(from_kafka):
    source, target = from_kafka.source, from_kafka.target
    topics, partitions = [source.create(100) for _ in range(10)], range(100)
    for topic in topics:
        batches = dict.fromkeys(partitions, build(["record"] * 100))
        source.ends(topic)
        source.must(source.any_node, "Produce", 11, **source.produce_fields(topic, batches))
        offsets = [{"Name": topic, "Partitions": [{"PartitionIndex": at, "CommittedOffset": 50} for at in partitions]}]
        source.must(source.coordinator(topic, OF_GROUP), "OffsetCommit", 8, GroupId=topic, Topics=offsets)
    from_kafka.run()
    for topic in topics:
        assert eventually(50, lambda: target.committed(topic, topic, partitions[-1])[1]) == 50

    started = time.monotonic()
    from_kafka.promote("*")
    seconds = time.monotonic() - started

    print(f"promoting 1,000 partitions took {seconds:.1f} s")
    assert set(from_kafka.states().values()) == {"promoted"}
    assert seconds < PROMOTION_S_MAX
