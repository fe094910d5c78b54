"""Canaries: records with values that occur nowhere else, so a search of the files needs to know no format. Their topics
have neither retention nor compaction.
"""

import collections
import itertools
import subprocess

from harness import wire
from harness.results import until
from programs.nemesis import probes

TOPIC = "canaries"
MARK, PATTERN = b"<canary %d>", "<canary [0-9]*>"
# A value has its mark twice, because a segment may have the beginning of a batch and a journal its end. A journal keeps
# the records of a deleted directory for a while, so only large canaries show a deletion at once.
GAP, ONLY_COPY_GAPS = b"\n" * 1000, 30
# A search can miss the records that a node moves to another file meanwhile.
SEARCH_S, LOOK_S = 5, 1

Canary = collections.namedtuple("Canary", "topic index offset")


class Canaries:
    def __init__(self):
        self.numbers, self.topics = itertools.count(), {TOPIC}
        # Mark -> `Canary`.
        self.acked = {}
        # The marks of only copies that the operator has destroyed, and of those whose loss the operator has accepted.
        self.destroyed, self.given_up = set(), set()
        # The marks in chunks of the bucket. An accepted loss does not excuse them (rule B7).
        self.tiered = set()

    def write(self, node, connection):
        """Writes a canary to each partition that a node leads."""
        for (topic, index), row in connection.describe(list(self.topics)).items():
            if row["LeaderId"] == node.id:
                mark = MARK % next(self.numbers)
                value = mark + GAP * (1 if topic == TOPIC else ONLY_COPY_GAPS) + mark
                connection.socket.sendall(
                    wire.produce_request(topic, wire.batch(value, timestamp=probes.NO_TIMESTAMP), index)
                )
                error, offset = connection.produced()
                if not error:
                    self.acked[mark] = Canary(topic, index, offset)

    def note_tiers(self, node):
        ends = {
            topic: [one.get("remote_end") or 0 for one in node.api(f"topics/{topic}")["partitions"]]
            for topic in self.topics
        }
        self.tiered |= {
            mark for mark, canary in self.expected(()).items() if canary.offset < ends[canary.topic][canary.index]
        }

    def only_copies(self, node):
        """Returns the marks without replicas in the files of a node."""
        return {mark for mark in search([node]) if mark in self.acked and self.acked[mark].topic != TOPIC}

    def expected(self, excused):
        return {
            mark: canary
            for mark, canary in self.acked.copy().items()
            if canary.topic in self.topics and mark not in excused
        }

    def disk_faults(self, nodes, within_s=SEARCH_S):
        """Yields the check and the text of faults. So does the next method."""
        missing = self.expected(self.destroyed)

        def look():
            for mark in search(nodes):
                missing.pop(mark, None)
            return bool(missing)

        until(False, look, within_s, LOOK_S)
        yield from (("disks", f"no file has {text}") for text in described(missing))

    def silent_losses(self, reader):
        """Call it when the status has said that all is well."""
        missing = self.expected(self.given_up - self.tiered)
        for topic in self.topics:
            for message in itertools.chain(*reader.messages(topic).values()):
                mark = message.value().partition(GAP)[0]
                if missing.get(mark) == (topic, message.partition(), message.offset()):
                    del missing[mark]
        yield from (("silent loss", f"all is well, but a consumer misses {text}") for text in described(missing))


def search(nodes):
    """Returns the marks in the data directories of nodes. A file may vanish meanwhile."""
    command = [
        "env",
        "LC_ALL=C",
        "grep",
        "--recursive",
        "--text",
        "--no-filename",
        "--only-matching",
        PATTERN,
        *(node.data for node in nodes),
    ]
    return set(subprocess.run(command, capture_output=True).stdout.splitlines())


def described(canaries):
    for (topic, index), found in itertools.groupby(sorted(canaries.values()), lambda canary: canary[:2]):
        offsets = [canary.offset for canary in found]
        yield f"{len(offsets)} records of {topic}/{index}, from offset {offsets[0]} on"
