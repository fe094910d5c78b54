"""The outcome of a run, which the process of the run hands to the suite. Its times count from the start of the load."""

import bisect
import itertools
import statistics
from dataclasses import dataclass, field, replace

from harness.results import some
from programs.nemesis.history import PAUSE_S


@dataclass
class Outcome:
    # Name -> the fact that the check stands for.
    checks: dict
    violations: list
    seconds: float = 0
    acked: int = 0
    faults: list = field(default_factory=list)
    statuses: list = field(default_factory=list)
    # Name of a row of the timeline -> its pauses, each with a start, an end and a name.
    pauses: dict = field(default_factory=dict)
    # The numbers of shards at the start.
    shards: list = field(default_factory=list)
    # A table of measurements.
    figures: list = field(default_factory=list)
    # A table with the numbers of transactions of each client.
    transactions: list = field(default_factory=list)
    # The mean number of tasks that wanted each core of the host.
    host_load: float = 0
    # The `Trends` of a soak.
    trends: object = None

    @classmethod
    def of(cls, history, checks, began, ended, streams=(), acked=0):
        pauses = {
            "probes": [
                (first, last, name)
                for name, service in history.services.items()
                for first, last in service.stalls(history.faults, ended)
            ]
        }
        for stream, (kind, role) in itertools.product(streams, (("acked", "producer"), ("read", "consumer"))):
            times = [
                [began, *(event.at for event in events if began < event.at < ended), ended]
                for events in getattr(stream.ledger, kind)
            ]
            pauses[f"{stream.name}, {role}"] = [
                (*pair, f"partition {index}") for index, found in enumerate(times) for pair in itertools.pairwise(found)
            ]
        violations = [
            found._replace(at=found.at and found.at - began)
            for found in history.violations(ended)
            if found.check in checks
        ]
        return cls(
            checks,
            violations,
            ended - began,
            acked,
            [
                replace(
                    fault,
                    **{name: min(getattr(fault, name), ended) - began for name in ("began", "held", "ended", "healed")},
                )
                for fault in history.faults
            ],
            [call._replace(began=call.began - began, ended=call.ended - began) for call in history.statuses],
            {
                row: [(first - began, last - began, name) for first, last, name in found if last - first >= PAUSE_S]
                for row, found in pauses.items()
            },
            host_load=statistics.fmean(history.host_loads or [0]),
        )

    def fault_at(self, at):
        """Returns the last fault that has begun before a time, or None."""
        count = 0 if at is None else bisect.bisect(self.faults, at, key=lambda fault: fault.began)
        return self.faults[count - 1] if count else None

    def texts(self, check):
        """Returns the violations of a check, each with its time and its fault."""

        def text(found):
            fault = self.fault_at(found.at)
            return f"at {found.at:.0f} s, {fault.kind} of {fault.nodes}: {found.text}" if fault else found.text

        return [
            text(found)
            for found in sorted(self.violations, key=lambda found: found.at or self.seconds)
            if found.check == check
        ]

    def verdict(self, check):
        return some(self.texts(check))

    def longest_s(self, row, start=0, end=float("inf")):
        """Returns the longest pause of a row that overlaps a period, or 0."""
        return max(
            (last - first for first, last, _ in self.pauses.get(row, []) if last > start and first < end), default=0
        )
