"""Queues of topics with transactions, compaction and retention, and of a topic that is made anew."""

import pytest

from harness.queues import ACCEPT, ISOLATION, ORDER, RELEASE, values
from harness.transactions import errors
from harness.transactions.client import EARLIEST, error_of, eventually
from harness.transactions.compaction import COMPACTED, compact
from harness.transactions.producer import Producer

from .marks import shares_the_broker

pytestmark = shares_the_broker

both_orders = pytest.mark.parametrize("order", [{}, {ORDER: "key"}], ids=["unordered", "by-key"])


def finish_all(queue):
    """Accepts jobs until the queue has no lag. Returns their values."""

    def lag():
        jobs.extend(session.settle(session.poll()))
        return queue.progress()[1]

    session, jobs = queue.session(), []
    assert eventually(0, lag) == 0
    return values(sorted(jobs))


@both_orders
def test_the_isolation_level_decides_about_open_and_aborted_jobs(client, new_queue, order):
    strict = new_queue({ISOLATION: "read_committed", **order})
    topic = strict.topic
    lax = new_queue(order, topic)
    first, second = Producer(client, 2).init(), Producer(client, 1).init()
    first.send(topic, ("k", "aborted"))
    second.send(topic, ("k", "committed"))
    strict.add("plain")

    assert finish_all(lax) == ["aborted", "committed", "plain"]
    assert strict.session().poll() == []

    first.abort()
    first.send(topic, "after the abort")
    first.commit()
    second.commit()
    client.settle(topic)
    assert finish_all(strict) == ["committed", "plain", "after the abort"]
    assert finish_all(lax) == ["after the abort"]


@both_orders
def test_offsets_that_compaction_removes_finish_without_a_delivery(client, new_queue, order):
    queue = new_queue(order, client.create(config=COMPACTED))
    queue.add(("a", "removed while locked"))
    session = queue.session()
    held = session.take()
    queue.add(("b", "removed"), ("c", "c"), ("b", "removed"), ("d", "d"), ("b", "removed"))
    queue.add(("a", "a"), ("b", "b"))

    compact(client, queue.topic)
    session.settle(held, RELEASE)
    assert [value for value in finish_all(queue) if value != "next"] == [*"cdab"]


@both_orders
def test_jobs_below_the_log_start_are_not_delivered(client, new_queue, order):
    queue = new_queue(order)
    queue.add(("a", "locked"), ("b", "released"), ("a", "waiting"), ("b", "kept"))
    session = queue.session()
    locked, released = session.take(2)
    session.settle([released], RELEASE)

    client.delete_records(queue.topic, 3)
    session.settle([locked])
    assert finish_all(queue) == ["kept"]


def test_a_queue_goes_on_after_retention_has_deleted_all_its_jobs(client, queue):
    client.append(queue.topic, *"abc", timestamp=1)
    client.configure(queue.topic, "segment.ms", 100)
    assert eventually(3, lambda: client.offset(queue.topic, timestamp=EARLIEST)) == 3

    queue.add("d")
    assert finish_all(queue) == ["d"]


def test_a_topic_that_is_made_anew_has_none_of_the_old_state(client, queue):
    queue.add("accepted", "locked")
    member, older = queue.join(), queue.session()
    older.settle(older.take(2)[:1])

    client.delete(queue.topic)
    client.create(name=queue.topic)
    queue.add(*"ab")
    assert older.acknowledge((1, 1, ACCEPT)) == error_of(older.fetch()) == errors.UNKNOWN_TOPIC_ID
    assert eventually([0], member.partitions) == [0]
    assert queue.session().take(2) == [(0, 1, "a"), (1, 1, "b")]
