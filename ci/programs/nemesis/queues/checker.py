"""The ledger of a share group, and the rules that judge it. Pure.

A response may be late. So a delivery counts as later than an event only if its request was sent after that event.
"""

import collections
import math
from dataclasses import dataclass, field

from harness.queues import ACCEPT, REJECT
from programs.nemesis.history import Violation

CHECKS = {
    "lost jobs": "each job of a queue is accepted or has a dead letter, and each dead letter is of a rejected or exhausted job",
    "unstarted jobs": "no job dies before a worker has started it",
    "finished jobs": "no job is delivered after its confirmed acceptance or rejection",
    "key order": "no key goes backwards, and no job overtakes an unfinished one of its key",
    "queues": "each queue goes on after each fault, and is empty in the end",
}

Job = collections.namedtuple("Job", "partition offset key value")


@dataclass
class Delivery:
    job: Job
    worker: str
    # The times of the request and of its response.
    requested: float
    received: float
    # The type of the acknowledgement; None if the worker has sent none, or had lost its lock.
    verdict: int | None = None
    sent: float = math.inf
    confirmed: float = math.inf
    # False while the job waits behind the other jobs of its worker.
    is_started: bool = True


@dataclass
class Ledger:
    group: str
    is_ordered: bool
    deliveries: list = field(default_factory=list)
    # The state after healing: the jobs of the topic, and the partition and the offset in each dead letter.
    log: list = field(default_factory=list)
    dead: set = field(default_factory=set)
    # The periods in which a deposed leader may still have its lease (rule G22).
    deceptions: list = field(default_factory=list)
    # Those of `dead` that have had all their deliveries.
    exhausted: set = field(default_factory=set)
    # If the queue did not drain in time, the offset in each partition from which jobs may still be waiting.
    stuck_at: dict = field(default_factory=dict)

    def violations(self):
        found = [
            *self.lost_jobs(),
            *self.unstarted_jobs(),
            *self.repeated_jobs(),
            *(self.wrong_order() if self.is_ordered else ()),
        ]
        return [one._replace(text=f"queue {self.group}: {one.text}") for one in found]

    def lost_jobs(self):
        accepted, rejected = self.first("sent", ACCEPT), self.first("sent", REJECT)
        for job in self.log:
            is_dead = (job.partition, job.offset) in self.dead
            if not is_dead and job not in accepted:
                if job.offset < self.stuck_at.get(job.partition, math.inf):
                    yield Violation("lost jobs", f"{job} has neither an acceptance nor a dead letter")
                else:
                    yield Violation("queues", f"{job} is unfinished, and the queue has not moved past it")
            if is_dead and job not in rejected and (job.partition, job.offset) not in self.exhausted:
                yield Violation("lost jobs", f"{job} has a dead letter, and nobody has rejected it")
        for job in {one.job for one in self.deliveries} - {*self.log}:
            yield Violation("lost jobs", f"{job} was delivered, and the log lacks it")

    def unstarted_jobs(self):
        started = {one.job for one in self.deliveries if one.is_started}
        for job in self.log:
            if (job.partition, job.offset) in self.dead and job not in started:
                yield Violation("unstarted jobs", f"{job} has a dead letter, and no worker has started it")

    def repeated_jobs(self):
        finished = self.first("confirmed", ACCEPT, REJECT)
        for one in self.reliable_deliveries():
            if (late_s := one.requested - finished.get(one.job, math.inf)) > 0:
                yield Violation(
                    "finished jobs", f"{one.worker} gets {one.job} again, {late_s:.3f} s after its end", one.requested
                )

    def wrong_order(self):
        ended, earlier = self.first("sent", ACCEPT, REJECT), {}
        deliveries = collections.defaultdict(list)
        for one in self.reliable_deliveries():
            deliveries[one.job].append(one)

        for job in sorted(self.log):
            before, earlier[job.partition, job.key] = earlier.get((job.partition, job.key)), job
            received = min((one.received for one in deliveries[job]), default=math.inf)
            if before and received < ended.get(before, math.inf):
                yield Violation("key order", f"{job} overtakes {before}", received)
            elif any(one.requested > received for one in deliveries[before]):
                yield Violation("key order", f"{before} returns after {job}", received)

    def restore_faults(self, backup, log, delivered):
        """Yields texts. A cluster from a backup has the jobs of `log`, and was empty after the `delivered` ones."""
        ended, finished = self.first("sent", ACCEPT, REJECT), self.first("confirmed", ACCEPT, REJECT)
        if skipped := [job for job in log if job not in delivered and ended.get(job, math.inf) > backup.ended]:
            yield f"queue {self.group} skips {len(skipped)} unfinished jobs, such as {min(skipped)}"
        if repeated := [job for job in delivered if finished.get(job, math.inf) < backup.began]:
            yield f"queue {self.group} repeats {len(repeated)} finished jobs, such as {min(repeated)}"

    def first(self, event, *verdicts):
        """Returns job -> the earliest time at which one of these verdicts was `sent` or `confirmed`."""
        times = {}
        for one in self.deliveries:
            if one.verdict in verdicts:
                times[one.job] = min(getattr(one, event), times.get(one.job, math.inf))
        return times

    def reliable_deliveries(self):
        return [
            one
            for one in self.deliveries
            if not any(start < one.received and one.requested < end for start, end in self.deceptions)
        ]
