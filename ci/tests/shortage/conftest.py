import pytest


@pytest.fixture
def shards(request, options):
    """The number of shards of a test with `with_shards`."""
    return options.shards or request.param
