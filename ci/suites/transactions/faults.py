"""Delayed, repeated and racing requests, and the faults that other brokers are known to have with them."""
import concurrent.futures
import contextlib
import itertools
import random
import time

from harness import wire
from suites.security import schemas
from suites.transactions import errors, frames
from suites.transactions.client import error_of, eventually, fresh, only
from suites.transactions.errors import INVALID_PRODUCER_EPOCH, NONE, PRODUCER_FENCED
from suites.transactions.producer import Producer
from suites.transactions.scene import BOTH, Cases

CASES = Cases()
RACES, MOMENT_S = 30, 0.002
# The last epoch that a producer gets. Only markers have the next one.
EPOCH_MAX = 32_766


@CASES(is_long=True)
def the_last_epoch_leads_to_a_new_id(scene):
    client = scene.client
    topic, group = client.create(), fresh("group")
    ways = {"commit": scene.producer(), "abort": scene.producer(), "successor": scene.producer(),
            "own init": scene.producer(), "timeout": scene.producer(timeout_ms=2000)}
    workers = [frames.Worker(producer, topic) for producer in ways.values()]
    for _ in range(EPOCH_MAX):
        frames.end(workers, itertools.repeat(False))
    for way, producer in ways.items():
        scene.part, late = f"by {way}: ", producer.but()
        scene.expect("the last epoch", producer.epoch, EPOCH_MAX)
        producer.send(topic, way)
        producer.send_offset(group, topic, len(way))
        if way in ("commit", "abort"):
            producer.end(way == "commit")
            scene.expect("a repeated EndTxn", late.end_response(way == "commit"), (NONE, *producer.identity))
        elif way == "successor":
            producer = producer.successor()
        else:
            if way == "timeout":
                producer.wait_for("CompleteAbort")
            producer.init()
        scene.expect("the id is new, and the epoch", (producer.id != late.id, producer.epoch <= 1), (True, True))
        client.settle(topic)
        scene.expect("a batch of the old id is refused", late.try_send(topic, "late", sequence=1) != NONE, True)
        scene.expect("the offset", client.stable_offset(group, topic), len("commit"))
        producer.send(topic, f"after {way}")
        producer.commit()
    scene.expect("the values", client.settled(topic), ["commit", *(f"after {way}" for way in ways)])


@CASES(BOTH)
def a_successor_fences_a_zombie_everywhere(scene):
    client = scene.client
    topic, group, zombie = client.create(3), fresh("group"), scene.producer()
    zombie.send_to_all(topic, [0, 1], "zombie")
    zombie.send_offset(group, topic, 7)
    heir = zombie.successor()
    scene.expect("the same id and a higher epoch", (heir.id, heir.epoch > zombie.epoch), (zombie.id, True))
    # InitProducerId waits for the markers, so these look-ups do not wait.
    scene.expect("the last stable offsets", [client.offset(topic, partition) for partition in (0, 1)], [2, 2])
    scene.expect("the offset of the group", client.committed(group, topic), (NONE, -1))
    heir.send(topic, "heir")
    found = [zombie.try_send(topic, "late", partition=partition) for partition in range(3)]
    found += [zombie.try_offset(name, topic, 9) for name in (group, fresh("group"))]
    scene.expect("the batches and offsets of the zombie", found, [INVALID_PRODUCER_EPOCH] * 5)
    found = [*zombie.try_add((topic, 2)), zombie.try_add_group(group), zombie.try_end(True), zombie.try_end(False)]
    scene.expect("its requests to the coordinator", found, [PRODUCER_FENCED] * 4)
    heir.commit()
    scene.expect("the values", [client.settled(topic, partition) for partition in range(3)], [["heir"], [], []])
    scene.expect("the end of the partition that only the zombie has tried", client.end_offset(topic, 2), 0)


