"""Shows that disk, memory and start time stop growing under many transactions on the keys of a compacted topic.

Each size has a limit that it fills first: the journal, the memory for records, and the newest segment of each
partition. The run lowers the limits that have a setting, so that a third of 1,000,000 transactions reaches them. The
group's partition of `__consumer_offsets` does not fill its segment of 100 MiB, so it is measured apart.
"""

import collections
import json
import os
import signal
import subprocess
import time

import pytest

from harness import brokers, schemas, wire
from harness.nodes import nodes_of
from harness.results import table
from harness.transactions import frames
from harness.transactions.client import UNCOMMITTED, Client, fresh, only
from harness.transactions.launch import start, started
from harness.transactions.producer import Producer

from .marks import long_only, ouzel_only

# All tests share one run, which measures the time of a start.
pytestmark = [long_only, ouzel_only, pytest.mark.timed, pytest.mark.timeout(3600)]

MIB = 1 << 20
PRODUCERS, KEYS, PARTITIONS, SAMPLES = 250, 1000, 4, 12
ABORT_EVERY, OFFSETS_EVERY = 10, 7
TRANSACTIONS = 1_000_000
SETTINGS = {"journal.bytes.max": "64MiB", "memory.bytes.max": "128MiB"}
CONFIG = {"cleanup.policy": "compact", "segment.bytes": MIB, "delete.retention.ms": 1000}

Sample = collections.namedtuple("Sample", "disk_mib offsets_mib memory_mib start_s batches")
TITLES = Sample("disk without offsets, MiB", "offsets, MiB", "memory, MiB", "start, s", "batches in the topic")
# The most by which the peak of the last third may exceed the peak before it. The sizes rise and fall between
# compactions. Without compaction, a third of 1,000,000 transactions adds 666,000 batches and over 100 MiB.
SLACK = Sample(disk_mib=24, offsets_mib=100, memory_mib=12, start_s=0.5, batches=100_000)


@pytest.fixture(scope="module")
def broker(module_testbed, binary, options, shards):
    with started(binary, module_testbed.mkdir("broker"), options.nodes, shards, settings=SETTINGS) as broker:
        yield broker


@pytest.fixture(scope="module")
def load(broker):
    return Load(Client(broker.bootstrap))


@pytest.fixture(scope="module")
def samples(broker, load):
    """Runs all transactions, and measures the broker at even intervals. The option -s shows the figures."""
    found = []
    rows, rounds = [["transactions", "per second", *TITLES]], -(-TRANSACTIONS // (PRODUCERS * SAMPLES))
    for _ in range(SAMPLES):
        began = time.monotonic()
        for _ in range(rounds):
            load.round()
        rate = rounds * PRODUCERS / (time.monotonic() - began)
        found.append(sample(broker, load))
        rows.append([f"{load.rounds * PRODUCERS:,}", f"{rate:,.0f}", *(f"{value:,g}" for value in found[-1])])
        print("  " + " | ".join(rows[-1]))

    print(table(rows))
    return found


@pytest.mark.parametrize("figure", Sample._fields)
def test_the_broker_stops_growing(samples, figure):
    values = [getattr(one, figure) for one in samples]
    last_third = SAMPLES * 2 // 3
    assert max(values[last_third:]) <= max(values[:last_third]) + getattr(SLACK, figure), values


@pytest.mark.usefixtures("samples")
def test_the_last_committed_values_and_offsets_survive_compaction_and_a_kill(broker, load):
    load.check()

    broker.kill()
    start(broker)
    load.client.close()
    load.check()


class Load:
    """Each producer has keys of its own in one partition, so the last committed value of each key is known."""

    def __init__(self, client):
        self.client, self.group, self.rounds = client, fresh("group"), 0
        self.topic, self.source = client.create(PARTITIONS, CONFIG), client.create(PRODUCERS)
        self.values, self.offsets = {}, {}
        self.workers = [
            frames.Worker(
                Producer(client, 2).init(), self.topic, number % PARTITIONS, (self.group, self.source, number)
            )
            for number in range(PRODUCERS)
        ]
        client.committed(self.group, self.source)

    def round(self):
        """Runs one transaction of each producer."""
        self.rounds += 1
        first_key = self.rounds * PRODUCERS % KEYS
        pairs = [(first_key + number, self.rounds) for number in range(PRODUCERS)]
        outcomes = [(self.rounds + number) % ABORT_EVERY != 0 for number in range(PRODUCERS)]
        frames.produce(self.workers, pairs)
        if self.rounds % OFFSETS_EVERY == 0:
            frames.send_offsets(self.workers, self.rounds)
            self.offsets.update((number, self.rounds) for number, commit in enumerate(outcomes) if commit)
        frames.end(self.workers, outcomes)
        self.values.update(pair for pair, commit in zip(pairs, outcomes) if commit)

    def batches(self):
        """Returns the number of batches in the topic, markers included."""
        count = 0
        for partition in range(PARTITIONS):
            offset = 0
            while True:
                fields = self.client.fetch_fields(self.topic, offset, partition, UNCOMMITTED)
                response = self.client.must(self.client.leader(self.topic, partition), "Fetch", 12, **fields)
                ends = [end for _, end, _ in wire.batches(only(response, "Records") or b"")]
                if not ends:
                    break
                count, offset = count + len(ends), ends[-1]
        return count

    def check(self):
        found = {}
        for partition in range(PARTITIONS):
            self.client.settle(self.topic, partition)
            found.update((int(record.key), int(record.value)) for record in self.client.read(self.topic, partition))
        assert found == self.values

        offsets = [self.client.stable_offset(self.group, self.source, number) for number in range(PRODUCERS)]
        assert offsets == [self.offsets.get(number, -1) for number in range(PRODUCERS)]


def sample(broker, load):
    """Measures the first node, which never restarts, so that a leak of memory adds up."""
    first = nodes_of(broker)[0]
    disk_mib = int(subprocess.run(["du", "-sk", first.data], capture_output=True, text=True).stdout.split()[0]) / 1024
    offsets = json.loads(first.get("/api/v1/topics/__consumer_offsets?replica=local")[1])["partitions"]
    offsets_mib = sum(partition["bytes"] for partition in offsets) / MIB
    memory_mib, batches = first.memory_bytes() / MIB, load.batches()
    start_s = start_of_a_copy(first) if first is broker else start_of_the_last_node(broker, load)
    return Sample(round(disk_mib - offsets_mib), round(offsets_mib), round(memory_mib), round(start_s, 2), batches)


def start_of_a_copy(broker):
    """Returns the seconds until a broker lists all transactions, from the files that kill -9 would leave now."""
    copy = brokers.Ouzel(broker.binary, os.path.join(broker.directory, "copy"), broker.shards, broker.settings)
    broker.process.send_signal(signal.SIGSTOP)
    try:
        os.waitid(os.P_PID, broker.process.pid, os.WSTOPPED)
        subprocess.run(["cp", "-a", broker.data, copy.data], check=True)
    finally:
        broker.process.send_signal(signal.SIGCONT)
    # The start must not pay for the writes of the copy.
    subprocess.run(["sync", "-f", copy.data], check=True)
    client, began = Client(copy.bootstrap), time.monotonic()
    try:
        copy.start()
        assert len(schemas.values(client.listings(), "TransactionalId")) == PRODUCERS
        return time.monotonic() - began
    finally:
        client.close()
        copy.kill()
        brokers.remove(copy.data)


def start_of_the_last_node(cluster, load):
    seconds = cluster.nodes[-1].restart()
    start(cluster)
    for one in [load.client, *load.workers]:
        one.close()
    return seconds
