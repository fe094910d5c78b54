"""The lock limit, back-off, delay, order by key, and dead letters."""

import pathlib
import time

import pytest

from harness import kafka, queues, schemas
from harness.queues import (
    ATTEMPTS,
    BACKOFF_MS,
    BACKOFF_MS_MAX,
    CLOSING,
    DEAD_LETTERS,
    DELAY_MS,
    LOCKS,
    ORDER,
    REJECT,
    RELEASE,
    jobs_of,
    values,
)
from harness.transactions import errors
from harness.transactions.client import eventually

from .marks import own_broker, shares_the_broker

pytestmark = shares_the_broker

LONG_BACKOFF = {BACKOFF_MS: 600_000, BACKOFF_MS_MAX: 600_000}


def test_the_lock_limit_counts_held_jobs_and_neither_their_span_nor_retries(new_queue):
    queue = new_queue({LOCKS: 100, **LONG_BACKOFF})
    queue.add(*["job"] * 700)
    slow, session = queue.session(), queue.session()
    held = slow.take()
    for kind in (queues.ACCEPT, queues.ACCEPT, RELEASE, RELEASE, RELEASE):
        session.settle(session.take(99), kind)

    assert [job.offset for job in session.take(99)] == [*range(496, 595)]
    assert session.poll() == [], "the workers hold 100 jobs"
    slow.settle(held)
    assert session.take() + session.poll() == [(595, 1, "job")]


def test_the_wait_after_a_release_doubles(new_queue):
    queue = new_queue({BACKOFF_MS: 100, BACKOFF_MS_MAX: 60_000})
    queue.add("a")
    session = queue.session()
    jobs = session.take()

    for count, wait_s in [(2, 0.1), (3, 0.2), (4, 0.4)]:
        released = time.monotonic()
        session.settle(jobs, RELEASE)
        jobs = session.poll(MaxWaitMs=30_000)
        assert jobs == [(0, count, "a")]
        assert time.monotonic() - released > 0.98 * wait_s


def test_the_orderly_close_of_a_session_causes_no_wait(new_queue):
    queue = new_queue(LONG_BACKOFF)
    queue.add("released", "held")
    session = queue.session()
    session.take(2)

    assert session.acknowledge((0, 0, RELEASE)) == session.acknowledge(ShareSessionEpoch=CLOSING) == errors.NONE
    assert values(queue.session().take()) == ["held"]


def test_workers_that_close_after_one_job_lose_no_other_one(new_queue):
    queue = new_queue(LONG_BACKOFF)
    queue.add(*["job"] * 30)
    for offset in range(30):
        session = queue.session()
        jobs = jobs_of(session.delivery())
        # After three returns, each job is delivered alone (rule S15).
        assert [job.offset for job in jobs] == [*range(offset, 30 if offset < 3 else offset + 1)]
        assert session.acknowledge((offset, offset, queues.ACCEPT), ShareSessionEpoch=CLOSING) == errors.NONE
        assert queue.progress() == (offset + 1, 29 - offset)


def test_a_delayed_job_arrives_once_it_is_old_enough(new_queue):
    queue = new_queue({DELAY_MS: 500})
    session, produced = queue.session(), time.monotonic()
    queue.add("a")

    assert values(session.poll(MaxWaitMs=30_000)) == ["a"]
    assert time.monotonic() - produced > 0.49


def test_a_job_waits_only_for_the_earlier_jobs_of_its_key(new_queue):
    queue = new_queue({ORDER: "key"})
    queue.add(("a", "a1"), ("a", "a2"), ("b", "b1"), "free", "free")
    queue.add(("b", "b2"), ("a", "a3"))
    slow, session = queue.session(), queue.session()
    first = slow.take()

    assert values(session.settle(session.take(3) + session.poll())) == ["b1", "free", "free"]
    assert values(session.take() + session.poll()) == ["b2"]

    slow.settle(first, RELEASE)
    for expected in ("a1", "a2", "a3"):
        assert values(session.settle(session.take() + session.poll(), REJECT)) == [expected]


def test_a_hot_key_does_not_stop_the_other_keys(new_queue):
    queue = new_queue({ORDER: "key", LOCKS: 100})
    for first in range(0, 5000, 500):
        queue.add(*(("hot", str(number)) for number in range(first, first + 500)))
    queue.add(("cold", "cold"))
    slow, session = queue.session(), queue.session()
    held = slow.take()

    assert values(session.settle(session.take() + session.poll())) == ["cold"]
    slow.settle(held)
    assert values(session.take() + session.poll()) == ["1"]


