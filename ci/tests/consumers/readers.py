"""Consumers of both protocols that read a backlog request by request, as quickly or as slowly as a test tells them to."""

import functools
import json
import socket
import struct
import threading
import time

from harness import connections, schemas, wire

MIB = 1 << 20
# The default limits of Kafka's clients, for a response and for each partition in it.
RESPONSE_BYTES, PARTITION_BYTES = 50 * MIB, MIB
# What librdkafka and franz-go put into one batch.
FULL_BATCH_BYTES = 1_000_000


@functools.cache
def batch_of(size):
    return wire.batch(bytes(size), timestamp=int(time.time() * 1000))


def fill(broker, topic, partition_count, batch_count, batch_bytes, config=()):
    """Creates a topic with equal batches of one record each, so that an offset is also a number of batches."""
    with wire.Client(broker.bootstrap) as client:
        client.create_topics([topic], partition_count, config)
        for partition in range(partition_count):
            request = wire.produce_request(topic, batch_of(batch_bytes), partition)
            client.socket.sendall(request * batch_count)
            for _ in range(batch_count):
                client.expect_produced()


def forget_cache(broker):
    """Restarts the broker, so that its records are only on disk, like any backlog that is older than the cache."""
    assert broker.stop()
    broker.start()


class Reader:
    """A Kafka consumer without a fetch session, which always lists its partitions in the same order."""

    def __init__(
        self, testbed, broker, topic, partitions=(0,), bytes_max=RESPONSE_BYTES, partition_bytes=PARTITION_BYTES
    ):
        self.topic, self.bytes_max, self.partition_bytes = topic, bytes_max, partition_bytes
        self.offsets = dict.fromkeys(partitions, 0)
        self.connection = testbed.enter_context(self.connect(broker))
        # The rate at which responses are taken from the socket, if it is limited.
        self.bytes_per_s = None
        self.read_exactly, self.connection.exactly = self.connection.exactly, self.read_at_rate

    def connect(self, broker):
        return connections.Kafka(broker.bootstrap, within_s=60)

    def with_small_buffer(self):
        """Sets the receive buffer of Java's clients, so that an unread response stays with the broker."""
        self.connection.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64 << 10)
        return self

    def fetch(self):
        """Fetches once. Returns partition -> bytes of records, in the order of the response."""
        self.send()
        return self.receive()

    def read_until(self, offset):
        while min(self.offsets.values()) < offset:
            self.fetch()

    def send(self, **fields):
        rows = [
            {"Partition": partition, "FetchOffset": offset, "PartitionMaxBytes": self.partition_bytes}
            for partition, offset in self.offsets.items()
        ]
        self.connection.post(
            "Fetch",
            11,
            MaxWaitMs=30_000,
            MinBytes=1,
            MaxBytes=self.bytes_max,
            Topics=[{"Topic": self.topic, "Partitions": rows}],
            **fields,
        )

    def receive(self):
        sizes = {}
        for partition, records in self.receive_records():
            sizes[partition] = len(records)
            for base, end, _ in wire.batches(records):
                assert base == self.offsets[partition]
                self.offsets[partition] = end
        return sizes

    def receive_records(self):
        self.response = schemas.response("Fetch", 11, self.connection.next_message())
        assert not (errors := schemas.errors(self.response)), errors
        rows = [row for topic in self.response["Responses"] for row in topic["Partitions"]]
        return [(row["PartitionIndex"], row["Records"]) for row in rows]

    def read_at_rate(self, count):
        parts = []
        while count and (rate := self.bytes_per_s):
            parts.append(self.read_exactly(min(count, rate // 10)))
            count -= len(parts[-1])
            time.sleep(len(parts[-1]) / rate)
        return b"".join(parts) + self.read_exactly(count)


class SessionReader(Reader):
    """A Kafka consumer with a fetch session."""

    session_id, epoch = 0, 0

    def send(self):
        super().send(SessionId=self.session_id, SessionEpoch=self.epoch)

    def receive(self):
        sizes = super().receive()
        self.session_id, self.epoch = self.response["SessionId"], self.epoch + 1
        assert self.session_id
        return sizes


class NativeReader(Reader):
    """A consumer of the native protocol. docs/internals/formats/native-protocol.md has the layouts."""

    def connect(self, broker):
        self.topic_id = int(json.loads(broker.get(f"/api/v1/topics/{self.topic}")[1])["topic_id"], 16).to_bytes(
            16, "little"
        )
        connection = connections.Native(broker.native, within_s=60)
        assert connection.hello() == 0
        return connection

    def send(self):
        rows = [
            self.topic_id + struct.pack("<IQI", partition, offset, self.partition_bytes)
            for partition, offset in self.offsets.items()
        ]
        body = struct.pack("<IIII", 30_000, 1, self.bytes_max, len(rows)) + b"".join(rows)
        self.connection.socket.sendall(connections.native_frame(connections.FETCH, body))

    def receive_records(self):
        error, body = self.connection.next_frame()
        assert error == 0
        position = 4 + 42 * len(self.offsets)
        for partition, error, size in struct.iter_unpack("<16xIH16xI", body[4:position]):
            assert error == 0
            yield partition, body[position : position + size]
            position += size


class SlowReading(threading.Thread):
    """Lets a reader fetch at a steady rate in the background, until `finish` or until the broker closes it."""

    def __init__(self, reader, bytes_per_s):
        super().__init__(daemon=True)
        self.reader, self.is_finishing, self.error = reader, False, None
        reader.bytes_per_s = bytes_per_s
        self.start()

    def run(self):
        try:
            while not self.is_finishing:
                self.reader.fetch()
        except OSError as error:
            self.error = error

    def finish(self):
        """Reads the rest of the current response quickly. Returns the error if the connection was closed."""
        self.is_finishing, self.reader.bytes_per_s = True, None
        self.join()
        return self.error
