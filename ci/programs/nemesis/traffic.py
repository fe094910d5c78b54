"""Uneven traffic, so that the cluster moves partitions by itself while the faults go on.

A reader fetches the same records again and again from the *hot* partitions, which all have one leader. They belong to
the topics of `load.Records`, so the ledger covers the records that are written to them as they move. Reads count as
traffic just as writes do, but they fill neither the disks nor the ledger.
"""

import collections
import concurrent.futures
import contextlib
import pathlib
import re
import threading
import time

from harness import wire
from harness.results import until
from programs.nemesis import load, probes

CHECKS = {"traffic": "the cluster has moved a partition because of its traffic"}
TOPICS = (load.BULK, load.KEYS)
WINDOW_MS = 3000
# A hot partition serves up to 500 kB/s. The balancer ignores an excess of less than 100 KiB/s.
FETCH_BYTES, TURN_S = 50_000, 0.1
# The balancer waits until the nodes have been stable for ten seconds, and then needs a whole window of traffic.
MOVED_WITHIN_S, LOOK_S = 90, 0.2
LOGGED_MOVE = re.compile(r"moving a partition to balance the cluster.* of traffic, but its fair share")


class Traffic:
    def __init__(self, cluster, history):
        self.cluster, self.history = cluster, history
        # Pairs of a topic and a partition.
        self.hot = []

    @contextlib.contextmanager
    def under_load(self):
        """Reads the hot partitions during the block."""
        self.cluster.order("config", f"balance.window.ms={WINDOW_MS}")
        ending = threading.Event()
        with concurrent.futures.ThreadPoolExecutor() as pool:
            reading = pool.submit(self.read, ending)
            try:
                yield
            finally:
                ending.set()
        reading.result()
        print(f"moves because of traffic: {self.move_count()}")

    def read(self, ending):
        while not ending.wait(TURN_S):
            with contextlib.suppress(OSError):
                self.read_from_leaders(ending)

    def read_from_leaders(self, ending):
        """Reads until a leader or the hot partitions change."""
        hot = self.hot
        with contextlib.ExitStack() as stack:
            clients = {
                place: stack.enter_context(wire.Client(node.bootstrap, probes.RESPONSE_S_MAX))
                for place, node in self.leaders().items()
                if place in hot
            }
            while hot is self.hot and len(clients) == len(hot) and not ending.wait(TURN_S):
                for (topic, index), client in clients.items():
                    client.socket.sendall(wire.fetch_request(topic, FETCH_BYTES, index))
                if any(client.fetched()[0] for client in clients.values()):
                    return

    def leaders(self):
        """Returns partition -> node, as the first node that responds sees it."""
        nodes = {node.id: node for node in self.cluster.nodes}
        for node in nodes.values():
            with contextlib.suppress(OSError):
                return {
                    (topic, index): nodes[leader]
                    for topic in TOPICS
                    for index, leader in node.leaders(topic).items()
                    if leader in nodes
                }
        return {}

    def concentrate(self):
        """Heats the partitions of the node that is the preferred leader of most. There are more partitions than nodes,
        so that is at least two. Only the first call waits for a move, because later rounds may pin the partitions, and
        because the balancer remembers earlier peaks.
        """
        is_first, preferred = not self.hot, self.preferred_leaders()
        [(busiest, _)] = collections.Counter(preferred.values()).most_common(1)
        self.hot = [place for place, leader in preferred.items() if leader == busiest]

        def has_moved():
            leaders = self.preferred_leaders()
            return self.move_count() > 0 and any(leaders[place] != busiest for place in self.hot)

        if is_first and not until(True, has_moved, MOVED_WITHIN_S, LOOK_S):
            self.history.note(
                "traffic", f"node {busiest} still leads {self.hot} after {MOVED_WITHIN_S} s", time.monotonic()
            )

    def preferred_leaders(self):
        return {
            (topic, index): replicas[0]
            for topic in TOPICS
            for index, replicas in enumerate(self.cluster.replicas_of(topic))
        }

    def move_count(self):
        nodes = [*self.cluster.nodes, *self.cluster.leaving]
        return sum(len(LOGGED_MOVE.findall(pathlib.Path(node.log).read_text(errors="replace"))) for node in nodes)
