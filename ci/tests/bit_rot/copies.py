"""Small brokers on copies of a data directory."""

import shutil

from harness import brokers

SETTINGS = {"journal.bytes.max": "32MiB", "memory.bytes.max": "128MiB"}
SHARDS, SHARDS_MAX = 2, 3


def broker_on_copy(testbed, data_dir):
    """Returns a broker that does not run yet. It has ports for `SHARDS_MAX` shards."""
    broker = brokers.Ouzel(testbed.binary, testbed.mkdir("copy"), shards=SHARDS_MAX, settings=SETTINGS)
    broker.shards = SHARDS
    testbed.callback(broker.kill)
    shutil.copytree(data_dir, broker.data)
    return broker
