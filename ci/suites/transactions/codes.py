"""The versions of the transactional requests, and the error code of each refusal."""
from harness import wire
from suites.security import schemas
from suites.transactions import errors, records
from suites.transactions.client import fresh
from suites.transactions.errors import INVALID_PRODUCER_EPOCH, INVALID_TXN_STATE, NONE, PRODUCER_FENCED
from suites.transactions.producer import Producer
from suites.transactions.scene import BOTH, Cases

CASES = Cases()
TIMEOUT_MS_MAX = 900_000
OFFERED = {"InitProducerId": (0, 5), "AddPartitionsToTxn": (0, 3), "AddOffsetsToTxn": (0, 4), "EndTxn": (0, 5),
           "TxnOffsetCommit": (0, 6), "WriteTxnMarkers": (1, 2), "DescribeTransactions": (0, 0),
           "ListTransactions": (0, 2)}


@CASES(is_ouzel_only=True)
def offered_versions(scene):
    connection = scene.client.at(scene.client.any_node())
    found = {api: (versions[0], versions[-1]) for api, versions in connection.versions().items() if api in OFFERED}
    scene.expect("the versions", found, OFFERED)
    connection.post("ApiVersions", 3, ClientSoftwareName="suites", ClientSoftwareVersion="1")
    # The features are tagged fields. A finalized feature has its name, its highest level and its lowest level.
    scene.expect("transaction.version is 2", b"transaction.version\0\2\0\2" in connection.next_message(), True)


@CASES()
def every_version_commits_and_aborts(scene):
    client = scene.client
    topic, group = client.create(), fresh("group")
    old = [{"Produce": 3 + step, "InitProducerId": min(step, 5), "AddPartitionsToTxn": min(step, 3),
            **dict.fromkeys(["AddOffsetsToTxn", "TxnOffsetCommit", "EndTxn"], min(step, 4))} for step in range(9)]
    new = [{"InitProducerId": 5}, {"Produce": 13, "TxnOffsetCommit": 6}]
    all_versions = [*((1, versions) for versions in old), *((2, versions) for versions in new)]
    for number, (protocol, versions) in enumerate(all_versions):
        producer = Producer(client, protocol).but(**versions).init()
        for commit in (True, False):
            producer.send(topic, f"{number}-{commit}")
            producer.send_offset(group, topic, number if commit else 99)
            producer.end(commit)
        scene.expect(f"the offset after {versions}", client.stable_offset(group, topic), number)
    expected = [f"{number}-True" for number in range(len(all_versions))]
    scene.expect("the values", client.settled(topic), expected)
    for version in range(4, client.at(client.any_node()).versions()["Fetch"].stop):
        scene.expect(f"the values by Fetch {version}", client.values(topic, version=version), expected)


@CASES()
def init_refuses_bad_requests(scene):
    client, new = scene.client, Producer(scene.client, 1)
    empty = client.ask(client.any_node, "InitProducerId", 4, TransactionalId="", TransactionTimeoutMs=1000)
    scene.expect("an empty id", empty["ErrorCode"], errors.INVALID_REQUEST)
    scene.expect("a producer id without an epoch", new.but(id=5).try_init()[0], errors.INVALID_REQUEST)
    scene.expect("an epoch without a producer id", new.but(epoch=5).try_init()[0], errors.INVALID_REQUEST)
    for timeout_ms in (0, -1, -2**31, TIMEOUT_MS_MAX + 1, 2**31 - 1):
        error = new.but(timeout_ms=timeout_ms).try_init()[0]
        scene.expect(f"a timeout of {timeout_ms} ms", error, errors.INVALID_TRANSACTION_TIMEOUT)
    scene.expect(
        "the id after these refusals", client.describe(new.name)["ErrorCode"], errors.TRANSACTIONAL_ID_NOT_FOUND
    )
    for timeout_ms in (1, TIMEOUT_MS_MAX):
        scene.expect(
            f"the first epoch with a timeout of {timeout_ms} ms", scene.producer(timeout_ms=timeout_ms).epoch, 0
        )
    scene.expect("the first epoch of a long id", scene.producer(name=fresh("ü" * 5000)).epoch, 0)