@own_broker()
def test_the_log_warns_of_dropped_jobs_only_without_a_topic_for_dead_letters(broker, new_queue, dead_letters):
    kept, dropped = new_queue({DEAD_LETTERS: dead_letters}), new_queue()
    for queue in (kept, dropped):
        queue.add(*"abc")
        session = queue.session()
        assert session.take(3) and session.acknowledge((0, 2, REJECT, queues.ACCEPT, REJECT)) == errors.NONE
        queue.expect_finished()

    def warnings():
        return [line for line in pathlib.Path(broker.log).read_text().splitlines() if "dropped jobs" in line]

    assert eventually(1, lambda: len(warnings())) == 1
    assert all(word in warnings()[0] for word in ("WARN", dropped.group, dropped.topic, "count=2", DEAD_LETTERS)), (
        warnings()
    )


@pytest.mark.parametrize("copies", [False, True])
def test_rejected_and_exhausted_jobs_become_dead_letters(broker, new_queue, dead_letters, copies):
    queue = new_queue({DEAD_LETTERS: dead_letters, ATTEMPTS: 2, queues.COPIES_RECORDS: str(copies).lower()})
    queue.add("accepted", ("k", "rejected"), "exhausted")
    session = queue.session()
    for kind in (queues.ACCEPT, REJECT, RELEASE, RELEASE):
        session.settle(session.take(), kind)
    session.disconnect()
    queue.expect_finished()

    letters = kafka.Client(broker.bootstrap).messages(dead_letters)[0]
    assert [(one.key(), one.value()) for one in letters] == (
        [(b"k", b"rejected"), (None, b"exhausted")] if copies else [(None, None)] * 2
    )
    for letter, offset, count in zip(letters, "12", "12"):
        headers = {name: value.decode() for name, value in letter.headers()}
        expected = {
            "topic": queue.topic,
            "partition": "0",
            "offset": offset,
            "group": queue.group,
            "delivery.count": count,
        }
        assert headers.pop("__dlq.errors.message")
        assert headers == {f"__dlq.errors.{name}": value for name, value in expected.items()}


def test_a_dead_letter_leaves_out_a_record_that_is_too_large(client, new_queue, dead_letters):
    client.configure(dead_letters, "max.message.bytes", 2000)
    queue = new_queue({DEAD_LETTERS: dead_letters, queues.COPIES_RECORDS: "true"})
    queue.add("x" * 3000, "small")
    session = queue.session()
    session.settle(session.take(2), REJECT)

    queue.expect_finished()
    assert client.values(dead_letters) == [None, "small"]


def test_the_letter_of_a_compressed_job_is_compressed(broker, client, new_queue, dead_letters):
    queue = new_queue(
        {DEAD_LETTERS: dead_letters, queues.COPIES_RECORDS: "true"}, client.create(config={"compression.type": "zstd"})
    )
    queue.add("x" * 900_000)
    session = queue.session()
    assert any(any(schemas.values(session.fetch(MaxWaitMs=3000), "AcquiredRecords")) for _ in range(10))
    assert session.acknowledge((0, 0, REJECT)) == errors.NONE
    queue.expect_finished()

    topics = [{"Topic": dead_letters, "Partitions": [{"PartitionMaxBytes": 1 << 20}]}]
    [stored] = schemas.values(client.must(client.leader(dead_letters, 0), "Fetch", 11, Topics=topics), "Records")
    assert 0 < len(stored) < 10_000
    assert [one.value() for one in kafka.Client(broker.bootstrap).messages(dead_letters)[0]] == [b"x" * 900_000]


def test_a_dead_letter_waits_for_a_topic_that_takes_it(client, new_queue, dead_letters):
    queue = new_queue({DEAD_LETTERS: dead_letters, queues.COPIES_RECORDS: "true"})
    client.delete(dead_letters)
    queue.add("rejected", "next")
    session = queue.session()
    session.settle(session.take(), REJECT)

    client.create(name=dead_letters)
    assert values(session.settle(session.take() + session.poll())) == ["next"]
    assert (queue.progress(), client.values(dead_letters)) == ((0, 1), [])

    client.configure(dead_letters, queues.TAKES_DEAD_LETTERS, "true")
    queue.expect_finished()
    assert client.values(dead_letters) == ["rejected"]


def test_dead_letters_cannot_go_to_any_topic(queue):
    assert [queue.try_configure({DEAD_LETTERS: name}) for name in (queue.topic, "__consumer_offsets")] == [
        errors.INVALID_CONFIG
    ] * 2
