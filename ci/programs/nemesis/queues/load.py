"""The threads that add jobs and work on them. Each node has a producer, and a worker of each group."""

import concurrent.futures
import contextlib
import functools
import itertools
import math
import os
import random
import threading
import time

from harness import kafka, schemas, wire
from harness.hosts import transactors
from harness.queues import ACCEPT, ATTEMPTS, REJECT, RELEASE, settings_fields
from harness.results import until
from harness.transactions import records
from harness.transactions.errors import INVALID_RECORD_STATE
from programs.nemesis import load, probes
from programs.nemesis.queues.checker import Delivery, Job, Ledger
from programs.nemesis.queues.workers import LibrdkafkaWorker, WireWorker

TOPIC, DEAD_LETTERS = "queue", "dlq.queue"
TOPICS = {TOPIC: load.COMMON, DEAD_LETTERS: {**load.COMMON, "errors.deadletterqueue.group.enable": "true"}}
# With these settings no job uses up its attempts, so only a rejection explains a dead letter.
SETTINGS = {
    "share.record.lock.duration.ms": "3000",
    "share.delivery.count.limit": "100",
    "errors.deadletterqueue.topic.name": DEAD_LETTERS,
}
ORDERED, POISONED = "by-key", "poisoned"
POISONED_ATTEMPTS = 4
GROUPS = {
    "any-order": SETTINGS,
    POISONED: {**SETTINGS, ATTEMPTS: str(POISONED_ATTEMPTS)},
    ORDERED: {
        **SETTINGS,
        "ouzel.share.order": "key",
        "ouzel.share.retry.backoff.ms": "100",
        "ouzel.share.retry.backoff.max.ms": "800",
    },
}
KEYS, BATCH_JOBS = 16, 3
VERDICTS = [ACCEPT] * 17 + [RELEASE] * 2 + [REJECT]
# The share of the deliveries after which the worker dies, and the longest time for which it works.
DEATH_SHARE, WORK_S_MAX = 0.02, 0.2
# The share of the deliveries after which the worker restarts in an orderly way, having run only the first job.
RESTART_SHARE = 0.03
# In the poisoned group, one job in so many always crashes its worker, and one always outlasts its lock.
CRASH_EVERY, HANG_EVERY, HANG_S = 70, 250, 3.5
# Those jobs turn their neighbours into suspects, which arrive one at a time (rule S9), so the workers fall behind.
# Stretches of this many offsets therefore alternate with and without them, or the backlog would grow for as long as a
# soak lasts.
STRETCH_OFFSETS = 1_000
TURN_S = 0.6
# Time after the first resets of a firewall in which a deposed leader may have its lease (rule G22).
DECEIVED_S = 1
WITHIN_S, LOOK_S = 90, 0.5
# A backlog that has outlasted WITHIN_S must shrink in each period of this length.
STALL_S = 15