@CASES(BOTH, is_ouzel_only=True)
def the_init_of_a_zombie_leaves_its_successor_alone(scene):
    topic, zombie = scene.client.create(), scene.producer()
    zombie.send(topic, "zombie")
    heir = zombie.successor()
    heir.send(topic, "heir")
    for epoch in range(heir.epoch):
        scene.expect(f"InitProducerId with epoch {epoch}", zombie.but(epoch=epoch).try_init()[0], PRODUCER_FENCED)
    scene.expect("the state", heir.state(), "Ongoing")
    heir.commit()
    scene.expect("the values", scene.client.settled(topic), ["heir"])


@CASES(BOTH)
def a_producer_aborts_with_its_own_init(scene):
    topic, producer = scene.client.create(), scene.producer()
    producer.send(topic, "lost")
    late = producer.but()
    # Kafka fences the producer with the abort, so only a successor can go on there.
    producer = producer.init() if scene.is_ouzel else producer.successor()
    producer.send(topic, "kept")
    if scene.is_ouzel:
        scene.expect("a delayed repetition of InitProducerId", late.try_init()[0], NONE, PRODUCER_FENCED)
    producer.commit()
    scene.expect("the values", scene.client.settled(topic), ["kept"])


@CASES()
def delayed_requests_do_not_touch_the_next_transaction(scene):
    client = scene.client
    topic, group, producer, expected = client.create(2), fresh("group"), scene.producer(), []
    for first, second in itertools.product([True, False], repeat=2):
        producer.send(topic, f"first {first} {second}")
        late = producer.but()
        producer.end(first)
        producer.send(topic, f"second {first} {second}")
        scene.expect("a delayed EndTxn", late.try_end(first), PRODUCER_FENCED, NONE)
        scene.expect("its opposite", late.try_end(not first), PRODUCER_FENCED, errors.INVALID_TXN_STATE)
        found = [
            late.try_send(topic, "late"),
            late.try_send(topic, "late", partition=1),
            late.try_offset(group, topic, 5),
        ]
        scene.expect("delayed batches and a delayed offset", found, [INVALID_PRODUCER_EPOCH] * 3)
        scene.expect("the state", producer.state(), "Ongoing")
        producer.end(second)
        expected += [f"first {first} {second}"] * first + [f"second {first} {second}"] * second
    scene.expect("the values", client.settled(topic), expected)
    scene.expect(
        "the other participants", (client.end_offset(topic, 1), client.committed(group, topic)), (0, (NONE, -1))
    )


@CASES(is_ouzel_only=True)
def an_old_connection_cannot_end_a_transaction(scene):
    """Rule X8. The client gave up on a connection whose EndTxn was still on its way."""
    topic = scene.client.create()
    for commit in (True, False):
        old = Producer(scene.new_client(), 1).init()
        old.send(topic, f"first {commit}")
        new = old.but(client=scene.new_client())
        new.end(commit)
        new.send(topic, f"second {commit}")
        old.client.reconnects = False
        with contextlib.suppress(ConnectionError):
            scene.expect("the response on the old connection", old.try_end(commit), "a closed connection")
        scene.expect("the state", new.state(), "Ongoing")
        new.end(not commit)
    scene.expect("the values", scene.client.settled(topic), ["first True", "second False"])


@CASES(BOTH)
def onlookers_do_not_displace_a_connection(scene):
    """Rule X8 counts neither the requests of tools nor those of a fenced producer."""
    topic, zombie = scene.client.create(), scene.producer()
    producer = zombie.successor()
    producer.send(topic, "kept")
    other = scene.new_client()
    other.describe(producer.name), other.listings(), other.producers(topic)
    scene.expect("the commit of a zombie", zombie.but(client=other, EndTxn=3).try_end(True), PRODUCER_FENCED)
    producer.commit()
    scene.expect("the values", scene.client.settled(topic), ["kept"])


