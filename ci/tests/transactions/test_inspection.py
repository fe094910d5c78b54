"""The requests of `kafka-transactions`: descriptions, lists, and the abort by an operator."""

from harness import schemas
from harness.transactions import errors, records
from harness.transactions.client import eventually, fresh
from harness.transactions.errors import NONE

from .marks import both_protocols, ouzel_only, shares_the_broker

pytestmark = shares_the_broker


@both_protocols
def test_a_description_follows_the_transaction(client, new_producer):
    topic, producer = client.create(3), new_producer(timeout_ms=123_000)

    def described():
        row = client.describe(producer.name)
        places = sorted((one["Topic"], partition) for one in row["Topics"] for partition in one["Partitions"])
        return row["TransactionState"], row["TransactionTimeoutMs"], (row["ProducerId"], row["ProducerEpoch"]), places

    def start_ms():
        return client.describe(producer.name)["TransactionStartTimeMs"]

    assert (described(), start_ms()) == (("Empty", 123_000, producer.identity, []), -1), "a new id"
    for commit, state in [(True, "CompleteCommit"), (False, "CompleteAbort")]:
        before = records.now_ms()
        producer.send(topic, "a", partition=2)
        started, after = start_ms(), records.now_ms()
        producer.send(topic, "b")
        assert described() == ("Ongoing", 123_000, producer.identity, [(topic, 0), (topic, 2)]), "an open transaction"
        # The clocks of the suite and of the broker may round differently.
        assert before - 50 <= started <= after + 50, f"its start {started} is from {before} to {after}"
        assert start_ms() == started, "its start after a second partition"
        producer.end(commit)
        producer.wait_for(state)
        assert described() == (state, 123_000, producer.identity, []), "an ended transaction"
    producer = producer.but(timeout_ms=456_000).successor()
    assert described() == ("Empty", 456_000, producer.identity, []), "the id of a successor"
    producer.send_offset(fresh("group"), topic, 1)
    assert [name for name, _ in described()[3]] == ["__consumer_offsets"], "the topic of a group"
    assert client.describe(fresh("id"))["ErrorCode"] == errors.TRANSACTIONAL_ID_NOT_FOUND, "an unknown id"


def test_a_list_obeys_its_filters(client, new_producer):
    prefix = fresh("listed")
    topic = client.create()
    empty, ongoing, done = [new_producer(name=f"{prefix}-{name}") for name in ("empty", "ongoing", "done")]
    ongoing.send(topic, "a")
    done.send(topic, "b")
    done.commit()
    done.wait_for("CompleteCommit")

    def listed(**filters):
        rows = [row for response in client.listings(**filters) for row in response["TransactionStates"]]
        return sorted(
            (row["TransactionalId"], row["ProducerId"], row["TransactionState"])
            for row in rows
            if row["TransactionalId"].startswith(f"{prefix}-")
        )

    rows = {one: (one.name, one.id, one.state()) for one in (done, empty, ongoing)}
    for filters, expected in [
        *(({"version": version}, [done, empty, ongoing]) for version in range(3)),
        ({"StateFilters": ["Ongoing", "Empty"]}, [empty, ongoing]),
        ({"StateFilters": ["Ongoing", "Nonsense"]}, [ongoing]),
        ({"StateFilters": ["Nonsense"]}, []),
        ({"StateFilters": ["Dead", "PrepareEpochFence"]}, []),
        ({"ProducerIdFilters": [done.id, empty.id]}, [done, empty]),
        ({"ProducerIdFilters": [done.id], "StateFilters": ["Ongoing"]}, []),
        ({"DurationFilter": 3_600_000, "StateFilters": ["Ongoing"]}, []),
        ({"DurationFilter": 0, "StateFilters": ["Ongoing"]}, [ongoing]),
        ({"TransactionalIdPattern": f"{prefix}-(done|empty)"}, [done, empty]),
        ({"TransactionalIdPattern": f"{prefix}-d|{prefix}-empty"}, [empty]),
        ({"TransactionalIdPattern": "ongoing"}, []),
        ({"TransactionalIdPattern": ""}, [done, empty, ongoing]),
    ]:
        assert listed(**filters) == [rows[one] for one in expected], f"the list with {filters}"
    unknown = client.listings(StateFilters=["Ongoing", "Dead", "PrepareEpochFence", "Nonsense"])[0][
        "UnknownStateFilters"
    ]
    assert unknown == ["Nonsense"], "the unknown states"
    found = schemas.errors(client.listings(TransactionalIdPattern="(unclosed"))
    assert found == [errors.INVALID_REGULAR_EXPRESSION], "a bad pattern"


