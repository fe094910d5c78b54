"""The samples of a soak, and the rule that judges them. Pure.

Caches and tables fill in the first quarter of a run. A figure *grows* if its median rises twice in the other three.
"""

import collections
import itertools
import statistics
from dataclasses import dataclass

from programs.nemesis.history import Violation

CHECKS = {"leaks": "memory, descriptors, threads and disk use level off in the processes that never restart"}
# The nodes that never restart, and the name that the copier's samples have instead of a node's id.
VETERAN_IDS, COPIER = (1, 2), "copier"
# The gauges of the memory that a node fills on purpose, up to its budget.
CACHES = ("ouzel_cache_bytes", "ouzel_cache_overhead_bytes", "ouzel_bucket_memory_bytes")
REGISTRY = "ouzel_registry_bytes"
MEMORY, ANONYMOUS = "resident memory, MiB", "anonymous memory without the caches, MiB"
HEAP = "live heap without the caches, MiB"
DESCRIPTORS, OTHER_DESCRIPTORS = "descriptors", "descriptors without open segments"
THREADS, DISK, FILES = "threads", "disk use, MiB", "files"
CHILDREN, CHILD_MEMORY = "child processes", "anonymous memory of child processes, MiB"
CHILD_DESCRIPTORS, COPIER_MEMORY = "descriptors of child processes", "anonymous memory of the copier, MiB"
CONNECTIONS, UNSENT = "connections", "unsent bytes in sockets"
# These figures count from the start, so they rise for as long as a node serves that traffic.
HTTP_WRITES, HTTP_REJECTIONS, REGISTRY_REQUESTS, IMPORTS, STALLED_MIB = SERVED = (
    "served: produce requests over HTTP",
    "served: rejected requests over HTTP",
    "served: requests to the registry",
    "served: imports of the copier",
    "served: MiB for stalling consumers",
)
CPU, HOST_LOAD = "CPU, % of a core", "load average of the host, for each core"
LATENCIES = {api: f"p99 of {api}, ms" for api in ("Produce", "OffsetCommit", "ShareAcknowledge")}
# The growth from the second quarter to the fourth that counts as a leak. Moves of partitions cause smaller ones.
# Anonymous memory is there for leaks outside Rust's heap. It includes the allocator's free memory, so it gets more
# room.
LEAKS = {HEAP: 16, ANONYMOUS: 64, OTHER_DESCRIPTORS: 40, THREADS: 4, DISK: 64, FILES: 200}
LEAKS |= {CHILDREN: 2, CHILD_MEMORY: 16, CHILD_DESCRIPTORS: 40, COPIER_MEMORY: 16}
# The report shows any other figure if it grows by this share.
SHOWN_SHARE = 0.1
QUARTERS = 4

Sample = collections.namedtuple("Sample", "at node pid values")


@dataclass
class Trends:
    samples: list
    # The ids of the nodes that never restart, and the copier.
    veterans: list

    def violations(self):
        for node in self.veterans:
            process, pids = name_of(node), [sample.pid for sample in self.samples if sample.node == node]
            if len(pids) < QUARTERS:
                yield Violation("leaks", f"{process} has fewer than {QUARTERS} samples")
            if len(set(pids)) > 1:
                yield Violation("leaks", f"{process} has restarted, which may hide a leak")
            for name, limit in LEAKS.items():
                if (growth := self.growth(node, name)) > limit:
                    yield Violation("leaks", f"{process}, {name}: grows by {growth:.0f} in half of the run")

    def idleness(self):
        """Yields a violation for each kind of traffic that a veteran has not kept serving, and so could not leak by."""
        for node, name in itertools.product(self.veterans, SERVED):
            if node != COPIER and not self.growth(node, name):
                yield Violation("coverage", f"node {node}, {name}: stops rising, with {self.medians(node, name)}")

    def names(self):
        """Returns the figures of the report: the usual ones, and all that grow."""
        usual = [
            MEMORY,
            DESCRIPTORS,
            *LEAKS,
            REGISTRY,
            f"{CONNECTIONS}: http",
            *SERVED,
            CPU,
            *LATENCIES.values(),
            HOST_LOAD,
        ]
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


def name_of(node):
    return "the copier" if node == COPIER else f"node {node}"