@CASES(is_ouzel_only=True)
def a_late_duplicate_changes_no_state(scene):
    topic, producer = scene.client.create(), scene.producer(1)
    for number in range(8):
        producer.send(topic, str(number))
    producer.commit()
    producer.wait_for("CompleteCommit")
    # The broker remembers the last five batches.
    for sequence in (7, 0, 20):
        producer.try_send(topic, "late", sequence=sequence)
    scene.expect("the offsets", (scene.client.offset(topic), scene.client.end_offset(topic)), (9, 9))
    producer.send(topic, "8")
    producer.commit()
    scene.expect("the values", scene.client.settled(topic), list("012345678"))


@CASES(BOTH)
def flink_commits_from_a_new_process(scene):
    """Flink saves the id and the epoch, and sends EndTxn 4 without InitProducerId. After a failure, it repeats that."""
    topic, producer = scene.client.create(), scene.producer()
    producer.send(topic, "kept")
    scene.client.close()
    for attempt in ("the commit", "a repetition", "a repetition after the markers"):
        scene.expect(attempt, producer.but(client=scene.new_client(), EndTxn=4).try_end(True), NONE)
        if attempt != "the commit":
            producer.wait_for("CompleteCommit")
    scene.expect("the values", scene.client.settled(topic), ["kept"])
    producer = producer.but(client=scene.new_client()).successor()
    scene.expect("a used id has an epoch above 0", producer.epoch > 0, True)
    producer.send(topic, "next")
    producer.commit()
    scene.expect("the values after the id is used again", scene.client.settled(topic), ["kept", "next"])


@CASES(is_ouzel_only=True)
def version_4_repeats_a_commit_of_version_5(scene):
    topic, producer = scene.client.create(), scene.producer()
    producer.send(topic, "kept")
    saved = producer.but(client=scene.new_client(), EndTxn=4)
    producer.commit()
    scene.expect("the repetition", saved.try_end(True), NONE)
    scene.expect("the opposite", saved.try_end(False), errors.INVALID_TXN_STATE, PRODUCER_FENCED)
    producer.send(topic, "lost")
    scene.expect("a repetition while the next is open", saved.try_end(True), NONE, PRODUCER_FENCED)
    producer.abort()
    scene.expect("the values", scene.client.settled(topic), ["kept"])


@CASES()
def a_producer_changes_its_protocol(scene):
    """Java's client does that between two transactions, when the feature level of the cluster changes."""
    topic, group, producer = scene.client.create(), fresh("group"), scene.producer(1)
    order = [(1, True), (2, False), (1, False), (2, True), (1, True)]
    for number, (protocol, commit) in enumerate(order):
        producer = producer.but(protocol=protocol, **Producer(scene.client, protocol).versions)
        if protocol == 2:
            producer.init()
        producer.send(topic, str(number))
        producer.send_offset(group, topic, number)
        producer.end(commit)
    scene.expect(
        "the outcome", (scene.client.settled(topic), scene.client.stable_offset(group, topic)), (list("034"), 4)
    )


@CASES(BOTH)
def pipelined_batches_keep_their_order(scene):
    """The first batch waits for its enrolment. One batch is a duplicate."""
    client = scene.client
    topic, producer, expected = client.create(), scene.producer(), []
    producer.send(topic, "warm-up")
    producer.abort()
    connection, version = client.at(client.leader(topic)()), producer.versions["Produce"]
    for number in range(5):
        if scene.protocol == 1:
            producer.add((topic, 0))
        elif not scene.is_ouzel:
            producer.wait_for("CompleteCommit" if number else "CompleteAbort")
        first = producer.sequences[topic, 0]
        for step in (0, 1, 0, 2, 3):
            batch = producer.batch(topic, [f"{number}-{step}"], sequence=first + step)
            connection.post("Produce", version, **client.produce_fields(topic, {0: batch}, producer.name))
        responses = [schemas.response("Produce", version, connection.next_message()) for _ in range(5)]
        offsets = [only(response, "BaseOffset") - only(responses[0], "BaseOffset") for response in responses]
        scene.expect("the errors and offsets", (schemas.errors(responses), offsets), ([], [0, 1, 0, 2, 3]))
        producer.sequences[topic, 0] += 4
        producer.commit()
        expected += [f"{number}-{step}" for step in range(4)]
    scene.expect("the values", client.settled(topic), expected)


