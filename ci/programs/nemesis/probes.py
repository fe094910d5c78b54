"""The probes: one thread for each node, which uses the partitions and groups that this node claims.

A stock client stays with a silent node until its own timeout, so its pauses say little about the cluster. The probes go
to every node at once. They also reach a node that only believes that it leads.
"""

import contextlib
import functools
import itertools
import math
import os
import threading
import time

from harness import wire
from programs.nemesis.history import STALL_S_MAX, Call, Service

TOPIC = "probe"
GROUPS = [f"p-{number}" for number in range(4)]
OFFSETS_TOPIC, OFFSETS_PARTITIONS = "__consumer_offsets", 50
NO_TIMESTAMP = -1
FETCH_BYTES = 4096
TURN_S = 0.4
RESPONSE_S_MAX = 3


class Probes:
    """The threads, during a `with` block."""

    def __init__(self, cluster, history):
        self.cluster, self.history, self.numbers, self.ending = cluster, history, itertools.count(1), threading.Event()
        # The topics that get records, and node -> the time and the leaders of its last metadata.
        self.topics, self.views = set(), {}
        # (topic, partition) -> pairs of the offset and the value of each acknowledged record.
        self.acked = {}
        # Node -> its thread.
        self.threads = {}

    def __enter__(self):
        self.add(TOPIC, self.cluster.replicas_of(TOPIC), time.monotonic())
        offsets = self.cluster.replicas_of(OFFSETS_TOPIC)
        for group in GROUPS:
            self.history.services[f"group {group}"] = Service(offsets[partition_of(group)], time.monotonic())
        self.watch_new_nodes()
        return self

    def __exit__(self, *_):
        self.ending.set()
        for thread in self.threads.values():
            thread.join()

    def watch_new_nodes(self):
        for node in self.cluster.others(*self.threads):
            self.threads[node] = threading.Thread(target=self.watch, args=(node,), daemon=True)
            self.threads[node].start()

    def add(self, topic, replicas, began):
        """Starts to write to a topic. `replicas` has the nodes of each partition. Returns the services."""
        added = {f"{topic}/{index}": Service(nodes, began) for index, nodes in enumerate(replicas)}
        self.history.services.update(added)
        self.topics.add(topic)
        return list(added.values())

    def watch(self, node):
        while not self.ending.wait(TURN_S):
            with contextlib.suppress(OSError), wire.Client(node.bootstrap, RESPONSE_S_MAX) as client:
                self.turn(node, client)
                while not self.ending.wait(TURN_S):
                    self.turn(node, client)

    def turn(self, node, client):
        self.history.host_loads.append(os.getloadavg()[0] / os.cpu_count())
        leaders = client.leaders()
        self.views[node.id] = time.monotonic(), leaders
        led = [place for place, leader in leaders.items() if leader == node.id]
        began = time.monotonic()
        for place, offset in client.high_watermarks([place for place in led if place[0] != OFFSETS_TOPIC]).items():
            self.history.watermarks[place].append(Call(began, time.monotonic(), node.id, offset))
        self.write_and_read(node, client, [place for place in led if place[0] in self.topics])
        for group in GROUPS:
            if (OFFSETS_TOPIC, partition_of(group)) in led:
                self.read_and_commit(node, client, group)

    def write_and_read(self, node, client, places):
        began, value, written = time.monotonic(), b"%d" % next(self.numbers), {}
        client.socket.sendall(
            b"".join(
                wire.produce_request(topic, wire.batch(value, timestamp=NO_TIMESTAMP), index) for topic, index in places
            )
        )
        for place in places:
            error, offset = client.produced()
            if not error:
                written[place] = offset
                self.acked.setdefault(place, []).append((offset, value))
                self.history.appends[place].append(Call(began, time.monotonic(), node.id, offset + 1))
        client.socket.sendall(
            b"".join(
                wire.fetch_request(topic, FETCH_BYTES, index, offset) for (topic, index), offset in written.items()
            )
        )
        for place, offset in written.items():
            error, _, records = client.fetched()
            name = "{}/{}".format(*place)
            if error == wire.OFFSET_OUT_OF_RANGE:
                self.history.note(
                    "watermarks",
                    f"node {node.id} has acknowledged offset {offset} of {name}, and calls it out of range",
                    began,
                )
            if not error and value in records:
                self.served(node, place, name)

    def read_and_commit(self, node, client, group):
        began = time.monotonic()
        offsets, error = client.all_committed(group)
        if error:
            return
        self.history.committed[group].append(Call(began, time.monotonic(), node.id, offsets.get(f"{TOPIC}/0", [-1])[0]))
        commit = Call(time.monotonic(), math.inf, node.id, next(self.numbers))
        try:
            if not client.commit(group, TOPIC, commit.value, ""):
                commit = commit._replace(ended=time.monotonic())
                self.served(node, (OFFSETS_TOPIC, partition_of(group)), f"group {group}")
        finally:
            self.history.commits[group].append(commit)

    def served(self, node, place, name):
        """Notes a service, if a client can find it: if there are other nodes, one must name this node as the leader."""
        now = time.monotonic()
        named = [
            leaders.get(place)
            for other, (at, leaders) in list(self.views.items())
            if other != node.id and now - at < STALL_S_MAX
        ]
        if node.id in named or self.cluster.nodes == [node]:
            self.history.services[name].served.append(now)

    @contextlib.contextmanager
    def new_topic(self, topic, node):
        """Creates a topic through a node, in the background. Its partitions must serve until the block ends."""
        began, ending = time.monotonic(), threading.Event()
        creation = self.history.services[f"the creation of {topic} on node {node.id}"] = Service(
            [one.id for one in self.cluster.nodes], began
        )
        services = [creation]

        def create():
            while not ending.is_set():
                with contextlib.suppress(OSError, wire.Refused), wire.Client(node.bootstrap, RESPONSE_S_MAX) as client:
                    client.create_topics([topic], len(self.cluster.nodes), replicas=3)
                with contextlib.suppress(OSError), wire.Client(node.bootstrap, RESPONSE_S_MAX) as client:
                    if partitions := [index for name, index in client.leaders() if name == topic]:
                        creation.ended = time.monotonic()
                        # The cluster has chosen these nodes during the fault, so their absence is no excuse.
                        services.extend(self.add(topic, [[] for _ in partitions], creation.ended))
                        return
                ending.wait(TURN_S)

        thread = threading.Thread(target=create, daemon=True)
        thread.start()
        yield
        ended = time.monotonic()
        ending.set()
        thread.join()
        self.topics.discard(topic)
        for service in services:
            service.ended = min(service.ended, ended)


def partition_of(key):
    """Returns the partition of an internal topic that has a group or a transactional id, from Java's hash."""
    return (
        functools.reduce(lambda hashed, letter: (31 * hashed + ord(letter)) & 0x7FFF_FFFF, key, 0) % OFFSETS_PARTITIONS
    )
