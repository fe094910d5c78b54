"""Delayed, repeated and racing requests, and the faults that other brokers are known to have with them."""

import concurrent.futures
import contextlib
import itertools
import random
import time

import pytest

from harness import schemas, wire
from harness.transactions import errors, frames
from harness.transactions.client import error_of, eventually, fresh, only
from harness.transactions.errors import INVALID_PRODUCER_EPOCH, NONE, PRODUCER_FENCED
from harness.transactions.producer import TIMEOUT_MS, Producer

from .marks import both_protocols, long_only, ouzel_only, shares_the_broker
from .timeouts import racing_the_timeout

pytestmark = shares_the_broker

RACES, MOMENT_S = 30, 0.002
# The last epoch that a producer gets. Only markers have the next one.
EPOCH_MAX = 32_766


@long_only
def test_the_last_epoch_leads_to_a_new_id(client, new_producer):
    topic, group = client.create(), fresh("group")
    ways = {
        "commit": new_producer(),
        "abort": new_producer(),
        "successor": new_producer(),
        "own init": new_producer(),
        "timeout": new_producer(timeout_ms=2000),
    }
    workers = [frames.Worker(producer, topic) for producer in ways.values()]
    for _ in range(EPOCH_MAX):
        frames.end(workers, itertools.repeat(False))
    for way, producer in ways.items():
        print(f"by {way}")
        late = producer.but()
        assert producer.epoch == EPOCH_MAX, "the last epoch"
        with racing_the_timeout(producer):
            producer.send(topic, way)
            producer.send_offset(group, topic, len(way))
        if way in ("commit", "abort"):
            producer.end(way == "commit")
            assert late.end_response(way == "commit") == (NONE, *producer.identity), "a repeated EndTxn"
        elif way == "successor":
            producer = producer.successor()
        else:
            if way == "timeout":
                producer.wait_for("CompleteAbort")
                producer.timeout_ms = TIMEOUT_MS
            producer.init()
        assert (producer.id != late.id, producer.epoch <= 1) == (True, True), "the id is new, and the epoch"
        client.settle(topic)
        assert late.try_send(topic, "late", sequence=1) != NONE, "a batch of the old id is refused"
        assert client.stable_offset(group, topic) == len("commit")
        producer.send(topic, f"after {way}")
        producer.commit()
    assert client.settled(topic) == ["commit", *(f"after {way}" for way in ways)]


@both_protocols
def test_a_successor_fences_a_zombie_everywhere(client, new_producer):
    topic, group, zombie = client.create(3), fresh("group"), new_producer()
    zombie.send_to_all(topic, [0, 1], "zombie")
    zombie.send_offset(group, topic, 7)
    heir = zombie.successor()
    assert (heir.id, heir.epoch > zombie.epoch) == (zombie.id, True), "the same id and a higher epoch"
    # InitProducerId waits for the markers, so these look-ups do not wait.
    assert [client.offset(topic, partition) for partition in (0, 1)] == [2, 2], "the last stable offsets"
    assert client.committed(group, topic) == (NONE, -1), "the offset of the group"
    heir.send(topic, "heir")
    found = [zombie.try_send(topic, "late", partition=partition) for partition in range(3)]
    found += [zombie.try_offset(name, topic, 9) for name in (group, fresh("group"))]
    assert found == [INVALID_PRODUCER_EPOCH] * 5, "the batches and offsets of the zombie"
    found = [*zombie.try_add((topic, 2)), zombie.try_add_group(group), zombie.try_end(True), zombie.try_end(False)]
    assert found == [PRODUCER_FENCED] * 4, "its requests to the coordinator"
    heir.commit()
    assert [client.settled(topic, partition) for partition in range(3)] == [["heir"], [], []]
    assert client.end_offset(topic, 2) == 0, "the end of the partition that only the zombie has tried"


@both_protocols
@ouzel_only
def test_the_init_of_a_zombie_leaves_its_successor_alone(client, new_producer):
    topic, zombie = client.create(), new_producer()
    zombie.send(topic, "zombie")
    heir = zombie.successor()
    heir.send(topic, "heir")
    for epoch in range(heir.epoch):
        assert zombie.but(epoch=epoch).try_init()[0] == PRODUCER_FENCED, f"InitProducerId with epoch {epoch}"
    assert heir.state() == "Ongoing"
    heir.commit()
    assert client.settled(topic) == ["heir"]