@CASES()
def init_raises_the_epoch_once(scene):
    producer = scene.producer(1)
    first = producer.but()
    producer.init()
    scene.expect("the identity after InitProducerId with the own epoch", producer.identity, (first.id, 1))
    scene.expect("the same request again", first.try_init(), (NONE, first.id, 1))
    producer.init()
    for subject, other in [("an older epoch", first), ("a later epoch", producer.but(epoch=9)),
                           ("another producer id", producer.but(id=producer.id + 64))]:
        scene.expect(subject, other.try_init()[0], PRODUCER_FENCED)
        scene.expect(f"{subject} in version 3", other.but(InitProducerId=3).try_init()[0], INVALID_PRODUCER_EPOCH)
    scene.expect("the identity of a successor", producer.successor().identity, (first.id, 3))
    scene.expect("the epoch that a successor has fenced", producer.try_init()[0], PRODUCER_FENCED)
    forgotten = producer.but(name=fresh("id")).init()
    scene.expect(
        "an unknown id with an old identity gets a new one", (forgotten.id == first.id, forgotten.epoch), (False, 0)
    )


@CASES(BOTH)
def the_coordinator_checks_the_identity(scene):
    topic, group, producer = scene.client.create(), fresh("group"), scene.producer().successor().successor()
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
        scene.expect(f"both additions, commit and abort with {subject}", found, [error] * 4)
    producer.commit()
    scene.expect("the values", scene.client.settled(topic), ["kept"])


@CASES(BOTH)
def participants_check_the_epoch(scene):
    client = scene.client
    topic, group, producer = client.create(2), fresh("group"), scene.producer().successor()
    producer.send(topic, "kept")
    producer.send_offset(group, topic, 1)
    # In Kafka, a refused batch of a later epoch makes the next batch fail.
    for epoch in (0, 2) if scene.is_ouzel else (0,):
        other = producer.but(epoch=epoch)
        found = [other.try_send(topic, "wrong", partition=partition, sequence=0) for partition in (0, 1)]
        scene.expect(f"epoch {epoch} in a known and in a new partition", found, [INVALID_PRODUCER_EPOCH] * 2)
        found = [other.try_offset(name, topic, 9) for name in (group, fresh("group"))]
        scene.expect(f"epoch {epoch} in a known and in a new group", found, [INVALID_PRODUCER_EPOCH] * 2)
    scene.expect("the ends after the refusals", [client.end_offset(topic, partition) for partition in (0, 1)], [1, 0])
    producer.send(topic, "kept too")
    producer.commit()
    scene.expect("the outcome", (client.settled(topic), client.stable_offset(group, topic)), (["kept", "kept too"], 1))


@CASES(BOTH)
def invented_producers_are_refused(scene):
    client = scene.client
    topic, group, producer = client.create(), fresh("group"), scene.producer()
    idempotent = client.must(client.any_node, "InitProducerId", 4, TransactionalId=None)["ProducerId"]
    # The lowest six bits of a transactional producer id name one of 50 coordinators.
    for invented in (idempotent, producer.id + (1 << 40), 1 << 52 | 63, 2**63 - 1):
        other = producer.but(id=invented)
        scene.expect(f"a batch of producer {invented} is refused", other.try_send(topic, "wrong") != NONE, True)
        scene.expect(f"an offset of producer {invented} is refused", other.try_offset(group, topic, 1) != NONE, True)
    scene.expect("the end and the offset", (client.end_offset(topic), client.committed(group, topic)), (0, (NONE, -1)))
    scene.expect("the state of the real producer", producer.state(), "Empty")


