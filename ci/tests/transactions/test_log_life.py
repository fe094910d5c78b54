"""Transactions in logs that lose records or change: DeleteRecords, retention, compaction, and deleted topics."""

from harness import wire
from harness.results import until
from harness.transactions import errors, records
from harness.transactions.client import EARLIEST, UNCOMMITTED, eventually, fresh
from harness.transactions.compaction import COMPACTED, compact, table

from .marks import both_protocols, ouzel_only, shares_the_broker

pytestmark = shares_the_broker


def markers(client, topic):
    return [
        batch
        for response in client.responses(topic, isolation=UNCOMMITTED)
        for batch in response.batches
        if batch.attributes & wire.CONTROL and batch.records
    ]


@both_protocols
def test_compaction_keeps_the_committed_value(client, new_producer):
    topic, producer = client.create(config=COMPACTED), new_producer()
    for commit, pairs in [
        (True, [("overwritten", "kept"), ("deleted", "kept"), ("replaced", "old"), ("erased", "old")]),
        (False, [("overwritten", "aborted"), ("deleted", None), ("new", "aborted")]),
        (True, [("replaced", "new"), ("erased", None)]),
        (False, [("replaced", "aborted"), ("erased", "aborted")]),
    ]:
        producer.send(topic, *pairs)
        producer.end(commit)
    client.settle(topic)
    expected = [("overwritten", "kept"), ("deleted", "kept"), ("replaced", "new")]
    compact(client, topic, lambda: all(key != "erased" for key, _ in table(client, topic, isolation=UNCOMMITTED)))
    assert table(client, topic) == expected, "the committed records"
    assert table(client, topic, isolation=UNCOMMITTED) == expected, "all records"
    assert table(client, topic, bytes_max=1) == expected, "the records in small fetches"


@both_protocols
def test_compaction_ends_at_an_open_transaction(client, new_producer):
    topic = client.create(config={**COMPACTED, "cleanup.policy": "delete", "segment.bytes": 1 << 20})
    aborting, committing = new_producer(), new_producer()
    client.append(topic, ("witness", "old"), ("a", "plain"), ("b", "plain"), ("witness", "new"))
    # Compaction takes whole segments. The ranges begin in a later one, which is ended too.
    half_a_segment = records.build([("filler", "x" * 600_000)])
    client.produce(topic, half_a_segment)
    client.produce(topic, half_a_segment)
    aborting.send(topic, ("a", "aborted"))
    committing.send(topic, ("b", "committed"))
    client.produce(topic, half_a_segment)
    client.configure(topic, "cleanup.policy", "compact")
    expected = [("a", "plain"), ("b", "plain"), ("witness", "new")]
    assert until(expected, lambda: table(client, topic)) == expected, "the records while both are open"
    aborting.abort()
    committing.commit()
    client.settle(topic)
    compact(client, topic)
    assert table(client, topic) == [("a", "plain"), ("witness", "new"), ("b", "committed")], "the records at the end"


@both_protocols
@ouzel_only
def test_compaction_removes_old_markers(client, new_producer):
    topic, producer = client.create(config=COMPACTED), new_producer()
    for number in range(20):
        producer.send(topic, (str(number), "value"))
        producer.end(number % 2 == 0)
    client.settle(topic)
    compact(client, topic, lambda: len(markers(client, topic)) <= 1)
    expected = [(str(number), "value") for number in range(0, 20, 2)]
    assert (table(client, topic), len(markers(client, topic))) == (expected, 1), "the records and the markers"
    assert len(client.fetch(topic).aborted) <= 1, "at most one aborted range is left"
    # An aborted range without its marker would hide this record.
    producer.send(topic, ("last", "value"))
    producer.commit()
    client.settle(topic)
    assert table(client, topic) == [*expected, ("last", "value")], "the records after one more transaction"


