"""The control plane that all tests of the chart share."""
import pytest

from harness import fixtures

from .control_plane import ControlPlane


@pytest.fixture(scope="package")
def plane(request):
    with fixtures.testbed_of(request) as testbed:
        yield testbed.start(ControlPlane(testbed))
