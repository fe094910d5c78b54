"""The view of consumers: the last stable offset, the aborted ranges, fetches that wait, and fetch sessions."""

import random
import select
import struct

from harness import connections, schemas, wire
from harness.nodes import nodes_of
from harness.transactions import errors, records
from harness.transactions.client import NEWEST_TIME, UNCOMMITTED, error_of, only
from harness.transactions.errors import NONE

from .marks import both_protocols, ouzel_only, shares_the_broker

pytestmark = shares_the_broker

# Time for which a fetch must stay without a response, to count as waiting.
WAITING_S = 0.3
MARKER_BYTES = 78


@both_protocols
def test_the_oldest_open_transaction_holds_consumers_back(client, new_producer):
    topic, one, two = client.create(), new_producer(), new_producer()
    client.append(topic, "a")
    one.send(topic, "b")
    two.send(topic, "c")
    client.append(topic, "d")
    for isolation, ends in [(1, [1]), (UNCOMMITTED, [1, 2, 3, 4])]:
        response = client.fetch(topic, isolation=isolation)
        found = (response.high, response.stable, [batch.end for batch in response.batches])
        assert found == (4, 1, ends), f"a fetch with isolation level {isolation}"
    for offset in range(1, 5):
        response = client.fetch(topic, offset)
        assert (response.error, response.stable, response.batches) == (NONE, 1, []), f"a fetch at offset {offset}"
    assert client.fetch(topic, 50).error == errors.OFFSET_OUT_OF_RANGE, "a fetch behind the end"
    two.commit()
    two.wait_for("CompleteCommit")
    assert (client.offset(topic), client.values(topic)) == (1, ["a"]), "the view after the younger one commits"
    two.send(topic, "e")
    one.abort()
    one.wait_for("CompleteAbort")
    assert (client.offset(topic), client.values(topic)) == (5, list("acd")), "the view after the older one aborts"
    two.commit()
    assert client.settled(topic) == list("acde"), "the committed values"
    assert client.values(topic, isolation=UNCOMMITTED) == list("abcde"), "all values"
    assert client.fetch(topic, isolation=UNCOMMITTED).aborted == [], "the aborted ranges for read_uncommitted"


@both_protocols
def test_markers_have_the_layout_of_kafka(client, new_producer):
    topic, producer, expected = client.create(2), new_producer(), []
    for commit in (True, False):
        producer.send(topic, "value")
        producer.end(commit)
        expected.append(
            (MARKER_BYTES, 0x30, *producer.identity, records.COMMIT_KEY if commit else records.ABORT_KEY, 6)
        )
    client.settle(topic)
    # ouzel also has the outcome in bit 12 of the attributes.
    found = [
        (batch.size, batch.attributes & 0xFFF, batch.producer, batch.epoch, key, len(value))
        for batch in client.fetch(topic).batches[1::2]
        for _, key, value in batch.records
    ]
    assert found == expected


def test_a_transaction_without_records_hides_nothing(client, new_producer):
    topic, producer = client.create(), new_producer(1)
    for value in "ab":
        producer.add((topic, 0))
        assert client.offset(topic) == client.end_offset(topic), "the partition has no open range"
        producer.abort()
        producer.send(topic, value)
        producer.commit()
        client.settle(topic)
    assert (client.values(topic), client.fetch(topic).aborted) == (list("ab"), []), "the values and the aborted ranges"


def test_look_ups_by_time_end_at_the_last_stable_offset(client, new_producer):
    topic, producer, now = client.create(), new_producer(), records.now_ms() - 10_000
    client.append(topic, "a", timestamp=now)
    producer.send(topic, "b", timestamp=now + 10)
    client.append(topic, "c", timestamp=now + 20)

    def look_up(**rest):
        return [client.offset(topic, timestamp=time, **rest) for time in (now, now + 5, now + 15, NEWEST_TIME)]

    assert look_up() == [0, -1, -1, -1], "the offsets for read_committed"
    assert look_up(isolation=UNCOMMITTED) == [0, 1, 2, 2], "the offsets for read_uncommitted"
    producer.commit()
    client.settle(topic)
    assert look_up()[:3] == [0, 1, 2], "the offsets after the commit"


