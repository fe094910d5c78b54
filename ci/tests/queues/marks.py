"""The markers that select the broker of a test."""

import pytest

shares_the_broker = pytest.mark.xdist_group("queues")
on_one_node_and_on_three = pytest.mark.parametrize(
    "broker",
    [pytest.param({}, id="one-node"), pytest.param({"count": 3}, id="three-nodes", marks=pytest.mark.slow)],
    indirect=True,
)


def own_broker(**arguments):
    """Returns the marker of a test whose `broker` is not shared. The arguments are those of `launch.started`."""
    return pytest.mark.parametrize("broker", [arguments], ids=["own-broker"], indirect=True)
