"""The records that were sent to one partition, and the rules that a compacted log keeps."""

import collections
import random

# Values are parts of these bytes, so that the ledger needs no copy of them. Codecs halve them. Producers send a batch
# without a codec if compression does not make it smaller.
POOL = random.Random(1).randbytes(1 << 19).hex().encode()
VALUE_BYTES_MAX = 40_000

Read = collections.namedtuple("Read", "offset key value timestamp headers")


class Record(collections.namedtuple("Record", "key start bytes timestamp headers")):
    """A record as it was sent. `bytes` is None in a tombstone."""

    __slots__ = ()

    @property
    def value(self):
        return None if self.bytes is None else POOL[self.start : self.start + self.bytes]


class Ledger:
    """All records of a partition. The index of a record is its offset: one idempotent producer sends them in this
    order.
    """

    def __init__(self, topic, index):
        self.topic, self.index = topic, index
        self.records = []
        # Offset of the first record that retention has left.
        self.start = 0
        # Number of acknowledged records.
        self.acknowledged = 0
        # Number of deleted keys of which the last read found not even the tombstone.
        self.forgotten = 0
        self.faults = []

    @property
    def name(self):
        return f"{self.topic}/{self.index}"

    def acknowledge(self, expected, offset):
        """Notes an acknowledgement. A negative offset means that the broker had the record from an earlier try."""
        if offset not in (expected, -1001):
            self.faults.append(f"record {expected} was acknowledged with offset {offset}")
        self.acknowledged = max(self.acknowledged, expected + 1)

    def end_at(self, end):
        """Takes over the end of the log after a kill. Records that nobody acknowledged may be missing there."""
        if not self.acknowledged <= end <= len(self.records):
            self.faults.append(
                f"the log ends at {end}, with {self.acknowledged} records acknowledged and {len(self.records)} sent"
            )
        del self.records[end:]

    def check_records(self, found):
        """Checks order and content of a complete read. Returns the first fault or None."""
        previous = self.start - 1
        for read in found:
            if read.offset <= previous:
                return f"offset {read.offset} comes after offset {previous}"
            if read.offset >= len(self.records):
                return f"offset {read.offset} is behind the end, {len(self.records)}"
            previous = read.offset
            sent = self.records[read.offset]
            for field in ("key", "value", "timestamp", "headers"):
                if getattr(read, field) != getattr(sent, field):
                    return f"offset {read.offset} has another {field}: {short(getattr(read, field))}, sent: {short(getattr(sent, field))}"
        if previous != len(self.records) - 1:
            return f"the last record read is {previous}, the last one of the log {len(self.records) - 1}"
        return None

    def check_state(self, found):
        """Checks that a reader ends with the latest value of every key and without the deleted keys. Returns the first
        fault or None.
        """
        expected = latest((offset, self.records[offset]) for offset in range(self.start, len(self.records)))
        state = latest((read.offset, read) for read in found)
        for key, offset in expected.items():
            if key not in state:
                return f"the latest value of {key!r} is lost: offset {offset}"
            if state[key] != offset:
                return f"the latest value of {key!r} is lost: offset {offset}; a reader ends with the one of offset {state[key]}"
        for key, offset in state.items():
            if key not in expected:
                return f"the deleted key {key!r} is back: offset {offset}"
        self.forgotten = len({record.key for record in self.records[self.start :]} - {read.key for read in found})
        return None


def latest(records):
    """Replays records, given with their offsets. Returns the offset of the latest value of each key that is not
    deleted.
    """
    state = {}
    for offset, record in records:
        if record.value is None:
            state.pop(record.key, None)
        else:
            state[record.key] = offset
    return state


def short(value):
    """Returns the beginning of a value, for messages."""
    text = repr(value)
    return text if len(text) <= 80 else f"{text[:80]}... ({len(value)} long)"