def test_interleaved_transactions_read_right_from_every_offset(client, new_producer):
    chance = random.Random(42)
    topic, producers = (
        client.create(config={"segment.ms": 200}),
        [new_producer(protocol) for protocol in (1, 1, 2, 2)],
    )
    # One transaction stays open over all the others, and aborts.
    longest, written, committed, stable = new_producer(), {producer: [] for producer in producers}, [], 0
    for step in range(120):
        producer, choice = chance.choice(producers), chance.random()
        if step == 60:
            longest.send(topic, "longest")
        elif choice < 0.1:
            committed.append(client.append(topic, "plain"))
        elif choice < 0.6 or not written[producer]:
            offset = producer.send(topic, "x", "y")
            written[producer] += [offset, offset + 1]
        else:
            producer.end(choice < 0.8)
            committed += written[producer] * (choice < 0.8)
            written[producer] = []
        before, stable = stable, client.offset(topic)
        assert stable >= before, f"the last stable offset does not fall from {before} to {stable}"
    for producer in [longest, *(producer for producer in producers if written[producer])]:
        producer.abort()
    client.settle(topic)
    committed.sort()
    for offset in range(client.end_offset(topic)):
        response = client.fetch(topic, offset, bytes_max=400)
        found = [record.offset for record in records.delivered(response) if record.offset >= offset]
        expected = [one for one in committed if offset <= one < response.batches[-1].end]
        assert found == expected, f"the offsets of a fetch at {offset}"
    for bytes_max in (1, 1000, 1 << 20):
        found = [record.offset for record in client.read(topic, bytes_max=bytes_max)]
        assert found == committed, f"the offsets in fetches of {bytes_max} bytes"


@both_protocols
def test_a_fetch_lists_only_the_aborted_ranges_that_it_needs(client, new_producer, is_ouzel):
    topic, producer = client.create(), new_producer()
    for commit in (False, True, False, True):
        producer.send(topic, "a")
        producer.send(topic, "b")
        producer.end(commit)
    client.settle(topic)
    found = [[first for _, first in client.fetch(topic, offset).aborted] for offset in range(12)]
    assert found == [[0, 6]] * 3 + [[6]] * 6 + [[]] * 3, "the first offsets for each fetch offset"
    if is_ouzel:
        assert client.fetch(topic, 3, bytes_max=1).aborted == [], "the ranges of one committed batch"


@both_protocols
def test_a_waiting_fetch_wakes_at_the_marker(client, new_client, new_producer):
    topic, producer = client.create(), new_producer()
    connection = new_client().at(client.leader(topic)())
    for commit in (True, False):
        offset = producer.send(topic, "first")
        connection.post("Fetch", 12, **client.fetch_fields(topic, offset, MaxWaitMs=25_000))
        producer.send(topic, "second")
        client.append(topic, "plain")
        assert select.select([connection.socket], [], [], WAITING_S)[0] == [], "a response before the end"
        producer.end(commit)
        assert select.select([connection.socket], [], [], 15)[0], "a response after the end"
        response = records.fetched(only(schemas.response("Fetch", 12, connection.next_message()), "Partitions")[0])
        found = [record.value for record in records.delivered(response)]
        assert found == [b"first", b"second"] * commit + [b"plain"]


