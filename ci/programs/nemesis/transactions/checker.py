"""The history of transactions, and the rules that judge it. Pure. Times are seconds of the machine's monotonic clock.

A place is a pair of a topic and a partition. Each record has a value of its own. The time of a command is taken before
it is sent, and the time of a read after it has arrived, so that no delay of the suite looks like a violation.
"""

import bisect
import collections
import graphlib
import itertools
import math
from dataclasses import dataclass, field

from programs.nemesis.history import Violation, highest_before, lists

COMMITTED, ABORTED, UNKNOWN = "committed", "aborted", "unknown"
# The commits, and the aborts of flushed records, that each client needs for each minute of a run.
COMMITS_PER_MINUTE_MIN, ABORTS_PER_MINUTE_MIN = 5, 1
# The search for cycles of writes compares each record with this many successors.
NEIGHBOURS = 8

CHECKS = {
    "aborted read": "no value is read if its transaction aborts, or before its commit is sent (G1a)",
    "intermediate read": "no value is read before the last write of its transaction (G1b)",
    "circular flow": "no transactions read each other's values (G1c)",
    "lost commit": "each committed value is in the log",
    "duplicate": "no value has two offsets, and no offset has two values",
    "torn": "all values of a transaction are visible, or none",
    "order": "a producer's values keep their order, no consumer skips one or goes back, and no last stable offset falls",
    "hanging": "in the end, each last stable offset is the high watermark, and no offset is pending",
    "exactly once": "the output and the offsets of each consume-transform-produce loop match its input",
    "survival": "a flushed transaction commits, unless it is fenced or has timed out",
    "fencing": "no producer commits after its successor has started",
    "coverage": "each client has committed and aborted enough, and transactions have interleaved (G0)",
}

Write = collections.namedtuple("Write", "place value at")
Read = collections.namedtuple("Read", "place offset value at")
# The output of a loop (place -> pairs of offset and value), and the offsets of its group (partition -> offset).
Copy = collections.namedtuple("Copy", "source log offsets")


@dataclass(eq=False)
class Transaction:
    name: str
    client: str
    transactional_id: str
    timeout_s: float
    began: float
    writes: list = field(default_factory=list)
    # Whether all writes were acknowledged.
    is_flushed: bool = False
    commit_sent: float = math.inf
    # The response to the commit, and its time. The response is empty if the producer was killed before.
    response: str = ""
    ended: float = math.inf
    # Whether a successor had the transactional id before the commit was sent.
    is_replaced: bool = False
    # Whether a delayed InitProducerId of the same transactional id may have fenced the producer.
    is_contested: bool = False

    @property
    def result(self):
        """Returns the outcome as the client knows it. A commit may succeed, and its repetition be fenced."""
        if self.response == "ok":
            return COMMITTED
        return (
            ABORTED
            if self.commit_sent == math.inf or self.is_replaced or self.response.startswith("aborted")
            else UNKNOWN
        )


@dataclass
class Ledger:
    clients: list
    transactions: list = field(default_factory=list)
    # Client -> the reads of its consumer. A transaction has read the values that arrived there while it was open.
    reads: dict = lists()
    # Place -> the calls that have shown a last stable offset.
    stable_offsets: dict = lists()
    # The periods in which a clock was wrong, so that any transaction may have timed out.
    clock_faults: list = field(default_factory=list)
    # The state after healing. Place -> the pairs of offset and value that a new consumer gets.
    log: dict = lists()
    # Place -> its last stable offset and its high watermark.
    ends: dict = field(default_factory=dict)
    # The pairs of a group and a partition that have a pending offset.
    pending: list = field(default_factory=list)
    # Client -> the `Copy` of its loop.
    copies: dict = field(default_factory=dict)
    minutes: float = 0


