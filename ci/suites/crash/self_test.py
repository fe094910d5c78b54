"""The first step of every run: the ledger finds each fault that it is there for, and none in a sound log."""
from harness import ledger

# Keys and lengths of values, by offset. None is a tombstone.
SENT = [(b"a", 9), (b"b", 5), (b"a", 7), (b"c", 3), (b"c", None), (b"b", 0), (b"a", 8), (b"d", 4), (b"d", None), (b"e", 2)]


def altered(**fields):
    return lambda read: read._replace(**fields)


# Each case has the offsets read, and changes to the records read. Then a word of the fault.
CASES = [
    ("everything", range(10), {}, None),
    ("the latest records", [5, 6, 9], {}, None),
    ("the latest records and a tombstone", [4, 5, 6, 9], {}, None),
    ("an older record before its tombstone", [3, 4, 5, 6, 9], {}, None),
    ("a lost key", [6, 9], {}, "lost"),
    ("a lost value behind an older one", [0, 5, 9], {}, "lost"),
    ("a deleted key that is back", [3, 5, 6, 9], {}, "back"),
    ("no last record", [5, 6], {}, "last record"),
    ("nothing", [], {}, "last record"),
    ("a changed order", [6, 5, 9], {}, "comes after"),
    ("a record that comes twice", [5, 6, 6, 9], {}, "comes after"),
    ("a moved record", [5, 6, 9], {6: altered(offset=7)}, "another"),
    ("another value", [5, 6, 9], {6: altered(value=b"x")}, "another value"),
    ("a tombstone in place of an empty value", [5, 6, 9], {5: altered(value=None)}, "another value"),
    ("another timestamp", [5, 6, 9], {9: altered(timestamp=1)}, "another timestamp"),
    ("lost headers", [5, 6, 9], {9: altered(headers=None)}, "another headers"),
    ("a record that was never sent", [5, 6, 9], {9: altered(offset=10)}, "behind the end"),
]


def faults():
    """Returns the cases that the ledger judges wrongly."""
    sent = ledger.Ledger("self-test", 0)
    sent.records = [ledger.Record(key, 100 * index, count, 1000 + index, [("n", b"1")]) for index, (key, count) in enumerate(SENT)]
    found = []
    for title, offsets, changes, expected in CASES:
        reads = [ledger.Read(offset, *read_of(sent.records[offset])) for offset in offsets]
        reads = [changes.get(read.offset, lambda same: same)(read) for read in reads]
        fault = sent.check_records(reads) or sent.check_state(reads)
        if (fault is None) != (expected is None) or (expected and expected not in fault):
            found.append(f"{title}: {fault!r}, expected {expected!r}")
    return found


def read_of(record):
    return record.key, record.value, record.timestamp, record.headers
