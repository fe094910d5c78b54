"""The history of the slow consumers and the watchers, and the rules that judge it. Pure."""

import collections
import itertools
from dataclasses import dataclass, field

from programs.nemesis.history import Violation, lists
from programs.nemesis.transactions.checker import name_of

CHECKS = {
    "applications": "slow consumers with default settings get each record once and in order",
    "catching up": "those consumers reach the end",
    "epochs": "no fetch gets a batch of a later leader epoch than it names",
    "retries": "a repeated batch is stored once, at its acknowledged offset, and a live producer gets no fatal error",
    "live ids": "no coordinator forgets a transactional id that is in use",
}
OUT_OF_ORDER_SEQUENCE, INVALID_PRODUCER_EPOCH, INVALID_PRODUCER_ID_MAPPING, UNKNOWN_PRODUCER_ID = 45, 47, 49, 59

# A fetch that got batches: the leader epoch that it named, and the highest one of the batches.
Fetch = collections.namedtuple("Fetch", "place node named newest at")
# The response to a batch with one value. The offset is negative if the response has none.
Produced = collections.namedtuple("Produced", "place value error offset at")
Refusal = collections.namedtuple("Refusal", "transactional_id error at")


@dataclass
class Observations:
    # Client -> the reads of its slow consumer, and the topics that each of them reads.
    reads: dict
    topics: list
    fetches: list = field(default_factory=list)
    produced: list = field(default_factory=list)
    refusals: list = field(default_factory=list)
    # The state after healing. Place -> the pairs of offset and value that a new consumer gets.
    log: dict = lists()

    def violations(self):
        rules = (
            self.wrong_reads,
            self.missing_ends,
            self.late_epochs,
            self.wrong_retries,
            self.forgotten_ids,
            self.coverage,
        )
        return [found for rule in rules for found in rule()]

    def readings(self):
        """Yields a name, the reads and the log, for each slow consumer and each of its partitions."""
        for client, (place, records) in itertools.product(self.reads, self.log.items()):
            if place[0] in self.topics:
                yield (
                    f"the slow consumer of {client}, {name_of(place)}",
                    [read for read in self.reads[client] if read.place == place],
                    records,
                )

    def wrong_reads(self):
        for name, reads, records in self.readings():
            stored, following = dict(records), dict(itertools.pairwise([None, *dict(records)]))
            for last, read in zip([None, *(read.offset for read in reads)], reads):
                if stored.get(read.offset) != read.value:
                    yield Violation(
                        "applications",
                        f"{name}: gets {read.value} at offset {read.offset}, where the log has {stored.get(read.offset)}",
                        read.at,
                    )
                elif last is not None and read.offset <= last:
                    yield Violation("applications", f"{name}: goes back from offset {last} to {read.offset}", read.at)
                elif read.offset != following.get(last, read.offset):
                    yield Violation(
                        "applications", f"{name}: skips the offsets {following[last]} to {read.offset - 1}", read.at
                    )

    def missing_ends(self):
        for name, reads, records in self.readings():
            position = reads[-1].offset + 1 if reads else 0
            if records and position <= records[-1][0]:
                yield Violation("catching up", f"{name}: stays at offset {position} of {records[-1][0] + 1}")

    def late_epochs(self):
        for fetch in self.fetches:
            if fetch.newest > fetch.named:
                yield Violation(
                    "epochs",
                    f"a fetch of {name_of(fetch.place)} names epoch {fetch.named}, and node {fetch.node} "
                    f"returns a batch of epoch {fetch.newest}",
                    fetch.at,
                )

    def wrong_retries(self):
        offsets = collections.defaultdict(list)
        for place, records in self.log.items():
            for offset, value in records:
                offsets[place, value].append(offset)

        for one in self.produced:
            name, found = f"batch {one.value} of {name_of(one.place)}", offsets[one.place, one.value]
            if one.error in (OUT_OF_ORDER_SEQUENCE, INVALID_PRODUCER_EPOCH, UNKNOWN_PRODUCER_ID):
                yield Violation("retries", f"{name} gets error {one.error}", one.at)
            elif len(found) > 1:
                yield Violation("retries", f"{name} is stored at the offsets {found}", one.at)
            elif not one.error and (not found or 0 <= one.offset != found[0]):
                yield Violation(
                    "retries",
                    f"{name} is acknowledged with offset {one.offset}, and is at {found or 'no offset'}",
                    one.at,
                )

    def forgotten_ids(self):
        for refusal in self.refusals:
            if refusal.error == INVALID_PRODUCER_ID_MAPPING:
                yield Violation("live ids", f"the coordinator has forgotten {refusal.transactional_id}", refusal.at)

    def coverage(self):
        if not self.fetches:
            yield Violation("coverage", "no fetch with a leader epoch got a batch")
        acked = [(one.place, one.value) for one in self.produced if not one.error]
        if len(set(acked)) == len(acked):
            yield Violation("coverage", "no repeated batch was acknowledged")
