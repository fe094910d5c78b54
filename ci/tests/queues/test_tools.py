"""Kafka's four tools for share groups."""

import pytest

from harness.queues import BACKOFF_MS, ORDER, START, Queue
from harness.transactions import errors
from harness.transactions.client import error_of, eventually

from .marks import shares_the_broker

pytestmark = [pytest.mark.full, shares_the_broker]


@pytest.fixture(scope="module")
def tool(module_testbed, shared_broker):
    """A function that runs a tool, and returns its output. One JVM runs them all."""
    host = module_testbed.client("kafka-tools", shared_broker)
    return lambda name, *words: host.tool(f"org.apache.kafka.tools.{name}", "--bootstrap-server", "BOOTSTRAP", *words)


def test_kafka_configs_changes_the_settings_of_a_group_that_does_not_exist_yet(tool, client):
    queue = Queue(client, client.create())
    defaults = queue.settings()
    configs = lambda *words: tool("ConfigCommand", "--group", queue.group, *words)
    pairs = [f"{START}=earliest", f"{BACKOFF_MS}=1000", f"{ORDER}=key", "consumer.session.timeout.ms=50000"]

    configs("--alter", "--add-config", ",".join(pairs))
    assert eventually(True, lambda: set(pairs) <= set(configs("--describe").split()))
    assert f"group {queue.group} " in tool("ConfigCommand", "--entity-type", "groups", "--describe")

    configs("--alter", "--delete-config", ",".join(pair.partition("=")[0] for pair in pairs))
    assert eventually(defaults, queue.settings) == defaults


def test_the_console_share_consumer_prints_and_accepts_jobs(tool, queue):
    queue.add("first", "second")
    printed = tool(
        "consumer.ConsoleShareConsumer",
        "--group",
        queue.group,
        "--topic",
        queue.topic,
        "--max-messages",
        2,
        "--timeout-ms",
        60_000,
    )
    assert {"first", "second"} <= set(printed.splitlines())
    queue.expect_finished()


def test_the_performance_test_consumes_all_jobs(tool, queue):
    for _ in range(10):
        queue.add(*["job"] * 300)
    printed = tool(
        "ShareConsumerPerformance",
        "--group",
        queue.group,
        "--topic",
        queue.topic,
        "--num-records",
        3000,
        "--timeout",
        60_000,
    )
    assert ", 3000, " in printed


def test_kafka_share_groups_describes_resets_and_deletes(tool, queue):
    def groups(*words):
        return tool("consumer.group.ShareGroupCommand", "--timeout", 60_000, *words)

    def described(*words):
        rows = [line.split() for line in groups("--describe", "--group", queue.group, *words).splitlines()]
        return next(row for row in rows if row[:1] == [queue.group])

    queue.add(*"abc")
    member, session = queue.join(), queue.session()
    session.settle(session.take())
    assert queue.group in groups("--list").split()
    assert described("--offsets") == [queue.group, queue.topic, "0", "1", "2"]
    assert {member.id, f"{queue.topic}:0"} <= set(described("--members"))
    assert described("--state")[-2:] == ["Stable", "1"]

    member.leave()
    for target, progress in [("--to-latest", (3, 0)), ("--to-earliest", (0, 3))]:
        groups("--reset-offsets", "--group", queue.group, "--topic", queue.topic, target, "--execute")
        assert queue.progress() == progress

    groups("--delete-offsets", "--group", queue.group, "--topic", queue.topic)
    assert queue.progress() == (-1, -1)
    groups("--delete", "--group", queue.group)
    assert error_of(queue.describe()) == errors.GROUP_ID_NOT_FOUND