@both_protocols
def test_a_fetch_session_notices_the_last_stable_offset(client, new_client, new_producer):
    topic, producer = client.create(), new_producer()
    for commit, wait_ms in [(True, 0), (False, 0), (True, 25_000)]:
        offset = producer.send(topic, "value")
        connection = new_client().at(client.leader(topic)())
        first = connection.expect("Fetch", 12, **client.fetch_fields(topic, offset, SessionEpoch=0))
        assert (first["SessionId"] != 0, only(first, "Records") or b"") == (True, b""), "a session, and its records"
        session = {"SessionId": first["SessionId"], "IsolationLevel": 1, "MinBytes": 1}
        found = connection.expect("Fetch", 12, SessionEpoch=1, **session)["Responses"]
        assert found == [], "the partitions without a change"
        if wait_ms:
            connection.post("Fetch", 12, SessionEpoch=2, MaxWaitMs=wait_ms, **session)
        producer.end(commit)
        client.settle(topic)
        if not wait_ms:
            connection.post("Fetch", 12, SessionEpoch=2, **session)
        response = records.fetched(only(schemas.response("Fetch", 12, connection.next_message()), "Partitions")[0])
        found = (response.stable, [record.value for record in records.delivered(response)])
        assert found == (offset + 2, [b"value"] * commit), f"the next response, with a wait of {wait_ms} ms"


def test_the_levels_do_not_share_their_responses(client, new_producer):
    """A cache of reads must give neither level the end or the aborted ranges of the other."""
    topic, producer = client.create(), new_producer()
    producer.send(topic, "aborted")
    producer.abort()
    client.append(topic, "plain")
    client.settle(topic)
    producer.send(topic, "open")
    for _ in range(3):
        assert client.values(topic, isolation=UNCOMMITTED) == ["aborted", "plain", "open"], "all values"
        assert client.values(topic) == ["plain"], "the committed values"


@both_protocols
def test_the_broker_keeps_the_transaction_when_it_rewrites_a_batch(client, new_producer):
    topic = client.create(config={"message.timestamp.type": "LogAppendTime", "compression.type": "uncompressed"})
    producer = new_producer()
    for commit in (False, True):
        producer.send(topic, str(commit))
        producer.end(commit)
    assert client.settled(topic) == ["True"]


@ouzel_only
def test_both_wire_protocols_hide_the_aborted_batches_of_the_other(testbed, broker, client, new_producer):
    topic, producer = client.create(), new_producer()
    client.end_offset(topic)
    [leader] = [node for node in nodes_of(broker) if node.bootstrap == client.leader(topic)()]
    native, topic_id = testbed.enter_context(connections.Native(leader.native)), client.topic_ids[topic]
    native.hello()

    def send(one, value):
        return native.produce_natively(topic_id, 0, records.build_native(value, (*one.identity, 0)))

    late = producer.but()
    for commit in (False, True):
        assert send(producer, f"native {commit}") == NONE, "a native batch"
        producer.end(commit)
    assert send(late, "late") != NONE, "a native batch of an old epoch is refused"
    producer.send(topic, "kafka")
    assert end_by_control(broker, producer) == NONE, "EndTxn in a Control frame"
    assert client.settled(topic) == ["native True"], "the values for Kafka's protocol"
    first = client.fetch(topic).batches[0]
    found = (first.attributes & wire.TRANSACTIONAL, first.producer)
    assert found == (wire.TRANSACTIONAL, producer.id), "a converted batch"
    place = connections.native_id(topic_id) + bytes(4)
    body = struct.pack("<IIII", 0, 0, 1 << 20, 1) + place + struct.pack("<qIB", 0, 1 << 20, 1)
    # The trailer has the index of the result, the last stable offset, and the aborted ranges.
    trailer = struct.pack("<IqI4q", 0, 6, 2, producer.id, 0, producer.id, 4)
    assert native.native(connections.FETCH, body)[1][-len(trailer) :] == trailer, "the trailer of a native fetch"


def end_by_control(broker, producer):
    """Aborts through the native port of the coordinator. Returns the error."""
    [node] = [node for node in nodes_of(broker) if node.bootstrap == producer.client.coordinator(producer.name)()]
    with connections.Native(node.native) as connection:
        connection.hello()
        return error_of(connection.request("EndTxn", 5, **producer.fields(Committed=False)))
