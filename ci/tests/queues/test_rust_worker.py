"""The queue of the Rust client on a cluster, through `ouzel consume --queue`."""

import pathlib
import subprocess

import pytest

from harness.transactions import records
from harness.transactions.client import eventually

from . import placement
from .marks import own_broker

PARTITIONS = range(6)


@pytest.mark.slow
@own_broker(count=3)
def test_a_worker_follows_new_leaders_and_a_new_coordinator(testbed, broker, client, new_queue):
    def finish(name):
        for index in PARTITIONS:
            client.produce(queue.topic, records.build([f"{name}-{index}"]), index)
        assert eventually({0}, lambda: {queue.progress(index)[1] for index in PARTITIONS}) == {0}

    queue = new_queue(topic=client.create(len(PARTITIONS)))
    printed = pathlib.Path(testbed.mkdir("worker"), "printed")
    command = [testbed.binary, "consume", queue.topic, "--queue", queue.group, "--bootstrap", broker.bootstrap]
    with printed.open("w") as output:
        worker = testbed.enter_context(subprocess.Popen(command, stdout=output))
    testbed.callback(worker.kill)
    finish("before")

    lost = broker.coordinator(queue.group)
    placement.kill(broker, lost)
    client.addresses.remove(lost.bootstrap)
    finish("after")

    assert sorted(printed.read_text().split()) == [
        f"{name}-{index}" for name in ("after", "before") for index in PARTITIONS
    ]
