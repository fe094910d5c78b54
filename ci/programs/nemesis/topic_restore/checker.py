"""The rules of a topic that is restored under running applications. Pure. Times are seconds of the monotonic clock."""

import collections
import math
from dataclasses import dataclass, field

CHECKS = {
    "repeated": "no reader repeats a record that it had committed or acknowledged before the backup began",
    "skipped": "every reader gets every record of the restored topic",
    "lost": "the topic has the records from before the backup and after the restore, and the kept topic has its own",
    "reused": "no offset of the deleted topic is given to another record",
    "failed": "no client gives up, and all of them go on after the restore",
}

Record = collections.namedtuple("Record", "partition offset value")
Ack = collections.namedtuple("Ack", "record library sent at")
Sighting = collections.namedtuple("Sighting", "record at")


@dataclass
class Reader:
    """A consumer or a queue worker, which is the only member of its group."""

    library: str
    role: str
    # The `Sighting`s of each event of the ledger.
    read: list = field(default_factory=list)
    accepted: list = field(default_factory=list)
    confirmed: list = field(default_factory=list)
    # Partition -> the offset that a consumer's group had committed just before the backup.
    committed: dict = field(default_factory=dict)

    def __str__(self):
        return f"{self.library} {self.role}"

    @property
    def is_worker(self):
        return self.role.endswith("queue")

    @property
    def is_lagging(self):
        return self.role.startswith("lagging")

    @property
    def processed(self):
        """Returns the sightings that count as work, which a released job does not."""
        return self.accepted if self.is_worker else self.read

    def finished_before(self, time):
        """Returns the records that the reader must never get again after a backup that began at this time."""
        if self.is_worker:
            return {record for record, at in self.confirmed if at < time}
        return {
            record for record, at in self.read if at < time and record.offset < self.committed.get(record.partition, 0)
        }

    def missing(self, records):
        return sorted(set(records) - {record for record, _ in self.processed})


@dataclass
class History:
    # (library, role) -> `Reader`
    readers: dict
    acks: list = field(default_factory=list)
    failures: list = field(default_factory=list)
    backup_began: float = math.inf
    deletion_began: float = math.inf
    # The time from which all nodes know the topic that a client has created again, if that happens.
    recreated: float = math.inf
    restore_ended: float = math.inf
    # The records of the restored topic, and the values of the topic that --replace has kept, at the end.
    log: set = field(default_factory=set)
    kept: set = field(default_factory=set)

    def violations(self):
        """Yields the check and the text of each violation."""
        for reader in self.readers.values():
            if repeats := self.repeats(reader):
                yield "repeated", f"{reader} repeats {describe(repeats)}"
            if skips := reader.missing(self.log):
                yield "skipped", f"{reader} never gets {describe(skips)}"

        if losses := self.losses():
            yield "lost", f"the restore loses {describe(losses)}"
        if reuses := self.reuses():
            yield "reused", f"the deleted topic already had the offsets of {describe(reuses)}"
        for text in self.failures:
            yield "failed", text

    def repeats(self, reader):
        # This consumer may have followed the recreated topic, and no broker can move a position that is in its memory.
        if reader.role == "assigned" and self.recreated < math.inf:
            return []
        return sorted(
            reader.finished_before(self.backup_began) & {record for record, at in reader.read if at > self.backup_began}
        )

    def losses(self):
        values = self.kept | {record.value for record in self.log}

        def is_lost(ack):
            if ack.at < self.backup_began or ack.sent > self.restore_ended:
                return ack.record not in self.log
            return ack.sent > self.recreated and ack.record.value not in values

        return sorted(ack.record for ack in self.acks if is_lost(ack))

    def reuses(self):
        ends = collections.Counter()
        for record in (ack.record for ack in self.acks if ack.at < self.deletion_began):
            ends[record.partition] = max(ends[record.partition], record.offset + 1)
        return sorted(
            ack.record
            for ack in self.acks
            if ack.at > self.restore_ended and ack.record in self.log and ack.record.offset < ends[ack.record.partition]
        )

    def resumed_after_s(self, reader):
        """Returns the time from the restore until a reader had got a new record from every partition, or infinity."""
        new = {ack.record for ack in self.acks if ack.sent > self.restore_ended}
        return self.covered_after_s(one for one in reader.processed if one.record in new)

    def produced_after_s(self, library):
        """Returns the time from the restore until a producer had written to every partition, or infinity."""
        return self.covered_after_s(
            ack
            for ack in self.acks
            if ack.library == library and ack.record in self.log and ack.at > self.restore_ended
        )

    def covered_after_s(self, events):
        firsts = dict.fromkeys((record.partition for record in self.log), math.inf)
        for event in events:
            firsts[event.record.partition] = min(firsts.get(event.record.partition, math.inf), event.at)
        return max(firsts.values(), default=math.inf) - self.restore_ended


def describe(records):
    first = records[0]
    return f"{len(records)} record(s), such as {first.value} at offset {first.offset} of partition {first.partition}"
