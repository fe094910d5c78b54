"""A transactional id works again after its coordinator's log has lost epochs that a healthy topic has seen (rule X13)."""

import glob
import os
import pathlib

import pytest

from harness.results import until
from harness.transactions.client import Client
from harness.transactions.producer import PROTOCOLS, Producer

from .copies import SETTINGS
from .test_destroyed_commits import journals, kill_when_witnessed

STATE_TOPIC = "__transaction_state"


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_a_transactional_id_works_after_an_accepted_loss_in_the_journal(testbed, protocol):
    broker = testbed.ouzel(shards=1, settings=SETTINGS)
    client = Client(broker.bootstrap)
    testbed.callback(client.close)
    topic = client.create()
    producer = Producer(client, protocol).init().successor()
    of_second_epoch = journals(broker.data)[0][-1]
    commit(producer, topic, "before").successor().send(topic, "never committed")
    kill_when_witnessed(broker)
    of_second_epoch.zero(broker.data)

    broker.extra = ["--accept-loss"]
    broker.start()
    broker.extra = []
    restart(broker, client)
    commit(producer, topic, "after")
    assert client.settled(topic) == ["before", "after"]


def test_a_transactional_id_works_after_its_damaged_records_are_given_up(testbed):
    broker = testbed.ouzel(shards=1, settings=SETTINGS)
    client = Client(broker.bootstrap)
    testbed.callback(client.close)
    topic = client.create()
    # A long name makes the records reach a segment.
    producer = Producer(client, 2, name="x" * 30_000).init()
    for _ in range(6):
        commit(producer, topic, "before")
    producer.successor()
    # This id has the same hash, and pushes the records of the first one out of the journal.
    Producer(client, 2, name="x" * 29_998 + "yY").init().successor().successor().successor().successor()
    assert broker.stop()
    segment = pathlib.Path(max(glob.glob(f"{broker.data}/partitions/*/*.segment"), key=os.path.getsize))
    content = segment.read_bytes()
    segment.write_bytes(content[:200_000] + content[200_000:].replace(b"xx", b"zz"))

    broker.start()
    broker.run("topic", "alter", STATE_TOPIC, "--config", "ouzel.accept.loss=true")
    assert until(True, lambda: "giving up on records" in pathlib.Path(broker.log).read_text(errors="replace"))
    restart(broker, client)
    assert commit(producer, topic, "after").id != producer.id
    assert client.settled(topic)[-1] == "after"


def commit(predecessor, topic, value):
    producer = predecessor.successor()
    producer.send(topic, value)
    producer.commit()
    return producer


def restart(broker, client):
    client.close()
    assert broker.stop()
    broker.start()
