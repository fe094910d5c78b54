"""The versions of the transactional requests, and the error code of each refusal."""

import pytest

from harness import schemas, wire
from harness.transactions import errors, records
from harness.transactions.client import fresh
from harness.transactions.errors import INVALID_PRODUCER_EPOCH, INVALID_TXN_STATE, NONE, PRODUCER_FENCED
from harness.transactions.producer import Producer

from .marks import both_protocols, ouzel_only, shares_the_broker
from .timeouts import racing_the_timeout

pytestmark = shares_the_broker

TIMEOUT_MS_MAX = 900_000
OFFERED = {
    "InitProducerId": (0, 5),
    "AddPartitionsToTxn": (0, 3),
    "AddOffsetsToTxn": (0, 4),
    "EndTxn": (0, 5),
    "TxnOffsetCommit": (0, 6),
    "WriteTxnMarkers": (1, 2),
    "DescribeTransactions": (0, 0),
    "ListTransactions": (0, 2),
}


@ouzel_only
def test_the_broker_offers_the_versions_of_both_protocols(client):
    connection = client.at(client.any_node())
    found = {api: (versions[0], versions[-1]) for api, versions in connection.versions().items() if api in OFFERED}
    assert found == OFFERED
    connection.post("ApiVersions", 3, ClientSoftwareName="suites", ClientSoftwareVersion="1")
    # The features are tagged fields. A finalized feature has its name, its highest level and its lowest level.
    assert b"transaction.version\0\2\0\2" in connection.next_message(), "transaction.version is 2"


def test_every_version_commits_and_aborts(client):
    topic, group = client.create(), fresh("group")
    old = [
        {
            "Produce": 3 + step,
            "InitProducerId": min(step, 5),
            "AddPartitionsToTxn": min(step, 3),
            **dict.fromkeys(["AddOffsetsToTxn", "TxnOffsetCommit", "EndTxn"], min(step, 4)),
        }
        for step in range(9)
    ]
    new = [{"InitProducerId": 5}, {"Produce": 13, "TxnOffsetCommit": 6}]
    all_versions = [*((1, versions) for versions in old), *((2, versions) for versions in new)]
    for number, (protocol, versions) in enumerate(all_versions):
        producer = Producer(client, protocol).but(**versions).init()
        for commit in (True, False):
            producer.send(topic, f"{number}-{commit}")
            producer.send_offset(group, topic, number if commit else 99)
            producer.end(commit)
        assert client.stable_offset(group, topic) == number, f"the offset after {versions}"
    expected = [f"{number}-True" for number in range(len(all_versions))]
    assert client.settled(topic) == expected
    for version in range(4, client.at(client.any_node()).versions()["Fetch"].stop):
        assert client.values(topic, version=version) == expected, f"the values by Fetch {version}"


def test_init_refuses_bad_requests(client, new_producer):
    new = Producer(client, 1)
    empty = client.ask(client.any_node, "InitProducerId", 4, TransactionalId="", TransactionTimeoutMs=1000)
    assert empty["ErrorCode"] == errors.INVALID_REQUEST, "an empty id"
    assert new.but(id=5).try_init()[0] == errors.INVALID_REQUEST, "a producer id without an epoch"
    assert new.but(epoch=5).try_init()[0] == errors.INVALID_REQUEST, "an epoch without a producer id"
    for timeout_ms in (0, -1, -(2**31), TIMEOUT_MS_MAX + 1, 2**31 - 1):
        error = new.but(timeout_ms=timeout_ms).try_init()[0]
        assert error == errors.INVALID_TRANSACTION_TIMEOUT, f"a timeout of {timeout_ms} ms"
    assert client.describe(new.name)["ErrorCode"] == errors.TRANSACTIONAL_ID_NOT_FOUND, "the id after these refusals"
    for timeout_ms in (1, TIMEOUT_MS_MAX):
        assert new_producer(timeout_ms=timeout_ms).epoch == 0, f"the first epoch with a timeout of {timeout_ms} ms"
    assert new_producer(name=fresh("ü" * 5000)).epoch == 0, "the first epoch of a long id"


