"""The fixtures of the runbooks."""

import pytest

pytest.register_assert_rewrite(
    *(
        f"tests.runbooks.{name}"
        for name in ("application", "billing", "cluster", "faults", "journals", "loss", "prometheus")
    )
)

from harness import fixtures  # noqa: E402
from tests.runbooks.cluster import SecureCluster  # noqa: E402


@pytest.fixture
def new_cluster(request, testbed):
    """Five secure nodes that the test must `open`. In the end, they must be healthy and have the application's records."""
    cluster = SecureCluster(testbed)
    testbed.callback(cluster.kill)
    yield cluster

    if fixtures.FAILED not in request.node.stash:
        cluster.wait_until_healthy()
        cluster.application.finish()


@pytest.fixture
def cluster(new_cluster):
    """Five secure nodes under a running application."""
    return new_cluster.open()
