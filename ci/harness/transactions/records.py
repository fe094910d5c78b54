"""Batches of transactions: how producers build them, and which of their records a consumer delivers."""

import collections
import itertools
import struct
import time

from harness import schemas, wire

NATIVE_MAGIC, NATIVE_LAYOUT = 79, 1 << 8
ABORT_KEY, COMMIT_KEY = b"\0\0\0\0", b"\0\0\0\1"
HEADER_BYTES = 61

Record = collections.namedtuple("Record", "offset key value")
Batch = collections.namedtuple("Batch", "base end attributes producer epoch records size")
# `aborted` has pairs of producer id and first offset.
Fetched = collections.namedtuple("Fetched", "error high stable start aborted batches")


def now_ms():
    return int(time.time() * 1000)


def build(values, producer=(-1, -1, -1), attributes=0, timestamp=None):
    """Returns a batch. A value is a text, or a pair of a key and a text or None."""
    pairs = [value if isinstance(value, tuple) else (None, value) for value in values]
    encoded = [tuple(part and part.encode() for part in pair) for pair in pairs]
    return wire.batch(*encoded, timestamp=timestamp or now_ms(), producer=producer, attributes=attributes)


def build_native(value, producer, attributes=wire.TRANSACTIONAL):
    """Returns a batch of the native dialect with one record, whose key is empty."""
    blob = value.encode()
    # The ends of the keys, the ends of the values, the timestamps, eight absent columns, and the blob.
    columns = [bytes(4), struct.pack("<I", len(blob)), bytes(4), *[b""] * 8, blob]
    counts = [1, 1, 1, *[0] * 8, len(blob)]
    *starts, root_at = itertools.accumulate(map(len, columns), initial=0)
    root = struct.pack("<II", 0, len(blob))
    for start, count in zip(starts, counts):
        root += struct.pack("<iI", start - root_at - len(root), count)
    archive = bytes(3) + b"".join(columns) + root
    return wire.with_header(archive, 1, now_ms(), producer, attributes | NATIVE_LAYOUT, NATIVE_MAGIC)


def fetched(partition):
    """Returns a partition of a fetch response as a `Fetched`."""
    aborted = [(one["ProducerId"], one["FirstOffset"]) for one in partition["AbortedTransactions"] or []]
    batches = [parse(*batch) for batch in wire.batches(partition["Records"] or b"")]
    return Fetched(
        partition["ErrorCode"],
        partition["HighWatermark"],
        partition["LastStableOffset"],
        partition.get("LogStartOffset"),
        aborted,
        batches,
    )


def parse(base, end, data):
    attributes, producer, epoch, count = struct.unpack_from(">h20xqh4xi", data, 21)
    reader, records = schemas.Reader(data[HEADER_BYTES:]), []
    for _ in range(count):
        record = schemas.Reader(reader.sized())
        record.take("b"), record.varint()
        records.append(Record(base + record.varint(), record.sized(), record.sized()))
    return Batch(base, end, attributes, producer, epoch, records, len(data))


def delivered(response):
    """Returns the records of one response that a consumer delivers. This is the algorithm of Kafka's Java client."""
    ahead, hidden, found = sorted(response.aborted, key=lambda entry: -entry[1]), set(), []
    for batch in response.batches:
        while ahead and ahead[-1][1] < batch.end:
            hidden.add(ahead.pop()[0])
        if batch.attributes & wire.CONTROL:
            if batch.records and batch.records[0].key == ABORT_KEY:
                hidden.discard(batch.producer)
        elif not batch.attributes & wire.TRANSACTIONAL or batch.producer not in hidden:
            found += batch.records
    return found