def test_init_raises_the_epoch_once(new_producer):
    producer = new_producer(1)
    first = producer.but()
    producer.init()
    assert producer.identity == (first.id, 1), "the identity after InitProducerId with the own epoch"
    assert first.try_init() == (NONE, first.id, 1), "the same request again"
    producer.init()
    for subject, other in [
        ("an older epoch", first),
        ("a later epoch", producer.but(epoch=9)),
        ("another producer id", producer.but(id=producer.id + 64)),
    ]:
        assert other.try_init()[0] == PRODUCER_FENCED, subject
        assert other.but(InitProducerId=3).try_init()[0] == INVALID_PRODUCER_EPOCH, f"{subject} in version 3"
    assert producer.successor().identity == (first.id, 3), "the identity of a successor"
    assert producer.try_init()[0] == PRODUCER_FENCED, "the epoch that a successor has fenced"
    forgotten = producer.but(name=fresh("id")).init()
    found = (forgotten.id == first.id, forgotten.epoch)
    assert found == (False, 0), "an unknown id with an old identity gets a new one"


@both_protocols
def test_the_coordinator_checks_the_identity(client, new_producer):
    topic, group, producer = client.create(), fresh("group"), new_producer().successor().successor()
    producer.send(topic, "kept")
    for subject, other, error in [
        ("an unknown id", producer.but(name=fresh("id")), errors.INVALID_PRODUCER_ID_MAPPING),
        ("another producer id", producer.but(id=producer.id + 64), errors.INVALID_PRODUCER_ID_MAPPING),
        ("an older epoch", producer.but(epoch=0), PRODUCER_FENCED),
        ("a later epoch", producer.but(epoch=7), PRODUCER_FENCED),
        ("version 2", producer.but(epoch=0, AddPartitionsToTxn=2, AddOffsetsToTxn=2, EndTxn=2), PRODUCER_FENCED),
        ("version 1", producer.but(epoch=0, AddPartitionsToTxn=1, AddOffsetsToTxn=1, EndTxn=1), INVALID_PRODUCER_EPOCH),
    ]:
        found = [*other.try_add((topic, 0)), other.try_add_group(group), other.try_end(True), other.try_end(False)]
        assert found == [error] * 4, f"both additions, commit and abort with {subject}"
    producer.commit()
    assert client.settled(topic) == ["kept"]


@both_protocols
def test_participants_check_the_epoch(client, new_producer, is_ouzel):
    topic, group, producer = client.create(2), fresh("group"), new_producer().successor()
    producer.send(topic, "kept")
    producer.send_offset(group, topic, 1)
    # In Kafka, a refused batch of a later epoch makes the next batch fail.
    for epoch in (0, 2) if is_ouzel else (0,):
        other = producer.but(epoch=epoch)
        found = [other.try_send(topic, "wrong", partition=partition, sequence=0) for partition in (0, 1)]
        assert found == [INVALID_PRODUCER_EPOCH] * 2, f"epoch {epoch} in a known and in a new partition"
        found = [other.try_offset(name, topic, 9) for name in (group, fresh("group"))]
        assert found == [INVALID_PRODUCER_EPOCH] * 2, f"epoch {epoch} in a known and in a new group"
    assert [client.end_offset(topic, partition) for partition in (0, 1)] == [1, 0], "the ends after the refusals"
    producer.send(topic, "kept too")
    producer.commit()
    assert (client.settled(topic), client.stable_offset(group, topic)) == (["kept", "kept too"], 1)


@both_protocols
def test_invented_producers_are_refused(client, new_producer):
    topic, group, producer = client.create(), fresh("group"), new_producer()
    idempotent = client.must(client.any_node, "InitProducerId", 4, TransactionalId=None)["ProducerId"]
    # The lowest six bits of a transactional producer id name one of 50 coordinators.
    for invented in (idempotent, producer.id + (1 << 40), 1 << 52 | 63, 2**63 - 1):
        other = producer.but(id=invented)
        assert other.try_send(topic, "wrong") != NONE, f"a batch of producer {invented} is refused"
        assert other.try_offset(group, topic, 1) != NONE, f"an offset of producer {invented} is refused"
    assert (client.end_offset(topic), client.committed(group, topic)) == (0, (NONE, -1)), "the end and the offset"
    assert producer.state() == "Empty", "the state of the real producer"


def test_one_unknown_partition_adds_none(client, new_producer):
    topic, producer = client.create(2), new_producer(1)
    skipped, unknown = errors.OPERATION_NOT_ATTEMPTED, errors.UNKNOWN_TOPIC_OR_PARTITION
    for place in [(topic, 2), (topic, -1), (fresh("absent"), 0)]:
        found = producer.try_add((topic, 0), place, (topic, 1))
        assert found == [skipped, unknown, skipped], f"the errors with {place}"
    assert producer.state() == "Empty"
    assert producer.try_send(topic, "wrong") == errors.TRANSACTION_ABORTABLE, "a batch"


