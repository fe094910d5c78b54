"""The view of consumers: the last stable offset, the aborted ranges, fetches that wait, and fetch sessions."""
import random
import select
import struct

from harness import wire
from suites.security import connections, schemas
from suites.transactions import errors, records
from suites.transactions.client import NEWEST_TIME, UNCOMMITTED, error_of, only
from suites.transactions.errors import NONE
from suites.transactions.scene import BOTH, Cases, nodes_of

CASES = Cases()
# Time for which a fetch must stay without a response, to count as waiting.
WAITING_S = 0.3
MARKER_BYTES = 78


@CASES(BOTH)
def the_oldest_open_transaction_holds_consumers_back(scene):
    client = scene.client
    topic, one, two = client.create(), scene.producer(), scene.producer()
    client.append(topic, "a")
    one.send(topic, "b"), two.send(topic, "c"), client.append(topic, "d")
    for isolation, ends in [(1, [1]), (UNCOMMITTED, [1, 2, 3, 4])]:
        response = client.fetch(topic, isolation=isolation)
        found = (response.high, response.stable, [batch.end for batch in response.batches])
        scene.expect(f"a fetch with isolation level {isolation}", found, (4, 1, ends))
    for offset in range(1, 5):
        response = client.fetch(topic, offset)
        scene.expect(f"a fetch at offset {offset}", (response.error, response.stable, response.batches), (NONE, 1, []))
    scene.expect("a fetch behind the end", client.fetch(topic, 50).error, errors.OFFSET_OUT_OF_RANGE)
    two.commit()
    two.wait_for("CompleteCommit")
    scene.expect("the view after the younger one commits", (client.offset(topic), client.values(topic)), (1, ["a"]))
    two.send(topic, "e")
    one.abort()
    one.wait_for("CompleteAbort")
    scene.expect("the view after the older one aborts", (client.offset(topic), client.values(topic)), (5, list("acd")))
    two.commit()
    scene.expect("the committed values", client.settled(topic), list("acde"))
    scene.expect("all values", client.values(topic, isolation=UNCOMMITTED), list("abcde"))
    scene.expect("the aborted ranges for read_uncommitted", client.fetch(topic, isolation=UNCOMMITTED).aborted, [])


@CASES(BOTH)
def markers_have_the_layout_of_kafka(scene):
    client = scene.client
    topic, producer, expected = client.create(2), scene.producer(), []
    for commit in (True, False):
        producer.send(topic, "value")
        producer.end(commit)
        expected.append(
            (MARKER_BYTES, 0x30, *producer.identity, records.COMMIT_KEY if commit else records.ABORT_KEY, 6)
        )
    client.settle(topic)
    # ouzel also has the outcome in bit 12 of the attributes.
    found = [(batch.size, batch.attributes & 0xFFF, batch.producer, batch.epoch, key, len(value))
             for batch in client.fetch(topic).batches[1::2] for _, key, value in batch.records]
    scene.expect("the markers", found, expected)


@CASES()
def a_transaction_without_records_hides_nothing(scene):
    client = scene.client
    topic, producer = client.create(), scene.producer(1)
    for value in "ab":
        producer.add((topic, 0))
        scene.expect("the partition has no open range", client.offset(topic), client.end_offset(topic))
        producer.abort()
        producer.send(topic, value)
        producer.commit()
        client.settle(topic)
    scene.expect(
        "the values and the aborted ranges", (client.values(topic), client.fetch(topic).aborted), (list("ab"), [])
    )


@CASES()
def look_ups_by_time_end_at_the_last_stable_offset(scene):
    client = scene.client
    topic, producer, now = client.create(), scene.producer(), records.now_ms() - 10_000
    client.append(topic, "a", timestamp=now)
    producer.send(topic, "b", timestamp=now + 10)
    client.append(topic, "c", timestamp=now + 20)

    def look_up(**rest):
        return [client.offset(topic, timestamp=time, **rest) for time in (now, now + 5, now + 15, NEWEST_TIME)]
    scene.expect("the offsets for read_committed", look_up(), [0, -1, -1, -1])
    scene.expect("the offsets for read_uncommitted", look_up(isolation=UNCOMMITTED), [0, 1, 2, 2])
    producer.commit()
    client.settle(topic)
    scene.expect("the offsets after the commit", look_up()[:3], [0, 1, 2])


