"""The fixtures of the security tests."""
import pytest

from harness.security.stage import Stage


@pytest.fixture
def stage(testbed):
    return testbed.enter_context(Stage(testbed.binary, testbed.directory, testbed.installed))


@pytest.fixture(scope="module")
def module_stage(module_testbed):
    return module_testbed.enter_context(Stage(module_testbed.binary, module_testbed.directory, module_testbed.installed))
