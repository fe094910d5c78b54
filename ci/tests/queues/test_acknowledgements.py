"""Acknowledgements, locks and delivery counts. A bad acknowledgement gets Kafka's error, and changes nothing."""

import time

import pytest

from harness import schemas
from harness.queues import ACCEPT, ATTEMPTS, GAP, LOCK_MS, REJECT, RELEASE, RENEW, RENEWS, jobs_of, topic_rows
from harness.transactions import records
from harness.transactions.client import error_of, only
from harness.transactions.errors import INVALID_RECORD_STATE, INVALID_REQUEST, NONE

from .marks import shares_the_broker

pytestmark = shares_the_broker

LONG_MAX = 2**63 - 1
ONLY_RENEWS = {"IsRenewAck": True, "MaxWaitMs": 0, "MinBytes": 0, "MaxBytes": 0, "MaxRecords": 0}
# The session has the offsets 0 to 2, and has accepted 3. Another session has 4.
BAD = {
    "a finished record": ([(0, 0, ACCEPT), (3, 3, ACCEPT)], INVALID_RECORD_STATE),
    "a range that ends in a finished record": ([(0, 3, RELEASE)], INVALID_RECORD_STATE),
    "the record of another member": ([(0, 0, REJECT), (4, 4, ACCEPT)], INVALID_RECORD_STATE),
    "an offset that was never delivered": ([(0, 0, ACCEPT), (5, 5, ACCEPT)], INVALID_REQUEST),
    "the highest offset": ([(0, 0, ACCEPT), (5, LONG_MAX, ACCEPT)], INVALID_REQUEST),
    "ranges out of order": ([(2, 2, ACCEPT), (0, 0, ACCEPT)], INVALID_REQUEST),
    "overlapping ranges": ([(0, 2, ACCEPT), (1, 2, ACCEPT)], INVALID_REQUEST),
    "a reversed range": ([(1, 0, ACCEPT)], INVALID_REQUEST),
    "the widest range": ([(-LONG_MAX - 1, LONG_MAX, ACCEPT, ACCEPT)], INVALID_REQUEST),
    "an unknown type": ([(0, 1, ACCEPT, 5)], INVALID_REQUEST),
    "a negative type": ([(0, 0, -1)], INVALID_REQUEST),
    "no type": ([(0, 0)], INVALID_REQUEST),
    "too few types": ([(0, 2, ACCEPT, ACCEPT)], INVALID_REQUEST),
    "too many types": ([(0, 0, ACCEPT, ACCEPT)], INVALID_REQUEST),
    "a renewal without its flag": ([(0, 1, ACCEPT, RENEW)], INVALID_REQUEST),
}


@pytest.mark.parametrize("version", [1, 2])
def test_a_bad_acknowledgement_gets_its_error_and_changes_nothing(queue, version):
    session, other = queue.session(version=version), queue.session()
    queue.add(*"abcd")
    *held, last = session.take(4)
    session.settle([last])
    queue.add("e")
    foreign = other.take()

    for case, (acknowledgements, error) in BAD.items():
        assert session.acknowledge(*acknowledgements) == error, case
        response = session.fetch(*acknowledgements, MaxWaitMs=0)
        assert (only(response, "AcknowledgeErrorCode"), jobs_of(response)) == (error, []), case

    assert queue.progress() == (0, 4)
    session.settle(held)
    other.settle(foreign)
    assert queue.progress() == (5, 0)


def test_a_bad_acknowledgement_leaves_those_of_other_partitions_valid(client, new_queue):
    queue = new_queue(topic=client.create(12))
    neighbour = next(
        index for index in range(1, 12) if client.leader(queue.topic, index)() == client.leader(queue.topic)()
    )
    session = queue.session()
    for session.partition in (0, neighbour):
        client.produce(queue.topic, records.build("a"), session.partition)
        session.take()

    assert (
        session.acknowledge(Topics=topic_rows(queue.topic_id, {0: [(7, 7, ACCEPT)], neighbour: [(0, 0, ACCEPT)]}))
        == INVALID_REQUEST
    )
    assert [queue.progress(0), queue.progress(neighbour)] == [(0, 1), (1, 0)]


