"""Share sessions, and the records that a fetch acquires."""

import pytest

from harness import schemas
from harness.queues import (
    ACCEPT,
    CLOSING,
    OPENING,
    RELEASE,
    WHOLE_BATCHES,
    Queue,
    Session,
    jobs_of,
    records_of,
    topic_rows,
    values,
)
from harness.transactions import errors, records
from harness.transactions.client import error_of

from .marks import shares_the_broker

pytestmark = shares_the_broker

# A fetch with this wait outlasts the time limit of its connection.
ENDLESS_MS = 600_000


def test_a_request_needs_its_session_and_the_next_epoch(queue):
    def outcomes(**fields):
        return {error_of(session.fetch(**fields)), session.acknowledge(**fields)}

    session = Session(queue)
    assert outcomes(ShareSessionEpoch=1) == outcomes(ShareSessionEpoch=CLOSING) == {errors.SHARE_SESSION_NOT_FOUND}
    assert session.acknowledge() == errors.INVALID_SHARE_SESSION_EPOCH
    assert error_of(session.fetch((0, 0, ACCEPT))) == errors.INVALID_REQUEST

    assert outcomes() == {errors.NONE}
    assert outcomes(ShareSessionEpoch=1) == outcomes(ShareSessionEpoch=3) == {errors.INVALID_SHARE_SESSION_EPOCH}
    assert outcomes(MemberId="stranger") == outcomes(GroupId="other") == {errors.SHARE_SESSION_NOT_FOUND}
    assert outcomes(MemberId=None) == outcomes(GroupId=None) == {errors.INVALID_REQUEST}
    assert outcomes() == {errors.NONE}

    assert session.acknowledge(ShareSessionEpoch=CLOSING) == errors.NONE
    assert outcomes() == {errors.SHARE_SESSION_NOT_FOUND}


def test_an_unknown_partition_gets_its_own_error(queue):
    for topic_id, index, error in [
        (b"unknown-topic-id", 0, errors.UNKNOWN_TOPIC_ID),
        (queue.topic_id, 1, errors.UNKNOWN_TOPIC_OR_PARTITION),
        (queue.topic_id, -1, errors.UNKNOWN_TOPIC_OR_PARTITION),
    ]:
        session = queue.session()
        assert schemas.values(session.fetch(Topics=topic_rows(topic_id, {index: []})), "ErrorCode") == [
            errors.NONE,
            error,
        ]
        assert session.acknowledge(Topics=topic_rows(topic_id, {index: [(0, 0, ACCEPT)]})) == error


def test_the_error_of_another_partition_does_not_hold_back_an_isolated_job(queue):
    queue.add("a")
    for _ in range(3):
        session = queue.session()
        session.take()
        session.disconnect()

    response = queue.session().delivery(Topics=topic_rows(queue.topic_id, {0: [], 1: []}))
    assert (jobs_of(response), error_of(response)) == ([(0, 4, "a")], errors.UNKNOWN_TOPIC_OR_PARTITION)


@pytest.mark.parametrize("api", ["ShareFetch", "ShareAcknowledge"])
def test_the_last_request_of_a_session_acknowledges_and_frees_the_rest(queue, api):
    queue.add(*"abc")
    session = queue.session()
    session.take(2)

    session.post(api, (0, 0, ACCEPT), ShareSessionEpoch=CLOSING)
    assert error_of(session.receive(api)) == errors.NONE
    assert sorted(queue.session().take(2)) == [(1, 2, "b"), (2, 1, "c")]


@pytest.mark.parametrize("is_waiting", [False, True])
def test_a_closed_connection_frees_its_records(queue, is_waiting):
    queue.add("a")
    session = queue.session()
    session.take()
    if is_waiting:
        session.post("ShareFetch", MaxWaitMs=ENDLESS_MS)

    session.disconnect()
    assert queue.session().take() == [(0, 2, "a")]


def test_a_replaced_session_leaves_no_record_locked(queue):
    queue.add("a")
    session = queue.session()
    session.take()

    assert error_of(session.fetch(ShareSessionEpoch=OPENING, Topics=[])) == errors.NONE
    session.disconnect()
    assert queue.session().take() == [(0, 2, "a")]


