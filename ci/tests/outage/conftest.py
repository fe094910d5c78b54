"""The command line with a token, and with profiles of its own."""

import os
import subprocess

import pytest

from harness import brokers, logins

SETTINGS = {"journal.bytes.max": "32MiB", "group.initial.rebalance.delay.ms": 0}


@pytest.fixture
def ouzel(testbed):
    """A function that runs a command, and expects its exit code unless `status` is None."""
    os.environ["XDG_CONFIG_HOME"] = testbed.directory

    def run(line, status=0, text="x\n"):
        done = subprocess.run(
            [testbed.binary, *line.split()],
            input=text,
            capture_output=True,
            text=True,
            cwd=testbed.directory,
            timeout=brokers.COMMAND_WITHIN_S,
        )
        assert status in (None, done.returncode), f"ouzel {line}: {done.stdout}{done.stderr}"
        return done

    return run


@pytest.fixture
def cluster(request, testbed, ouzel):
    """Three secure nodes, whose exported profile is in use. An indirect parameter gives another number."""
    logins.secure(testbed.binary, testbed.directory)
    cluster = testbed.cluster(getattr(request, "param", 3), settings=SETTINGS)

    first = cluster.nodes[0]
    ouzel("profile set all --import -", text=ouzel(f"profile export --for cli -b {first.bootstrap}").stdout)
    ouzel("profile use all")
    return cluster