class Queues:
    def __init__(self, run):
        self.run, self.cluster, self.history = run, run.cluster, run.history
        self.chance, self.numbers = random.Random(f"{run.seed} queues"), itertools.count()
        self.ledgers = [Ledger(group, group == ORDERED) for group in GROUPS]
        # The acknowledged jobs, and (group, partition) -> the time of its last confirmed acknowledgement.
        self.added, self.served = set(), {}
        # Node -> the thread of its producer.
        self.producers = {}
        self.draining, self.ending = threading.Event(), threading.Event()

    def create(self):
        """Creates the topics and the groups. The groups then exist before `--aged` fills their table."""
        with wire.Client(self.cluster.bootstrap) as client:
            for topic, settings in TOPICS.items():
                client.create_topics([topic], load.PARTITIONS, self.run.with_tiering(topic, settings).items(), 3)
            self.cluster.wait_until_whole()
            self.topic_id = topic_id_at(client)
            for group, settings in GROUPS.items():
                client.change("IncrementalAlterConfigs", 1, **settings_fields(group, settings))

        for group in GROUPS:
            if not until(
                True,
                lambda: bool(
                    ask_coordinator(
                        self.cluster, "AlterShareGroupOffsets", **beginning_of(group, TOPIC, load.PARTITIONS)
                    )
                ),
            ):
                raise RuntimeError(f"no coordinator creates the share group {group}")

    @contextlib.contextmanager
    def under_load(self):
        """Adds jobs and works on them during the block. Afterwards the workers finish all jobs."""
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            supervisor = pool.submit(self.supervise)
            try:
                yield
                self.draining.set()
                if reason := self.wait_until_drained():
                    self.history.note("queues", f"no progress for {STALL_S} s, long after the last job: {reason}")
            finally:
                self.draining.set()
                self.ending.set()
            supervisor.result()

    def wait_until_drained(self):
        """Returns what is still unfinished once the queues have stopped shrinking, or None if they are empty.

        Faults can turn hundreds of jobs into suspects, which arrive one at a time, so no fixed time is always enough.
        """
        reason = until(None, self.unfinished, WITHIN_S, LOOK_S)
        previous_lag = math.inf
        while reason and (lag := total_lag(self.cluster)) < previous_lag:
            previous_lag = lag
            reason = until(None, self.unfinished, STALL_S, LOOK_S)
        return reason

    def expect_progress(self):
        """Waits for a confirmed acknowledgement in each share partition. A later restart would hide one that is stuck."""
        began, places = time.monotonic(), list(itertools.product(GROUPS, range(load.PARTITIONS)))
        for group, index in until(
            [], lambda: [place for place in places if self.served.get(place, 0) < began], WITHIN_S
        ):
            self.history.note("queues", f"queue {group} confirms nothing in partition {index} for {WITHIN_S} s", began)

    def judge(self):
        log = jobs_of(self.run.reader)
        letters = [dict(one.headers()) for found in self.run.reader.messages(DEAD_LETTERS).values() for one in found]
        if missing := self.added - {*log}:
            self.history.note("lost", f"{TOPIC} lacks {len(missing)} records, such as {min(missing)}")

        for ledger in self.ledgers:
            ledger.log = log
            ledger.stuck_at = {
                index: start for index, (start, lag) in enumerate(progress(self.cluster, ledger.group)) if lag > 0
            }
            own = [one for one in letters if one["__dlq.errors.group"].decode() == ledger.group]
            ledger.dead = set(map(place_of, own))
            if ledger.group == POISONED:
                ledger.exhausted = {
                    place_of(one) for one in own if int(one["__dlq.errors.delivery.count"]) >= POISONED_ATTEMPTS
                }
            ledger.deceptions = [
                (fault.began, fault.held + DECEIVED_S) for fault in self.history.faults if fault.has_resets
            ]
            self.history.noted += ledger.violations()

            by_librdkafka = sum(
                one.worker == LibrdkafkaWorker.name and one.confirmed < time.monotonic() for one in ledger.deliveries
            )
            unstarted_count = sum(not one.is_started for one in ledger.deliveries)
            print(
                f"queue {ledger.group}: {len(log)} jobs, {len(ledger.deliveries)} deliveries ({unstarted_count} not started), "
                f"{len(ledger.dead)} dead letters ({len(ledger.exhausted)} exhausted); librdkafka has {by_librdkafka} confirmations"
            )
            if not by_librdkafka or not ledger.dead or len(ledger.deliveries) <= len(log):
                self.history.note(
                    "queues", f"queue {ledger.group} lacks a confirmation to librdkafka, a dead letter or a retry"
                )

    def restore_faults(self, cluster, backup):
        """Adds jobs to a restored cluster, and empties its queues. Yields the texts of violations."""
        [node] = cluster.nodes
        with wire.Client(node.bootstrap) as client:
            topic_id = topic_id_at(client)
            if len(self.add_jobs(client)) < BATCH_JOBS * load.PARTITIONS:
                yield f"{TOPIC} takes no new jobs"
        log = jobs_of(kafka.Client(cluster.bootstrap))

        # The ledger cannot tell when a job of the poisoned group ran out of attempts, and so whether a backup has it.
        for ledger in (ledger for ledger in self.ledgers if ledger.group != POISONED):
            delivered = set()
            with WireWorker(node, ledger.group, topic_id) as worker:

                def accept_some():
                    requested, jobs = worker.take()
                    delivered.update(jobs)
                    worker.acknowledge(
                        [Delivery(job, worker.name, requested, time.monotonic(), ACCEPT) for job in jobs]
                    )
                    return backlog(cluster, ledger.group)

                if reason := until(None, accept_some, WITHIN_S, 0):
                    yield reason
            yield from ledger.restore_faults(backup, log, delivered)

    def supervise(self):
        """Starts the threads, also those of the nodes that join. Returns after their end."""
        command = [*transactors.librdkafka(self.run.installed), self.cluster.bootstrap, "work"]
        threads = [
            self.start(
                self.ending,
                functools.partial(self.work, ledger),
                LibrdkafkaWorker,
                [*command, ledger.group, TOPIC],
                os.path.join(self.run.directory, f"worker-{ledger.group}.log"),
            )
            for ledger in self.ledgers
        ]
        while not self.draining.wait(LOOK_S):
            for node in self.cluster.others(*self.producers):
                self.producers[node] = self.start(
                    self.draining, self.produce, wire.Client, node.bootstrap, probes.RESPONSE_S_MAX
                )
                threads += [
                    self.start(
                        self.ending, functools.partial(self.work, ledger), WireWorker, node, ledger.group, self.topic_id
                    )
                    for ledger in self.ledgers
                ]
        for thread in threads:
            thread.join()

    def start(self, ending, turn, kind, *arguments):
        """Starts a thread that calls `turn` with a client. After an OSError, the thread makes a new client."""

        def repeat():
            try:
                while not ending.wait(TURN_S):
                    with contextlib.suppress(OSError), kind(*arguments) as client:
                        while not ending.wait(self.chance.uniform(0, 2 * TURN_S)):
                            turn(client)
            except Exception as error:
                self.history.note("failed", f"a client of the queues: {error!r}", time.monotonic())

        thread = threading.Thread(target=repeat, daemon=True)
        thread.start()
        return thread

    def produce(self, client):
        self.added.update(self.add_jobs(client))

    def add_jobs(self, client):
        """Offers a batch to each partition. Returns the acknowledged jobs."""
        pairs = [(f"k{self.chance.randrange(KEYS)}", str(next(self.numbers))) for _ in range(BATCH_JOBS)]
        results = client.produce_to_each(TOPIC, range(load.PARTITIONS), records.build(pairs))
        return [
            Job(index, offset, *pair)
            for index, error, first in results
            if not error
            for offset, pair in enumerate(pairs, first)
        ]

    def work(self, ledger, worker):
        """Takes jobs and acknowledges them, until a fetch has none."""
        while not self.ending.is_set():
            requested, jobs = worker.take()
            if not (
                deliveries := [
                    Delivery(job, worker.name, requested, time.monotonic(), is_started=False) for job in jobs
                ]
            ):
                return
            ledger.deliveries.extend(deliveries)

            restarts = self.chance.random() < RESTART_SHARE
            chosen = deliveries[:1] if restarts else deliveries
            self.run_jobs(ledger, chosen)
            self.acknowledge(ledger, worker, chosen)
            if restarts:
                worker.leave()
                raise ConnectionAbortedError

    def run_jobs(self, ledger, deliveries):
        """Starts one job after another. Raises OSError if the worker dies, which leaves the later ones unstarted."""
        deliveries[0].is_started = True
        self.draining.wait(self.chance.uniform(0, WORK_S_MAX))
        if self.chance.random() < DEATH_SHARE:
            raise ConnectionAbortedError

        for one in deliveries:
            one.is_started = True
            if ledger.group != POISONED or self.draining.is_set() or one.job.offset // STRETCH_OFFSETS % 2:
                continue
            number = one.job.offset * load.PARTITIONS + one.job.partition + 1
            if number % HANG_EVERY == 0:
                # A supervisor kills the worker after its locks have expired.
                self.draining.wait(HANG_S)
            if number % HANG_EVERY == 0 or number % CRASH_EVERY == 0:
                raise ConnectionAbortedError

    def acknowledge(self, ledger, worker, deliveries):
        for one in deliveries:
            one.verdict, one.sent = self.chance.choice(VERDICTS), time.monotonic()
        errors = worker.acknowledge(deliveries)
        for one in deliveries:
            if errors.get(one.job.partition) == 0:
                one.confirmed = self.served[ledger.group, one.job.partition] = time.monotonic()
            elif errors.get(one.job.partition) == INVALID_RECORD_STATE:
                one.verdict = None

    def unfinished(self):
        if any(thread.is_alive() for thread in list(self.producers.values())):
            return "a producer still waits"
        return next(filter(None, (backlog(self.cluster, group) for group in GROUPS)), None)


