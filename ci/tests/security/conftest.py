"""The fixtures of the security tests."""
import pytest

from harness.security.stage import Stage


@pytest.fixture
def stage(testbed):
    return testbed.enter_context(Stage(testbed.binary, testbed.directory, testbed.installed))
