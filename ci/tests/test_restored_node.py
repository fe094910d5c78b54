"""A single node is restored from a copy of its data directory."""

import glob
import json
import os
import subprocess

import pytest
from confluent_kafka import Producer

from harness import kafka

WITHIN_S = 60


@pytest.fixture
def node(testbed):
    """A node with an empty topic, and a backup of it next to its data directory."""
    node = testbed.ouzel()
    node.run("topic", "create", "orders")
    node.stop()
    copy(node.data, node.data + ".backup")
    node.start()
    return node


def test_a_producer_that_stays_up_does_not_share_its_id_with_a_new_one(node):
    old = producer(node)
    send(old, "lost 0", "lost 1")
    node.stop()
    os.rename(node.data, node.data + ".aside")
    copy(node.data + ".backup", node.data)
    node.start()

    values = send(producer(node), "new 0", "new 1", "new 2", "new 3") + send(old, "old 2", "old 3")
    assert consume(node) == values


def test_a_backup_that_is_copied_over_the_directory_stops_the_start_and_deletes_nothing(node):
    send(producer(node), "only in the newer journal")
    node.kill()
    copy(node.data + ".backup/.", node.data)

    with pytest.raises(RuntimeError, match="before it was ready"):
        node.start()
    with open(node.log) as log:
        assert "a backup was copied over it" in log.read()

    journals = os.path.join(node.data, "journals")
    newest = os.path.join(journals, max(os.listdir(journals)))
    assert "only in the newer journal" in subprocess.check_output(
        [node.binary, "inspect", "--records", newest], text=True
    )


def test_the_segments_and_the_journal_together_have_every_record(node):
    """After a start, one batch usually begins in a segment and ends in the journal."""
    lines = "".join(f"{number:04} {'x' * 1000}\n" for number in range(2000))
    node.run("produce", "orders", lines=lines)
    node.stop()
    node.start()
    node.stop()

    folders = glob.glob(f"{node.data}/partitions/*") + glob.glob(f"{node.data}/journals/*")
    printed = "".join(
        subprocess.check_output([node.binary, "inspect", "--records", path], text=True) for path in folders
    )
    assert {json.loads(line)["offset"] for line in printed.splitlines()} == set(range(2000))


def copy(source, target):
    subprocess.run(["cp", "-a", "--sparse=always", source, target], check=True)


def producer(node):
    return Producer({**kafka.Client(node.bootstrap, 1).settings, "enable.idempotence": True})


def send(producer, *values):
    """Sends each value in a batch of its own, and returns the values once all are acknowledged."""
    errors = []
    for value in values:
        producer.produce("orders", value, partition=0, on_delivery=lambda error, _: errors.append(error))
        assert producer.flush(WITHIN_S) == 0
    assert errors == [None] * len(values)
    return list(values)


def consume(node):
    return node.run("consume", "orders", "--from", "earliest", "--until", "end").splitlines()