@both_protocols
def test_a_producer_aborts_with_its_own_init(client, new_producer, is_ouzel):
    topic, producer = client.create(), new_producer()
    producer.send(topic, "lost")
    late = producer.but()
    # Kafka fences the producer with the abort, so only a successor can go on there.
    producer = producer.init() if is_ouzel else producer.successor()
    producer.send(topic, "kept")
    if is_ouzel:
        assert late.try_init()[0] in (NONE, PRODUCER_FENCED), "a delayed repetition of InitProducerId"
    producer.commit()
    assert client.settled(topic) == ["kept"]


def test_delayed_requests_do_not_touch_the_next_transaction(client, new_producer):
    topic, group, producer, expected = client.create(2), fresh("group"), new_producer(), []
    for first, second in itertools.product([True, False], repeat=2):
        producer.send(topic, f"first {first} {second}")
        late = producer.but()
        producer.end(first)
        producer.send(topic, f"second {first} {second}")
        assert late.try_end(first) in (PRODUCER_FENCED, NONE), "a delayed EndTxn"
        assert late.try_end(not first) in (PRODUCER_FENCED, errors.INVALID_TXN_STATE), "its opposite"
        found = [
            late.try_send(topic, "late"),
            late.try_send(topic, "late", partition=1),
            late.try_offset(group, topic, 5),
        ]
        assert found == [INVALID_PRODUCER_EPOCH] * 3, "delayed batches and a delayed offset"
        assert producer.state() == "Ongoing"
        producer.end(second)
        expected += [f"first {first} {second}"] * first + [f"second {first} {second}"] * second
    assert client.settled(topic) == expected
    assert (client.end_offset(topic, 1), client.committed(group, topic)) == (0, (NONE, -1)), "the other participants"


@ouzel_only
def test_an_old_connection_cannot_end_a_transaction(client, new_client):
    """Rule X8. The client gave up on a connection whose EndTxn was still on its way."""
    topic = client.create()
    for commit in (True, False):
        old = Producer(new_client(), 1).init()
        old.send(topic, f"first {commit}")
        new = old.but(client=new_client())
        new.end(commit)
        new.send(topic, f"second {commit}")
        old.client.reconnects = False
        with pytest.raises(ConnectionError):
            old.try_end(commit)
        assert new.state() == "Ongoing"
        new.end(not commit)
    assert client.settled(topic) == ["first True", "second False"]


def test_a_producer_may_use_several_connections_by_turns(client, new_client):
    """Rule X8 closes none of them. aiokafka has two connections, and kafka-go a pool."""
    topic, producer = client.create(), Producer(client, 1).init()
    pool = [client, new_client(), new_client()]
    for one in pool:
        producer = producer.but(client=one).init()
    turns = [(0, 0), (2, 0), (0, 1), (1, 2), (2, 1)]
    for adds_on, ends_on in turns:
        producer = producer.but(client=pool[adds_on])
        producer.send(topic, "kept")
        producer = producer.but(client=pool[ends_on])
        producer.commit()
    assert client.settled(topic) == ["kept"] * len(turns)


@both_protocols
def test_onlookers_do_not_displace_a_connection(client, new_client, new_producer):
    """Rule X8 counts neither the requests of tools nor those of a fenced producer."""
    topic, zombie = client.create(), new_producer()
    producer = zombie.successor()
    producer.send(topic, "kept")
    other = new_client()
    other.describe(producer.name)
    other.listings()
    other.producers(topic)
    assert zombie.but(client=other, EndTxn=3).try_end(True) == PRODUCER_FENCED, "the commit of a zombie"
    producer.commit()
    assert client.settled(topic) == ["kept"]