def test_protocol_1_writes_only_to_added_participants(client, new_producer, is_ouzel):
    topic, group, producer = client.create(2), fresh("group"), new_producer(1)

    def expect_refusals(moment, partition):
        old = producer.but(Produce=10, TxnOffsetCommit=3)
        for one, error in [(producer, errors.TRANSACTION_ABORTABLE), (old, INVALID_TXN_STATE)]:
            # Kafka mixes up the two codes while clients of both kinds wait for the same coordinator.
            right = [error] if is_ouzel else [errors.TRANSACTION_ABORTABLE, INVALID_TXN_STATE]
            assert one.try_send(topic, "wrong", partition=partition) in right, f"a batch {moment}"
            assert one.try_offset(group, topic, 9) in right, f"an offset {moment}"

    expect_refusals("without a transaction", 0)
    producer.send(topic, "first")
    expect_refusals("without its addition", 1)
    for commit in (True, False):
        producer.send(topic, str(commit))
        producer.send_offset(group, topic, int(commit))
        producer.end(commit)
        producer.wait_for("CompleteCommit" if commit else "CompleteAbort")
        expect_refusals("after the markers", 0)
    producer.send(topic, "other", partition=1)
    expect_refusals("that only the last transaction has added", 0)
    producer.commit()
    assert [client.settled(topic, partition) for partition in (0, 1)] == [["first", "True"], ["other"]]
    assert (client.end_offset(topic), client.stable_offset(group, topic)) == (5, 1), "the end and the offset"


@both_protocols
def test_malformed_batches_leave_no_trace(client, new_producer, is_ouzel):
    topic, producer = client.create(), new_producer()
    producer.send(topic, "first")
    version = producer.versions["Produce"]
    error = client.produce(topic, producer.batch(topic, ["wrong"]), version=version)[0]
    assert error == errors.TRANSACTIONAL_ID_AUTHORIZATION_FAILED, "a transactional batch without a transactional id"
    error = client.produce(topic, producer.batch(topic, ["wrong"], attributes=0), version=version)[0]
    assert error == INVALID_TXN_STATE, "a plain batch of a producer with an open range"
    assert producer.try_send(topic, "wrong", sequence=5) == errors.OUT_OF_ORDER_SEQUENCE, "a gap in the sequence"
    marker = (records.COMMIT_KEY.decode(), "\0" * 6)
    error = producer.try_send(topic, marker, attributes=wire.TRANSACTIONAL | wire.CONTROL)
    assert error == errors.INVALID_RECORD, "a marker from a client"
    if is_ouzel:
        error = client.produce(
            topic, records.build(["wrong"], attributes=wire.TRANSACTIONAL), 0, producer.name, version
        )[0]
        assert error != NONE, "a transactional batch without a producer id is refused"
    assert producer.send(topic, "second") == 1, "the offset of the next batch"
    producer.commit()
    assert client.settled(topic) == ["first", "second"]


def test_the_topic_of_the_coordinator_takes_no_records(client, new_producer):
    new_producer()
    assert client.produce("__transaction_state", records.build([("a", "b")]))[0] == errors.INVALID_TOPIC, "a batch"
    response = client.must(client.any_node, "Metadata", 12, Topics=[{"Name": "__transaction_state"}])
    assert schemas.values(response, "IsInternal") == [True], "the topic is internal"


@ouzel_only
def test_a_sequence_of_an_aborted_transaction_is_never_acknowledged(client):
    """librdkafka sends such a batch if the application aborts before a stored batch has its response."""
    topic, producer = client.create(), Producer(client, 1).init()
    producer.send(topic, "aborted")
    producer.abort()

    producer.add((topic, 0))
    for values in (["as many records"], ["more", "records"]):
        assert producer.try_send(topic, *values, sequence=0) == errors.UNKNOWN_PRODUCER_ID
    producer.abort()

    producer = producer.successor()
    producer.send(topic, "committed")
    producer.commit()
    assert client.settled(topic) == ["committed"]


