"""The requests of the samples that `ouzel bench` does not send: those of an admin client, and keyed records."""
import functools
import operator
import os
import random
import struct

from suites import wire
from suites.wire import CRC, array, text

CREATE_TOPICS, DELETE_TOPICS, CREATE_PARTITIONS, INCREMENTAL_ALTER_CONFIGS = 19, 20, 37, 44
ALTER_PARTITION_REASSIGNMENTS = 45
TOPIC_RESOURCE, SET_OPERATION = 2, 0
# Records of 1 KiB in a batch, and produce requests in flight.
BATCH_RECORDS = 64
IN_FLIGHT = 8
# The CRC of a batch.
CRC_AT = 17
# The position of the key in a record: after two bytes of length, the attributes, two deltas and the key's length.
KEY_AT = 6
# About 1,000,000 keys.
KEYS = 1 << 20


class Client(wire.Client):
    """A connection. Admin requests are sent one at a time, as in Kafka's own admin client."""

    def create_topics(self, names, partitions=1, config=(), replicas=1):
        """Creates topics. `config` has pairs of name and value."""
        settings = array([text(key) + text(value) for key, value in config])
        rows = [text(name) + struct.pack(">ihi", partitions, replicas, 0) + settings for name in names]
        self.change(CREATE_TOPICS, 4, array(rows) + struct.pack(">ib", wire.WITHIN_MS, 0), "name error message")

    def alter_topics(self, names, key, value):
        """Sets one configuration of each topic."""
        config = array([text(key) + struct.pack(">b", SET_OPERATION) + text(value)])
        rows = [struct.pack(">b", TOPIC_RESOURCE) + text(name) + config for name in names]
        self.change(INCREMENTAL_ALTER_CONFIGS, 0, array(rows) + b"\0", "error message type name")

    def delete_topics(self, names):
        self.change(DELETE_TOPICS, 3, array([text(name) for name in names]) + struct.pack(">i", wire.WITHIN_MS), "name error")

    def grow_topic(self, name, partitions):
        """Adds partitions to a topic, up to this total."""
        rows = [text(name) + struct.pack(">ii", partitions, -1)]
        self.change(CREATE_PARTITIONS, 1, array(rows) + struct.pack(">ib", wire.WITHIN_MS, 0), "name error message")

    def reassign(self, topic, targets):
        """Begins to move a topic. `targets` has the ids of the new nodes of each of up to 126 partitions."""
        # This request has only flexible versions: compact lengths, and a zero byte for each list of tagged fields.
        compact = lambda elements: bytes([len(elements) + 1]) + b"".join(elements)
        rows = [struct.pack(">i", index) + compact([struct.pack(">i", node) for node in nodes]) + b"\0"
                for index, nodes in enumerate(targets)]
        topics = compact([compact([bytes([byte]) for byte in topic.encode()]) + compact(rows) + b"\0"])
        reader = self.call(ALTER_PARTITION_REASSIGNMENTS, 0, b"\0" + struct.pack(">i", wire.WITHIN_MS) + topics + b"\0")

        def expect_no_error():
            error, length = reader.take("hB")
            if error:
                raise wire.Refused(f"error {error} for a reassignment of {topic}: {reader.bytes(200)}")
            reader.bytes(length - 1)
        reader.take("bi")
        expect_no_error()
        reader.bytes(reader.take("BB")[1] - 1)
        for _ in range(reader.take("B") - 1):
            reader.take("i"), expect_no_error(), reader.take("b")

    def change(self, api, version, body, fields):
        """Sends a request and checks every row of the response, which has these fields."""
        reader = self.call(api, version, body)
        reader.take("i")
        for _ in reader.elements():
            row = {field: reader.take("h") if field == "error" else reader.take("b") if field == "type" else reader.text() for field in fields.split()}
            if row["error"]:
                raise wire.Refused(f"error {row['error']} for topic {row['name']}: {row.get('message') or 'no message'}")

    def produce_keyed(self, topic, size, keys):
        """Writes `size` bytes of 1 KiB records to partition 0 of a topic. Each record has one of `keys` keys at
        random: a power of two up to 2^24."""
        batches = KeyedBatches(keys)
        count = -(-size // len(batches.batch))
        for number in range(count + IN_FLIGHT):
            if number < count:
                self.socket.sendall(wire.produce_request(topic, batches.next()))
            if number >= IN_FLIGHT:
                self.expect_produced()


class KeyedBatches:
    """Batches that differ only in their keys. CRC-32C is linear: the CRC of a batch is the CRC with zeroed keys, xor
    the change that each key byte causes. These changes are computed once, so that Python fills a topic as fast as a
    disk writes."""

    def __init__(self, keys):
        records = b""
        for index in range(BATCH_RECORDS):
            # A key is a number of 8 bytes, of which the last three vary.
            record = b"\0\0" + wire.varint(index) + wire.varint(8) + bytes(8) + wire.varint(1024) + os.urandom(1024) + b"\0"
            records += wire.varint(len(record)) + record
        covered = struct.pack(">hiqqqhii", 0, BATCH_RECORDS - 1, 0, 0, -1, -1, -1, BATCH_RECORDS) + records
        self.batch = bytearray(struct.pack(">qiibI", 0, 9 + len(covered), -1, 2, 0) + covered)
        self.crc = wire.crc32c(covered)
        # All records have the same length, so that the same byte of all keys is one slice.
        stride, first = len(records) // BATCH_RECORDS, len(self.batch) - len(records) + KEY_AT + 5
        changes = self.changes(first, stride)
        self.columns = [(slice(first + byte, None, stride), self.choices(changes[byte::3], mask))
                        for byte, mask in enumerate((keys - 1).to_bytes(3, "big"))]

    def changes(self, first, stride):
        """Returns the changes of the CRC by each value of each byte that varies, in the order of the bytes."""
        found, bits = [], [CRC[1 << bit] for bit in range(8)]
        for position in range(len(self.batch) - 1, first - 1, -1):
            if (position - first) % stride < 3:
                by_value = [0]
                for change in bits:
                    by_value += [value ^ change for value in by_value]
                found.append(by_value)
            bits = [CRC[change & 0xFF] ^ change >> 8 for change in bits]
        return found[::-1]

    def choices(self, changes, mask):
        """Returns random values for one byte of all keys, each with its change of the CRC."""
        found = []
        for _ in range(256):
            values = bytes(value & mask for value in os.urandom(BATCH_RECORDS))
            found.append((values, functools.reduce(operator.xor, map(operator.getitem, changes, values))))
        return found

    def next(self):
        """Returns the same buffer with new keys."""
        crc = self.crc
        for column, choices in self.columns:
            self.batch[column], change = random.choice(choices)
            crc ^= change
        struct.pack_into(">I", self.batch, CRC_AT, crc)
        return self.batch
