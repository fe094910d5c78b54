"""The fixture `ouzel_broker`. pytest finds it through the entry point of the wheel."""

import pytest

from . import Broker


def pytest_configure(config):
    config.addinivalue_line(
        "markers", "ouzel(topics, settings): the arguments for the broker of the fixture ouzel_broker"
    )


@pytest.fixture
def ouzel_broker(request):
    """An empty broker for this test alone. Clients use its `bootstrap_servers` and `schema_registry_url`."""
    marker = request.node.get_closest_marker("ouzel", pytest.mark.ouzel.mark)
    with Broker(*marker.args, **marker.kwargs) as broker:
        yield broker
        request.node.add_report_section("teardown", "log of ouzel", broker.log())
