"""Transactions in logs that lose records or change: DeleteRecords, retention, compaction, and deleted topics."""
import itertools

from harness import wire
from harness.results import until
from suites.transactions import errors, records
from suites.transactions.client import EARLIEST, UNCOMMITTED, eventually, fresh
from suites.transactions.scene import BOTH, Cases

CASES = Cases()
LOOKS_PER_RECORD = 15
COMPACTED = {"cleanup.policy": "compact", "segment.ms": 200, "max.compaction.lag.ms": 200,
             "min.cleanable.dirty.ratio": 0, "delete.retention.ms": 200}


def table(client, topic, **rest):
    """Returns the pairs of key and value that a consumer delivers, without those of `compact`."""
    pairs = [(record.key.decode(), record.value and record.value.decode()) for record in client.read(topic, **rest)]
    return [(key, value) for key, value in pairs if key != "filler"]


def compact(client, topic, is_done=None):
    """Waits until a compaction has passed the present end, or until `is_done()`. Writes a record now and then,
    because Kafka ends a segment only at an append.
    """
    first, looks = client.append(topic, ("filler", "first")), itertools.count()

    def has_passed():
        if next(looks) % LOOKS_PER_RECORD == 0:
            client.append(topic, ("filler", "next"))
        if is_done:
            return is_done()
        return all(record.offset != first for record in client.read(topic, offset=first, isolation=UNCOMMITTED))
    if not until(True, has_passed):
        raise wire.Refused(
            f"compaction does not reach its goal; it keeps {table(client, topic, isolation=UNCOMMITTED)}"
        )


def markers(client, topic):
    return [batch for response in client.responses(topic, isolation=UNCOMMITTED) for batch in response.batches
            if batch.attributes & wire.CONTROL and batch.records]


@CASES(BOTH)
def compaction_keeps_the_committed_value(scene):
    client = scene.client
    topic, producer = client.create(config=COMPACTED), scene.producer()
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
    scene.expect("the committed records", table(client, topic), expected)
    scene.expect("all records", table(client, topic, isolation=UNCOMMITTED), expected)
    scene.expect("the records in small fetches", table(client, topic, bytes_max=1), expected)


@CASES(BOTH)
def compaction_ends_at_an_open_transaction(scene):
    client = scene.client
    topic = client.create(config={**COMPACTED, "cleanup.policy": "delete", "segment.bytes": 1 << 20})
    aborting, committing = scene.producer(), scene.producer()
    client.append(topic, ("witness", "old"), ("a", "plain"), ("b", "plain"), ("witness", "new"))
    # Compaction takes whole segments. The ranges begin in a later one, which is ended too.
    half_a_segment = records.build([("filler", "x" * 600_000)])
    client.produce(topic, half_a_segment), client.produce(topic, half_a_segment)
    aborting.send(topic, ("a", "aborted")), committing.send(topic, ("b", "committed"))
    client.produce(topic, half_a_segment)
    client.configure(topic, "cleanup.policy", "compact")
    expected = [("a", "plain"), ("b", "plain"), ("witness", "new")]
    scene.expect("the records while both are open", until(expected, lambda: table(client, topic)), expected)
    aborting.abort(), committing.commit()
    client.settle(topic)
    compact(client, topic)
    scene.expect(
        "the records at the end", table(client, topic), [("a", "plain"), ("witness", "new"), ("b", "committed")]
    )


@CASES(BOTH, is_ouzel_only=True)
def compaction_removes_old_markers(scene):
    client = scene.client
    topic, producer = client.create(config=COMPACTED), scene.producer()
    for number in range(20):
        producer.send(topic, (str(number), "value"))
        producer.end(number % 2 == 0)
    client.settle(topic)
    compact(client, topic, lambda: len(markers(client, topic)) <= 1)
    expected = [(str(number), "value") for number in range(0, 20, 2)]
    scene.expect("the records and the markers", (table(client, topic), len(markers(client, topic))), (expected, 1))
    scene.expect("at most one aborted range is left", len(client.fetch(topic).aborted) <= 1, True)
    # An aborted range without its marker would hide this record.
    producer.send(topic, ("last", "value"))
    producer.commit()
    client.settle(topic)
    scene.expect("the records after one more transaction", table(client, topic), [*expected, ("last", "value")])


