"""The command line with a token, and with profiles of its own."""

import pytest

from harness import every_command, logins

SETTINGS = {"journal.bytes.max": "32MiB", "group.initial.rebalance.delay.ms": 0}


@pytest.fixture
def ouzel(testbed):
    """A function that runs a command, and expects its exit code unless `status` is None."""
    return every_command.command_line(testbed, testbed.binary)


@pytest.fixture
def cluster(request, testbed, ouzel):
    """Three secure nodes, whose exported profile is in use. An indirect parameter gives another number."""
    logins.secure(testbed.binary, testbed.directory)
    cluster = testbed.cluster(getattr(request, "param", 3), settings=SETTINGS)
    every_command.use_profile(ouzel, cluster.nodes[0])
    return cluster
