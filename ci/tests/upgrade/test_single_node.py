"""A single node can go back to the previous release until its feature level is raised."""

import json

import pytest

from harness import brokers
from harness.program import execute

pytestmark = [pytest.mark.full, pytest.mark.timeout(3600)]


def level_of(broker):
    return broker.metric("ouzel_cluster_feature_level", "")


def switch(broker, binary):
    """Kills the node, so that the other version has to replay its journal."""
    broker.kill()
    broker.binary = binary
    broker.start()


def test_each_version_recovers_what_the_other_has_written(testbed, previous):
    broker = testbed.start(brokers.Ouzel(previous.binary, testbed.mkdir("broker"), shards=2))
    level = level_of(broker)
    broker.run("topic", "create", "orders", "-p", 1)
    broker.run("queue", "create", "jobs", "-p", 1)

    values = []
    for number, binary in enumerate([testbed.binary, previous.binary, testbed.binary]):
        values.append(f"value {number}\n")
        broker.run("produce", "orders", "--transactional-id", "shop", lines=values[-1])
        broker.run("produce", "jobs", lines=values[-1])
        # The group and the queue only get the new record, so their positions have survived too.
        assert broker.run("consume", "orders", "--group", "billing", "--from", "earliest", "-n", 1) == values[-1]
        assert broker.run("consume", "jobs", "--queue", "jobs", "-n", 1) == values[-1]

        switch(broker, binary)
        assert broker.run("consume", "orders", "--from", "earliest", "-e") == "".join(values)
        assert level_of(broker) == level

    broker.run("cluster", "upgrade")
    with pytest.raises(RuntimeError, match="before it was ready"):
        switch(broker, previous.binary)
    switch(broker, testbed.binary)
    assert broker.run("consume", "orders", "--from", "earliest", "-e") == "".join(values)


def test_a_restore_keeps_the_level_of_the_backup(testbed, previous):
    settings = {"remote.storage.url": f"file://{testbed.mkdir('bucket')}"}
    lost = testbed.start(brokers.Ouzel(previous.binary, testbed.mkdir("lost"), settings=settings))
    level = level_of(lost)
    lost.run("topic", "create", "orders", "-p", 1)
    lost.run("produce", "orders", lines="first\n")
    lost.run("backup", "create")
    lost.kill()

    broker = brokers.Ouzel(testbed.binary, testbed.mkdir("restored"), settings=settings)
    restore = "backup", "restore", "--from", settings["remote.storage.url"], "--data-dir"
    execute(testbed.binary, *restore, broker.data)
    testbed.start(broker)
    assert level_of(broker) == level
    switch(broker, previous.binary)
    assert broker.run("consume", "orders", "--from", "earliest", "-e") == "first\n"

    switch(broker, testbed.binary)
    broker.run("cluster", "upgrade")
    broker.run("backup", "create")
    cluster_id = json.loads(broker.get("/api/v1/cluster")[1])["cluster_id"]
    refusal = execute(previous.binary, *restore, testbed.path("too-new"), f"--cluster={cluster_id}", status=1)
    assert "install a newer ouzel" in refusal