@both_protocols
def test_a_partition_describes_its_open_ranges(client, new_producer):
    topic, one, two = client.create(), new_producer(), new_producer()
    client.append(topic, "plain")
    one.send(topic, "a", "b")
    two.send(topic, "c")
    one.send(topic, "d")

    def described(*fields):
        return {producer: tuple(row[field] for field in fields) for producer, row in client.producers(topic).items()}

    found = described("ProducerEpoch", "LastSequence", "CurrentTxnStartOffset")
    assert found == {one.id: (0, 2, 1), two.id: (0, 0, 3)}, "two open ranges"
    assert min(described("CoordinatorEpoch").values()) >= (0,), "Java's abortTransaction needs the coordinator's epoch"
    one.commit()
    one.wait_for("CompleteCommit")
    found = described("ProducerEpoch", "CurrentTxnStartOffset")
    assert found == {one.id: (one.epoch, -1), two.id: (0, 3)}, "one open range"
    ages = [abs(records.now_ms() - timestamp) for (timestamp,) in described("LastTimestamp").values()]
    assert max(ages) < 60_000, f"the ages {ages} are below a minute"


@both_protocols
@ouzel_only
def test_an_operator_aborts_the_whole_transaction(client, new_client, new_producer):
    topic, group = client.create(2), fresh("group")
    for version, address in zip([1, 2, 1], client.addresses * 3):
        producer = new_producer()
        producer.send_to_all(topic, [0, 1], "lost")
        producer.send_offset(group, topic, 5)
        tool = producer.but(client=new_client())
        assert tool.try_marker(topic, version=version, route=lambda: address) == NONE, "WriteTxnMarkers"
        found = ([client.settled(topic, partition) for partition in (0, 1)], client.stable_offset(group, topic))
        assert found == ([[], []], -1)
        assert producer.try_send(topic, "late") == errors.INVALID_PRODUCER_EPOCH, "the next batch"
        assert producer.try_end(True) in (errors.PRODUCER_FENCED, errors.INVALID_TXN_STATE), "the commit"
    producer = producer.successor()
    producer.send(topic, "kept")
    producer.commit()
    assert client.settled(topic) == ["kept"], "the values of a successor"


@both_protocols
@ouzel_only
def test_an_operator_changes_no_other_outcome(client, new_producer):
    topic, zombie = client.create(), new_producer()
    producer = zombie.successor()
    producer.send(topic, "kept")
    for subject, error in [
        ("a commit", producer.try_marker(topic, commit=True)),
        ("an old epoch", zombie.try_marker(topic)),
        ("a later epoch", producer.but(epoch=9).try_marker(topic)),
        ("an unknown producer", producer.but(id=producer.id + (1 << 40)).try_marker(topic)),
        ("a plain producer", producer.but(id=7).try_marker(topic)),
    ]:
        assert error != NONE, f"a marker with {subject} is refused"
    assert (producer.state(), client.end_offset(topic)) == ("Ongoing", 1), "the state and the end"
    late = producer.but()
    producer.commit()
    assert late.try_marker(topic) != NONE, "the abort of a decided transaction is refused"
    assert eventually("CompleteCommit", producer.state) == "CompleteCommit"
    assert (client.settled(topic), client.end_offset(topic)) == (["kept"], 2), "the values and the end"
