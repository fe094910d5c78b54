"""The share consumers of confluent-kafka and of Kafka's Java client."""

import pytest

from harness.queues import ATTEMPTS, BACKOFF_MS, LOCK_MS, ORDER
from harness.transactions import launch

from . import placement
from .marks import own_broker, shares_the_broker
from .workers import CONFLUENT, JAVA, Workers

pytestmark = shares_the_broker

JOB_COUNT, BURST_COUNT, KEY_COUNT = 100_000, 25_000, 20


def numbered(numbers):
    return ({"value": str(number)} for number in numbers)


@pytest.mark.parametrize("library", [CONFLUENT, pytest.param(JAVA, marks=pytest.mark.slow)])
def test_workers_get_retries_in_the_order_of_each_key(testbed, new_queue, library):
    queue = new_queue({ORDER: "key", BACKOFF_MS: 50})
    workers = Workers(testbed, queue)
    workers.start(library, 3)
    jobs = [
        {"key": str(offset % KEY_COUNT), "value": str(offset) + ("!" if offset % 7 == 0 else "")}
        for offset in range(250)
    ]
    for index, codec in enumerate(["none", "gzip", "snappy", "lz4", "zstd"]):
        workers.produce(jobs[50 * index :][:50], codec)
    workers.wait_for((len(jobs), 0), queue.progress)

    by_key = lambda deliveries: sorted(deliveries, key=lambda delivery: delivery[0] % KEY_COUNT)
    expected = [
        (offset, count, job["value"])
        for offset, job in enumerate(jobs)
        for count in range(1, 2 + job["value"].count("!"))
    ]
    assert by_key(one[1:] for one in workers.deliveries()) == by_key(expected)


@pytest.mark.slow
def test_twenty_workers_get_each_job_once_while_one_job_stays_locked(testbed, queue):
    queue.add("slow")
    slow = queue.session()
    held = slow.take()
    workers = Workers(testbed, queue)
    for library in (JAVA, CONFLUENT):
        workers.start(library, 10)

    offsets = range(1, JOB_COUNT + 1)
    for first in range(0, JOB_COUNT, BURST_COUNT):
        workers.produce(numbered(offsets[first:][:BURST_COUNT]))
    workers.wait_for((0, 1), queue.progress)
    slow.settle(held)
    queue.expect_finished()

    deliveries = workers.deliveries()
    assert sorted(one[1:] for one in deliveries) == [(offset, 1, str(offset)) for offset in offsets]
    assert len({one.worker for one in deliveries}) == 20


@pytest.mark.slow
@own_broker(count=4)
def test_no_job_is_lost_when_workers_leaders_and_coordinators_fail(testbed, broker, new_queue):
    def restart(node):
        placement.kill(broker, node)
        launch.start(broker)

    def restart_workers():
        for program in workers.programs:
            program.kill()
            program.start()

    queue = new_queue({ATTEMPTS: 100, LOCK_MS: 10_000})
    leader, coordinator = placement.separate(broker, queue)
    workers = Workers(testbed, queue)
    for library in (JAVA, CONFLUENT):
        workers.start(library, 10)

    faults = [
        restart_workers,
        lambda: restart(leader),
        lambda: restart(coordinator),
        lambda: broker.order("drain", leader.id),
    ]
    step = JOB_COUNT // len(faults)
    for first, fault in zip(range(0, JOB_COUNT, step), faults):
        workers.occupy(numbered(range(first, first + step)))
        fault()
        workers.wait_for((first + step, 0), queue.progress)

    deliveries = workers.deliveries()
    assert {(one.offset, one.value) for one in deliveries} == {(offset, str(offset)) for offset in range(JOB_COUNT)}
    assert len(deliveries) > JOB_COUNT or any(one.count > 1 for one in deliveries), "no fault has hit a locked job"
