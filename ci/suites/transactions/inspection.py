"""The requests of `kafka-transactions`: descriptions, lists, and the abort by an operator."""
from suites.security import schemas
from suites.transactions import errors, records
from suites.transactions.client import eventually, fresh
from suites.transactions.errors import NONE
from suites.transactions.scene import BOTH, Cases

CASES = Cases()


@CASES(BOTH)
def a_description_follows_the_transaction(scene):
    client = scene.client
    topic, producer = client.create(3), scene.producer(timeout_ms=123_000)

    def described():
        row = client.describe(producer.name)
        places = sorted((one["Topic"], partition) for one in row["Topics"] for partition in one["Partitions"])
        return row["TransactionState"], row["TransactionTimeoutMs"], (row["ProducerId"], row["ProducerEpoch"]), places

    def start_ms():
        return client.describe(producer.name)["TransactionStartTimeMs"]
    scene.expect("a new id", (described(), start_ms()), (("Empty", 123_000, producer.identity, []), -1))
    for commit, state in [(True, "CompleteCommit"), (False, "CompleteAbort")]:
        before = records.now_ms()
        producer.send(topic, "a", partition=2)
        started, after = start_ms(), records.now_ms()
        producer.send(topic, "b")
        scene.expect(
            "an open transaction", described(), ("Ongoing", 123_000, producer.identity, [(topic, 0), (topic, 2)])
        )
        # The clocks of the suite and of the broker may round differently.
        scene.expect(f"its start {started} is from {before} to {after}", before - 50 <= started <= after + 50, True)
        scene.expect("its start after a second partition", start_ms(), started)
        producer.end(commit)
        producer.wait_for(state)
        scene.expect("an ended transaction", described(), (state, 123_000, producer.identity, []))
    producer = producer.but(timeout_ms=5000).successor()
    scene.expect("the id of a successor", described(), ("Empty", 5000, producer.identity, []))
    producer.send_offset(fresh("group"), topic, 1)
    scene.expect("the topic of a group", [name for name, _ in described()[3]], ["__consumer_offsets"])
    scene.expect("an unknown id", client.describe(fresh("id"))["ErrorCode"], errors.TRANSACTIONAL_ID_NOT_FOUND)


@CASES()
def a_list_obeys_its_filters(scene):
    client, prefix = scene.client, fresh("listed")
    topic = client.create()
    empty, ongoing, done = [scene.producer(name=f"{prefix}-{name}") for name in ("empty", "ongoing", "done")]
    ongoing.send(topic, "a"), done.send(topic, "b")
    done.commit()
    done.wait_for("CompleteCommit")

    def listed(**filters):
        rows = [row for response in client.listings(**filters) for row in response["TransactionStates"]]
        return sorted((row["TransactionalId"], row["ProducerId"], row["TransactionState"])
                      for row in rows if row["TransactionalId"].startswith(f"{prefix}-"))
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
        scene.expect(f"the list with {filters}", listed(**filters), [rows[one] for one in expected])
    unknown = client.listings(StateFilters=["Ongoing", "Dead", "PrepareEpochFence", "Nonsense"])[0][
        "UnknownStateFilters"
    ]
    scene.expect("the unknown states", unknown, ["Nonsense"])
    found = schemas.errors(client.listings(TransactionalIdPattern="(unclosed"))
    scene.expect("a bad pattern", found, [errors.INVALID_REGULAR_EXPRESSION])


@CASES(BOTH)
def a_partition_describes_its_open_ranges(scene):
    client = scene.client
    topic, one, two = client.create(), scene.producer(), scene.producer()
    client.append(topic, "plain")
    one.send(topic, "a", "b"), two.send(topic, "c"), one.send(topic, "d")

    def described(*fields):
        return {producer: tuple(row[field] for field in fields) for producer, row in client.producers(topic).items()}
    found = described("ProducerEpoch", "LastSequence", "CurrentTxnStartOffset")
    scene.expect("two open ranges", found, {one.id: (0, 2, 1), two.id: (0, 0, 3)})
    one.commit()
    one.wait_for("CompleteCommit")
    scene.expect(
        "one open range", described("ProducerEpoch", "CurrentTxnStartOffset"), {one.id: (one.epoch, -1), two.id: (0, 3)}
    )
    ages = [abs(records.now_ms() - timestamp) for (timestamp,) in described("LastTimestamp").values()]
    scene.expect(f"the ages {ages} are below a minute", max(ages) < 60_000, True)


@CASES(BOTH, is_ouzel_only=True)
def an_operator_aborts_the_whole_transaction(scene):
    client = scene.client
    topic, group = client.create(2), fresh("group")
    for version, address in zip([1, 2, 1], client.addresses * 3):
        producer = scene.producer()
        producer.send_to_all(topic, [0, 1], "lost")
        producer.send_offset(group, topic, 5)
        tool = producer.but(client=scene.new_client())
        scene.expect("WriteTxnMarkers", tool.try_marker(topic, version=version, route=lambda: address), NONE)
        found = ([client.settled(topic, partition) for partition in (0, 1)], client.stable_offset(group, topic))
        scene.expect("the outcome", found, ([[], []], -1))
        scene.expect("the next batch", producer.try_send(topic, "late"), errors.INVALID_PRODUCER_EPOCH)
        scene.expect("the commit", producer.try_end(True), errors.PRODUCER_FENCED, errors.INVALID_TXN_STATE)
    producer = producer.successor()
    producer.send(topic, "kept")
    producer.commit()
    scene.expect("the values of a successor", client.settled(topic), ["kept"])


@CASES(BOTH, is_ouzel_only=True)
def an_operator_changes_no_other_outcome(scene):
    client = scene.client
    topic, zombie = client.create(), scene.producer()
    producer = zombie.successor()
    producer.send(topic, "kept")
    for subject, error in [
        ("a commit", producer.try_marker(topic, commit=True)),
        ("an old epoch", zombie.try_marker(topic)),
        ("a later epoch", producer.but(epoch=9).try_marker(topic)),
        ("an unknown producer", producer.but(id=producer.id + (1 << 40)).try_marker(topic)),
        ("a plain producer", producer.but(id=7).try_marker(topic)),
    ]:
        scene.expect(f"a marker with {subject} is refused", error != NONE, True)
    scene.expect("the state and the end", (producer.state(), client.end_offset(topic)), ("Ongoing", 1))
    late = producer.but()
    producer.commit()
    scene.expect("the abort of a decided transaction is refused", late.try_marker(topic) != NONE, True)
    scene.expect("the state", eventually("CompleteCommit", producer.state), "CompleteCommit")
    scene.expect("the values and the end", (client.settled(topic), client.end_offset(topic)), (["kept"], 2))
