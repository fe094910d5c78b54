"""Batches below 1 MiB that are costly to unpack or to compress. docs/internals/formats/batches.md has the layouts."""

import functools
import gzip
import random
import struct

import cramjam
import lz4.frame
import zstandard

from harness import wire

# The number and the compressor of each codec.
CODECS = {
    "none": (0, bytes),
    "gzip": (1, gzip.compress),
    "snappy": (2, lambda data: bytes(cramjam.snappy.compress_raw(data))),
    "lz4": (3, lambda data: lz4.frame.compress(data, block_size=lz4.frame.BLOCKSIZE_MAX4MB)),
    "zstd": (4, zstandard.compress),
}
# A text repeats after so many bytes. LZ4 and zstd see that, and gzip does not.
PERIOD = 34_000
# A node refuses records that are over 1,024 times as large as their batch.
RATIO_MAX = 900
FILLER_BYTES = 900_000


def batch(packed, count, codec, attributes=0, magic=2):
    return wire.with_header(packed, count, 0, (-1, -1, -1), CODECS[codec][0] | attributes, magic)


def compressed(records, count, codec):
    return batch(CODECS[codec][1](records), count, codec)


def record(value, index=0, header_count=0):
    body = (
        b"\0\0"
        + wire.varint(index)
        + wire.sized(None)
        + wire.sized(value)
        + wire.varint(header_count)
        + b"\0\0" * header_count
    )
    return wire.varint(len(body)) + body


def repeated(text, length):
    """Returns `length` bytes that repeat `text`, behind enough noise for a legal ratio."""
    return (random.Random(0).randbytes(length // RATIO_MAX) + text * (length // len(text) + 1))[:length]


def letters(length):
    # A fast compressor finds the period only by the bytes at its start.
    return repeated(bytes(range(128, 192)) + bytes(random.Random(1).choices(b"ab", k=PERIOD)), length)


@functools.cache
def two_letters(length, codec):
    """Returns a batch in which a compressor finds the most matches to compare."""
    return compressed(record(letters(length)), 1, codec)


def many_records(count, codec):
    return compressed(b"".join(record(b"", index) for index in range(count)), count, codec)


def to_unpack(length):
    """Yields the names of batches with at most `length` bytes of records, and the batches."""
    for codec in ("lz4", "zstd"):
        yield f"a large record in {codec}", two_letters(length, codec)
    yield "a large record in gzip", compressed(record(repeated(b"a", length)), 1, "gzip")
    yield "one block of snappy", compressed(record(bytes(min(length, 20 * FILLER_BYTES))), 1, "snappy")
    yield "many records", many_records(100_000, "zstd")
    yield (
        "many headers",
        compressed(record(random.Random(0).randbytes(length // RATIO_MAX), header_count=length // 2), 1, "zstd"),
    )

    for codec in ("gzip", "zstd"):
        empty, last = map(CODECS[codec][1], (b"", record(b"x")))
        yield f"empty frames of {codec}", batch(empty * (FILLER_BYTES // len(empty)) + last, 1, codec)
    blocks = b"".join(struct.pack("<IB", 1 << 31 | 1, byte) for byte in record(bytes(FILLER_BYTES // 5)))
    yield (
        "linked blocks of one byte",
        batch(lz4.frame.LZ4FrameCompressor(block_linked=True).begin() + blocks + bytes(4), 1, "lz4"),
    )


@functools.cache
def native(length):
    """Returns a native batch with one compressed value. A fetch of Kafka's protocol must convert it."""
    blob = zstandard.compress(letters(length))
    columns = [
        (struct.pack("<I", 0), 1),
        (struct.pack("<I", length), 1),
        (struct.pack("<i", 0), 1),
        *[(b"", 0)] * 8,
        (blob, len(blob)),
    ]
    data = b"".join(column for column, _ in columns)

    root, start = struct.pack("<II", 0, length), 0
    for column, count in columns:
        root += struct.pack("<iI", start - len(data) - len(root), count)
        start += len(column)
    return batch(bytes(3) + data + root, 1, "zstd", attributes=1 << 8, magic=79)
