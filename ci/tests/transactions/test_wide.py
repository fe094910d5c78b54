"""Transactions over many partitions and many shards."""

import pytest

from harness import schemas, wire
from harness.options import only_if
from harness.transactions import records
from harness.transactions.client import by_topic, eventually, fresh
from harness.transactions.producer import PROTOCOLS

from .marks import ouzel_only, shares_the_broker

pytestmark = ouzel_only


@shares_the_broker
def test_a_transaction_spans_1000_partitions(client, new_producer):
    check_span(client, new_producer, 1000)


@only_if(lambda options: options.nodes == 1)
@pytest.mark.parametrize("broker", [{"shards": 16}, {"shards": 64}], ids=["16", "64"], indirect=True)
def test_a_transaction_spans_many_shards(broker, client, new_producer):
    check_span(client, new_producer, 2 * broker.shards)


def check_span(client, new_producer, count):
    """Commits and aborts a record in each partition, with each protocol."""
    topic = client.create(count)
    group = fresh("group")
    for protocol in PROTOCOLS:
        producer = new_producer(protocol)
        for commit in (False, True):
            producer.send_to_all(topic, range(count), f"{protocol} {commit}")
            producer.send_offset(group, topic, protocol if commit else 9)
            partitions = sum(map(len, schemas.values(client.describe(producer.name), "Partitions")))
            assert partitions == count + 1, "the participants"
            producer.end(commit)
        producer.wait_for("CompleteCommit")
    assert client.stable_offset(group, topic) == 2
    expected = {(8, (b"1 True", b"2 True")): count}
    found = eventually(expected, lambda: views(client, topic, count))
    assert found == expected, "the number of partitions with each view"


def views(client, topic, count):
    """Returns (last stable offset, committed values) -> the number of partitions that have them."""
    found = {}
    for led in by_topic((client.leader(topic, partition)(), partition) for partition in range(count)).values():
        rows = [
            {"Topic": topic, "Partitions": [{"Partition": partition, "PartitionMaxBytes": 10_000} for partition in led]}
        ]
        response = client.ask(client.leader(topic, led[0]), "Fetch", 12, IsolationLevel=1, Topics=rows)
        if failed := schemas.errors(response):
            raise wire.Refused(f"a fetch has the errors {failed}")
        for one in map(records.fetched, response["Responses"][0]["Partitions"]):
            view = (one.stable, tuple(record.value for record in records.delivered(one)))
            found[view] = found.get(view, 0) + 1
    return found
