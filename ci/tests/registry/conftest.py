"""The node that the tests of a module share."""

import uuid

import pytest

from harness.registry import Registry


@pytest.fixture(scope="module")
def node(module_testbed):
    """A node without security. Tests that change the settings of the whole registry start their own."""
    return module_testbed.ouzel(has_http=True)


@pytest.fixture(scope="module")
def registry(node):
    """A client of that node's `http` listener."""
    return Registry.of(node)


@pytest.fixture
def subject():
    """A subject that no other test uses."""
    return f"subject-{uuid.uuid4().hex[:12]}"


@pytest.fixture
def own_registry(testbed):
    """A client of an empty registry."""
    return Registry.of(testbed.ouzel(has_http=True))