class Checker:
    def __init__(self, ledger):
        self.ledger = ledger
        self.writers = {write.value: one for one in ledger.transactions for write in one.writes}
        self.writes = {write.value: write for one in ledger.transactions for write in one.writes}
        self.visible = {value for records in ledger.log.values() for _, value in records}

    def violations(self):
        rules = (
            self.early_reads,
            self.circular_flow,
            self.missing_values,
            self.duplicates,
            self.log_order,
            self.read_order,
            self.falling_offsets,
            self.hanging,
            self.inexact_copies,
            self.wrong_responses,
            self.coverage,
        )
        return [found for rule in rules for found in rule()]

    def all_reads(self):
        """Yields the name of a consumer and a read, for the consumers of the run and for a new one after the run."""
        for client, reads in self.ledger.reads.items():
            yield from ((f"the consumer of {client}", read) for read in reads)
        for place, records in self.ledger.log.items():
            yield from (("a new consumer", Read(place, *record, None)) for record in records)

    def early_reads(self):
        for consumer, read in self.all_reads():
            one, at = self.writers.get(read.value), read.at or math.inf
            text = f"{consumer} gets {read.value} at offset {read.offset} of {name_of(read.place)}"
            if not one or self.writes[read.value].place != read.place:
                yield Violation("aborted read", f"{text}, where nobody wrote it", read.at)
                continue
            if one.result == ABORTED:
                yield Violation("aborted read", f"{text}, although its transaction aborted", read.at or one.began)
            elif at < one.commit_sent:
                yield Violation("aborted read", f"{text}, {one.commit_sent - at:.3f} s before its commit was sent", at)
            if at < one.writes[-1].at:
                yield Violation("intermediate read", f"{text}, before {one.writes[-1].value} was written", at)

    def circular_flow(self):
        sources = collections.defaultdict(set)
        for client, reads in self.ledger.reads.items():
            own = [one for one in self.ledger.transactions if one.client == client and one.commit_sent < math.inf]
            for read in reads:
                # A client has one open transaction at a time, apart from that of a replaced producer.
                index, writer = bisect.bisect(own, read.at, key=lambda one: one.began), self.writers.get(read.value)
                if index and writer and (reader := own[index - 1]) is not writer and read.at < reader.commit_sent:
                    sources[reader.name].add(writer.name)
        try:
            graphlib.TopologicalSorter(sources).prepare()
        except graphlib.CycleError as error:
            yield Violation("circular flow", f"values flow from {' to '.join(error.args[1])}")

    def missing_values(self):
        for one in self.ledger.transactions:
            if missing := [write for write in one.writes if write.value not in self.visible]:
                text = f"{len(missing)} of {len(one.writes)} values, such as {missing[0].value} in {name_of(missing[0].place)}"
                if one.result == COMMITTED:
                    yield Violation("lost commit", f"the log lacks {text}", one.began)
                if len(missing) < len(one.writes):
                    yield Violation("torn", f"{one.name} ({one.result}) lacks {text}", one.began)

    def duplicates(self):
        offsets, values = collections.defaultdict(set), collections.defaultdict(set)
        for _, read in self.all_reads():
            offsets[read.value].add(read.offset)
            values[read.place, read.offset].add(read.value)
        for value, found in offsets.items():
            if len(found) > 1:
                yield Violation("duplicate", f"{value} has the offsets {sorted(found)}")
        for (place, offset), found in values.items():
            if len(found) > 1:
                yield Violation("duplicate", f"offset {offset} of {name_of(place)} has the values {sorted(found)}")

    def log_order(self):
        for place, records in self.ledger.log.items():
            last = {}
            for write in (self.writes[value] for _, value in records if value in self.writes):
                producer = self.writers[write.value].transactional_id
                if last.get(producer, write).at > write.at:
                    yield Violation(
                        "order", f"{last[producer].value} has overtaken {write.value} in {name_of(place)}", write.at
                    )
                last[producer] = write

    def read_order(self):
        for client, (place, records) in itertools.product(self.ledger.clients, self.ledger.log.items()):
            reads, consumer = (
                [read for read in self.ledger.reads[client] if read.place == place],
                f"the consumer of {client}",
            )
            for first, second in itertools.pairwise(reads):
                if second.offset <= first.offset:
                    yield Violation(
                        "order",
                        f"{consumer} goes back from {first.offset} to {second.offset} in {name_of(place)}",
                        second.at,
                    )
            if skipped := sorted(set(records) - {(read.offset, read.value) for read in reads}):
                at = next((read.at for read in reads if read.offset > skipped[0][0]), None)
                yield Violation(
                    "order",
                    f"{consumer} {'skips' if at else 'does not reach'} {len(skipped)} values of "
                    f"{name_of(place)}, from offset {skipped[0][0]} on",
                    at,
                )
            if gone := [read for read in reads if read.value not in self.visible]:
                yield Violation("lost commit", f"{consumer} got {gone[0].value}, and the log lacks it", gone[0].at)

    def falling_offsets(self):
        for place, calls in self.ledger.stable_offsets.items():
            highest = highest_before(calls, lambda call: call.value)
            for call in calls:
                if (earlier := highest(call.began)) and call.value < earlier.value:
                    yield Violation(
                        "order",
                        f"the last stable offset of {name_of(place)} falls from {earlier.value} on node "
                        f"{earlier.node} to {call.value} on node {call.node}",
                        call.began,
                    )
                    break

    def hanging(self):
        for place, (stable, high) in self.ledger.ends.items():
            if stable < high:
                yield Violation(
                    "hanging", f"{name_of(place)} has the last stable offset {stable}, and the high watermark {high}"
                )
        for group, partition in self.ledger.pending:
            yield Violation("hanging", f"group {group} has a pending offset for partition {partition}")

    def inexact_copies(self):
        for client, copy in self.ledger.copies.items():
            for (topic, index), records in self.ledger.log.items():
                if topic != copy.source or not records:
                    continue
                loop, wanted = f"the loop of {client}, partition {index}", [value for _, value in records]
                found = [value for place, copied in copy.log.items() if place[1] == index for _, value in copied]
                if found != wanted:
                    first = next(pair for pair in itertools.zip_longest(found, wanted) if pair[0] != pair[1])
                    yield Violation(
                        "exactly once",
                        f"{loop}: {len(found)} values for {len(wanted)}; first, {first[0]} stands for {first[1]}",
                    )
                if (offset := copy.offsets.get(index, -1)) <= records[-1][0]:
                    yield Violation(
                        "exactly once",
                        f"{loop}: the group's offset is {offset}, and the last input is at {records[-1][0]}",
                    )

    def wrong_responses(self):
        for one in self.ledger.transactions:
            if one.is_replaced and one.result == COMMITTED:
                yield Violation("fencing", f"{one.name} commits after its successor has started", one.commit_sent)
            is_refused = one.response.startswith(("aborted", "fenced", "error"))
            may_be_late = one.ended - one.began >= one.timeout_s or any(
                start < one.ended and one.began < end for start, end in self.ledger.clock_faults
            )
            if one.is_flushed and is_refused and not (one.is_replaced or one.is_contested or may_be_late):
                yield Violation(
                    "survival",
                    f"the commit of {one.name} after {one.ended - one.began:.1f} s gets: {one.response}",
                    one.commit_sent,
                )

    def coverage(self):
        for client in self.ledger.clients:
            counts = self.counts(client)
            for name, rate in ((COMMITTED, COMMITS_PER_MINUTE_MIN), ("aborted after a flush", ABORTS_PER_MINUTE_MIN)):
                if counts[name] < max(1, int(rate * self.ledger.minutes)):
                    yield Violation("coverage", f"{client} has only {counts[name]} transactions that {name}")
        if not self.write_cycles():
            yield Violation("coverage", "no two transactions have interleaved")

    def counts(self, client):
        own = [one for one in self.ledger.transactions if one.client == client]
        copy = self.ledger.copies.get(client)
        return {
            **{result: sum(one.result == result for one in own) for result in (COMMITTED, ABORTED, UNKNOWN)},
            "aborted after a flush": sum(one.result == ABORTED and one.is_flushed for one in own),
            "replaced": sum(one.is_replaced for one in own),
            "values read": len(self.ledger.reads[client]),
            "values copied": sum(map(len, copy.log.values())) if copy else "no loop",
        }

    def write_cycles(self):
        """Returns the number of pairs of visible transactions in which each has written before the other (G0)."""
        edges = set()
        for records in self.ledger.log.values():
            names = [self.writers[value].name for _, value in records if value in self.writers]
            edges.update(
                (name, later) for index, name in enumerate(names) for later in names[index + 1 : index + 1 + NEIGHBOURS]
            )
        return sum(first < second and (second, first) in edges for first, second in edges)

    def table(self):
        counts = {client: self.counts(client) for client in self.ledger.clients}
        return [
            [f"transactions; {self.write_cycles()} G0 cycles", *counts[self.ledger.clients[0]]],
            *([client, *map(str, found.values())] for client, found in counts.items()),
        ]


def name_of(place):
    return "{}/{}".format(*place)