@CASES(BOTH)
def a_batch_that_races_the_end_shares_its_fate(scene):
    """A batch is visible exactly if it was acknowledged and its transaction has committed."""
    client, racer = scene.client, scene.new_client()
    topic, producer, expected, codes = client.create(3), scene.producer(), [[], [], []], []
    for number in range(RACES):
        way, partition = ("commit", "abort", "successor")[number % 3], number % 2 + 1
        producer.send(topic, str(number))
        if scene.protocol == 1:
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
        if scene.protocol == 1 and way != "successor":
            producer.sequences[topic, partition] += is_acknowledged
        if way == "commit":
            expected[0].append(str(number))
            expected[partition] += [str(number)] * is_acknowledged
    found = [client.settled(topic, partition) for partition in range(3)]
    scene.expect(f"the values, after the errors {codes[::3]} in the commits", found, expected)


def after_a_moment(function, *words, **rest):
    time.sleep(random.uniform(0, MOMENT_S))
    return function(*words, **rest)


@CASES(BOTH, is_ouzel_only=True)
def transactions_follow_each_other_without_a_refusal(scene):
    client = scene.client
    topic, group, producer = client.create(2), fresh("group"), scene.producer()
    for number in range(50):
        producer.send(topic, str(number), partition=number // 2 % 2)
        producer.send_offset(group, topic, number)
        producer.end(number % 3 != 1)
    scene.expect("responses with CONCURRENT_TRANSACTIONS", client.repeated[errors.CONCURRENT_TRANSACTIONS], 0)
    found = sorted(int(value) for partition in (0, 1) for value in client.settled(topic, partition))
    scene.expect("the values", found, [number for number in range(50) if number % 3 != 1])
    scene.expect("the offset", client.stable_offset(group, topic), 48)


@CASES()
def only_one_of_many_successors_survives(scene):
    topic, first = scene.client.create(), scene.producer()
    first.send(topic, "lost")
    rivals = [first.but(client=scene.new_client()) for _ in range(6)]
    with concurrent.futures.ThreadPoolExecutor(len(rivals)) as pool:
        rivals = sorted(pool.map(Producer.successor, rivals), key=lambda rival: rival.epoch)
    scene.expect("the different epochs", len({rival.epoch for rival in rivals}), len(rivals))
    found = [rival.try_send(topic, "kept" if rival is rivals[-1] else "lost") for rival in rivals]
    scene.expect("their batches", found, [*[INVALID_PRODUCER_EPOCH] * 5, NONE])
    rivals[-1].commit()
    scene.expect("the values", scene.client.settled(topic), ["kept"])


@CASES(BOTH)
def writing_does_not_postpone_the_timeout(scene):
    topic, producer = scene.client.create(), scene.producer(timeout_ms=2000)
    producer.send(topic, "lost")

    def write():
        error = producer.try_send(topic, "lost")
        producer.sequences[topic, 0] += 1
        return error
    scene.expect("the error of a batch", eventually(INVALID_PRODUCER_EPOCH, write), INVALID_PRODUCER_EPOCH)
    scene.expect("the values", scene.client.settled(topic), [])


@CASES(BOTH)
def a_vanished_producer_leaves_nothing_open(scene):
    """The producer closes its connection before the response to its first batch."""
    client = scene.client
    topic, producer = client.create(), scene.producer(timeout_ms=1500)
    client.end_offset(topic)
    if scene.protocol == 1:
        producer.add((topic, 0))
    fields = client.produce_fields(topic, {0: producer.batch(topic, ["lost"])}, producer.name)
    client.at(client.leader(topic)()).post("Produce", producer.versions["Produce"], **fields)
    client.close()
    with contextlib.suppress(wire.Refused):
        producer.send(topic, "lost")
    producer.wait_for("CompleteAbort")
    client.append(topic, "plain")
    scene.expect("the values", client.settled(topic), ["plain"])
