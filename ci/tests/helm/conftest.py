"""The control plane that all tests of the chart share."""
import pytest

from harness import command, fixtures

from .control_plane import ControlPlane


@pytest.fixture(scope="package")
def plane(request):
    command.prepared("install_programs", "openssl:openssl")
    with fixtures.testbed_of(request) as testbed:
        yield testbed.start(ControlPlane(testbed))
