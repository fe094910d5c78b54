"""Commands find the right admin port from a bootstrap address alone."""

import subprocess

from harness import brokers


def test_a_peer_does_not_answer_the_health_check_of_another_node(testbed):
    """Nodes on different hosts all advertise 127.0.0.1:9191, which then leads to the node on the operator's host."""
    local, remote, _ = testbed.cluster(3).nodes
    remote.extra = [*remote.extra, "--advertise", f"admin={local.admin}"]
    remote.restart()

    def health(node):
        return subprocess.run(
            [node.binary, "health", "--local", "-b", node.bootstrap],
            capture_output=True,
            text=True,
            timeout=brokers.COMMAND_WITHIN_S,
        )

    assert health(local).returncode == 0
    assert f"{local.admin} belongs to a different node" in health(remote).stderr
