"""Our tools ask before a setting deletes records. Every change is tried with every tool that can make it."""

import json
import os
import pty
import subprocess
import time
import urllib.error
import urllib.request

import pytest

from harness.brokers import CHANGE_HEADERS, COMMAND_WITHIN_S
from harness.security.deployment import Deployment, basic, password_of
from harness.tiered_topic import TieredTopic, quick_settings

DAY_MS = 86_400_000
QUESTION = "[y/N]"
COMPACT = {"cleanup.policy": "compact"}
# The topic has 10 records that are two days old, followed by 5 new ones.
OLD, ALL = "10 of its 15 records", "15 of its 15 records"

# The cluster's settings, the topic's settings, the change, and the loss. The change is for the cluster if its keys
# start with `log.`, and `None` removes an override.
CHANGES = {
    "missing unit": ({}, {}, {"retention.ms": "30"}, ALL),
    "a few seconds": ({}, {}, {"retention.ms": "10s"}, ALL),
    "shorter time": ({}, {}, {"retention.ms": "1d"}, OLD),
    "smaller size": ({}, {}, {"retention.bytes": "1"}, ALL),
    "override removed": ({"log.retention.ms": "1d"}, {"retention.ms": "-1"}, {"retention.ms": None}, OLD),
    "to compact": ({}, {}, COMPACT, ALL),
    "to delete": ({}, {**COMPACT, "retention.ms": "1d"}, {"cleanup.policy": "delete"}, OLD),
    "shorter lag": ({}, {**COMPACT, "min.compaction.lag.ms": "7d"}, {"min.compaction.lag.ms": "1d"}, OLD),
    "shorter tombstones": ({}, COMPACT, {"delete.retention.ms": "30"}, ALL),
    "default time": ({}, {}, {"log.retention.ms": "30"}, ALL),
    "default size": ({}, {}, {"log.retention.bytes": "1"}, ALL),
    "default policy": ({}, {}, {"log.cleanup.policy": "compact"}, ALL),
    "default under own policy": (
        {"log.cleanup.policy": "compact"},
        {"cleanup.policy": "delete"},
        {"log.retention.ms": "1d"},
        OLD,
    ),
    "longer time": ({}, {}, {"retention.ms": "30d"}, None),
    "nothing that old": ({}, {}, {"retention.ms": "3d"}, None),
    "nothing that large": ({}, {}, {"retention.bytes": "1MiB"}, None),
    "time of a compacted topic": ({}, COMPACT, {"retention.ms": "30"}, None),
    "to delete within the retention": ({}, COMPACT, {"cleanup.policy": "delete"}, None),
    "longer default": ({}, {}, {"log.retention.ms": "30d"}, None),
}


@pytest.fixture
def broker(testbed):
    return testbed.ouzel()


@pytest.mark.parametrize("case", CHANGES)
def test_every_tool_asks_if_and_only_if_records_would_go(broker, case):
    defaults, own, change, loss = CHANGES[case]
    topic = None if next(iter(change)).startswith("log.") else "orders"
    broker.run("cluster", "config", *pairs(defaults))
    fill(broker, "orders", own)
    before = settings(broker)

    if loss is None:
        for words in commands(topic, change):
            assert QUESTION not in on_terminal(broker, words, "n", status=0)
        return
    for words in commands(topic, change):
        shown = on_terminal(broker, words, "n", status=1)
        assert "topic orders" in shown and loss in shown and QUESTION in shown, shown
    status, body = patch(broker, topic, change)
    assert status == 409 and "topic orders" in body and loss in body, body
    assert settings(broker) == before

    assert patch(broker, topic, change, accept_loss=True)[0] == 200
    assert settings(broker) != before


def test_the_api_accepts_a_harmless_change_of_a_topic_but_never_a_shorter_default(broker):
    fill(broker, "orders")
    assert patch(broker, "orders", {"retention.ms": "3d"})[0] == 200

    change = {"log.retention.ms": "30"}
    status, body = patch(broker, None, change)
    assert status == 409 and "log.retention.ms=30 ms" in body and "orders" not in body, body
    assert QUESTION not in on_terminal(broker, commands(None, change)[0], "n", status=0)


