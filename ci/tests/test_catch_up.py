"""A node of three falls behind while producers write: with the smallest memory and window of a shard, or with a slow
disk.
"""

import glob
import itertools
import os
import threading
import time

import pytest

from harness import nodes, volumes, wire
from harness.results import some, until

pytestmark = [pytest.mark.full, pytest.mark.timed]

TOPIC = "load"
BUSY_PARTITIONS = 10_000
MIB = 1 << 20
LEADER_NOT_AVAILABLE, MESSAGE_TOO_LARGE = 5, 10
# Partitions in one request, and the shortest time between two requests to one node. The disk must hold the records.
PARTITIONS_IN_REQUEST, REQUEST_S = 200, 0.01
OUTAGE_S, STEADY_S = 3, 10
# Part of that time for which all replicas must be in sync.
IN_SYNC_MIN = 0.9


@pytest.fixture
def cluster(testbed):
    """Three nodes that have not started yet, with ports for 64 shards each."""
    cluster = nodes.Cluster(testbed.binary, testbed.directory, 3, shards=64)
    testbed.callback(cluster.kill)
    return cluster


def size(node, shards, memory_mib=16, journal_mib=8):
    """Gives a node its shards, each with these sizes."""
    node.shards = shards
    node.settings = {"memory.bytes.max": shards * memory_mib * MIB, "journal.bytes.max": shards * journal_mib * MIB}


class Load:
    """One producer for each node, which writes to all partitions that the node leads."""

    def __init__(self, cluster, partitions):
        self.ends, self.faults, self.is_ending = [0] * partitions, [], False
        self.records = wire.batch(b"x" * 100, timestamp=int(time.time() * 1000))
        self.threads = [threading.Thread(target=self.run, args=[node]) for node in cluster.nodes]

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.is_ending = True
        for thread in self.threads:
            thread.join()

    def run(self, node):
        while not self.is_ending:
            try:
                with wire.Client(node.bootstrap) as client:
                    self.write_once(
                        client, [index for (_, index), leader in client.leaders(TOPIC).items() if leader == node.id]
                    )
            except OSError:
                pass
            time.sleep(10 * REQUEST_S)

    def write_once(self, client, led):
        for at in range(0, len(led), PARTITIONS_IN_REQUEST):
            due, partitions = time.monotonic() + REQUEST_S, led[at : at + PARTITIONS_IN_REQUEST]
            known = {partition: self.ends[partition] for partition in partitions}
            for partition, error, offset in client.produce_to_each(TOPIC, partitions, self.records):
                if not error and offset < known[partition]:
                    self.faults.append(f"partition {partition} gave offset {offset} again")
                if not error:
                    self.ends[partition] = max(self.ends[partition], offset + 1)
            time.sleep(max(0, due - time.monotonic()))

    def wait_for_all(self):
        """Waits until each partition has taken another record. Returns the number of those that have not."""
        before = list(self.ends)
        return until(
            0, lambda: sum(now == was for now, was in zip(self.ends, before, strict=True)), nodes.WHOLE_WITHIN_S
        )


def test_a_node_gets_in_sync_and_stays_so_while_all_partitions_get_records(cluster):
    for node in cluster.nodes:
        # The metadata of the partitions needs the memory of four such shards. The journal is the default one.
        size(node, 4, journal_mib=64)
    cluster.start()
    cluster.nodes[0].run("topic", "create", TOPIC, "--partitions", BUSY_PARTITIONS)
    cluster.wait_until_whole()

    with Load(cluster, BUSY_PARTITIONS) as load:
        assert load.wait_for_all() == 0, "idle partitions before the outage"

        cluster.nodes[-1].kill()
        time.sleep(OUTAGE_S)
        assert load.wait_for_all() == 0, "idle partitions during the outage"

        begun, before = time.monotonic(), sum(load.ends)
        whole_s = cluster.start()
        # During a handover the nodes name different leaders, although all replicas are in sync.
        cluster.wait_for_preferred_leaders()
        looks, deadline = [], time.monotonic() + STEADY_S
        while time.monotonic() < deadline:
            looks.append(cluster.lack() is None)
            time.sleep(0.2)
        rate = (sum(load.ends) - before) / (time.monotonic() - begun)
        assert sum(looks) >= IN_SYNC_MIN * len(looks), (
            f"in sync after {whole_s:.1f} s, and then in {sum(looks)} of {len(looks)} looks, at {rate:.0f} batches a second"
        )
        assert load.wait_for_all() == 0, "idle partitions when the node leads again"
    assert not load.faults, some(load.faults)


