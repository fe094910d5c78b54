"""Runs the commands of the standby guide as the page shows them. `-s` prints their output."""

import shlex

import pytest

from harness.mirror_sides import eventually
from harness.program import Program, execute
from harness.runbook import Section

pytestmark = pytest.mark.slow

PAGE = "guides/standby.md"


def start_copier(testbed, steps):
    """Starts the section's next command in the background."""
    _, *words = shlex.split(steps.lines.pop(0))
    command = ["env", f"XDG_CONFIG_HOME={testbed.directory}", testbed.binary, *words]
    return testbed.start(Program(command, f"{testbed.mkdir('copier')}/copier.log"))


@pytest.fixture(autouse=True)
def standby(testbed, mirror, source, target):
    """Sets up the standby, and waits until the copier has reported that it has caught up."""
    for profile, side in (("east", source), ("west", target)):
        config = f"XDG_CONFIG_HOME={testbed.directory}"
        execute("env", config, testbed.binary, "profile", "set", profile, "--bootstrap", side.broker.bootstrap)
    for topic, partitions in (("orders", 3), ("payments", 1)):
        source.create(partitions, name=topic)
        source.write(topic, "a", "b", "c")
    source.commit("billing", "orders", 2)

    with Section(PAGE, "Set up the standby") as steps:
        start_copier(testbed, steps)

    mirror.expect_position("billing", "orders", 2)
    assert eventually(True, lambda: all(row["synced_ms"] for row in mirror.status().values()))
    with Section(PAGE, "Watch it") as steps:
        output = steps.run(target.broker)
    print(output)
    assert "following" in output


def test_a_planned_switch_and_the_switch_back(testbed, mirror, source, target):
    with Section(PAGE, "Switch over on purpose") as steps:
        print(steps.run(target.broker))
    target.write("orders", "d")

    with Section(PAGE, "Switch back") as steps:
        start_copier(testbed, steps)
        following = {"orders": "following", "payments": "following"}
        assert eventually(following, mirror.reversed().states) == following
        print(steps.run(source.broker))

    source.write("orders", "e")
    assert source.values("orders") == list("abcde")


def test_a_failover(source, target):
    source.broker.kill()

    with Section(PAGE, "Fail over when the primary is gone") as steps:
        output = steps.run(target.broker)

    print(output)
    assert [line.split()[0] for line in output.splitlines()[:3]] == ["topic", "orders", "payments"]
    assert (target.append("orders", "d"), target.position("billing", "orders")) == (3, 2)
