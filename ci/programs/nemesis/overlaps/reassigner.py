"""An operator who moves partitions again and again, without a look at the faults or at the earlier moves."""

import concurrent.futures
import contextlib
import threading

from harness import wire
from programs.nemesis import load, probes

TURN_S = 1.5
# The share of the moves that keep the leader, as most moves of a drain do. A fetch then waits across a new epoch.
SAME_LEADER_SHARE = 0.75


@contextlib.contextmanager
def reassigning(cluster, topics, chance):
    """Reassigns half of the topics in each turn, during the block."""
    ending = threading.Event()

    def work():
        while not ending.wait(TURN_S):
            # The asked node may be down, and a target may be drained.
            with contextlib.suppress(OSError, wire.Refused):
                for topic in chance.sample(topics, len(topics) // 2):
                    reassign(cluster, topic, chance)

    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        working = pool.submit(work)
        try:
            yield
        finally:
            ending.set()
        working.result()


def reassign(cluster, topic, chance):
    with wire.Client(chance.choice(cluster.nodes).bootstrap, probes.RESPONSE_S_MAX) as client:
        leaders, targets = client.leaders(topic), []
        for index in range(load.PARTITIONS):
            ids = [node.id for node in chance.sample(cluster.nodes, len(cluster.nodes))]
            if chance.random() < SAME_LEADER_SHARE:
                ids.sort(key=lambda node: node != leaders.get((topic, index)))
            targets.append(ids[:3])
        client.reassign(topic, targets)
