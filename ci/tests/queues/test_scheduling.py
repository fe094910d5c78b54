"""Which worker gets which job in a queue with several partitions, and what a failing job does to the others."""

import time

import pytest

from harness.queues import (
    ATTEMPTS,
    BACKOFF_MS,
    BACKOFF_MS_MAX,
    COPIES_RECORDS,
    DEAD_LETTERS,
    LOCK_MS,
    RELEASE,
    WHOLE_BATCHES,
    values,
)
from harness.results import until
from harness.transactions import errors, records

from .marks import on_one_node_and_on_three, own_broker
from .prefetching import PrefetchingWorker, lag_of, spread
from .workers import CONFLUENT, JAVA, WITHIN_S, Workers

PARTITION_COUNT, LIMIT, JOB_S = 6, 5, 0.5
# With these settings, a job that is charged one attempt never returns during a test.
NO_RETRIES = {BACKOFF_MS: 3_600_000, BACKOFF_MS_MAX: 3_600_000}

both_libraries = pytest.mark.parametrize("library", [CONFLUENT, JAVA])


@pytest.fixture
def queue(client, new_queue, dead_letters):
    settings = {ATTEMPTS: LIMIT, DEAD_LETTERS: dead_letters, COPIES_RECORDS: "true", "share.heartbeat.interval.ms": 500}
    return new_queue(settings, client.create(PARTITION_COUNT))


def while_unfinished(queue):
    """Yields for as long as the queue has unfinished jobs."""
    end = time.monotonic() + WITHIN_S / 2
    while lag := lag_of(queue):
        assert time.monotonic() < end, f"{lag} jobs remain"
        yield


def gather(worker, count):
    """Fetches until the worker holds this many jobs. Returns them."""
    jobs = []
    assert until(count, lambda: jobs.extend(worker.fetch()) or len(jobs), every_s=0) == count
    return jobs


@pytest.mark.parametrize("failure", ["crashes", "closes", pytest.param("hangs", marks=pytest.mark.slow)])
@on_one_node_and_on_three
def test_a_poisonous_job_gets_exactly_its_attempts_and_kills_no_job_that_waits_behind_it(
    client, queue, dead_letters, failure
):
    if failure == "hangs":
        queue.configure({LOCK_MS: 3000})
    queue.add("poison")
    healthy = spread(queue, PARTITION_COUNT, 2)
    worker, counts, done = PrefetchingWorker(queue), [], []

    # This is the worst case: the worker takes whatever it can get, and always starts with the poison.
    for _ in while_unfinished(queue):
        jobs = worker.hoard()
        if "poison" not in values(jobs):
            done += [job.value for job in jobs if worker.acknowledge(job) == errors.NONE]
            continue

        counts += [job.count for job in jobs if job.value == "poison"]
        if failure == "hangs":
            time.sleep(3.1)
            continue
        if failure == "closes":
            worker.close()
        worker.crash()
        worker = PrefetchingWorker(queue)

    assert client.values(dead_letters) == ["poison"]
    assert (counts, sorted(done)) == ([*range(1, LIMIT + 1)], healthy)


@on_one_node_and_on_three
def test_workers_that_close_after_one_job_use_up_no_attempts(queue):
    queue.configure(NO_RETRIES)
    jobs, done = spread(queue, PARTITION_COUNT, 3), []
    for _ in while_unfinished(queue):
        worker = PrefetchingWorker(queue)
        held = []
        assert until(True, lambda: held.extend(worker.hoard()) or bool(held), every_s=0)
        assert worker.acknowledge(held[0]) == errors.NONE
        done.append(held[0].value)
        worker.close()
    assert sorted(done) == jobs


@pytest.mark.slow
@own_broker(count=3)
def test_a_fetch_that_is_left_over_from_the_last_poll_of_a_worker_costs_no_attempt(queue):
    queue.configure(NO_RETRIES)
    queue.add("returned")
    for _ in range(3):
        worker = PrefetchingWorker(queue)
        gather(worker, 1)
        worker.close()

    # The last poll fetches from two nodes. One has a job, while the other waits for the worker to become idle.
    worker = PrefetchingWorker(queue)
    first, second, *_ = worker.sessions
    queue.client.produce(queue.topic, records.build(["last"]), second.partition)
    worker.post(second, MaxWaitMs=30_000)
    [last] = worker.receive(second)
    worker.post(first, MaxWaitMs=3000)
    time.sleep(JOB_S)
    assert worker.acknowledge(last) == errors.NONE
    worker.receive(first)
    worker.close()

    assert gather(PrefetchingWorker(queue), 1) == [(0, 0, 4, "returned")]


@pytest.mark.slow
@own_broker(count=3)
def test_a_node_that_turns_a_claimed_worker_away_does_not_keep_it_waiting(queue):
    queue.add("returned")
    for _ in range(3):
        worker = PrefetchingWorker(queue)
        gather(worker, 1)
        worker.close()

    worker = PrefetchingWorker(queue)
    _, second, *_ = worker.sessions
    gather(worker, 1)
    # This wait outlasts the time limit of the connection.
    worker.post(second, MaxWaitMs=600_000)
    assert worker.receive(second) == []


