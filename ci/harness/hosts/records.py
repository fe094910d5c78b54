"""The records that every client of the matrix sends, in a form in which readers can be compared.

Each client repeats the generator in its own language, so it must stay simple: a record is a function of seed and index.
The records have null, empty and present keys and values, binary and large values, repeated and empty headers, and
timestamps that are not in order. The profile `text` has only records that command-line producers can send: lines,
without null values or headers. Only the host programs in Python send the profile `odd`: keys that are no text, null and
empty keys with null and empty values, and headers without a value or a name.
"""

import hashlib

PATTERN = bytes((7 * i) & 255 for i in range(256 + 60_000))


def mixed(seed, index):
    x = (index * 2654435761 + seed * 40503) & 0xFFFFFFFF
    return x ^ (x >> 15)


def record(seed, index, base, partitions, profile="full"):
    """Returns (key, value, headers, timestamp in ms or None, partition or None if the key decides)."""
    x = mixed(seed, index)
    if profile == "text":
        return b"key-%d" % (x % 1000), b"value-%d-%d" % (index, x), [], None, None
    if profile == "odd":
        headers = [[], [("trace", b"1"), ("trace", b"2")], [("none", None), ("empty", b""), ("", b"nameless")]][
            index % 3
        ]
        key, value = (None, b"", b"key", b"\xff\x00")[index // 4 % 4], (None, b"", b"value", PATTERN[:2000])[index % 4]
        return key, value, headers, base + index, index % partitions
    key, partition = b"key-%d" % (x % 1000), None
    if index % 10 == 3:
        key, partition = None, index % partitions
    elif index % 10 == 7:
        key = b""
    length = 60_000 if index % 5000 == 4999 else x % 200 + 1
    value = PATTERN[x & 255 : (x & 255) + length]
    # Only even indices have these values. They never have a null or empty key, because some clients refuse to send
    # both.
    if index % 16 == 6:
        value = None
    elif index % 16 == 12:
        value = b""
    headers = [
        [],
        [("a", b"%d" % x)],
        [("a", b"1"), ("a", b"2"), ("b", b"")],
        [("größe", b"%x" % x)],
    ][index % 4]
    timestamp = base + index - (50 if index % 7 == 0 else 0)
    return key, value, headers, timestamp, partition


def murmur2(data):
    """Returns Kafka's hash of a key, as org.apache.kafka.common.utils.Utils computes it."""
    length, mask = len(data), 0xFFFFFFFF
    h = (0x9747B28C ^ length) & mask
    whole = length & ~3
    for at in range(0, whole, 4):
        k = int.from_bytes(data[at : at + 4], "little") * 0x5BD1E995 & mask
        k = (k ^ k >> 24) * 0x5BD1E995 & mask
        h = h * 0x5BD1E995 & mask ^ k
    if length > whole:
        h = (h ^ int.from_bytes(data[whole:], "little")) * 0x5BD1E995 & mask
    h = (h ^ h >> 13) * 0x5BD1E995 & mask
    return h ^ h >> 15


def content_line(offset, key, value, headers):
    """Returns a record as a line. `-` stands for null, and an empty field for empty bytes. All bytes are hexadecimal."""
    spelled = ";".join(
        (name if isinstance(name, bytes) else name.encode()).hex() + ":" + ("-" if data is None else data.hex())
        for name, data in headers or ()
    )
    return (
        f"{offset} {'-' if key is None else key.hex()} {'-' if value is None else value.hex()} {spelled}\n"
    ).encode()


def time_line(offset, timestamp):
    return b"%d %d\n" % (offset, timestamp)


class Digest:
    """A reader's result for one partition: the number of records, and SHA-256 of their contents and of their
    timestamps.
    """

    def __init__(self, dump=None):
        self.count, self.content, self.times, self.dump = 0, hashlib.sha256(), hashlib.sha256(), dump

    def add(self, offset, key, value, headers, timestamp):
        line, time = content_line(offset, key, value, headers), time_line(offset, timestamp)
        self.count += 1
        self.content.update(line)
        self.times.update(time)
        if self.dump:
            self.dump.write(b"%d " % timestamp + line)

    def result(self):
        return {"count": self.count, "content": self.content.hexdigest(), "times": self.times.hexdigest()}


class Digests:
    """One digest for each partition. With `dump`, every record is also written as a line to the file
    `<dump>.<partition>`.
    """

    def __init__(self, partitions, dump=None):
        self.files = [open(f"{dump}.{p}", "wb") for p in range(partitions)] if dump else [None] * partitions
        self.digests = [Digest(file) for file in self.files]

    def add(self, partition, *record_parts):
        self.digests[partition].add(*record_parts)

    def result(self):
        for file in self.files:
            if file:
                file.close()
        return {"partitions": [digest.result() for digest in self.digests]}


def expected(seed, count, base, partitions, profile, dump=None):
    """Returns the result that every reader must have for a topic that one producer filled."""
    digests, places, next_offset = Digests(partitions, dump), {}, [0] * partitions
    for index in range(count):
        key, value, headers, timestamp, partition = record(seed, index, base, partitions, profile)
        if partition is None:
            partition = places.get(key)
            if partition is None:
                partition = places[key] = (murmur2(key) & 0x7FFFFFFF) % partitions
        digests.add(partition, next_offset[partition], key, value, headers, timestamp or 0)
        next_offset[partition] += 1
    return digests.result()