@CASES(BOTH)
def delete_records_may_pass_an_open_transaction(scene):
    client = scene.client
    for commit in (True, False):
        topic, producer = client.create(), scene.producer()
        producer.send(topic, "a"), client.append(topic, "b"), producer.send(topic, "c"), client.append(topic, "d")
        scene.expect("the new start", client.delete_records(topic, 2), 2)
        response = client.fetch(topic, 2)
        scene.expect("the view while it is open", (client.offset(topic), response.stable, response.batches), (2, 2, []))
        producer.end(commit)
        scene.expect("the values", client.settled(topic, offset=2), ["c"] * commit + ["d"])
        producer.send(topic, "e")
        scene.expect("the start after all records are deleted", client.delete_records(topic, -1), 6)
        scene.expect("the last stable offset", client.offset(topic), 6)
        producer.send(topic, "f")
        scene.expect("the values of the open transaction", client.values(topic, offset=6), [])
        producer.end(commit)
        producer.send(topic, "g")
        producer.commit()
        scene.expect("the last values", client.settled(topic, offset=6), ["f"] * commit + ["g"])


@CASES(BOTH)
def an_aborted_range_outlives_its_first_batch(scene):
    client = scene.client
    topic, producer = client.create(), scene.producer()
    for commit in (False, True):
        producer.send(topic, f"first {commit}"), producer.send(topic, f"second {commit}")
        producer.end(commit)
    client.settle(topic)
    for start in (1, 2, 3):
        client.delete_records(topic, start)
        scene.expect(
            f"the values from offset {start}", client.values(topic, offset=start), ["first True", "second True"]
        )


@CASES(BOTH)
def retention_may_pass_an_open_transaction(scene):
    client = scene.client
    topic, aborting, committing = client.create(config={"retention.ms": 1000}), scene.producer(), scene.producer()
    aborting.send(topic, "expired"), committing.send(topic, "expired")
    scene.expect("the start", eventually(2, lambda: client.offset(topic, timestamp=EARLIEST)), 2)
    client.configure(topic, "retention.ms", -1)
    aborting.send(topic, "aborted"), committing.send(topic, "committed"), client.append(topic, "plain")
    scene.expect("the view while both are open", (client.offset(topic), client.values(topic, offset=2)), (2, []))
    aborting.abort(), committing.commit()
    scene.expect("the values", client.settled(topic, offset=2), ["committed", "plain"])


@CASES(BOTH)
def a_deleted_topic_does_not_hold_up_the_end(scene):
    client = scene.client
    kept, group, producer = client.create(), fresh("group"), scene.producer()
    for commit, state in [(True, "CompleteCommit"), (False, "CompleteAbort")]:
        doomed = client.create(2)
        producer.send_to_all(doomed, [0, 1], "gone"), producer.send(kept, str(commit))
        producer.send_offset(group, doomed, 1), producer.send_offset(group, kept, int(commit))
        client.delete(doomed)
        scene.expect("the state", producer.state(), "Ongoing")
        producer.end(commit)
        producer.wait_for(state)
    scene.expect("the outcome", (client.settled(kept), client.stable_offset(group, kept)), (["True"], 1))


@CASES(BOTH, is_ouzel_only=True)
def a_topic_that_is_created_again_is_no_participant(scene):
    client = scene.client
    for commit in (True, False):
        topic, group, producer = client.create(2), fresh("group"), scene.producer()
        producer.send_to_all(topic, [0, 1], "old")
        producer.send_offset(group, topic, 1)
        client.delete(topic)
        client.create(2, name=topic)
        producer.sequences.clear(), producer.added.clear()
        if scene.protocol == 1:
            scene.expect(
                "a batch before the partition is added again",
                producer.try_send(topic, "x"),
                errors.TRANSACTION_ABORTABLE,
            )
        producer.send(topic, "new")
        producer.end(commit)
        producer.wait_for("CompleteCommit" if commit else "CompleteAbort")
        scene.expect("the values", client.settled(topic), ["new"] * commit)
        scene.expect("the end of the other partition", client.end_offset(topic, 1), 0)
        scene.expect("the offset of the group", client.stable_offset(group, topic), -1)


@CASES(BOTH)
def a_transaction_reaches_a_new_partition(scene):
    client = scene.client
    topic, producer = client.create(), scene.producer()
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
    scene.expect("the values", [client.settled(topic, partition) for partition in (0, 1)], [["old"], ["new"]])
