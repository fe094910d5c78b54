"""The bucket and the cluster that most tests of backups start from."""

import pytest

from harness import nodes
from harness.backups import Backups
from tests.backups.sites import SETTINGS, TOPIC, Site


@pytest.fixture
def backups(testbed):
    return Backups(testbed)


@pytest.fixture
def production(request, testbed, backups):
    """A site whose topic has the numbers below 103, most of them in chunks. A parameter gives it more nodes."""
    settings = SETTINGS | backups.settings | {"log.retention.ms": -1}
    broker = nodes.ouzel(
        testbed.binary, testbed.mkdir("production"), getattr(request, "param", 1), shards=2, settings=settings
    )
    site = Site(backups, testbed.start(broker))
    site.client.create(TOPIC)
    # A slow broker would otherwise upload fewer and larger chunks, and some tests need four.
    for end in 25, 50, 75, 100:
        site.produce(range(end - 25, end))
        site.wait_for_tier(end - 10)
    site.produce(range(100, 103))
    return site