def test_undoing_a_default_asks_if_the_configuration_file_has_a_shorter_one(testbed):
    broker = testbed.ouzel(settings={"log.retention.ms": "1d"})
    broker.run("cluster", "config", "log.retention.ms=7d")
    fill(broker, "orders")

    for words in commands(None, {"log.retention.ms": None}):
        assert OLD in on_terminal(broker, words, "n", status=1)
    assert OLD in patch(broker, None, {"log.retention.ms": None})[1]


def test_the_value_of_one_node_and_the_short_name_of_a_default_ask_too(broker):
    of_node = ["kafka-tool", "kafka-configs", "--alter", "--broker", "0"]
    broker.run("cluster", "config", "log.retention.ms=1d")
    on_terminal(broker, [*of_node, "--add-config", "log.retention.ms=7d"], "n", status=0)
    fill(broker, "orders")

    assert OLD in on_terminal(broker, [*of_node, "--delete-config", "log.retention.ms"], "n", status=1)
    assert ALL in on_terminal(broker, [*of_node, "--add-config", "log.retention.ms=30"], "n", status=1)
    assert ALL in on_terminal(broker, ["cluster", "config", "retention.bytes=1"], "n", status=1)


def test_records_from_the_future_count_because_they_age_from_their_append(broker):
    broker.run("topic", "create", "orders", "--partitions", 1)
    record = {"value": "x", "timestamp": int(time.time() * 1000) + 3_000_000}
    broker.run("produce", "orders", "--format", "json", lines=json.dumps(record) + "\n")
    assert patch(broker, "orders", {"retention.ms": "1m"})[0] == 409


def test_switching_tiering_off_asks(testbed):
    broker = testbed.ouzel(settings=quick_settings(testbed))
    topic = TieredTopic(broker)
    topic.produce(4)
    topic.wait_until_tiered()

    change = {"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"}
    assert "deleted from the bucket" in on_terminal(broker, commands("t", change)[0], "n", status=1)
    assert patch(broker, "t", change)[0] == 409
    assert patch(broker, "t", {"local.retention.bytes": "1"})[0] == 200
    topic.check()


def test_yes_and_scripts_go_ahead_with_a_warning(broker):
    for topic in ("typed", "flag", "script", "program"):
        fill(broker, topic)
    alter = ["topic", "alter", "--config", "retention.ms=30"]

    assert QUESTION in on_terminal(broker, [*alter, "typed"], "y", status=0)
    shown = on_terminal(broker, [*alter, "flag", "--yes"], "n", status=0)
    assert ALL in shown and QUESTION not in shown
    assert f"warning: topic script will lose about {ALL}" in in_script(broker, [*alter, "script"]).stderr
    assert ALL in json.loads(in_script(broker, [*alter, "program", "--json"]).stderr)["warning"]


def test_an_invalid_change_fails_without_a_question(broker):
    fill(broker, "orders")
    for topic, change in [
        ("orders", {"retention.ms": "30", "no.such": "1"}),
        ("absent", {"retention.ms": "30"}),
        (None, {"log.retention.hours": "1"}),
    ]:
        assert QUESTION not in on_terminal(broker, commands(topic, change)[0], "y", status=1)


def test_a_cluster_counts_the_records_of_all_leaders_and_asks_if_one_is_down(testbed):
    cluster = testbed.cluster()
    first = cluster.nodes[0]
    first.run("topic", "create", "orders", "--partitions", 3, "--replication-factor", 1)
    for partition in range(3):
        first.run("produce", "orders", "--partition", partition, lines="a\n" * 5)
    assert ALL in on_terminal(first, ["cluster", "config", "log.retention.ms=30"], "n", status=1)

    cluster.nodes[2].kill()
    assert "orders could not be checked" in on_terminal(
        first, ["cluster", "config", "log.retention.ms=1d"], "n", status=1
    )


