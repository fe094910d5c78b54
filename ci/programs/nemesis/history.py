"""The history of a run, and the rules that judge it. Pure. Times are seconds of the machine's monotonic clock."""

import bisect
import collections
import itertools
import math
from dataclasses import dataclass, field

# Longest time for which a partition or a group with a majority may serve nobody.
STALL_S_MAX = 6
# A gap from this length on is a pause. Its cause may begin up to this long after the last success.
PAUSE_S = 1
# Time after which the status must know of a fault.
NOTICED_WITHIN_S = 5

CHECKS = {
    "lost": "no acknowledged record is lost",
    "duplicated": "no record is stored twice",
    "reordered": "no record overtakes another",
    "misread": "consumers get exactly the log",
    "failed": "no client gives up",
    "groups": "the members of groups skip no record, and repeat only uncommitted ones",
    "watermarks": "no high watermark goes back",
    "commits": "no committed offset goes back",
    "deleted keys": "no deleted key returns",
    "replicas": "the replicas have the same records",
    "verify": "ouzel cluster verify passes",
    "files": "ouzel inspect --verify finds no damage in the end",
    "status": "the status does not say that all is well during a fault",
    "ended": "no node ends by itself",
    "progress": f"with a majority, no partition or group stalls for {STALL_S_MAX} s",
    "healing": "the cluster is whole after each fault, and its moves end, without help",
}
# The checks that a host without spare CPU can fail by itself. All others judge safety.
TIMED_CHECKS = (
    "failed",
    "status",
    "progress",
    "healing",
    "coverage",
    "catching up",
    "queues",
    "saturated",
    "elections",
    "lag",
    "traffic",
    "starved",
)

Violation = collections.namedtuple("Violation", "check text at", defaults=[None])
# A request to a node, with the number that it has read or written. `ended` is infinite if the outcome is unknown.
Call = collections.namedtuple("Call", "began ended node value")


@dataclass
class Fault:
    text: str
    nodes: list
    # The nodes that count for no majority. By default, these are all of `nodes`.
    away: list | None = None
    # The duration, if it is not the usual one.
    hold_s: float | None = None
    # Whether the status must show the fault.
    is_visible: bool = True
    # Whether a node lacks records afterwards.
    needs_copy: bool = False
    # Whether a firewall resets connections, so that a running node seems dead.
    has_resets: bool = False
    kind: str = ""
    # The fault is being made from `began` on, and holds from `held` to `ended`. At `healed` the cluster is whole again.
    began: float = 0
    held: float = 0
    ended: float = math.inf
    healed: float = math.inf
    # Whether partitions move during the fault. Any three nodes may then have a partition.
    has_moves: bool = False
    # Whether the cluster was not whole when the fault began. Any majority may then be missing.
    overlaps: bool = False

    @property
    def absent(self):
        return self.nodes if self.away is None else self.away

    def takes_majority(self, replicas):
        if self.overlaps or (self.has_moves and len(self.absent) > 1 and len(replicas) > 1):
            return True
        return 2 * len(set(replicas) & set(self.absent)) > len(replicas)


@dataclass
class Service:
    """A partition or a coordinator that the probes use from `began` to `ended`, and the times at which it has served."""

    replicas: list
    began: float
    ended: float = math.inf
    served: list = field(default_factory=list)
    # Pairs of a time and an error code. They only explain a stall.
    refusals: list = field(default_factory=list)

    def stalls(self, faults, end):
        """Yields the start and the end of each time without service, except while a fault has taken the majority."""
        excused = [(fault.began, fault.healed) for fault in faults if fault.takes_majority(self.replicas)]
        end = min(end, self.ended)
        times = sorted(
            [self.began, *(at for at in [*self.served, *itertools.chain(*excused)] if self.began < at < end), end]
        )
        for first, last in itertools.pairwise(times):
            if not any(start <= first and last <= stop for start, stop in excused):
                yield first, last


def lists():
    return field(default_factory=lambda: collections.defaultdict(list))


@dataclass
class History:
    faults: list = field(default_factory=list)
    # Name -> `Service`.
    services: dict = field(default_factory=dict)
    # (topic, partition) -> the calls that have shown a high watermark, and those that have appended a record. Their
    # value is the offset after the record.
    watermarks: dict = lists()
    appends: dict = lists()
    # Group -> the calls that have committed an offset, and those that have read it. No offset is committed twice.
    commits: dict = lists()
    committed: dict = lists()
    # The calls of `ouzel cluster status`. The value says whether all was well.
    statuses: list = field(default_factory=list)
    # Samples of the number of tasks that want each core of the host.
    host_loads: list = field(default_factory=list)
    # The violations that the run has noted itself.
    noted: list = field(default_factory=list)

    def note(self, check, text, at=None):
        self.noted.append(Violation(check, text, at))

    def violations(self, end):
        return [*self.noted, *self.stalls(end), *self.watermarks_back(), *self.commits_back(), *self.false_statuses()]

    def stalls(self, end):
        for name, service in self.services.items():
            for first, last in service.stalls(self.faults, end):
                if last - first > STALL_S_MAX:
                    errors = collections.Counter(error for at, error in service.refusals if first < at < last)
                    refusals = "".join(f", error {error} came {count} times" for error, count in errors.most_common())
                    yield Violation("progress", f"{name} stalled for {last - first:.1f} s{refusals}", first + PAUSE_S)

    def watermarks_back(self):
        for (topic, partition), calls in self.watermarks.items():
            appends = self.appends[topic, partition]
            highest = highest_before([*calls, *appends], lambda call: call.value)
            # A new record must begin at or after each earlier high watermark.
            for call in [*calls, *(call._replace(value=call.value - 1) for call in appends)]:
                if (earlier := highest(call.began)) and call.value < earlier.value:
                    yield Violation(
                        "watermarks",
                        f"{topic}/{partition} ends at {call.value} on node {call.node}, after "
                        f"{earlier.value} on node {earlier.node}",
                        call.began,
                    )
                    break

    def commits_back(self):
        """Yields the reads of an offset that was replaced before. A commit with an unknown outcome may apply at any
        time.
        """
        for group, reads in self.committed.items():
            ends = {-1: -math.inf} | {commit.value: commit.ended for commit in self.commits[group]}
            latest = highest_before(self.commits[group], lambda commit: commit.began)
            for read in reads:
                if (commit := latest(read.began)) and ends.get(read.value, -math.inf) < commit.began:
                    yield Violation(
                        "commits",
                        f"group {group} has the offset {read.value} on node {read.node}, after node {commit.node} "
                        f"has acknowledged {commit.value}",
                        read.began,
                    )
                    break

    def false_statuses(self):
        for fault in self.faults:
            calls = [
                call
                for call in self.statuses
                if call.value and fault.held + NOTICED_WITHIN_S <= call.began and call.ended <= fault.ended
            ]
            if fault.is_visible and calls:
                yield Violation(
                    "status",
                    f"the nodes {sorted({call.node for call in calls})} say that all is well, up to "
                    f"{calls[-1].began - fault.held:.0f} s after the fault began",
                    calls[0].began,
                )


def highest_before(calls, rank):
    """Returns a function of a time. It returns the call of the highest rank that has ended before that time, or None."""
    ordered = sorted(calls, key=lambda call: call.ended)
    highest = [None, *itertools.accumulate(ordered, lambda first, second: max(first, second, key=rank))]
    return lambda at: highest[bisect.bisect_left(ordered, at, key=lambda call: call.ended)]
