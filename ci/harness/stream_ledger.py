"""The ledger of a stream, and its rules.

A *stream* is the load of one client on a topic of its own. The command `stream` of a host program starts it. In every
turn, an idempotent producer sends the number of the turn to each partition. A consumer follows all partitions. The
command `stream_end` ends the producer and returns the number of turns. The host appends these lines to a file:

    acked PARTITION NUMBER OFFSET TIME    the offset is negative if the client does not learn it
    read PARTITION NUMBER OFFSET TIME     times are nanoseconds of the machine's monotonic clock
    failed TEXT                           the client gave up a record, or lost its position
"""

import bisect
import collections
import itertools

Event = collections.namedtuple("Event", "number offset at")
RULES = ("lost", "duplicated", "reordered", "misread", "failed")


class Ledger:
    """The events of one stream, by partition."""

    def __init__(self, partitions):
        self.acked, self.read = [[] for _ in range(partitions)], [[] for _ in range(partitions)]
        self.failed, self.unfinished = [], ""

    def add(self, text):
        """Adds the next part of the file. It may end within a line."""
        *lines, self.unfinished = (self.unfinished + text).split("\n")
        for line in lines:
            kind, _, rest = line.partition(" ")
            if kind in ("acked", "read"):
                partition, number, offset, at = map(int, rest.split())
                getattr(self, kind)[partition].append(Event(number, offset, at / 1e9))
            else:
                self.failed.append(rest)

    def silent(self, kind, since):
        """Returns the partitions without an event of this kind after a time."""
        return [
            partition for partition, events in enumerate(getattr(self, kind)) if not events or events[-1].at <= since
        ]

    def gap_s(self, start, end):
        """Returns the longest time between two acknowledgements of a partition, of those that end within a period."""
        longest = 0.0
        for events in self.acked:
            first, last = (bisect.bisect(events, at, key=lambda event: event.at) for at in (start, end))
            longest = max([longest, *(b.at - a.at for a, b in itertools.pairwise(events[max(first - 1, 0) : last]))])
        return longest

    def faults(self, logs, turns):
        """Returns rule -> violations. `logs` has the final records of each partition, as pairs of number and offset."""
        found = {rule: [] for rule in RULES} | {"failed": list(self.failed)}
        for partition, log in enumerate(logs):
            for rule, text in violations(self.acked[partition], self.read[partition], log, turns):
                found[rule].append(f"partition {partition}: {text}")
        return found


def violations(acked, read, log, turns):
    """Yields the rule and a description of each violation in one partition."""
    offsets, highest = {}, -1
    for number, offset in log:
        if number in offsets:
            yield "duplicated", f"record {number} is at the offsets {offsets[number][0]} and {offset}"
        elif number < highest:
            yield "reordered", f"record {number} is at offset {offset}, after record {highest}"
        offsets.setdefault(number, []).append(offset)
        highest = max(highest, number)
    for number, offset, _ in acked:
        if number not in offsets or (offset >= 0 and offset not in offsets[number]):
            yield (
                "lost",
                f"record {number} was acknowledged with offset {offset}, and is at {offsets.get(number, 'no offset')}",
            )
    if len(acked) != turns:
        yield "failed", f"{len(acked)} of {turns} records were acknowledged"
    for seen, stored in itertools.zip_longest((event[:2] for event in read), log):
        if seen != stored:
            yield "misread", f"the consumer got (record, offset) {seen} where the log has {stored}"
            break