def test_a_user_who_may_not_see_a_topic_is_warned_without_its_name(testbed):
    deployment = testbed.enter_context(Deployment(testbed.binary, testbed.directory, testbed.installed))
    node = deployment.node()
    fill(node, "salaries")
    deployment.create_user(node, "tuner")
    node.run("acl", "add", "--user", "tuner", "--operation", "alter-configs", "--cluster")
    node.run("acl", "add", "--user", "tuner", "--operation", "alter-configs", "--topic", "salaries")
    hidden = "1 topic that you are not allowed to describe may lose records"

    headers = {**CHANGE_HEADERS, **basic("tuner", password_of("tuner"))}
    status, body, _ = node.http(
        "PATCH", "/api/v1/configuration", headers, json.dumps({"configs": {"log.retention.ms": "30"}})
    )
    assert status == 409 and hidden in body and "salaries" not in body, body
    for words in (
        ["cluster", "config", "log.retention.ms=3d"],
        ["topic", "alter", "salaries", "--config", "retention.ms=30"],
    ):
        done = node.command_line(*words, login=deployment.login("tuner"))
        assert done.returncode == 0 and hidden in done.stderr, done.stderr


@pytest.mark.parametrize(
    "line",
    [
        "cluster config log.retention.ms=30",
        "topic create new --config retention.ms=30",
        "topic alter orders --config retention.ms=30",
        "topic describe short",
        "queue create mail --retention 30",
        "queue create short",
        "queue create mail --backoff 30",
        "group alter workers --config ouzel.share.delay.ms=30",
    ],
)
def test_a_duration_is_echoed_with_its_unit(broker, line):
    broker.run("topic", "create", "orders")
    broker.run("topic", "create", "short", "--config", "retention.ms=30")
    assert " 30 ms" in broker.run(*line.split())


def fill(broker, topic, own=None):
    broker.run("topic", "create", topic, "--partitions", 1, *(f"--config={pair}" for pair in pairs(own or {})))
    now_ms = int(time.time() * 1000)
    records = [
        {"key": str(number), "value": "x" * 50, "timestamp": now_ms - (number < 10) * 2 * DAY_MS}
        for number in range(15)
    ]
    broker.run("produce", topic, "--format", "json", lines="".join(json.dumps(record) + "\n" for record in records))


def settings(broker):
    return json.loads(broker.run("topic", "describe", "orders", "--json"))["configs"]


def pairs(change):
    return [f"{key}={value or ''}" for key, value in change.items()]


def commands(topic, change):
    """Returns ouzel's own command for a change of a topic or of the cluster, and that of `kafka-configs`."""
    own = (
        ["topic", "alter", topic, *(f"--config={pair}" for pair in pairs(change))]
        if topic
        else ["cluster", "config", *pairs(change)]
    )
    entity = ["--topic", topic] if topic else ["--broker-defaults"]
    flags = [f"--add-config={key}={value}" if value else f"--delete-config={key}" for key, value in change.items()]
    return [own, ["kafka-tool", "kafka-configs", "--alter", *entity, *flags]]


def on_terminal(broker, words, answer, status):
    """Runs a command that only knows the Kafka port, with the answer already typed. Returns its stderr."""
    keyboard, terminal = pty.openpty()
    os.write(keyboard, f"{answer}\n".encode())
    done = subprocess.run(
        [broker.binary, *words, "-b", broker.bootstrap],
        stdin=terminal,
        stdout=subprocess.DEVNULL,
        stderr=terminal,
        timeout=COMMAND_WITHIN_S,
    )
    os.write(terminal, b"\0")
    shown = b""
    while not shown.endswith(b"\0"):
        shown += os.read(keyboard, 4096)
    os.close(terminal)
    os.close(keyboard)
    assert done.returncode == status, (words, shown)
    return shown.decode()


def in_script(broker, words):
    return subprocess.run(
        [broker.binary, *words, "-b", broker.bootstrap],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=True,
        timeout=COMMAND_WITHIN_S,
    )


def patch(broker, topic, change, **more):
    """Makes a change as the console does. Returns the status and the body of the response."""
    url = f"http://{broker.admin}/api/v1/{f'topics/{topic}' if topic else 'configuration'}"
    request = urllib.request.Request(
        url, json.dumps({"configs": change, **more}).encode(), CHANGE_HEADERS, method="PATCH"
    )
    try:
        with urllib.request.urlopen(request, timeout=COMMAND_WITHIN_S) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()
