"""A broker with few resources, and the requests of the tests."""

import contextlib
import functools
import time

from harness import brokers, wire
from harness.results import until

RECORD_BYTES = 200_000


@functools.cache
def batch_of(size):
    """Returns a batch with one record of this size, which retention keeps."""
    return wire.batch(bytes(size), timestamp=int(time.time() * 1000))


class Node(brokers.Ouzel):
    """A broker with small journals and a limit of open files."""

    def __init__(self, testbed, shards, files_max=4096, journal_mib=8, **rest):
        settings = {"journal.bytes.max": f"{journal_mib * shards}MiB", "memory.bytes.max": f"{64 * shards}MiB"}
        super().__init__(testbed.binary, testbed.mkdir("broker"), shards, settings, **rest)
        self.files_max = files_max

    def command(self):
        return ["prlimit", f"--nofile={self.files_max}", *super().command()]

    def logged(self, text):
        with open(self.log, errors="replace") as log:
            return text in log.read()

    def create(self, topic, partitions, *configs):
        self.run("topic", "create", topic, "--partitions", partitions, *[f"--config={config}" for config in configs])

    def errors(self, topic, partitions, record_bytes=1):
        """Appends a batch to each partition, over a new connection. Returns the set of error codes."""
        with contextlib.suppress(ConnectionError), wire.Client(self.bootstrap) as client:
            return errors(client, topic, partitions, record_bytes)
        return {"closed"}

    def takes_records(self, topic, partitions):
        """Returns whether all partitions take a record within the time limit."""
        return until({0}, lambda: self.errors(topic, partitions)) == {0}

    def counts(self, topic, partitions):
        """Reads whole partitions. Returns the number of records in each, or the error of a fetch."""
        with wire.Client(self.bootstrap) as client:
            return [count(client, topic, partition) for partition in range(partitions)]

    def delete_records(self, topic, partitions):
        """Deletes all records of the partitions. Returns the set of error codes."""
        with wire.Client(self.bootstrap) as client:
            return client.delete_records(topic, range(partitions), -1)


def produce_until_refused(node, topic, partitions):
    while node.errors(topic, partitions, RECORD_BYTES) == {0}:
        pass


def errors(client, topic, partitions, record_bytes):
    """Appends a batch to each partition. Returns the set of error codes."""
    found = set()
    for partition in range(partitions):
        client.socket.sendall(wire.produce_request(topic, batch_of(record_bytes), partition))
        found.add(client.produced()[0])
    return found


def count(client, topic, partition):
    offset = 0
    while True:
        error, high, records = client.fetch(topic, partition, offset)
        if error or offset >= high:
            return f"error {error}" if error else offset
        offset = max(end for _, end, _ in wire.batches(records))
