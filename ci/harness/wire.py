"""A client for the requests of Kafka's protocol that the suites send themselves: without a library, byte for byte, and
with unchanged error codes.
"""
import socket
import struct

from harness import logins

PRODUCE, FETCH, LIST_OFFSETS, METADATA, OFFSET_COMMIT, OFFSET_FETCH, FIND_COORDINATOR, API_VERSIONS = 0, 1, 2, 3, 8, 9, 10, 18
SASL_HANDSHAKE, SASL_AUTHENTICATE = 17, 36
OFFSET_OUT_OF_RANGE, CORRUPT_MESSAGE = 1, 2
# LEADER_NOT_AVAILABLE and NOT_LEADER_OR_FOLLOWER.
NO_LEADER_HERE = (5, 6)
# COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE and NOT_COORDINATOR.
NO_COORDINATOR_HERE = (14, 15, 16)
WITHIN_MS = 60_000
# Attributes of a batch.
TRANSACTIONAL, CONTROL = 0x10, 0x20

# The table of CRC-32C for one byte at a time.
CRC = []
for value in range(256):
    for _ in range(8):
        value = value >> 1 ^ (0x82F63B78 if value & 1 else 0)
    CRC.append(value)


def crc32c(data):
    crc = 0xFFFFFFFF
    for byte in data:
        crc = CRC[(crc ^ byte) & 0xFF] ^ crc >> 8
    return crc ^ 0xFFFFFFFF


def varint(value):
    value, out = value << 1 ^ value >> 63, bytearray()
    while value > 0x7F:
        out.append(value & 0x7F | 0x80)
        value >>= 7
    return bytes([*out, value])


def text(value):
    return struct.pack(">h", len(value)) + value.encode()


def array(elements):
    return struct.pack(">i", len(elements)) + b"".join(elements)


def sized(data):
    """Returns a key or a value of a record, with its length."""
    return varint(-1) if data is None else varint(len(data)) + data


def batch(*values, timestamp=0, producer=(-1, -1, -1), attributes=0):
    """Returns a batch with these values, or pairs of key and value. `producer` is (id, epoch, sequence).
    docs/internals/formats/batches.md has the layout.
    """
    records = b""
    for index, value in enumerate(values):
        key, value = value if isinstance(value, tuple) else (None, value)
        record = b"\0\0" + varint(index) + sized(key) + sized(value) + b"\0"
        records += varint(len(record)) + record
    return with_header(records, len(values), timestamp, producer, attributes)


def with_header(records, count, timestamp, producer, attributes, magic=2):
    """Returns a batch of encoded records."""
    covered = struct.pack(">hiqqqhii", attributes, count - 1, timestamp, timestamp, *producer, count) + records
    return struct.pack(">qiibI", 0, 9 + len(covered), -1, magic, crc32c(covered)) + covered


def batches(records):
    """Yields (base offset, end offset, bytes) of each whole batch."""
    at = 0
    while at + 61 <= len(records):
        base, length = struct.unpack_from(">qi", records, at)
        if at + 12 + length > len(records):
            break
        last = struct.unpack_from(">i", records, at + 23)[0]
        yield base, base + last + 1, records[at:at + 12 + length]
        at += 12 + length


def request(api, version, body):
    head = struct.pack(">hhi", api, version, 1) + text("suites")
    return struct.pack(">i", len(head) + len(body)) + head + body


def produce_request(topic, records, partition=0):
    """Returns a produce request with acks=all."""
    entry = struct.pack(">ii", partition, len(records)) + records
    return request(PRODUCE, 8, struct.pack(">hhi", -1, -1, WITHIN_MS) + array([text(topic) + array([entry])]))


def fetch_request(topic, bytes_max, partition=0, offset=0, wait_ms=0):
    """Returns a fetch without a session. Clients with versions before 11 get no zstd."""
    entry = struct.pack(">iiqqi", partition, -1, offset, -1, bytes_max)
    head = struct.pack(">iiiibii", -1, wait_ms, 1, bytes_max, 0, 0, -1)
    return request(FETCH, 11, head + array([text(topic) + array([entry])]) + array([]) + text(""))


class Refused(Exception):
    """An error code of the broker."""


class Reader:
    """Reads the fields of a response, in their order."""

    def __init__(self, data):
        self.data, self.at = data, 0

    def take(self, form):
        values = struct.unpack_from(">" + form, self.data, self.at)
        self.at += struct.calcsize(">" + form)
        return values[0] if len(values) == 1 else values

    def bytes(self, count):
        self.at += max(count, 0)
        return self.data[self.at - max(count, 0):self.at]

    def text(self):
        return self.bytes(self.take("h")).decode()

    def varint(self):
        value = shift = 0
        while (byte := self.take("B")) & 0x80:
            value, shift = value | (byte & 0x7F) << shift, shift + 7
        value |= byte << shift
        return value >> 1 ^ -(value & 1)

    def sized(self):
        """Reads a key or a value of a record."""
        count = self.varint()
        return None if count < 0 else self.bytes(count)

    def elements(self):
        """Returns the indices of the elements of an array."""
        return range(self.take("i"))

    def only_partition(self):
        """Reads up to the only partition of the only topic."""
        self.take("i"), self.text(), self.take("i")
        return self