@CASES()
def one_unknown_partition_adds_none(scene):
    topic, producer = scene.client.create(2), scene.producer(1)
    skipped, unknown = errors.OPERATION_NOT_ATTEMPTED, errors.UNKNOWN_TOPIC_OR_PARTITION
    for place in [(topic, 2), (topic, -1), (fresh("absent"), 0)]:
        scene.expect(
            f"the errors with {place}", producer.try_add((topic, 0), place, (topic, 1)), [skipped, unknown, skipped]
        )
    scene.expect("the state", producer.state(), "Empty")
    scene.expect("a batch", producer.try_send(topic, "wrong"), errors.TRANSACTION_ABORTABLE)


@CASES()
def protocol_1_writes_only_to_added_participants(scene):
    client = scene.client
    topic, group, producer = client.create(2), fresh("group"), scene.producer(1)

    def expect_refusals(moment, partition):
        old = producer.but(Produce=10, TxnOffsetCommit=3)
        for one, error in [(producer, errors.TRANSACTION_ABORTABLE), (old, INVALID_TXN_STATE)]:
            # Kafka mixes up the two codes while clients of both kinds wait for the same coordinator.
            right = [error] if scene.is_ouzel else [errors.TRANSACTION_ABORTABLE, INVALID_TXN_STATE]
            scene.expect(f"a batch {moment}", one.try_send(topic, "wrong", partition=partition), *right)
            scene.expect(f"an offset {moment}", one.try_offset(group, topic, 9), *right)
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
    scene.expect(
        "the values", [client.settled(topic, partition) for partition in (0, 1)], [["first", "True"], ["other"]]
    )
    scene.expect("the end and the offset", (client.end_offset(topic), client.stable_offset(group, topic)), (5, 1))


@CASES(BOTH)
def malformed_batches_leave_no_trace(scene):
    client = scene.client
    topic, producer = client.create(), scene.producer()
    producer.send(topic, "first")
    version = producer.versions["Produce"]
    error = client.produce(topic, producer.batch(topic, ["wrong"]), version=version)[0]
    scene.expect(
        "a transactional batch without a transactional id", error, errors.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
    )
    error = client.produce(topic, producer.batch(topic, ["wrong"], attributes=0), version=version)[0]
    scene.expect("a plain batch of a producer with an open range", error, INVALID_TXN_STATE)
    scene.expect("a gap in the sequence", producer.try_send(topic, "wrong", sequence=5), errors.OUT_OF_ORDER_SEQUENCE)
    marker = (records.COMMIT_KEY.decode(), "\0" * 6)
    error = producer.try_send(topic, marker, attributes=wire.TRANSACTIONAL | wire.CONTROL)
    scene.expect("a marker from a client", error, errors.INVALID_RECORD)
    if scene.is_ouzel:
        error = client.produce(
            topic, records.build(["wrong"], attributes=wire.TRANSACTIONAL), 0, producer.name, version
        )[0]
        scene.expect("a transactional batch without a producer id is refused", error != NONE, True)
    scene.expect("the offset of the next batch", producer.send(topic, "second"), 1)
    producer.commit()
    scene.expect("the values", client.settled(topic), ["first", "second"])


@CASES()
def the_topic_of_the_coordinator_takes_no_records(scene):
    client = scene.client
    scene.producer()
    scene.expect("a batch", client.produce("__transaction_state", records.build([("a", "b")]))[0], errors.INVALID_TOPIC)
    response = client.must(client.any_node, "Metadata", 12, Topics=[{"Name": "__transaction_state"}])
    scene.expect("the topic is internal", schemas.values(response, "IsInternal"), [True])