@both_protocols
def test_delete_records_may_pass_an_open_transaction(client, new_producer):
    for commit in (True, False):
        topic, producer = client.create(), new_producer()
        producer.send(topic, "a")
        client.append(topic, "b")
        producer.send(topic, "c")
        client.append(topic, "d")
        assert client.delete_records(topic, 2) == 2, "the new start"
        response = client.fetch(topic, 2)
        assert (client.offset(topic), response.stable, response.batches) == (2, 2, []), "the view while it is open"
        producer.end(commit)
        assert client.settled(topic, offset=2) == ["c"] * commit + ["d"]
        producer.send(topic, "e")
        assert client.delete_records(topic, -1) == 6, "the start after all records are deleted"
        assert client.offset(topic) == 6, "the last stable offset"
        producer.send(topic, "f")
        assert client.values(topic, offset=6) == [], "the values of the open transaction"
        producer.end(commit)
        producer.send(topic, "g")
        producer.commit()
        assert client.settled(topic, offset=6) == ["f"] * commit + ["g"], "the last values"


@both_protocols
def test_an_aborted_range_outlives_its_first_batch(client, new_producer):
    topic, producer = client.create(), new_producer()
    for commit in (False, True):
        producer.send(topic, f"first {commit}")
        producer.send(topic, f"second {commit}")
        producer.end(commit)
    client.settle(topic)
    for start in (1, 2, 3):
        client.delete_records(topic, start)
        assert client.values(topic, offset=start) == ["first True", "second True"], f"the values from offset {start}"


@both_protocols
def test_retention_may_pass_an_open_transaction(client, new_producer):
    topic, aborting, committing = client.create(config={"retention.ms": 1000}), new_producer(), new_producer()
    aborting.send(topic, "expired")
    committing.send(topic, "expired")
    assert eventually(2, lambda: client.offset(topic, timestamp=EARLIEST)) == 2, "the start"
    client.configure(topic, "retention.ms", -1)
    aborting.send(topic, "aborted")
    committing.send(topic, "committed")
    client.append(topic, "plain")
    assert (client.offset(topic), client.values(topic, offset=2)) == (2, []), "the view while both are open"
    aborting.abort()
    committing.commit()
    assert client.settled(topic, offset=2) == ["committed", "plain"]


@both_protocols
def test_a_deleted_topic_does_not_hold_up_the_end(client, new_producer):
    kept, group, producer = client.create(), fresh("group"), new_producer()
    for commit, state in [(True, "CompleteCommit"), (False, "CompleteAbort")]:
        doomed = client.create(2)
        producer.send_to_all(doomed, [0, 1], "gone")
        producer.send(kept, str(commit))
        producer.send_offset(group, doomed, 1)
        producer.send_offset(group, kept, int(commit))
        client.delete(doomed)
        assert producer.state() == "Ongoing"
        producer.end(commit)
        producer.wait_for(state)
    assert (client.settled(kept), client.stable_offset(group, kept)) == (["True"], 1)


@both_protocols
@ouzel_only
def test_a_topic_that_is_created_again_is_no_participant(client, new_producer, protocol):
    for commit in (True, False):
        topic, group, producer = client.create(2), fresh("group"), new_producer()
        producer.send_to_all(topic, [0, 1], "old")
        producer.send_offset(group, topic, 1)
        client.delete(topic)
        client.create(2, name=topic)
        producer.sequences.clear()
        producer.added.clear()
        if protocol == 1:
            found = producer.try_send(topic, "x")
            assert found == errors.TRANSACTION_ABORTABLE, "a batch before the partition is added again"
        producer.send(topic, "new")
        producer.end(commit)
        producer.wait_for("CompleteCommit" if commit else "CompleteAbort")
        assert client.settled(topic) == ["new"] * commit
        assert client.end_offset(topic, 1) == 0, "the end of the other partition"
        assert client.stable_offset(group, topic) == -1, "the offset of the group"


@both_protocols
def test_a_transaction_reaches_a_new_partition(client, new_producer):
    topic, producer = client.create(), new_producer()
    producer.send(topic, "old")
    client.must(
        client.any_node,
        "CreatePartitions",
        3,
        Topics=[{"Name": topic, "Count": 2, "Assignments": None}],
        TimeoutMs=30_000,
    )
    client.wait_for_partitions(topic, 2)
    producer.send(topic, "new", partition=1)
    producer.commit()
    assert [client.settled(topic, partition) for partition in (0, 1)] == [["old"], ["new"]]
