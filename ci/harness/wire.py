"""A client for the requests of Kafka's protocol that the suites send themselves, with unchanged error codes.

schemas.py encodes the messages. Only the login, ApiVersions, Metadata, Produce and Fetch have fixed layouts here,
because measurements send them at high rates, and on machines without Java.
"""

import socket
import struct

from harness import logins, schemas
from harness.schemas import Reader, text

PRODUCE, FETCH, METADATA, API_VERSIONS = 0, 1, 3, 18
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
        yield base, base + last + 1, records[at : at + 12 + length]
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


class Client:
    def __init__(self, address, within_s=WITHIN_MS / 1000, login=None):
        """Connects to an address, or to the first of a list. The default login is that of this process."""
        host, _, port = address.partition(",")[0].rpartition(":")
        self.socket = socket.create_connection((host, int(port)), timeout=within_s)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if login := login or logins.current():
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

    def request(self, api, version, **fields):
        return self.pipeline(api, version, [fields])[0]

    def pipeline(self, api, version, requests):
        """Sends several requests at once. Returns their responses."""
        messages = [schemas.request(api, version, fields) for fields in requests]
        self.socket.sendall(b"".join(struct.pack(">i", len(message)) + message for message in messages))
        return [schemas.response(api, version, self.receive().data) for _ in messages]

    def change(self, api, version, **fields):
        """Sends a request, and raises Refused if its response has an error."""
        response = self.request(api, version, **fields)
        if errors := schemas.errors(response):
            raise Refused(f"error {errors[0]} for {api}: {str(response)[:500]}")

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

    def produce_to_each(self, topic, partitions, records):
        """Appends a batch to each partition, in one request. Returns (partition, error, offset) for each."""
        rows = array([struct.pack(">ii", partition, len(records)) + records for partition in partitions])
        reader = self.call(PRODUCE, 3, struct.pack(">hhi", -1, -1, WITHIN_MS) + array([text(topic) + rows]))
        reader.take("i"), reader.text()
        return [reader.take("ihqq")[:3] for _ in reader.elements()]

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
        return self.latest_offsets(places, 1)

    def stable_offsets(self, places):
        return self.latest_offsets(places, 2, IsolationLevel=1)

    def latest_offsets(self, places, version, **fields):
        """Returns (topic, partition) -> offset, for those of the places that get no error."""
        topics = [
            {
                "Name": topic,
                "Partitions": [{"PartitionIndex": index, "Timestamp": -1} for name, index in places if name == topic],
            }
            for topic in dict(places)
        ]
        response = self.request("ListOffsets", version, ReplicaId=-1, Topics=topics, **fields)
        return {place: row["Offset"] for place, row in rows_of(response).items() if not row["ErrorCode"]}

    def find_coordinator(self, key, key_type=0):
        """Returns the error."""
        return self.request("FindCoordinator", 1, Key=key, KeyType=key_type)["ErrorCode"]

    def coordinator(self, group):
        """Returns the id of the node that coordinates a group."""
        response = self.request("FindCoordinator", 0, Key=group)
        if error := response["ErrorCode"]:
            raise Refused(f"group {group} has no coordinator: error {error}")
        return response["NodeId"]

    def commit(self, group, topic, offset, note, partitions=1):
        """Commits an offset of the first partitions. Returns the error of the first one."""
        rows = [
            {"PartitionIndex": index, "CommittedOffset": offset, "CommittedMetadata": note}
            for index in range(partitions)
        ]
        response = self.request("OffsetCommit", 2, GroupId=group, Topics=[{"Name": topic, "Partitions": rows}])
        return rows_of(response)[topic, 0]["ErrorCode"]

    def all_committed(self, group):
        """Returns all committed offsets of a group (place -> [offset, metadata]), and the error."""
        response = self.request("OffsetFetch", 2, GroupId=group, Topics=None)
        found = {
            f"{topic}/{index}": [row["CommittedOffset"], row["Metadata"] or ""]
            for (topic, index), row in rows_of(response).items()
        }
        return found, response["ErrorCode"] or max(schemas.errors(response), default=0)

    def committed(self, group, topic):
        """Returns (offset, error) of partition 0."""
        response = self.request("OffsetFetch", 1, GroupId=group, Topics=[{"Name": topic, "PartitionIndexes": [0]}])
        row = rows_of(response)[topic, 0]
        return row["CommittedOffset"], row["ErrorCode"]

    def describe(self, topics):
        """Returns (topic, partition) -> its row of Metadata."""
        response = self.request(
            "Metadata", 7, Topics=[{"Name": topic} for topic in topics], AllowAutoTopicCreation=False
        )
        return rows_of(response)

    def init_producers(self, transactional_ids):
        """Returns the response to InitProducerId for each id. None stands for an idempotent producer."""
        return self.pipeline(
            "InitProducerId",
            1,
            [{"TransactionalId": name, "TransactionTimeoutMs": WITHIN_MS} for name in transactional_ids],
        )

    def create_topics(self, names, partitions=1, config=(), replicas=1):
        """Creates topics. `config` has pairs of name and value."""
        settings = [{"Name": name, "Value": value} for name, value in config]
        topics = [
            {"Name": name, "NumPartitions": partitions, "ReplicationFactor": replicas, "Configs": settings}
            for name in names
        ]
        self.change("CreateTopics", 4, Topics=topics, timeoutMs=WITHIN_MS)

    def delete_topics(self, names):
        self.change("DeleteTopics", 3, TopicNames=names, TimeoutMs=WITHIN_MS)

    def delete_records(self, topic, partitions, offset):
        """Deletes the records before an offset. Returns the set of error codes."""
        rows = [{"PartitionIndex": index, "Offset": offset} for index in partitions]
        response = self.request("DeleteRecords", 1, Topics=[{"Name": topic, "Partitions": rows}], TimeoutMs=WITHIN_MS)
        return set(schemas.values(response, "ErrorCode"))

    def reassign(self, topic, targets):
        """Begins to move a topic. `targets` has the ids of the new nodes of each partition."""
        rows = [{"PartitionIndex": index, "Replicas": nodes} for index, nodes in enumerate(targets)]
        self.change("AlterPartitionReassignments", 0, Topics=[{"Name": topic, "Partitions": rows}], TimeoutMs=WITHIN_MS)


def rows_of(response):
    """Returns (topic, partition) -> its row in a response."""
    return {(topic["Name"], row["PartitionIndex"]): row for topic in response["Topics"] for row in topic["Partitions"]}