def test_only_a_released_record_returns_and_a_fetch_acknowledges_first(queue):
    queue.add(*"abcd")
    session = queue.session()
    assert session.take(4) == [(0, 1, "a"), (1, 1, "b"), (2, 1, "c"), (3, 1, "d")]

    response = session.fetch((0, 3, ACCEPT, RELEASE, REJECT, GAP), MaxWaitMs=30_000)
    assert (schemas.errors(response), jobs_of(response)) == ([], [(1, 2, "b")])
    assert queue.progress() == (1, 1)


def test_an_acknowledgement_below_the_start_offset_succeeds_without_an_effect(queue):
    queue.add("a")
    session = queue.session()
    session.settle(session.take())

    assert session.acknowledge((0, 0, RELEASE)) == NONE
    assert session.poll() == []


def test_a_lock_from_before_a_new_load_has_ended_and_is_no_invalid_request(queue):
    queue.add(*"abc")
    session = queue.session()
    session.take(3)

    assert queue.try_reset(0) == NONE
    assert queue.session().take() == [(0, 1, "a")]
    assert session.acknowledge((2, 2, ACCEPT)) == INVALID_RECORD_STATE


def test_an_expired_lock_frees_its_record_for_another_member(new_queue):
    queue = new_queue({LOCK_MS: 1000})
    queue.add("a")
    slow, began = queue.session(), time.monotonic()
    assert slow.delivery()["AcquisitionLockTimeoutMs"] == 1000

    assert queue.session().take() == [(0, 2, "a")]
    assert time.monotonic() - began > 0.99
    assert slow.acknowledge((0, 0, ACCEPT)) == INVALID_RECORD_STATE


@pytest.mark.timed
def test_a_renewed_lock_outlives_its_duration(new_queue):
    queue = new_queue({LOCK_MS: 2000})
    queue.add("renewed", "renewed by a fetch", "forgotten")
    session, other = queue.session(), queue.session()
    jobs = session.take(3)

    while not (freed := other.poll()):
        session.settle(jobs[:1], RENEW)
        assert error_of(session.fetch((1, 1, RENEW), **ONLY_RENEWS)) == NONE
    assert freed == [(2, 2, "forgotten")]
    session.settle(jobs[:2])


@pytest.mark.parametrize("field", ["MaxWaitMs", "MinBytes", "MaxBytes", "MaxRecords"])
def test_a_fetch_that_renews_must_ask_for_nothing(queue, field):
    queue.add("a")
    session = queue.session()
    session.take()
    assert error_of(session.fetch((0, 0, RENEW), **ONLY_RENEWS | {field: 1})) == INVALID_REQUEST


def test_a_group_can_forbid_renewals(new_queue):
    queue = new_queue({RENEWS: "false"})
    queue.add("a")
    session = queue.session()
    jobs = session.take()

    assert session.acknowledge((0, 0, RENEW), IsRenewAck=True) == INVALID_RECORD_STATE
    session.settle(jobs)


def test_a_poisonous_job_uses_up_its_attempts_and_takes_no_neighbour_along(new_queue):
    queue = new_queue({ATTEMPTS: 5})
    queue.add(*["sound"] * 7, "poison", *["sound"] * 8)
    session, accepted, counts = queue.session(), [], []

    while queue.progress() != (16, 0):
        jobs = jobs_of(session.delivery())
        if poisoned := [job.count for job in jobs if job.value == "poison"]:
            counts += poisoned
            session.settle(jobs, RELEASE)
        else:
            accepted += session.settle(jobs)
    assert (counts, len(accepted)) == ([1, 2, 3, 4, 5], 15)