def test_a_session_keeps_a_partition_until_it_is_forgotten(queue):
    session = queue.session()
    assert session.poll() == []
    queue.add("a")
    assert values(jobs_of(session.delivery(Topics=[]))) == ["a"]

    queue.add("b")
    assert session.poll(Topics=[], ForgottenTopicsData=[{"TopicId": queue.topic_id, "Partitions": [0]}]) == []
    assert session.poll(Topics=[]) == []

    session.disconnect()
    assert sorted(queue.session().take(2)) == [(0, 2, "a"), (1, 1, "b")]


def test_a_full_partition_does_not_starve_the_others_of_a_session(client, new_queue):
    queue = new_queue(topic=client.create(12))
    led = [index for index in range(12) if client.leader(queue.topic, index)() == client.leader(queue.topic)()]
    for index in led:
        client.produce(queue.topic, records.build([str(index)] * 500), index)

    session, topics, served = queue.session(), topic_rows(queue.topic_id, dict.fromkeys(led, [])), []
    while len(set(served)) < len(led):
        [job] = jobs_of(session.delivery(Topics=topics, MaxRecords=1))
        served.append(job.value)
    assert len(served) < 500


def test_waiting_fetches_wake_for_new_and_for_released_records(queue):
    def jobs_after(event, sessions):
        for session in sessions:
            session.post("ShareFetch", MaxWaitMs=ENDLESS_MS, MaxRecords=1)
        event()
        return sorted(job for session in sessions for job in jobs_of(session.receive("ShareFetch")))

    holder, *waiters = (queue.session() for _ in range(4))
    queue.add(*"abc")
    held = holder.take(3)

    assert values(jobs_after(lambda: queue.add(*"def"), waiters)) == [*"def"]
    assert values(jobs_after(lambda: holder.settle(held, RELEASE), waiters)) == [*"abc"]


def test_a_fetch_gets_no_more_records_than_it_asks_for_in_any_mode(queue):
    for _ in range(3):
        queue.add(*"abcdefgh")
    session = queue.session()
    assert values(jobs_of(session.delivery(MaxRecords=3, ShareAcquireMode=WHOLE_BATCHES))) == [*"abc"]
    assert values(jobs_of(queue.session(version=1).delivery(MaxRecords=5))) == [*"defgh"]
    assert len(jobs_of(session.delivery(MaxBytes=1))) == 8, "the first batch may exceed the limit of bytes"

    response = session.delivery(MaxRecords=3)
    assert values(jobs_of(response)) == [*"abc"]
    assert len(records_of(response)) == 3, "the batch is thinned"


@pytest.mark.parametrize("limit", ["MaxBytes", "MaxRecords"])
def test_a_fetch_with_a_limit_of_zero_only_acknowledges(queue, limit):
    queue.add(*"ab")
    session = queue.session()
    session.take()

    assert jobs_of(session.fetch((0, 0, ACCEPT), MaxWaitMs=ENDLESS_MS, **{limit: 0})) == []
    assert queue.progress() == (1, 1)
    assert queue.session().take() == [(1, 1, "b")]


def test_a_batch_of_the_native_dialect_arrives_in_that_of_kafka(broker, queue):
    broker.run("produce", queue.topic, lines="a\nb\nc\nd\n")
    session = queue.session()
    assert values(session.take(1) + session.take(3)) == [*"abcd"]


def test_jobs_that_the_conversion_leaves_for_a_later_response_keep_their_attempt(broker, queue):
    # In Kafka's dialect, such a record stays uncompressed. A response has room for one.
    for _ in range(3):
        broker.run("produce", queue.topic, "--compression", "zstd", lines="0" * (1 << 20))
    session = queue.session()
    for offset in range(3):
        assert [job[:2] for job in jobs_of(session.delivery())] == [(offset, 1)]


def test_a_session_gets_records_only_once_its_group_has_a_start(testbed, client):
    queue = Queue(client, client.create())
    testbed.callback(queue.close)
    queue.add("a")
    session = queue.session()
    assert session.poll() == []

    queue.start()
    assert session.take() == [(0, 1, "a")]
