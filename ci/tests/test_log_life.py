"""Checks that a topic keeps and deletes the right records while clients produce and consume. Uses ouzel's command line,
confluent-kafka and Kafka's own tools, with a real broker.
"""

import contextlib
import json
import subprocess
import time
from unittest import mock

import pytest
from confluent_kafka import TopicPartition

from harness import kafka
from harness.results import until

pytestmark = pytest.mark.xdist_group("log-life")

WITHIN_S = 30
VALUE = 100_000 * b"x"


@pytest.fixture(scope="module")
def broker(module_testbed):
    """The broker of all tests. After the last one, `ouzel inspect --verify` runs beside it and must find no damage."""
    started = module_testbed.ouzel(shards=2, settings={"log.retention.check.interval.ms": 100})
    yield started

    done = subprocess.run(
        [started.binary, "inspect", "--verify", started.data], capture_output=True, text=True, timeout=60
    )
    assert done.returncode == 0, done.stdout[-2000:] + done.stderr[-2000:]


@pytest.fixture(scope="module")
def tools(module_testbed, broker):
    """Kafka's tools in one JVM. A tool that fails raises an exception."""
    return module_testbed.client("kafka-tools", broker)


@pytest.fixture
def client(broker):
    return kafka.Client(broker.bootstrap)


def test_retention_by_size_deletes_the_oldest_segments(broker, client):
    broker.run("topic", "create", "sized", *config_flags("segment.bytes=1MiB", "retention.bytes=2MiB"))
    assert produce(client, "sized", 60) == list(range(60))

    until(True, lambda: client.range("sized")[0] >= 30, WITHIN_S)
    low, high = client.range("sized")
    assert 30 <= low <= 40
    assert high == 60
    assert first_read(client, "sized", reset="earliest") == low
    assert first_read(client, "sized", reset="error") == "_AUTO_OFFSET_RESET"

    broker.restart()
    assert client.range("sized") == (low, high)


def test_retention_by_age_follows_the_setting_of_the_topic_or_else_of_the_cluster(broker, client, tools):
    tools.topics("--create", "--topic", "aged", "--config", "retention.ms=2000")
    broker.run("topic", "create", "follows")
    broker.run("topic", "create", "kept", "--config", "retention.ms=-1")
    for topic in ("aged", "follows", "kept"):
        produce(client, topic, 5, b"old")

    assert until((5, 5), lambda: client.range("aged"), WITHIN_S) == (5, 5)
    assert produce(client, "aged", 1, b"new") == [5]
    assert client.range("follows") == (0, 5)

    with cluster_setting(tools, "log.retention.ms", 1000):
        assert until((5, 5), lambda: client.range("follows"), WITHIN_S) == (5, 5)
        assert client.range("kept") == (0, 5)


@pytest.mark.parametrize("entity", [["--entity-default"], ["--entity-name", 0]])
def test_a_broker_setting_without_effect_reads_back_until_it_is_deleted(tools, entity):
    brokers = ("--entity-type", "brokers", *entity)
    kafka_configs(
        tools, *brokers, "--alter", "--add-config", "num.io.threads=16,log.cleaner.io.buffer.load.factor=0.75"
    )
    described = kafka_configs(tools, *brokers, "--describe")
    assert "num.io.threads=16" in described and "log.cleaner.io.buffer.load.factor=0.75" in described

    kafka_configs(tools, *brokers, "--alter", "--delete-config", "num.io.threads,log.cleaner.io.buffer.load.factor")
    assert "num.io.threads" not in kafka_configs(tools, *brokers, "--describe")


def test_a_logger_has_its_own_level_until_it_is_deleted(tools):
    loggers = ("--entity-type", "broker-loggers", "--entity-name", 0)
    kafka_configs(tools, *loggers, "--alter", "--add-config", "root=INFO,ouzel_storage=FATAL")
    described = kafka_configs(tools, *loggers, "--describe")
    assert "ouzel_storage=FATAL" in described and "ouzel_broker=INFO" in described

    kafka_configs(tools, *loggers, "--alter", "--delete-config", "ouzel_storage")
    assert "ouzel_storage=INFO" in kafka_configs(tools, *loggers, "--describe")


def test_deleting_records_moves_the_first_offset_but_not_of_a_new_partition_or_topic(broker, client, tools):
    broker.run("topic", "create", "orders")
    produce(client, "orders", 10, b"x")
    assert tools.call("delete_records", topic="orders", partition=0, before=4) == {"ok": {"low": 4}}
    assert client.range("orders") == (4, 10)

    tools.topics("--alter", "--topic", "orders", "--partitions", 3)
    assert produce(client, "orders", 2, b"y", partition=2) == [0, 1]

    broker.run("topic", "delete", "orders")
    broker.run("topic", "create", "orders")
    assert produce(client, "orders", 1, b"z") == [0]


