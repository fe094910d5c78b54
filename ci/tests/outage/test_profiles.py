"""Every command finds a node of its profile that responds."""

import re
import signal
import subprocess

import pytest

from harness import brokers, every_command, logins

pytestmark = pytest.mark.full

# A part of the error of each command that has to fail.
REFUSALS = {
    **every_command.WITHOUT_SOURCE,
    **{f"backup {action}": "remote.storage.url" for action in ("create", "list", "verify", "restore", "delete")},
    "cluster status": "2 of 3 nodes are up",
    "cluster verify": "not compared",
    "cluster balance": "node 1 is down",
    "security replace-ca": "node 1 is down",
}


def test_the_table_has_every_command_that_takes_a_profile(ouzel):
    def with_profile(name):
        text = ouzel(f"{name} --help").stdout
        below = re.findall(r"^  (?!help)(\S+)", text.partition("\nCommands:\n")[2].partition("\n\n")[0], re.MULTILINE)
        if not below:
            return {name.strip()} if "--profile <" in text else set()
        return set().union(*(with_profile(f"{name} {word}") for word in below))

    # `ouzel bench` also runs without a subcommand.
    assert with_profile("") | {"bench"} == {name for name, _ in every_command.COMMANDS}


@pytest.mark.parametrize("fault", [signal.SIGKILL, signal.SIGSTOP], ids=["dead", "frozen"])
def test_every_command_passes_over_the_first_node(testbed, cluster, ouzel, fault):
    every_command.prepare(testbed, ouzel)
    cluster.nodes[0].process.send_signal(fault)
    cluster.wait_for_successors(cluster.nodes[0])

    failures = every_command.failures(ouzel, REFUSALS)
    assert not failures, "\n".join(failures)


def test_a_wait_begins_before_the_token_exists(testbed, ouzel):
    token = testbed.path("token")
    node = brokers.Ouzel(testbed.binary, testbed.mkdir("node"), extra=["--token-file", token])
    waiting = subprocess.Popen(
        [testbed.binary, "cluster", "status", "--wait", "60", "--admin", node.admin, "--token-file", token]
    )
    testbed.callback(waiting.kill)
    ouzel(f"health --wait 1 --admin {node.admin}", status=1)

    logins.create_token(testbed.binary, token)
    testbed.start(node)
    assert waiting.wait() == 0