def test_a_follower_with_a_slow_disk_applies_its_entries_before_it_writes_more(testbed):
    slow = testbed.volume(1 << 30, limits=volumes.Limits(20_000_000, 3000))
    with nodes.Cluster(
        testbed.binary, testbed.directory, 3, [slow], settings={"journal.bytes.max": "64MiB"}
    ) as cluster:
        follower, leader, _ = cluster.nodes
        cluster.run("topic", "create", TOPIC, "--partitions", 90)
        cluster.wait_until_whole()
        cluster.wait_for_preferred_leaders()
        led = [partition for partition, node in leader.leaders(TOPIC).items() if node == leader.id][:25]

        with wire.Client(leader.bootstrap) as client:
            # The disk can take these 15 MB/s into its journal, but not into the segments too.
            records, begun = wire.batch(b"x" * 4000, timestamp=int(time.time() * 1000)), time.monotonic()
            for number in range(3000):
                assert {error for _, error, _ in client.produce_to_each(TOPIC, led, records)} == {0}
                time.sleep(max(0, begun + number / 150 - time.monotonic()))

        # A checkpoint holds two copies of the entries that were not applied.
        largest = max(map(os.path.getsize, glob.glob(f"{follower.data}/journals/**/checkpoint.*", recursive=True)))
        print(f"the largest checkpoint has {largest} bytes")
        assert largest < 20 * MIB
        cluster.wait_until_whole()


def test_nodes_with_1_and_with_64_shards_take_the_same_batches(cluster):
    large, small, middle = cluster.nodes
    size(large, 64), size(small, 1), size(middle, 2, 256, 64)
    cluster.start()
    large.run("topic", "create", TOPIC, "--partitions", 12, "--config", f"max.message.bytes={64 * MIB}")
    cluster.wait_until_whole()
    cluster.wait_for_preferred_leaders()

    # The small node takes requests of 4.25 MiB. Only the journal of the middle one has room for such a batch.
    fitting, too_large = (wire.batch(os.urandom(mib * MIB), timestamp=int(time.time() * 1000)) for mib in (4, 5))
    refused = until({MESSAGE_TOO_LARGE}, lambda: errors(cluster, too_large))
    assert refused == {MESSAGE_TOO_LARGE}, "errors for a batch that the small node cannot take"
    assert until({0}, lambda: errors(cluster, fitting)) == {0}, "errors for the largest batch"

    small.kill()
    cluster.wait_for_successors(small)
    assert until({0}, lambda: errors(cluster, fitting)) == {0}, "errors while the small node is away"
    whole_s = cluster.start()
    print(f"the small node is in sync after {whole_s:.1f} s, and has had {small.memory_bytes('VmHWM') // MIB} MiB")


def errors(cluster, records):
    """Sends a batch to each partition. Returns the error codes."""
    found = set()
    leaders = sorted((leader, partition) for partition, leader in cluster.nodes[0].leaders(TOPIC).items())
    for leader, led in itertools.groupby(leaders, lambda pair: pair[0]):
        if leader < 0:
            return {LEADER_NOT_AVAILABLE}
        with wire.Client(cluster.node(leader).bootstrap) as client:
            found.update(client.produce_to_each(TOPIC, [partition], records)[0][1] for _, partition in led)
    return found
