"""Transactions at a high rate. Each producer encodes its requests once, and then changes only their numbers. Many
producers take each step together, so their requests share the writes of the broker.
"""

import socket
import struct
import time

from harness import schemas, wire
from harness.connections import Kafka
from harness.transactions import errors, records
from harness.transactions.client import OF_GROUP, PAUSE_S, WITHIN_S

# Numbers that mark their places in an encoded request.
ID_MARK, EPOCH_MARK, OFFSET_MARK = 0x0102030405060708, 0x090A, 0x1112131415161718
IDENTITY = struct.Struct(">qh")
KEY_BYTES, VALUE_BYTES, RESPONSE_BYTES_MAX = 8, 12, 4096
# The position of a batch's CRC, and the fields of the header that it covers.
CRC_AT, COVERED = 17, struct.Struct(">hiqqqhii")


class Call:
    """One request of one producer. `error_at` is the position of the error in the response, counted from its end."""

    def __init__(self, worker, route, api, fields, error_at):
        self.worker, self.route, self.api, self.error_at = worker, route, api, error_at
        self.version = worker.producer.versions[api]
        message = schemas.request(api, self.version, fields)
        self.frame, self.connection = bytearray(struct.pack(">i", len(message)) + message), None
        self.identity_at = self.frame.index(IDENTITY.pack(ID_MARK, EPOCH_MARK))

    def post(self):
        if not self.connection:
            self.connection = self.worker.at(self.route())
        IDENTITY.pack_into(self.frame, self.identity_at, *self.worker.producer.identity)
        self.connection.socket.sendall(self.frame)

    def receive(self):
        """Returns the response. Repeats the request after an error that passes."""
        end = time.monotonic() + WITHIN_S
        while True:
            response = self.next_message()
            if len(response) == self.worker.sizes.get(self.api) and response[self.error_at :][:2] == b"\0\0":
                return response
            failed = schemas.errors(schemas.response(self.api, self.version, response))
            if not failed:
                self.worker.sizes[self.api] = len(response)
                return response
            if not errors.PASSING.issuperset(failed) or time.monotonic() > end:
                raise wire.Refused(f"{self.api} has the errors {failed}")
            if errors.CONCURRENT_TRANSACTIONS not in failed:
                time.sleep(PAUSE_S)
                self.worker.producer.client.routes.clear()
                self.connection = None
            self.post()

    def next_message(self):
        """Returns the only response that is on its way, mostly with one system call."""
        data = self.connection.socket.recv(RESPONSE_BYTES_MAX)
        data += self.connection.exactly(max(4 - len(data), 0))
        return data[4:] + self.connection.exactly(int.from_bytes(data[:4]) + 4 - len(data))


class Worker:
    """A producer with connections of its own, which writes to one partition. `source` is the group, the topic and the
    partition of its offsets.
    """

    def __init__(self, producer, topic, partition=0, source=None):
        self.producer, self.connections, self.sequence = producer, {}, 0
        # The size of a response without an error, for each API. Only a response of another size is parsed.
        self.sizes = {}
        client, marked = producer.client, producer.but(id=ID_MARK, epoch=EPOCH_MARK)
        coordinator = client.coordinator(producer.name)
        batch = marked.batch(topic, [("k" * KEY_BYTES, "v" * VALUE_BYTES)])
        fields = client.produce_fields(topic, {partition: batch}, producer.name)
        self.produce = Call(self, client.leader(topic, partition), "Produce", fields, -35)
        self.crc_at = self.produce.frame.index(batch) + CRC_AT
        # The record, as a format for its key and its value.
        record = batch[records.HEADER_BYTES :]
        self.record = record.replace(b"k" * KEY_BYTES, b"%%0%dd" % KEY_BYTES).replace(
            b"v" * VALUE_BYTES, b"%%0%dd" % VALUE_BYTES
        )
        self.add = Call(self, coordinator, "AddPartitionsToTxn", marked.add_fields([(topic, partition)]), -5)
        self.end = Call(self, coordinator, "EndTxn", marked.fields(), -13 if producer.protocol == 2 else -3)
        self.calls = [self.produce, self.add, self.end]
        if source:
            group, source_topic, source_partition = source
            fields = {"GroupId": group, **marked.offset_fields(source_topic, OFFSET_MARK, source_partition)}
            self.offset = Call(self, client.coordinator(group, OF_GROUP), "TxnOffsetCommit", fields, -5)
            self.offset_at = self.offset.frame.index(OFFSET_MARK.to_bytes(8))
            self.calls.append(self.offset)

    def at(self, address):
        if address not in self.connections:
            self.connections[address] = connection = Kafka(address)
            # With a timeout of Python's own, each call on the socket would need a second system call.
            connection.socket.settimeout(None)
            connection.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, struct.pack("ll", WITHIN_S, 0))
        return self.connections[address]

    def close(self):
        """Closes all connections. The next request opens a new one."""
        for connection in self.connections.values():
            connection.socket.close()
        self.connections.clear()
        for call in self.calls:
            call.connection = None


def exchange(calls):
    for call in calls:
        call.post()
    return [call.receive() for call in calls]


def produce(workers, pairs, attributes=wire.TRANSACTIONAL):
    """Sends one record for each worker. `pairs` has its key and its value, as numbers."""
    now = records.now_ms()
    exchange([worker.add for worker in workers if worker.producer.protocol == 1 and attributes])
    for worker, pair in zip(workers, pairs):
        covered = COVERED.pack(attributes, 0, now, now, *worker.producer.identity, worker.sequence, 1)
        covered += worker.record % pair
        worker.produce.frame[worker.crc_at : worker.crc_at + 4 + len(covered)] = (
            wire.crc32c(covered).to_bytes(4) + covered
        )
        worker.sequence += 1
        worker.produce.post()
    for worker in workers:
        worker.produce.receive()


def send_offsets(workers, offset):
    """Sends an offset for each worker, which must have protocol 2."""
    for worker in workers:
        struct.pack_into(">q", worker.offset.frame, worker.offset_at, offset)
    exchange([worker.offset for worker in workers])


def end(workers, outcomes):
    """Ends the transaction of each worker. `outcomes` has True for a commit."""
    for worker, commit in zip(workers, outcomes):
        worker.end.frame[-2] = commit
    for worker, response in zip(workers, exchange([worker.end for worker in workers])):
        if worker.producer.protocol == 2:
            worker.producer.id, worker.producer.epoch = IDENTITY.unpack(response[-11:-1])
            worker.sequence = 0