def beginning_of(group, topic, partitions):
    """Returns the AlterShareGroupOffsets that lets a group begin at offset 0 of the first partitions."""
    return {
        "GroupId": group,
        "Topics": [{"TopicName": topic, "Partitions": [{"PartitionIndex": index} for index in range(partitions)]}],
    }


def progress(cluster, group):
    """Returns the start offset and the lag of a group in each partition."""
    topics = [{"TopicName": TOPIC, "Partitions": range(load.PARTITIONS)}]
    response = ask_coordinator(cluster, "DescribeShareGroupOffsets", 1, Groups=[{"GroupId": group, "Topics": topics}])
    return list(zip(schemas.values(response, "StartOffset"), schemas.values(response, "Lag")))


def total_lag(cluster):
    return sum(lag for group in GROUPS for _, lag in progress(cluster, group))


def backlog(cluster, group):
    """Returns a description of a group's unfinished jobs, or None if it has none."""
    found = progress(cluster, group)
    return (
        None
        if [lag for _, lag in found] == [0] * load.PARTITIONS
        else f"queue {group} has the start offsets and lags {found}"
    )


def ask_coordinator(cluster, api, version=0, **fields):
    """Sends a request to node after node. Returns the first response without an error, or None."""
    for node in cluster.nodes:
        with contextlib.suppress(OSError), wire.Client(node.bootstrap, probes.RESPONSE_S_MAX) as client:
            if not schemas.errors(response := client.request(api, version, **fields)):
                return response
    return None


def topic_id_at(client, topic=TOPIC):
    return client.request("Metadata", 12, Topics=[{"Name": topic}])["Topics"][0]["TopicId"]


def place_of(headers):
    """Returns the partition and the offset of the job that a dead letter is about."""
    return int(headers["__dlq.errors.partition"]), int(headers["__dlq.errors.offset"])


def jobs_of(reader):
    return [
        Job(index, one.offset(), one.key().decode(), one.value().decode())
        for index, found in reader.messages(TOPIC).items()
        for one in found
    ]
