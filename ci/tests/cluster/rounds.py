"""The rounds of faults in a cluster under load."""

import collections
import random
import statistics
import time

from harness import hosts, kafka, vdisk
from harness.nodes import LOOK_S
from harness.results import table, until
from harness.streams import Stream

from . import faults

NODES = 3
LIBRDKAFKA, JAVA, KAFKAJS, NATIVE = CLIENTS = "confluent-kafka", "kafka-clients", "kafkajs", "native"
# The clients that start at once.
FAST = LIBRDKAFKA, NATIVE
NEW_LEADERS = "new leaders"
# Timeout of requests in a run that freezes nodes.
TIMEOUT_MS = 700
# Bounds of the time between a whole cluster and the next fault.
CALM_S = (0.1, 0.4)


def plan_of(options):
    """Returns the fault of each round."""
    count = options.rounds or (3 if options.short else 6)
    return [options.node_faults[number % len(options.node_faults)] for number in range(count)]


class Rounds:
    """A cluster with a stream of each client, and the observations of its rounds."""

    def __init__(self, testbed, clients, plan):
        assert set(plan) <= set(faults.FAULTS), f"--node-faults has only {', '.join(faults.FAULTS)}"
        seed = random.randrange(1 << 30) if testbed.options.seed is None else testbed.options.seed
        print(f"--seed {seed}")
        self.plan, self.seed, self.chance = plan, seed, random.Random(seed)

        shards = testbed.options.shards or 2
        disks = [
            testbed.disk("--seed", seed + number)
            for number in range(1, NODES + 1)
            if set(plan) & set(faults.NEED_DISKS)
        ]
        self.cluster = testbed.cluster(NODES, disks=disks, shards=shards, settings=vdisk.SETTINGS)
        self.partitions = NODES * shards
        self.streams = [self.stream(testbed, name) for name in clients]

        # Fault -> client -> seconds in each round.
        self.gaps = collections.defaultdict(lambda: collections.defaultdict(list))
        # Fault -> the observations that its contexts have made.
        self.observed = collections.defaultdict(list)
        # Client -> rule -> violations.
        self.violations = {}

    def __repr__(self):
        return f"<rounds of --seed {self.seed}>"

    def stream(self, testbed, name):
        logs = testbed.mkdir(name)
        if name == NATIVE:
            host = hosts.Client(name, [testbed.example("ouzel-bench", "stream")], logs, self.cluster.native)
        else:
            kind, words, environment = hosts.kinds(testbed.installed)[name]()
            host = kind(name, words, logs, self.cluster.bootstrap, environment)
        testbed.callback(host.kill)
        return Stream(host, self.partitions, logs)

    def play(self):
        # This topic has a partition in each replica set.
        self.cluster.run("topic", "create", faults.PROBE, "--partitions", 2 * self.partitions)
        for stream in self.streams:
            self.cluster.run("topic", "create", stream.name, "--partitions", self.partitions)
        self.cluster.wait_until_whole()

        for stream in self.streams:
            stream.start(TIMEOUT_MS if "stop" in self.plan else None)
        self.wait_for("acked", "read")

        for number, fault in enumerate(self.plan, 1):
            print(f"round {number}, {fault}: {self.round(fault)}")
        self.print_gaps()

    def wait_for(self, *kinds, but=None):
        """Waits until each partition of each stream has new events of these kinds."""
        now = time.monotonic()
        for stream in self.streams:
            for kind in kinds if stream.name != but else ():
                stream.wait_for(kind, now)

    def round(self, fault):
        """Plays one round. Returns its description."""
        cluster, gaps, began = self.cluster, self.gaps[fault], time.monotonic()
        time.sleep(self.chance.uniform(*CALM_S))
        cluster.wait_until_whole()
        # The node leads partitions of the first client, so that each round counts for its gaps.
        leaders = self.leaders(self.streams[0].name)
        node = cluster.node(self.chance.choice(leaders))
        probed, hit = faults.led_by(node), time.monotonic()
        with faults.FAULTS[fault](cluster, node, self.chance, self.observed[fault]):
            for partition in probed:
                faults.produce_elsewhere(cluster, node, partition)
            gaps[NEW_LEADERS].append(time.monotonic() - hit)
            self.wait_for("acked", but=KAFKAJS if fault == "stop" else None)
        whole_s = cluster.start()
        self.wait_for("acked", "read")
        ended = time.monotonic()
        for stream in self.streams:
            gaps[stream.name].append(stream.current().gap_s(began, ended))
        return (
            f"node {node.id} led {leaders.count(node.id)} of {len(leaders)}; "
            f"{', '.join(f'{name} {found[-1]:.2f}' for name, found in gaps.items())}, back in sync {whole_s:.2f}, all {ended - began:.1f} s"
        )

    def leaders(self, topic):
        """Returns the leader of each partition. Waits for elections, which a busy machine causes without a fault."""
        found = []

        def are_elected():
            found[:] = self.cluster.nodes[0].leaders(topic).values()
            return min(found, default=-1) >= 0

        assert until(True, are_elected, faults.SUCCESSOR_WITHIN_S, LOOK_S), f"{topic} has the leaders {found}"
        return found

    def print_gaps(self):
        rows = [
            [name, *(f"{statistics.median(gaps[name]):.2f} / {max(gaps[name]):.2f}" for gaps in self.gaps.values())]
            for name in [NEW_LEADERS, *(stream.name for stream in self.streams)]
        ]
        print(table([["gaps in s, p50 / max", *self.gaps], *rows]))

    def end_streams(self):
        """Ends the clients, and compares their ledgers with the final logs."""
        for stream in self.streams:
            stream.end()

        reader = kafka.Client(self.cluster.bootstrap)
        for stream in self.streams:
            self.violations[stream.name] = stream.faults(reader)
            stream.host.stop()