def test_compaction_keeps_the_latest_record_of_each_key(broker, client, tools):
    keys = ("bread", "milk", "salt")
    configs = (
        "cleanup.policy=compact",
        "segment.bytes=1048576",
        "min.cleanable.dirty.ratio=0.1",
        "delete.retention.ms=1000",
    )
    tools.topics("--create", "--topic", "prices", *config_flags(*configs))
    assert produce(client, "prices", 1, b"x") == ["INVALID_RECORD"]

    produce(client, "prices", 10, keys=("gone",))
    produce(client, "prices", 1, None, keys=("gone",))
    produce(client, "prices", 60, keys=keys)
    assert shrinks_below(broker, "prices", 25 * len(VALUE))

    # After this time the tombstone may be removed.
    time.sleep(1.1)
    assert produce(client, "prices", 60, keys=keys) == list(range(71, 131))
    assert shrinks_below(broker, "prices", 25 * len(VALUE))

    before_kill = read(client, "prices")
    broker.restart()
    after_kill = read(client, "prices")
    for found in (before_kill, after_kill):
        assert found[-3:] == [(offset, key, len(VALUE)) for offset, key in enumerate(keys, 128)]
        assert [offset for offset, *_ in found] == sorted({offset for offset, *_ in found})
    assert len(after_kill) < 25
    assert "gone" not in [key for _, key, _ in after_kill]

    broker.restart()
    broker.run("topic", "alter", "prices", *config_flags("retention.bytes=10000000", "cleanup.policy=compact,delete"))
    assert client.config("prices", "cleanup.policy") == "compact,delete"


@pytest.mark.slow
@pytest.mark.timed
def test_reads_of_old_records_keep_to_the_background_budget(request, broker, client):
    broker.run("topic", "create", "paced")
    produce(client, "paced", 160)
    broker.stop()
    request.addfinalizer(broker.restart)
    with mock.patch.dict(broker.settings, {"background.bytes.per.second.max": "8MiB"}):
        broker.start()

    started = time.monotonic()
    assert len(client.messages("paced")[0]) == 160
    # Each of the two shards has 4 MiB a second, and the records have 16 MB.
    assert time.monotonic() - started > 3


def test_the_scrub_reads_a_megabyte_a_second_even_if_batches_are_large(testbed):
    batch_bytes = 900_000
    node = testbed.ouzel(settings={"log.retention.check.interval.ms": 100})
    node.run("topic", "create", "large", "--partitions", 1)
    assert produce(kafka.Client(node.bootstrap), "large", 40, batch_bytes * b"x") == list(range(40))
    node.stop()

    # The first scrub begins right after a start.
    started = time.monotonic()
    node.start()
    assert until(True, lambda: node.metric("ouzel_scrubbed_bytes_total") >= 6 * batch_bytes, WITHIN_S)
    assert node.metric("ouzel_scrubbed_bytes_total") <= (time.monotonic() - started + 2) * 2**20


def produce(client, topic, count, value=VALUE, partition=0, keys=(None,)):
    """Produces records with the current time, which get the keys in turn. Returns their offsets, or their errors."""
    records = [{"value": value, "key": keys[index % len(keys)], "partition": partition} for index in range(count)]
    return client.send(topic, records, **{"linger.ms": 0, "batch.num.messages": 1})


def read(client, topic):
    """Returns the offset, key and value length of all records."""
    return [
        (message.offset(), message.key().decode(), message.value() and len(message.value()))
        for message in client.messages(topic)[0]
    ]


def first_read(client, topic, reset):
    """Returns the offset of the first record that a consumer gets if it begins at 0, or the name of the error."""
    with contextlib.closing(client.consumer(**{"auto.offset.reset": reset})) as consumer:
        consumer.assign([TopicPartition(topic, 0, 0)])
        message = consumer.poll(WITHIN_S)
        assert message is not None
        return message.error().name() if message.error() else message.offset()


def shrinks_below(broker, topic, limit_bytes):
    """Returns whether the only partition of a topic becomes smaller than the limit."""

    def size_bytes():
        return json.loads(broker.run("topic", "describe", topic, "--json"))["partitions"][0]["bytes"]

    return until(True, lambda: size_bytes() < limit_bytes, WITHIN_S)


@contextlib.contextmanager
def cluster_setting(tools, name, value):
    """Changes a default of the cluster with `kafka-configs`, for the time of a `with` block."""
    alter = ("--entity-type", "brokers", "--entity-default", "--alter")
    kafka_configs(tools, *alter, "--add-config", f"{name}={value}")
    try:
        yield
    finally:
        kafka_configs(tools, *alter, "--delete-config", name)


def kafka_configs(tools, *words):
    """Runs `kafka-configs`, and returns its output."""
    return tools.tool("org.apache.kafka.tools.ConfigCommand", "--bootstrap-server", tools.bootstrap, *words)


def config_flags(*configs):
    return [word for config in configs for word in ("--config", config)]