@pytest.mark.slow
@own_broker(count=3)
def test_a_long_line_of_isolated_jobs_does_not_hold_up_the_other_nodes(queue):
    isolated = spread(queue, 1, 200, "isolated")
    for _ in range(3):
        worker = PrefetchingWorker(queue)
        gather(worker, len(isolated))
        worker.close()

    worker = PrefetchingWorker(queue)
    _, *others = worker.sessions
    assert worker.acknowledge(*gather(worker, 1)) == errors.NONE
    for session in others:
        queue.client.produce(queue.topic, records.build(["healthy"]), session.partition)

    done = []
    while done.count("healthy") < len(others):
        jobs = worker.fetch(MaxWaitMs=50)
        assert len(jobs) == 1 or not set(values(jobs)) & set(isolated)
        done += [job.value for job in jobs if worker.acknowledge(job) == errors.NONE]
        assert len(done) < len(isolated) / 2


@on_one_node_and_on_three
def test_a_response_with_a_suspect_has_no_job_of_another_partition(queue):
    queue.add("suspect")
    worker = PrefetchingWorker(queue)
    for _ in range(3):
        assert worker.acknowledge(*gather(worker, 1), RELEASE) == errors.NONE
    waiting = {"suspect", *spread(queue, PARTITION_COUNT, 2)}

    for _ in while_unfinished(queue):
        for session in worker.sessions:
            worker.post(session)
            jobs = worker.receive(session)
            assert "suspect" not in values(jobs) or len(jobs) == 1
            waiting -= {job.value for job in jobs if worker.acknowledge(job) == errors.NONE}
    assert not waiting


@on_one_node_and_on_three
def test_an_idle_worker_takes_the_jobs_in_the_partitions_of_a_busy_one(queue):
    busy, idle = PrefetchingWorker(queue), PrefetchingWorker(queue)
    queue.add("long")
    gather(busy, 1)

    jobs = spread(queue, PARTITION_COUNT, 5)
    assert sorted(values(gather(idle, len(jobs)))) == jobs


@on_one_node_and_on_three
def test_the_record_count_of_a_fetch_is_exact_across_partitions(queue):
    worker = PrefetchingWorker(queue)
    assert worker.fetch(MaxWaitMs=1000) == []
    spread(queue, PARTITION_COUNT, 40)

    for count in (1, 7, 25):
        for session in worker.sessions:
            worker.post(session, MaxRecords=count, MaxWaitMs=30_000, ShareAcquireMode=WHOLE_BATCHES)
            assert len(worker.receive(session)) == count


@on_one_node_and_on_three
def test_each_partition_takes_its_turn_as_the_first_row(queue):
    worker = PrefetchingWorker(queue)
    assert worker.fetch(MaxWaitMs=1000) == []
    firsts = {session: [] for session in worker.sessions}

    for _ in range(PARTITION_COUNT):
        spread(queue, PARTITION_COUNT, 1)
        for session in worker.sessions:
            worker.post(session, MaxWaitMs=30_000)
            firsts[session].append(worker.receive(session)[0].partition)
    for session, partitions in worker.sessions.items():
        assert sorted(firsts[session][: len(partitions)]) == partitions


@pytest.mark.slow
@both_libraries
@pytest.mark.parametrize("poison", ["hang", "crash", "raise"])
@on_one_node_and_on_three
def test_a_stock_worker_starts_every_job_before_it_dies(testbed, client, queue, dead_letters, library, poison):
    if poison == "hang":
        queue.configure({LOCK_MS: 2000})
    queue.add(poison)
    healthy = spread(queue, PARTITION_COUNT, 3)
    workers = Workers(testbed, queue)
    program = workers.start_serial(library, 10)

    for _ in while_unfinished(queue):
        if not program.runs():
            assert program.process.returncode == 0, program.log
            program.start()
        time.sleep(0.1)

    started = workers.deliveries()
    assert client.values(dead_letters) == [poison]
    assert set(values(started)) == {poison, *healthy}
    assert max(one.count for one in started if one.value == poison) == LIMIT


@pytest.mark.slow
@both_libraries
@on_one_node_and_on_three
def test_stock_workers_that_close_after_one_job_run_each_job_once(testbed, client, queue, dead_letters, library):
    jobs = spread(queue, PARTITION_COUNT, 5, "last")
    workers = Workers(testbed, queue)
    workers.start_serial(library, 10)

    workers.wait_for(0, lambda: lag_of(queue))
    assert client.values(dead_letters) == []
    assert sorted(values(workers.deliveries())) == jobs


@pytest.mark.slow
@both_libraries
@on_one_node_and_on_three
def test_a_busy_stock_worker_holds_at_most_one_poll_from_each_node(testbed, client, queue, library):
    queue.add("block")
    jobs = spread(queue, PARTITION_COUNT, 10)
    workers = Workers(testbed, queue)
    for _ in range(2):
        workers.start_serial(library, 1)

    workers.wait_for(True, lambda: "block" in values(workers.deliveries()) and lag_of(queue) <= len(client.addresses))
    started = values(workers.deliveries())
    assert len(started) == len(set(started)) > len(jobs) - len(client.addresses)
