"""The two versions."""

import pytest

from harness import releases


@pytest.fixture(scope="session")
def previous():
    """The previous release."""
    return releases.previous()