@ouzel_only
def test_a_late_duplicate_changes_no_state(client, new_producer):
    topic, producer = client.create(), new_producer(1)
    for number in range(8):
        producer.send(topic, str(number))
    producer.commit()
    producer.wait_for("CompleteCommit")
    # The broker remembers the last five batches.
    for sequence in (7, 0, 20):
        producer.try_send(topic, "late", sequence=sequence)
    assert (client.offset(topic), client.end_offset(topic)) == (9, 9)
    producer.send(topic, "8")
    producer.commit()
    assert client.settled(topic) == list("012345678")


@both_protocols
def test_flink_commits_from_a_new_process(client, new_client, new_producer):
    """Flink saves the id and the epoch, and sends EndTxn 4 without InitProducerId. After a failure, it repeats that."""
    topic, producer = client.create(), new_producer()
    producer.send(topic, "kept")
    client.close()
    for attempt in ("the commit", "a repetition", "a repetition after the markers"):
        assert producer.but(client=new_client(), EndTxn=4).try_end(True) == NONE, attempt
        if attempt != "the commit":
            producer.wait_for("CompleteCommit")
    assert client.settled(topic) == ["kept"]
    producer = producer.but(client=new_client()).successor()
    assert producer.epoch > 0, "a used id has an epoch above 0"
    producer.send(topic, "next")
    producer.commit()
    assert client.settled(topic) == ["kept", "next"], "the values after the id is used again"


@ouzel_only
def test_version_4_repeats_a_commit_of_version_5(client, new_client, new_producer):
    topic, producer = client.create(), new_producer()
    producer.send(topic, "kept")
    saved = producer.but(client=new_client(), EndTxn=4)
    producer.commit()
    assert saved.try_end(True) == NONE, "the repetition"
    assert saved.try_end(False) in (errors.INVALID_TXN_STATE, PRODUCER_FENCED), "the opposite"
    producer.send(topic, "lost")
    assert saved.try_end(True) in (NONE, PRODUCER_FENCED), "a repetition while the next is open"
    producer.abort()
    assert client.settled(topic) == ["kept"]


def test_a_producer_changes_its_protocol(client, new_producer):
    """Java's client does that between two transactions, when the feature level of the cluster changes."""
    topic, group, producer = client.create(), fresh("group"), new_producer(1)
    order = [(1, True), (2, False), (1, False), (2, True), (1, True)]
    for number, (protocol, commit) in enumerate(order):
        producer = producer.but(protocol=protocol, **Producer(client, protocol).versions)
        if protocol == 2:
            producer.init()
        producer.send(topic, str(number))
        producer.send_offset(group, topic, number)
        producer.end(commit)
    assert (client.settled(topic), client.stable_offset(group, topic)) == (list("034"), 4)


@both_protocols
def test_pipelined_batches_keep_their_order(client, new_producer, protocol, is_ouzel):
    """The first batch waits for its enrolment. One batch is a duplicate."""
    topic, producer, expected = client.create(), new_producer(), []
    producer.send(topic, "warm-up")
    producer.abort()
    connection, version = client.at(client.leader(topic)()), producer.versions["Produce"]
    for number in range(5):
        if protocol == 1:
            producer.add((topic, 0))
        elif not is_ouzel:
            producer.wait_for("CompleteCommit" if number else "CompleteAbort")
        first = producer.sequences[topic, 0]
        for step in (0, 1, 0, 2, 3):
            batch = producer.batch(topic, [f"{number}-{step}"], sequence=first + step)
            connection.post("Produce", version, **client.produce_fields(topic, {0: batch}, producer.name))
        responses = [schemas.response("Produce", version, connection.next_message()) for _ in range(5)]
        offsets = [only(response, "BaseOffset") - only(responses[0], "BaseOffset") for response in responses]
        assert (schemas.errors(responses), offsets) == ([], [0, 1, 0, 2, 3]), "the errors and offsets"
        producer.sequences[topic, 0] += 4
        producer.commit()
        expected += [f"{number}-{step}" for step in range(4)]
    assert client.settled(topic) == expected


