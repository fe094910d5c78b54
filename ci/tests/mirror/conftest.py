"""The clusters that the tests mirror between."""

import functools

import pytest

from harness.mirror_sides import Mirror, start_side
from harness.security.deployment import Deployment


@pytest.fixture
def deployment(testbed):
    """The token, the CA and the profiles of secured clusters."""
    return testbed.enter_context(Deployment(testbed.binary, testbed.directory, testbed.installed))


@pytest.fixture
def new_side(testbed):
    """A function that starts `count` ouzel nodes and returns their `Side`."""
    return functools.partial(start_side, testbed)


@pytest.fixture
def source(new_side):
    return new_side()


@pytest.fixture
def target(new_side):
    return new_side(shards=2)


@pytest.fixture
def mirror(testbed, source, target):
    """The commands between two single nodes. No copier is running yet."""
    return Mirror(testbed, source, target)
