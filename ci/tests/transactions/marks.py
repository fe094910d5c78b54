"""The markers that select the protocols and the broker of a test."""

import pytest

from harness.options import only_if
from harness.transactions.producer import PROTOCOLS

both_protocols = pytest.mark.parametrize("protocol", PROTOCOLS, ids="protocol-{}".format)
shares_the_broker = pytest.mark.xdist_group("transactions")
ouzel_only = only_if(lambda options: options.broker == "ouzel")
cluster_only = only_if(lambda options: options.nodes > 1)
long_only = only_if(lambda options: options.long)


def own_broker(**arguments):
    """Returns the marker of a test whose `broker` is not shared. The arguments are those of `launch.started`."""
    return pytest.mark.parametrize("broker", [arguments], ids=["own-broker"], indirect=True)