@CASES()
def interleaved_transactions_read_right_from_every_offset(scene):
    client, chance = scene.client, random.Random(42)
    topic, producers = (
        client.create(config={"segment.ms": 200}),
        [scene.producer(protocol) for protocol in (1, 1, 2, 2)],
    )
    # One transaction stays open over all the others, and aborts.
    longest, written, committed, stable = scene.producer(), {producer: [] for producer in producers}, [], 0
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
        scene.expect(f"the last stable offset does not fall from {before} to {stable}", stable >= before, True)
    for producer in [longest, *(producer for producer in producers if written[producer])]:
        producer.abort()
    client.settle(topic)
    committed.sort()
    for offset in range(client.end_offset(topic)):
        response = client.fetch(topic, offset, bytes_max=400)
        found = [record.offset for record in records.delivered(response) if record.offset >= offset]
        expected = [one for one in committed if offset <= one < response.batches[-1].end]
        scene.expect(f"the offsets of a fetch at {offset}", found, expected)
    for bytes_max in (1, 1000, 1 << 20):
        found = [record.offset for record in client.read(topic, bytes_max=bytes_max)]
        scene.expect(f"the offsets in fetches of {bytes_max} bytes", found, committed)


@CASES(BOTH)
def a_fetch_lists_only_the_aborted_ranges_that_it_needs(scene):
    client = scene.client
    topic, producer = client.create(), scene.producer()
    for commit in (False, True, False, True):
        producer.send(topic, "a"), producer.send(topic, "b")
        producer.end(commit)
    client.settle(topic)
    found = [[first for _, first in client.fetch(topic, offset).aborted] for offset in range(12)]
    scene.expect("the first offsets for each fetch offset", found, [[0, 6]] * 3 + [[6]] * 6 + [[]] * 3)
    if scene.is_ouzel:
        scene.expect("the ranges of one committed batch", client.fetch(topic, 3, bytes_max=1).aborted, [])


@CASES(BOTH)
def a_waiting_fetch_wakes_at_the_marker(scene):
    client = scene.client
    topic, producer = client.create(), scene.producer()
    connection = scene.new_client().at(client.leader(topic)())
    for commit in (True, False):
        offset = producer.send(topic, "first")
        connection.post("Fetch", 12, **client.fetch_fields(topic, offset, MaxWaitMs=25_000))
        producer.send(topic, "second"), client.append(topic, "plain")
        scene.expect("a response before the end", select.select([connection.socket], [], [], WAITING_S)[0], [])
        producer.end(commit)
        scene.expect("a response after the end", bool(select.select([connection.socket], [], [], 15)[0]), True)
        response = records.fetched(only(schemas.response("Fetch", 12, connection.next_message()), "Partitions")[0])
        found = [record.value for record in records.delivered(response)]
        scene.expect("its values", found, [b"first", b"second"] * commit + [b"plain"])