@both_protocols
def test_a_batch_that_races_the_end_shares_its_fate(client, new_client, new_producer, protocol):
    """A batch is visible exactly if it was acknowledged and its transaction has committed."""
    racer = new_client()
    topic, producer, expected, codes = client.create(3), new_producer(), [[], [], []], []
    for number in range(RACES):
        way, partition = ("commit", "abort", "successor")[number % 3], number % 2 + 1
        producer.send(topic, str(number))
        if protocol == 1:
            producer.add((topic, partition))
        batch = producer.batch(topic, [str(number)], partition)
        fields = client.produce_fields(topic, {partition: batch}, producer.name)
        connection, version = racer.at(client.leader(topic, partition)()), producer.versions["Produce"]
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            sent = pool.submit(after_a_moment, connection.request, "Produce", version, **fields)
            time.sleep(random.uniform(0, MOMENT_S))
            if way == "successor":
                producer = producer.successor()
            else:
                producer.end(way == "commit")
        codes.append(error_of(sent.result()))
        is_acknowledged = codes[-1] == NONE
        if protocol == 1 and way != "successor":
            producer.sequences[topic, partition] += is_acknowledged
        if way == "commit":
            expected[0].append(str(number))
            expected[partition] += [str(number)] if is_acknowledged else []
    found = [client.settled(topic, partition) for partition in range(3)]
    assert found == expected, f"the values, after the errors {codes[::3]} in the commits"


def after_a_moment(function, *words, **rest):
    time.sleep(random.uniform(0, MOMENT_S))
    return function(*words, **rest)


@both_protocols
@ouzel_only
@pytest.mark.timed
def test_transactions_follow_each_other_without_a_refusal(client, new_producer):
    """The broker refuses a request that has waited 5 s for the markers of the last transaction."""
    topic, group, producer = client.create(2), fresh("group"), new_producer()
    for number in range(50):
        producer.send(topic, str(number), partition=number // 2 % 2)
        producer.send_offset(group, topic, number)
        producer.end(number % 3 != 1)
    assert client.repeated[errors.CONCURRENT_TRANSACTIONS] == 0
    found = sorted(int(value) for partition in (0, 1) for value in client.settled(topic, partition))
    assert found == [number for number in range(50) if number % 3 != 1]
    assert client.stable_offset(group, topic) == 48


def test_only_one_of_many_successors_survives(client, new_client, new_producer):
    topic, first = client.create(), new_producer()
    first.send(topic, "lost")
    rivals = [first.but(client=new_client()) for _ in range(6)]
    with concurrent.futures.ThreadPoolExecutor(len(rivals)) as pool:
        rivals = sorted(pool.map(Producer.successor, rivals), key=lambda rival: rival.epoch)
    assert len({rival.epoch for rival in rivals}) == len(rivals), "the different epochs"
    found = [rival.try_send(topic, "kept" if rival is rivals[-1] else "lost") for rival in rivals]
    assert found == [*[INVALID_PRODUCER_EPOCH] * 5, NONE], "their batches"
    rivals[-1].commit()
    assert client.settled(topic) == ["kept"]


@both_protocols
def test_writing_does_not_postpone_the_timeout(client, new_producer):
    topic, producer = client.create(), new_producer(timeout_ms=2000)
    with racing_the_timeout(producer):
        producer.send(topic, "lost")

    def write():
        error = producer.try_send(topic, "lost")
        producer.sequences[topic, 0] += 1
        return error

    assert eventually(INVALID_PRODUCER_EPOCH, write) == INVALID_PRODUCER_EPOCH, "the error of a batch"
    assert client.settled(topic) == []


@both_protocols
def test_a_vanished_producer_leaves_nothing_open(client, new_producer, protocol):
    """The producer closes its connection before the response to its first batch."""
    topic, producer = client.create(), new_producer(timeout_ms=1500)
    client.end_offset(topic)
    if protocol == 1:
        producer.add((topic, 0))
    fields = client.produce_fields(topic, {0: producer.batch(topic, ["lost"])}, producer.name)
    client.at(client.leader(topic)()).post("Produce", producer.versions["Produce"], **fields)
    client.close()
    with contextlib.suppress(wire.Refused):
        producer.send(topic, "lost")
    producer.wait_for("CompleteAbort")
    client.append(topic, "plain")
    assert client.settled(topic) == ["plain"]
