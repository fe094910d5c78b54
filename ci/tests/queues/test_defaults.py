"""The broker's `group.share.*` settings, which are the cluster-wide defaults of share groups."""

import json
import os
import re
import subprocess

import pytest

from harness.nodes import nodes_of
from harness.queues import ATTEMPTS, LOCK_MS, LOCKS, START, Member, Queue, settings_fields
from harness.transactions import errors
from harness.transactions.client import WITHIN_S, error_of, eventually, only

from .marks import own_broker

HEARTBEAT_MS = "share.heartbeat.interval.ms"
SESSION_MS = "share.session.timeout.ms"
DEFAULTS = {LOCK_MS: "60000", ATTEMPTS: "10", LOCKS: "100", HEARTBEAT_MS: "200", SESSION_MS: "50000"}
BROKER_SETTINGS = {f"group.{key}": value for key, value in DEFAULTS.items()}

BROKER_RESOURCE = 4
FROM_RUNTIME_CHANGE, FROM_CONFIGURATION, BUILT_IN, FROM_GROUP = 3, 4, 5, 8
GROUP_MAX_SIZE_REACHED = 81


@pytest.fixture
def queue(testbed, client):
    """A queue that sets nothing but its start offset."""
    queue = Queue(client, client.create())
    testbed.callback(queue.close)
    queue.configure({START: "earliest"})
    queue.join().leave()
    return queue


@own_broker(settings=BROKER_SETTINGS)
def test_a_group_uses_the_defaults_in_the_configuration(broker, queue):
    for key, value in DEFAULTS.items():
        expect_setting(queue, key, value, FROM_CONFIGURATION)
    rows = json.loads(broker.get(f"/api/v1/groups/{queue.group}/settings")[1])["settings"]
    assert {row["key"]: row["value"] for row in rows if row["source"] == "cluster"} == DEFAULTS
    assert queue.join().heartbeat()["HeartbeatIntervalMs"] == 200

    queue.add(*["job"] * 150)
    session = queue.session()
    assert session.delivery(MaxRecords=1)["AcquisitionLockTimeoutMs"] == 60_000
    assert len(session.poll()) == 99


@own_broker(settings=BROKER_SETTINGS)
def test_the_setting_of_a_group_wins_even_if_it_equals_the_built_in_default(broker, queue):
    queue.configure({LOCK_MS: 30_000})
    broker.run("cluster", "config", f"group.{LOCK_MS}=90s")
    expect_setting(queue, LOCK_MS, "30000", FROM_GROUP)
    queue.add("job")
    assert queue.session().delivery()["AcquisitionLockTimeoutMs"] == 30_000

    broker.run("group", "alter", queue.group, "-c", f"{LOCK_MS}=")
    expect_setting(queue, LOCK_MS, "90000", FROM_RUNTIME_CHANGE)


@pytest.mark.parametrize("broker", [{"count": 1}, {"count": 3}], ids=["one-node", "three-nodes"], indirect=True)
def test_a_change_reaches_a_running_group_and_survives_a_restart(broker, queue):
    queue.add("first")
    session = queue.session()
    session.settle(session.take())

    broker.run("cluster", "config", f"group.{LOCK_MS}=1s", f"group.{ATTEMPTS}=2")
    expect_setting(queue, ATTEMPTS, "2", FROM_RUNTIME_CHANGE)
    queue.add("second")
    assert session.delivery()["AcquisitionLockTimeoutMs"] == 1000
    # The lock expires, and the second delivery is the last one.
    assert [job.count for job in session.take()] == [2]
    queue.expect_finished()

    for node in nodes_of(broker):
        node.restart()
    expect_setting(queue, ATTEMPTS, "2", FROM_RUNTIME_CHANGE)
    broker.run("cluster", "config", f"group.{ATTEMPTS}=")
    expect_setting(queue, ATTEMPTS, "5", BUILT_IN)


@own_broker()
def test_the_kafka_api_changes_the_limits_of_members(client, queue):
    member = queue.join()
    assert alter_cluster(client, {SESSION_MS: 2000}) == errors.INVALID_CONFIG
    assert alter_cluster(client, {HEARTBEAT_MS: 100, "share.max.size": 1}) == errors.NONE
    assert eventually(100, lambda: member.heartbeat()["HeartbeatIntervalMs"]) == 100
    assert error_of(Member(queue).heartbeat()) == GROUP_MAX_SIZE_REACHED

    assert alter_cluster(client, {SESSION_MS: 2000}) == errors.NONE
    expect_setting(queue, SESSION_MS, "2000", FROM_RUNTIME_CHANGE)
    expect_setting(queue, "consumer.session.timeout.ms", "45000", BUILT_IN)
    member.heartbeat()
    assert eventually([], lambda: queue.describe()["Members"]) == []


@pytest.mark.parametrize("source", ["variables", "ouzel.toml", "server.properties"])
def test_the_defaults_can_come_from_any_source(testbed, tmp_path, source):
    if source == "variables":
        printed = configuration(testbed, variables=BROKER_SETTINGS)
    else:
        (tmp_path / source).write_text("".join(f"{key}={value}\n" for key, value in BROKER_SETTINGS.items()))
        printed = configuration(testbed, "--config", tmp_path / source)

    rows = [line.split()[:2] for line in printed.splitlines()]
    assert [key for key, value in BROKER_SETTINGS.items() if [key, value] not in rows] == []


@own_broker(settings=BROKER_SETTINGS)
def test_the_command_shows_where_a_value_comes_from(broker):
    broker.run("group", "alter", "workers", "-c", f"{ATTEMPTS}=3")
    printed = broker.run("group", "settings", "workers")
    for row in f"{LOCK_MS} +60000 [(]1 minute[)] +cluster", f"{ATTEMPTS} +3 +group", f"{START} +latest +default":
        assert re.search(row, printed), printed


@pytest.mark.parametrize(
    "key, value",
    [
        ("max.record.lock.duration.ms", "120000"),
        ("min.session.timeout.ms", "45000"),
        ("max.share.sessions", "10"),
        ("enable", "false"),
        ("delivery.count.limt", "3"),
    ],
)
def test_a_setting_without_effect_gets_a_warning(testbed, key, value):
    printed = configuration(testbed, variables={f"group.share.{key}": value})
    assert "not applied as written: KAFKA_GROUP_SHARE_" in printed


def expect_setting(queue, key, value, source):
    """Waits until every node describes a setting of the group with this value and source."""

    def described(address):
        response = queue.client.must(lambda: address, "DescribeConfigs", 4, **settings_fields(queue.group, {}))
        return next((row["Value"], row["ConfigSource"]) for row in only(response, "Configs") if row["Name"] == key)

    for address in queue.client.addresses:
        assert eventually((value, source), lambda: described(address)) == (value, source)


def alter_cluster(client, settings):
    configs = [{"Name": f"group.{key}", "Value": str(value)} for key, value in settings.items()]
    resources = [{"ResourceType": BROKER_RESOURCE, "ResourceName": "", "Configs": configs}]
    return error_of(client.ask(client.any_node, "IncrementalAlterConfigs", 1, Resources=resources))


def configuration(testbed, *arguments, variables=None):
    """Returns the output of `ouzel config`. `variables` are broker settings, which it gets as KAFKA_* variables."""
    environment = {"KAFKA_" + key.upper().replace(".", "_"): value for key, value in (variables or {}).items()}
    done = subprocess.run(
        [testbed.binary, "config", *arguments],
        env=os.environ | environment,
        text=True,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        timeout=WITHIN_S,
    )
    assert done.returncode == 0, done.stdout
    return done.stdout