@CASES(BOTH)
def sequences_follow_the_protocol(scene):
    topic, producer = scene.client.create(2), scene.producer()
    offset = producer.send(topic, "a", "b")
    scene.expect("a repeated batch", producer.try_batch(topic, ["a", "b"], sequence=0), (NONE, offset))
    producer.commit()
    if scene.protocol == 1:
        producer.add((topic, 0))
        # In Kafka, this refusal makes the next batch fail.
        if scene.is_ouzel:
            error = producer.try_send(topic, "wrong", sequence=0)
            scene.expect("sequence 0 after a marker", error, errors.OUT_OF_ORDER_SEQUENCE)
    else:
        found = [producer.try_send(topic, "wrong", partition=partition, sequence=2) for partition in (0, 1)]
        scene.expect(
            "a first sequence above 0, in a known and a new partition", found, [errors.OUT_OF_ORDER_SEQUENCE] * 2
        )
    producer.send(topic, "c")
    producer.commit()
    scene.expect("the values", [scene.client.settled(topic, partition) for partition in (0, 1)], [["a", "b", "c"], []])


@CASES(BOTH)
def end_may_be_repeated_but_not_reversed(scene):
    topic, producer = scene.client.create(), scene.producer()
    scene.expect("a commit without a transaction", producer.try_end(True), INVALID_TXN_STATE)
    if scene.protocol == 1:
        scene.expect("an abort without a transaction", producer.try_end(False), INVALID_TXN_STATE)
    for commit, state in [(True, "CompleteCommit"), (False, "CompleteAbort")]:
        producer.send(topic, str(commit))
        late = producer.but()
        producer.end(commit)
        scene.expect("the epoch", producer.epoch, late.epoch + (scene.protocol == 2))
        repetition = (NONE, *(producer.identity if scene.protocol == 2 else (None, None)))
        for moment in ("at once", "after the markers"):
            scene.expect(f"a repetition {moment}", late.end_response(commit), repetition)
            scene.expect(f"the opposite {moment}", late.try_end(not commit), INVALID_TXN_STATE)
            producer.wait_for(state)
    scene.expect("the values and the end", (scene.client.settled(topic), scene.client.end_offset(topic)), (["True"], 4))


@CASES()
def protocol_2_aborts_without_a_transaction(scene):
    topic, producer = scene.client.create(), scene.producer()
    late = producer.but()
    producer.abort()
    scene.expect("the epoch", producer.epoch, 1)
    scene.expect("a repetition", late.end_response(False), (NONE, *producer.identity))
    scene.expect("a batch that the abort has overtaken", late.try_send(topic, "late"), INVALID_PRODUCER_EPOCH)
    producer.send(topic, "kept")
    producer.commit()
    scene.expect("a commit after a commit", producer.try_end(True), INVALID_TXN_STATE)
    producer.abort()
    scene.expect("the epoch and the values", (producer.epoch, scene.client.settled(topic)), (3, ["kept"]))


@CASES(BOTH)
def a_timeout_aborts_and_the_producer_recovers(scene):
    client = scene.client
    topic, group = client.create(2), fresh("group")
    # The first request of a group may have to wait for its coordinator, which must not count towards the timeout.
    client.committed(group, topic)
    idle, producer = scene.producer(timeout_ms=3000), scene.producer(timeout_ms=3000)
    producer.send(topic, "lost")
    producer.send_offset(group, topic, 4)
    producer.wait_for("CompleteAbort")
    scene.expect("the outcome", (client.settled(topic), client.stable_offset(group, topic)), ([], -1))
    found = [producer.try_send(topic, "late", partition=partition) for partition in (0, 1)]
    scene.expect("batches after the timeout", found, [INVALID_PRODUCER_EPOCH] * 2)
    scene.expect("a commit", producer.try_end(True), PRODUCER_FENCED if scene.protocol == 1 else INVALID_TXN_STATE)
    late = producer.but(timeout_ms=60_000)
    producer = late.but()
    if scene.protocol == 1:
        producer.init()
        scene.expect("a repeated InitProducerId", late.try_init(), (NONE, *producer.identity))
    else:
        producer.abort()
        producer.init()
    scene.expect("the epoch has risen", producer.epoch > late.epoch, True)
    for one in (producer, idle):
        one.send(topic, one.name)
        one.commit()
    scene.expect("the values", client.settled(topic), [producer.name, idle.name])
