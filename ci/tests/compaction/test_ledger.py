"""The ledger finds each fault that it is there for, and none in a sound log."""

import pytest

from harness import ledger

pytestmark = pytest.mark.slow

# Keys and lengths of values, by offset. None is a tombstone.
SENT = [
    (b"a", 9),
    (b"b", 5),
    (b"a", 7),
    (b"c", 3),
    (b"c", None),
    (b"b", 0),
    (b"a", 8),
    (b"d", 4),
    (b"d", None),
    (b"e", 2),
]


def altered(**fields):
    return lambda read: read._replace(**fields)


# The offsets read.
SOUND = {
    "everything": range(10),
    "the latest records": [5, 6, 9],
    "the latest records and a tombstone": [4, 5, 6, 9],
    "an older record before its tombstone": [3, 4, 5, 6, 9],
}
# The offsets read, changes to the records read, and words of the fault.
FAULTY = {
    "a lost key": ([6, 9], {}, "lost"),
    "a lost value behind an older one": ([0, 5, 9], {}, "lost"),
    "a deleted key that is back": ([3, 5, 6, 9], {}, "back"),
    "no last record": ([5, 6], {}, "last record"),
    "nothing": ([], {}, "last record"),
    "a changed order": ([6, 5, 9], {}, "comes after"),
    "a record that comes twice": ([5, 6, 6, 9], {}, "comes after"),
    "a moved record": ([5, 6, 9], {6: altered(offset=7)}, "another"),
    "another value": ([5, 6, 9], {6: altered(value=b"x")}, "another value"),
    "a tombstone in place of an empty value": ([5, 6, 9], {5: altered(value=None)}, "another value"),
    "another timestamp": ([5, 6, 9], {9: altered(timestamp=1)}, "another timestamp"),
    "lost headers": ([5, 6, 9], {9: altered(headers=None)}, "another headers"),
    "a record that was never sent": ([5, 6, 9], {9: altered(offset=10)}, "behind the end"),
}


@pytest.mark.parametrize("offsets", SOUND.values(), ids=list(SOUND))
def test_the_ledger_accepts_a_sound_log(offsets):
    assert fault_in(offsets, {}) is None


@pytest.mark.parametrize(("offsets", "changes", "words"), FAULTY.values(), ids=list(FAULTY))
def test_the_ledger_names_a_fault(offsets, changes, words):
    assert words in (fault_in(offsets, changes) or "")


def fault_in(offsets, changes):
    sent = ledger.Ledger("topic", 0)
    sent.records = [
        ledger.Record(key, 100 * index, count, 1000 + index, [("n", b"1")]) for index, (key, count) in enumerate(SENT)
    ]

    reads = [ledger.Read(offset, *read_of(sent.records[offset])) for offset in offsets]
    reads = [changes.get(read.offset, lambda same: same)(read) for read in reads]
    return sent.check_records(reads) or sent.check_state(reads)


def read_of(record):
    return record.key, record.value, record.timestamp, record.headers
