"""The samples of a soak, and the rule that judges them. Pure.

Caches and tables fill in the first quarter of a run. A figure *grows* if its median rises twice in the other three.
"""

import collections
import statistics
from dataclasses import dataclass

from programs.nemesis.history import Violation

CHECKS = {"leaks": "memory, descriptors, threads and disk use level off on the nodes that never restart"}
MEMORY, ANONYMOUS = "resident memory, MiB", "anonymous memory without the caches, MiB"
HEAP = "live heap without the caches, MiB"
DESCRIPTORS, OTHER_DESCRIPTORS = "descriptors", "descriptors without open segments"
THREADS, DISK, FILES = "threads", "disk use, MiB", "files"
CPU, HOST_LOAD = "CPU, % of a core", "load average of the host, for each core"
LATENCIES = {api: f"p99 of {api}, ms" for api in ("Produce", "OffsetCommit", "ShareAcknowledge")}
# The growth from the second quarter to the fourth that counts as a leak. Moves of partitions cause smaller ones.
# Anonymous memory is there for leaks outside Rust's heap. It includes the allocator's free memory, so it gets more
# room.
LEAKS = {HEAP: 16, ANONYMOUS: 64, OTHER_DESCRIPTORS: 40, THREADS: 4, DISK: 64, FILES: 200}
# The report shows any other figure if it grows by this share.
SHOWN_SHARE = 0.1
QUARTERS = 4

Sample = collections.namedtuple("Sample", "at node pid values")


@dataclass
class Trends:
    samples: list
    # The ids of the nodes that never restart.
    veterans: list

    def violations(self):
        for node in self.veterans:
            if not self.medians(node, HEAP):
                yield Violation("leaks", f"node {node} has fewer than {QUARTERS} samples; give the run more --minutes")
            if len({sample.pid for sample in self.samples if sample.node == node}) > 1:
                yield Violation("leaks", f"node {node} has restarted, which may hide a leak")
            for name, limit in LEAKS.items():
                if (growth := self.growth(node, name)) > limit:
                    yield Violation("leaks", f"node {node}, {name}: grows by {growth:.0f} in half of the run")

    def names(self):
        """Returns the figures of the report: the usual ones, and all that grow."""
        usual = [MEMORY, DESCRIPTORS, *LEAKS, CPU, *LATENCIES.values(), HOST_LOAD]
        others = sorted({name for sample in self.samples for name in sample.values} - {*usual})
        return usual + [name for name in others if any(self.is_shown(node, name) for node in self.veterans)]

    def table(self):
        return [
            ["median", "node", *(f"quarter {number + 1}" for number in range(QUARTERS)), "grows"],
            *(
                [name, str(node), *(f"{value:,.1f}" for value in medians), ("yes" if self.is_shown(node, name) else "")]
                for name in self.names()
                for node in self.veterans
                if (medians := self.medians(node, name))
            ),
        ]

    def is_shown(self, node, name):
        growth = self.growth(node, name)
        return growth > 0 and growth > SHOWN_SHARE * self.medians(node, name)[1]

    def growth(self, node, name):
        _, second, third, fourth = self.medians(node, name) or [0] * QUARTERS
        return fourth - second if second < third < fourth else 0

    def medians(self, node, name):
        """Returns the median of each quarter of the samples, or nothing if there are too few."""
        values = [sample.values[name] for sample in self.samples if sample.node == node and name in sample.values]
        quarters = [
            values[len(values) * number // QUARTERS : len(values) * (number + 1) // QUARTERS]
            for number in range(QUARTERS)
        ]
        return list(map(statistics.median, quarters)) if all(quarters) else []


def verdicts():
    """Yields the name of a check of the scenario `planted`, its fact, and the reason why it fails or an empty text."""
    for case, mib_at, is_leak in (
        ("a cache fills", lambda at: min(at, 15) * 10, False),
        ("a MiB is lost each minute", lambda at: at, True),
    ):
        found = list(Trends([Sample(60 * at, 1, 1, {HEAP: mib_at(at)}) for at in range(60)], [1]).violations())
        yield (
            f"leaks: {case}",
            "caught" if is_leak else "passes",
            "" if bool(found) == is_leak else f"the check has found {found}",
        )
