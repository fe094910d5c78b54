"""The applications that use a mirror's source while something happens to one of the clusters."""

import concurrent.futures
import contextlib
import itertools
import threading

from harness.connections import Kafka
from harness.mirror_sides import Side, eventually
from harness.queues import Queue
from harness.transactions.producer import Producer

PAUSE_S = 0.02


@contextlib.contextmanager
def producing(source, topic):
    """Keeps writing transactions to partition 0. Every third one is aborted, which leaves gaps in the mirror."""
    is_done = threading.Event()

    def produce():
        with contextlib.closing(Side(source.broker)) as client:
            producer = Producer(client, 2).init()
            for number in itertools.count():
                producer.send(topic, f"live {number}")
                producer.end(commit=number % 3 > 0)
                if is_done.wait(PAUSE_S):
                    return client.settle(topic)

    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        running = pool.submit(produce)
        try:
            yield
        finally:
            is_done.set()
        running.result()


def expect_progress(mirror, topic):
    """Waits until the mirror has everything that partition 0 of the source has now."""
    end = mirror.source.offset(topic)
    assert eventually(True, lambda: (mirror.target.ends(topic) or {0: -1})[0] >= end), mirror.status()


def worker(queue):
    """Returns a new share session for partition 0."""
    side, topic = queue.client, queue.topic
    # This request corrects the route.
    side.end_offset(topic)
    return queue.session(connection=Kafka(side.leader(topic)()))


def finish_jobs(queue, count):
    """Lets a worker finish the next jobs. Returns them."""
    session = worker(queue)
    jobs = session.settle(session.take(count))
    session.disconnect()
    return jobs


def expect_queue_start(mirror, queue, offset):
    """Waits until the source's queue has this start offset on the target."""

    def start():
        # The group does not exist until its first copy.
        with contextlib.suppress(AssertionError, ValueError):
            return Queue(mirror.target, queue.topic, queue.group).progress()[0]

    assert eventually(offset, start) == offset, mirror.status()


def remaining_jobs(side, queue):
    """Works off the source's queue on another side, where it has the default settings. Returns the jobs' values."""
    side.look_up(queue.topic)
    last = side.append(queue.topic, "last")
    moved = Queue(side, queue.topic, queue.group)
    member, session, jobs = moved.join(), worker(moved), []

    def has_last():
        if taken := session.poll():
            jobs.extend(session.settle(taken))
        return any(job.offset == last for job in jobs)

    assert eventually(True, has_last), jobs
    moved.expect_finished()
    member.leave()
    moved.close()
    return [job.value for job in sorted(jobs) if job.offset != last]
