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

from harness import brokers, wire
from harness.results import table
from suites.security import schemas
from suites.transactions import frames
from suites.transactions.client import UNCOMMITTED, Client, fresh, only
from suites.transactions.producer import Producer
from suites.transactions.scene import nodes_of, start

MIB = 1 << 20
PRODUCERS, KEYS, PARTITIONS, SAMPLES = 250, 1000, 4, 12
ABORT_EVERY, OFFSETS_EVERY = 10, 7
JUDGED_COUNT_MIN = 500_000
SETTINGS = {"journal.bytes.max": "64MiB", "memory.bytes.max": "128MiB"}
CONFIG = {"cleanup.policy": "compact", "segment.bytes": MIB, "delete.retention.ms": 1000}

Sample = collections.namedtuple("Sample", "disk_mib offsets_mib memory_mib start_s batches")
TITLES = Sample("disk without offsets, MiB", "offsets, MiB", "memory, MiB", "start, s", "batches in the topic")
# The most by which the peak of the last third may exceed the peak before it. The sizes rise and fall between
# compactions. Without compaction, a third of 1,000,000 transactions adds 666,000 batches and over 100 MiB.
SLACK = Sample(disk_mib=24, offsets_mib=100, memory_mib=12, start_s=0.5, batches=100_000)


def run(results, stage, count):
    with stage.started("growth", settings=SETTINGS) as broker:
        load, samples = Load(Client(broker.bootstrap)), []
        rows, rounds = [["transactions", "per second", *TITLES]], -(-count // (PRODUCERS * SAMPLES))
        for _ in range(SAMPLES):
            began = time.monotonic()
            for _ in range(rounds):
                load.round()
            rate = rounds * PRODUCERS / (time.monotonic() - began)
            samples.append(sample(stage, broker, load))
            rows.append([f"{load.rounds * PRODUCERS:,}", f"{rate:,.0f}", *(f"{value:,g}" for value in samples[-1])])
            print("  " + " | ".join(rows[-1]), flush=True)
        print(table(rows))
        if count >= JUDGED_COUNT_MIN:
            judge(results, samples)
        else:
            print(f"  the sizes are not judged: below {JUDGED_COUNT_MIN:,} transactions, they still fill their limits")
        load.check(results, "at the end")
        broker.kill()
        start(broker)
        load.client.close()
        load.check(results, "after kill -9")


def judge(results, samples):
    for title, slack, values in zip(TITLES, SLACK, zip(*samples)):
        before, last = max(values[:SAMPLES * 2 // 3]), max(values[SAMPLES * 2 // 3:])
        results.check(last <= before + slack, f"{title}: at most {last:,g} in the last third, and {before:,g} before")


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

    def check(self, results, moment):
        found = {}
        for partition in range(PARTITIONS):
            self.client.settle(self.topic, partition)
            found.update((int(record.key), int(record.value)) for record in self.client.read(self.topic, partition))
        wrong = sorted(key for key in {*found, *self.values} if found.get(key) != self.values.get(key))
        results.equal(f"{moment}, none of {len(self.values)} keys lacks its last committed value", wrong[:10], [])
        wrong = [number for number in range(PRODUCERS)
                 if self.client.stable_offset(self.group, self.source, number) != self.offsets.get(number, -1)]
        results.equal(f"{moment}, none of {len(self.offsets)} offsets is wrong", wrong[:10], [])


def sample(stage, broker, load):
    """Measures the first node, which never restarts, so that a leak of memory adds up."""
    first = nodes_of(broker)[0]
    disk_mib = int(subprocess.run(["du", "-sk", first.data], capture_output=True, text=True).stdout.split()[0]) / 1024
    offsets = json.loads(first.get("/api/v1/topics/__consumer_offsets")[1])["partitions"]
    offsets_mib = sum(partition["bytes"] for partition in offsets) / MIB
    memory_mib, batches = first.memory_bytes() / MIB, load.batches()
    start_s = start_of_a_copy(stage, first) if stage.nodes == 1 else start_of_the_last_node(broker, load)
    return Sample(round(disk_mib - offsets_mib), round(offsets_mib), round(memory_mib), round(start_s, 2), batches)


def start_of_a_copy(stage, broker):
    """Returns the seconds until a broker lists all transactions, from the files that kill -9 would leave now."""
    copy = brokers.Ouzel(stage.binary, os.path.join(stage.directory, "copy"), broker.shards, broker.settings)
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
        listed = len(schemas.values(client.listings(), "TransactionalId"))
        if listed != PRODUCERS:
            raise RuntimeError(f"the copy lists {listed} of {PRODUCERS} transactional ids")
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