@both_protocols
def test_sequences_follow_the_protocol(client, new_producer, protocol, is_ouzel):
    topic, producer = client.create(2), new_producer()
    offset = producer.send(topic, "a", "b")
    assert producer.try_batch(topic, ["a", "b"], sequence=0) == (NONE, offset), "a repeated batch"
    producer.commit()
    if protocol == 1:
        producer.add((topic, 0))
        # In Kafka, this refusal makes the next batch fail.
        if is_ouzel:
            error = producer.try_send(topic, "wrong", sequence=0)
            assert error == errors.OUT_OF_ORDER_SEQUENCE, "sequence 0 after a marker"
    else:
        found = [producer.try_send(topic, "wrong", partition=partition, sequence=2) for partition in (0, 1)]
        assert found == [errors.OUT_OF_ORDER_SEQUENCE] * 2, "a first sequence above 0, in a known and a new partition"
    producer.send(topic, "c")
    producer.commit()
    assert [client.settled(topic, partition) for partition in (0, 1)] == [["a", "b", "c"], []]


@both_protocols
def test_end_may_be_repeated_but_not_reversed(client, new_producer, protocol):
    topic, producer = client.create(), new_producer()
    assert producer.try_end(True) == INVALID_TXN_STATE, "a commit without a transaction"
    if protocol == 1:
        assert producer.try_end(False) == INVALID_TXN_STATE, "an abort without a transaction"
    for commit, state in [(True, "CompleteCommit"), (False, "CompleteAbort")]:
        producer.send(topic, str(commit))
        late = producer.but()
        producer.end(commit)
        assert producer.epoch == late.epoch + (protocol == 2)
        repetition = (NONE, *(producer.identity if protocol == 2 else (None, None)))
        for moment in ("at once", "after the markers"):
            assert late.end_response(commit) == repetition, f"a repetition {moment}"
            assert late.try_end(not commit) == INVALID_TXN_STATE, f"the opposite {moment}"
            producer.wait_for(state)
    assert (client.settled(topic), client.end_offset(topic)) == (["True"], 4), "the values and the end"


def test_protocol_2_aborts_without_a_transaction(client, new_producer):
    topic, producer = client.create(), new_producer()
    late = producer.but()
    producer.abort()
    assert producer.epoch == 1
    assert late.end_response(False) == (NONE, *producer.identity), "a repetition"
    assert late.try_send(topic, "late") == INVALID_PRODUCER_EPOCH, "a batch that the abort has overtaken"
    producer.send(topic, "kept")
    producer.commit()
    assert producer.try_end(True) == INVALID_TXN_STATE, "a commit after a commit"
    producer.abort()
    assert (producer.epoch, client.settled(topic)) == (3, ["kept"]), "the epoch and the values"


@pytest.mark.timed
@both_protocols
def test_a_transaction_fits_into_a_short_timeout(client, new_producer):
    topic, group = client.create(), fresh("group")
    client.committed(group, topic)

    producer = new_producer(timeout_ms=2000)
    producer.send(topic, "kept")
    producer.send_offset(group, topic, 4)
    producer.commit()
    assert client.settled(topic) == ["kept"]


@both_protocols
def test_a_timeout_aborts_and_the_producer_recovers(client, new_producer, protocol, is_ouzel):
    topic, group = client.create(2), fresh("group")
    # The first request of a group may have to wait for its coordinator, which must not count towards the timeout.
    client.committed(group, topic)
    idle, producer = new_producer(timeout_ms=3000), new_producer(timeout_ms=3000)
    with racing_the_timeout(producer):
        producer.send(topic, "lost")
        producer.send_offset(group, topic, 4)
    producer.wait_for("CompleteAbort")
    assert (client.settled(topic), client.stable_offset(group, topic)) == ([], -1)
    found = [producer.try_send(topic, "late", partition=partition) for partition in (0, 1)]
    assert found == [INVALID_PRODUCER_EPOCH] * 2, "batches after the timeout"
    # Before KAFKA-20785, Kafka had another error in protocol 2.
    right = [PRODUCER_FENCED] if is_ouzel or protocol == 1 else [PRODUCER_FENCED, INVALID_TXN_STATE]
    assert producer.try_end(True) in right, "a commit"
    assert producer.but(EndTxn=1).try_end(True) == INVALID_PRODUCER_EPOCH, "a commit of an old client"
    late = producer.but(timeout_ms=60_000)
    producer = late.but()
    if protocol == 1:
        producer.init()
        assert late.try_init() == (NONE, *producer.identity), "a repeated InitProducerId"
    else:
        producer.abort()
        producer.init()
    assert producer.epoch > late.epoch, "the epoch has risen"
    producer.send(topic, "recovered")
    producer.commit()

    expected = ["recovered"]
    with racing_the_timeout(idle):
        idle.send(topic, "idle")
        idle.commit()
        expected.append("idle")
    assert client.settled(topic) == expected
