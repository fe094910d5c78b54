"""The fixtures of the security tests."""

import pytest

from harness.security.deployment import Deployment


@pytest.fixture
def deployment(testbed):
    return testbed.enter_context(Deployment(testbed.binary, testbed.directory, testbed.installed))


@pytest.fixture(scope="module")
def module_deployment(module_testbed):
    return module_testbed.enter_context(
        Deployment(module_testbed.binary, module_testbed.directory, module_testbed.installed)
    )