@CASES(BOTH)
def a_fetch_session_notices_the_last_stable_offset(scene):
    client = scene.client
    topic, producer = client.create(), scene.producer()
    for commit, wait_ms in [(True, 0), (False, 0), (True, 25_000)]:
        offset = producer.send(topic, "value")
        connection = scene.new_client().at(client.leader(topic)())
        first = connection.expect("Fetch", 12, **client.fetch_fields(topic, offset, SessionEpoch=0))
        scene.expect(
            "a session, and its records", (first["SessionId"] != 0, only(first, "Records") or b""), (True, b"")
        )
        session = {"SessionId": first["SessionId"], "IsolationLevel": 1, "MinBytes": 1}
        scene.expect(
            "the partitions without a change",
            connection.expect("Fetch", 12, SessionEpoch=1, **session)["Responses"],
            [],
        )
        if wait_ms:
            connection.post("Fetch", 12, SessionEpoch=2, MaxWaitMs=wait_ms, **session)
        producer.end(commit)
        client.settle(topic)
        if not wait_ms:
            connection.post("Fetch", 12, SessionEpoch=2, **session)
        response = records.fetched(only(schemas.response("Fetch", 12, connection.next_message()), "Partitions")[0])
        found = (response.stable, [record.value for record in records.delivered(response)])
        scene.expect(f"the next response, with a wait of {wait_ms} ms", found, (offset + 2, [b"value"] * commit))


@CASES()
def the_levels_do_not_share_their_responses(scene):
    """A cache of reads must give neither level the end or the aborted ranges of the other."""
    client = scene.client
    topic, producer = client.create(), scene.producer()
    producer.send(topic, "aborted")
    producer.abort()
    client.append(topic, "plain")
    client.settle(topic)
    producer.send(topic, "open")
    for _ in range(3):
        scene.expect("all values", client.values(topic, isolation=UNCOMMITTED), ["aborted", "plain", "open"])
        scene.expect("the committed values", client.values(topic), ["plain"])


@CASES(BOTH)
def the_broker_keeps_the_transaction_when_it_rewrites_a_batch(scene):
    client = scene.client
    topic = client.create(config={"message.timestamp.type": "LogAppendTime", "compression.type": "uncompressed"})
    producer = scene.producer()
    for commit in (False, True):
        producer.send(topic, str(commit))
        producer.end(commit)
    scene.expect("the values", client.settled(topic), ["True"])


@CASES(is_ouzel_only=True)
def both_wire_protocols_hide_the_aborted_batches_of_the_other(scene):
    client = scene.client
    topic, producer = client.create(), scene.producer()
    client.end_offset(topic)
    [leader] = [node for node in nodes_of(scene.broker) if node.bootstrap == client.leader(topic)()]
    native, topic_id = scene.enter_context(connections.Native(leader.native)), client.topic_ids[topic]
    native.hello()

    def send(one, value):
        return native.produce_natively(topic_id, 0, records.build_native(value, (*one.identity, 0)))
    late = producer.but()
    for commit in (False, True):
        scene.expect("a native batch", send(producer, f"native {commit}"), NONE)
        producer.end(commit)
    scene.expect("a native batch of an old epoch is refused", send(late, "late") != NONE, True)
    producer.send(topic, "kafka")
    scene.expect("EndTxn in a Control frame", end_by_control(scene, producer), NONE)
    scene.expect("the values for Kafka's protocol", client.settled(topic), ["native True"])
    first = client.fetch(topic).batches[0]
    scene.expect(
        "a converted batch", (first.attributes & wire.TRANSACTIONAL, first.producer), (wire.TRANSACTIONAL, producer.id)
    )
    place = connections.native_id(topic_id) + bytes(4)
    body = struct.pack("<IIII", 0, 0, 1 << 20, 1) + place + struct.pack("<qIB", 0, 1 << 20, 1)
    # The trailer has the index of the result, the last stable offset, and the aborted ranges.
    trailer = struct.pack("<IqI4q", 0, 6, 2, producer.id, 0, producer.id, 4)
    scene.expect("the trailer of a native fetch", native.native(connections.FETCH, body)[1][-len(trailer):], trailer)


def end_by_control(scene, producer):
    """Aborts through the native port of the coordinator. Returns the error."""
    [node] = [node for node in nodes_of(scene.broker) if node.bootstrap == scene.client.coordinator(producer.name)()]
    with connections.Native(node.native) as connection:
        connection.hello()
        return error_of(connection.request("EndTxn", 5, **producer.fields(Committed=False)))
