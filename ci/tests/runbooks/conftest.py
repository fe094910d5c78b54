"""The fixture of the runbooks."""
import pytest

from harness import nodes

pytest.register_assert_rewrite("tests.runbooks.billing")

SETTINGS = {"journal.bytes.max": "32MiB", "group.initial.rebalance.delay.ms": 0}


@pytest.fixture
def cluster(request, testbed):
    """Three nodes that have not started yet. An indirect parameter gives another number."""
    cluster = nodes.Cluster(testbed.binary, testbed.directory, getattr(request, "param", 3), shards=4, settings=SETTINGS)
    testbed.callback(cluster.kill)
    return cluster
