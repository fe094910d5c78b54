"""The lock limit, back-off, delay, order by key, and dead letters."""
import time

import pytest

from harness import kafka, queues, schemas
from harness.queues import ATTEMPTS, BACKOFF_MS, BACKOFF_MS_MAX, CLOSING, DEAD_LETTERS, DELAY_MS, LOCKS, ORDER, REJECT, RELEASE, values
from harness.transactions import errors
from harness.transactions.client import fresh

from .marks import shares_the_broker

pytestmark = shares_the_broker

LONG_BACKOFF = {BACKOFF_MS: 600_000, BACKOFF_MS_MAX: 600_000}


@pytest.fixture
def dead_letters(client):
    return client.create(name=fresh("dlq.jobs"), config={queues.TAKES_DEAD_LETTERS: "true"})


def test_the_lock_limit_counts_unfinished_jobs_and_not_their_span(new_queue):
    queue = new_queue({LOCKS: 100, **LONG_BACKOFF})
    queue.add(*["job"] * 500)
    slow, session = queue.session(), queue.session()
    held = slow.take()
    for _ in range(3):
        session.settle(session.take(99))

    session.settle(session.take(99), RELEASE)
    assert session.poll() == [], "jobs in their back-off count"
    slow.settle(held)
    assert session.take() + session.poll() == [(397, 1, "job")]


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


def test_workers_that_close_after_one_job_lose_no_other_one(queue):
    queue.add(*["job"] * 10)
    for offset in range(10):
        session = queue.session()
        session.take(10 - offset)
        assert session.acknowledge((offset, offset, queues.ACCEPT), ShareSessionEpoch=CLOSING) == errors.NONE
        assert queue.progress() == (offset + 1, 9 - offset)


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
    assert [(one.key(), one.value()) for one in letters] == ([(b"k", b"rejected"), (None, b"exhausted")] if copies else [(None, None)] * 2)
    for letter, offset, count in zip(letters, "12", "12"):
        headers = {name: value.decode() for name, value in letter.headers()}
        expected = {"topic": queue.topic, "partition": "0", "offset": offset, "group": queue.group, "delivery.count": count}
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
    queue = new_queue({DEAD_LETTERS: dead_letters, queues.COPIES_RECORDS: "true"}, client.create(config={"compression.type": "zstd"}))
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
    assert [queue.try_configure({DEAD_LETTERS: name}) for name in (queue.topic, "__consumer_offsets")] == [errors.INVALID_CONFIG] * 2
