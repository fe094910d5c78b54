"""The changes of an operator. One begins just before each fault, so that partitions or leaders move during the
fault. It must end without help once the fault is over.

Each change is a context that takes the cluster and the chance, and yields its description and a function. That function
returns the reason why the change has not ended, or None.
"""

import contextlib
import functools

from harness import wire
from programs.nemesis import load, probes

# The topics with three copies that an operator reassigns.
TOPICS = [probes.TOPIC, probes.OFFSETS_TOPIC, load.BULK, load.KEYS, load.LIBRDKAFKA]


def draw(cluster, counts, topics, chance):
    """Returns a change after which the number of nodes is among `counts`."""
    growing = [join, join] if len(cluster.nodes) + 1 in counts else []
    shrinking = [drain, remove] if len(cluster.nodes) - 1 in counts else []
    return chance.choice([*growing, *shrinking, maintain, functools.partial(reassign, topics)])


@contextlib.contextmanager
def join(cluster, chance):
    """Starts a new node. A node that was removed returns with its id and an empty disk."""
    if cluster.leaving:
        node = cluster.leaving.pop()
        node.wipe()
        node.binary = cluster.binary
        cluster.nodes.append(node)
    else:
        node = cluster.add()
    # A list that names only removed nodes would not let an empty disk return.
    for one in cluster.nodes:
        one.join(cluster.others(one))
    node.start()
    # Balancing would begin by itself only after the fault.
    cluster.wait_until_whole()
    cluster.order("balance", "--no-wait")
    yield f"node {node.id} joins", cluster.moving


@contextlib.contextmanager
def drain(cluster, chance):
    node = chance.choice(cluster.others(*cluster.veterans))

    def lack():
        [copies] = [one["copies"] for one in cluster.nodes[0].api("cluster/moves")["nodes"] if one["id"] == node.id]
        return f"it has {copies} copies; {cluster.moving() or 'no partition moves'}" if copies else None

    cluster.order("drain", node.id, "--no-wait")
    yield f"node {node.id} is drained", lack
    cluster.order("drain", node.id, "--cancel")


@contextlib.contextmanager
def maintain(cluster, chance):
    """Puts a node in maintenance. After the fault, it must still be in maintenance, and able to stop."""
    node = chance.choice(cluster.nodes)

    def lack():
        progress = cluster.nodes[0].api(f"cluster/nodes/{node.id}/maintenance")
        return None if progress["done"] else f"its progress is {progress}"

    cluster.order("maintenance", node.id, "--no-wait")
    yield f"node {node.id} is in maintenance", lack
    cluster.order("maintenance", node.id, "--end")


@contextlib.contextmanager
def remove(cluster, chance):
    """Removes a node. The fault hits only the others, because this node may end at any time."""
    node = chance.choice(cluster.others(*cluster.veterans))

    def lack():
        if cluster.strangers():
            return f"it is still a member; {cluster.moving() or 'no partition moves'}"
        return "its process still runs" if node.runs() else None

    cluster.order("remove", node.id, "--no-wait")
    cluster.let_leave(node)
    yield f"node {node.id} is removed", lack


@contextlib.contextmanager
def reassign(topics, cluster, chance):
    topic = chance.choice(topics)
    targets = [[node.id for node in chance.sample(cluster.nodes, 3)] for _ in cluster.replicas_of(topic)]

    def lack():
        found = cluster.replicas_of(topic)
        return None if found == targets else cluster.moving() or f"its replicas are {found}, and not {targets}"

    with wire.Client(cluster.bootstrap) as client:
        client.reassign(topic, targets)
    yield f"{topic} is reassigned", lack