class Client:
    def __init__(self, address, within_s=WITHIN_MS / 1000):
        """Connects to an address, or to the first of a list."""
        host, _, port = address.partition(",")[0].rpartition(":")
        self.socket = socket.create_connection((host, int(port)), timeout=within_s)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if login := logins.current():
            self.secure(host, login)

    def secure(self, host, login):
        """Begins TLS and logs in with SCRAM."""
        self.socket = login.tls_context().wrap_socket(self.socket, server_hostname=host)
        self.ask(request(SASL_HANDSHAKE, 1, text(login.mechanism)))
        login.scram(self.authenticate)

    def authenticate(self, message):
        """Sends a message of SASL. Returns the broker's message, or raises PermissionError."""
        reader = self.ask(request(SASL_AUTHENTICATE, 1, struct.pack(">i", len(message)) + message.encode()))
        error, reason = reader.take("h"), reader.text()
        if error:
            raise PermissionError(f"the login fails with error {error}: {reason}")
        return reader.bytes(reader.take("i")).decode()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.socket.close()

    def receive(self):
        """Returns the next response after its correlation id."""
        reader = Reader(self.exactly(struct.unpack(">i", self.exactly(4))[0]))
        reader.take("i")
        return reader

    def exactly(self, count):
        parts = []
        while count:
            part = self.socket.recv(min(count, 1 << 20))
            if not part:
                raise ConnectionError("the broker closed the connection")
            parts.append(part)
            count -= len(part)
        return b"".join(parts)

    def ask(self, frame):
        self.socket.sendall(frame)
        return self.receive()

    def call(self, api, version, body=b""):
        return self.ask(request(api, version, body))

    def apis(self):
        """Returns the keys of the APIs that the broker offers."""
        found = self.call(API_VERSIONS, 0)
        found.take("h")
        return {found.take("hhh")[0] for _ in found.elements()}

    def partitions(self):
        """Returns every (topic, partition)."""
        return sorted(self.leaders())

    def leaders(self, topic=None):
        """Returns (topic, partition) -> id of the leader, for one topic or for all."""
        reader = self.call(METADATA, 1, array([text(topic)]) if topic else struct.pack(">i", -1))
        for _ in reader.elements():
            reader.take("i"), reader.text(), reader.take("i"), reader.text()
        reader.take("i")
        found = {}
        for _ in reader.elements():
            _, name, _ = reader.take("h"), reader.text(), reader.take("b")
            for _ in reader.elements():
                _, index, leader = reader.take("hii")
                for _ in range(2):
                    reader.bytes(4 * reader.take("i"))
                found[name, index] = leader
        return found

    def create(self, topic):
        """Creates a topic: requests its metadata until a record is taken."""
        for _ in range(1000):
            self.call(METADATA, 8, array([text(topic)]) + b"\1\0\0")
            try:
                return self.produce(topic, b"first")
            except Refused:
                continue
        raise Refused(f"topic {topic} has no leader")

    def produce(self, topic, *values, **fields):
        """Appends one batch to partition 0."""
        self.send(produce_request(topic, batch(*values, **fields)))

    def send(self, frame):
        """Sends a produce request and waits for its response."""
        self.socket.sendall(frame)
        self.expect_produced()

    def produced(self):
        """Receives a produce response. Returns (error, offset)."""
        return self.receive().only_partition().take("ihq")[1:]

    def expect_produced(self):
        error, _ = self.produced()
        if error:
            raise Refused(f"records are refused with error {error}")

    def fetch(self, topic, partition, offset):
        """Returns (error, high watermark, records)."""
        self.socket.sendall(fetch_request(topic, 1 << 20, partition, offset))
        return self.fetched()

    def fetched(self):
        """Receives a fetch response. Returns the same as `fetch`."""
        reader = self.receive()
        reader.take("ihi")
        _, error, high, _, _ = reader.only_partition().take("ihqqq")
        reader.bytes(16 * reader.take("i"))
        reader.take("i")
        return error, high, reader.bytes(reader.take("i"))

    def high_watermarks(self, places):
        """Returns (topic, partition) -> high watermark, for those of the places that get no error."""
        rows = [text(topic) + array([struct.pack(">iq", index, -1) for name, index in places if name == topic]) for topic in dict(places)]
        reader, found = self.call(LIST_OFFSETS, 1, struct.pack(">i", -1) + array(rows)), {}
        for _ in reader.elements():
            topic = reader.text()
            for _ in reader.elements():
                index, error, _, offset = reader.take("ihqq")
                if not error:
                    found[topic, index] = offset
        return found

    def find_coordinator(self, group):
        """Returns the error."""
        reader = self.call(FIND_COORDINATOR, 1, text(group) + b"\0")
        reader.take("i")
        return reader.take("h")

    def coordinator(self, group):
        """Returns the id of the node that coordinates a group."""
        error, node = self.call(FIND_COORDINATOR, 0, text(group)).take("hi")
        if error:
            raise Refused(f"group {group} has no coordinator: error {error}")
        return node

    def commit(self, group, topic, offset, note, partitions=1):
        """Commits an offset of the first partitions. Returns the error of the first one."""
        entries = [struct.pack(">iq", partition, offset) + text(note) for partition in range(partitions)]
        body = text(group) + struct.pack(">i", -1) + text("") + struct.pack(">q", -1) + array([text(topic) + array(entries)])
        return self.call(OFFSET_COMMIT, 2, body).only_partition().take("ih")[1]

    def all_committed(self, group):
        """Returns all committed offsets of a group (place -> [offset, metadata]), and the error."""
        reader, found, failed = self.call(OFFSET_FETCH, 2, text(group) + struct.pack(">i", -1)), {}, 0
        for _ in reader.elements():
            topic = reader.text()
            for _ in reader.elements():
                partition, offset = reader.take("iq")
                found[f"{topic}/{partition}"] = [offset, reader.text()]
                failed = reader.take("h") or failed
        return found, reader.take("h") or failed

    def committed(self, group, topic):
        """Returns (offset, error) of partition 0."""
        reader = self.call(OFFSET_FETCH, 1, text(group) + array([text(topic) + array([struct.pack(">i", 0)])])).only_partition()
        _, offset = reader.take("iq")
        reader.text()
        return offset, reader.take("h")
