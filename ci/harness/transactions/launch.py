"""The start of an ouzel whose leaders stay in place. A new coordinator would close the connections of producers."""

import contextlib

from harness import nodes

SHARDS = 2
SETTINGS = {"group.initial.rebalance.delay.ms": 0, "balance.enable": "false"}


@contextlib.contextmanager
def started(binary, directory, count, shards, spare_shards=0, settings=None):
    """Yields a running broker or cluster. Each node has ports for `spare_shards` more shards."""
    broker = nodes.ouzel(binary, directory, count, shards=shards + spare_shards, settings=SETTINGS | (settings or {}))
    for node in nodes.nodes_of(broker):
        node.shards = shards

    try:
        start(broker)
        yield broker
    finally:
        broker.kill()


def start(broker):
    broker.start()
    if isinstance(broker, nodes.Cluster):
        broker.wait_for_preferred_leaders()
