"""The nodes that lead and coordinate a queue in a cluster."""

from harness import wire
from harness.results import until

MOVED_WITHIN_S = 120


def leader_of(cluster, queue):
    return cluster.node(cluster.nodes[0].leaders(queue.topic)[0])


def separate(cluster, queue, replica_count=3):
    """Gives a queue another leader than its coordinator. Returns both nodes."""
    cluster.wait_for_preferred_leaders()
    coordinator = cluster.coordinator(queue.group)
    replicas = [*reversed(cluster.others(coordinator)), coordinator][:replica_count]
    move(cluster, queue.topic, [[node.id for node in replicas]])
    return replicas[0], coordinator


def rotate(cluster, topic):
    """Moves the first replica of each partition to the only node without one."""
    ids = {node.id for node in cluster.nodes}
    move(cluster, topic, [[*(ids - set(old)), *old[1:]] for old in cluster.replicas_of(topic)])


def move(cluster, topic, targets):
    with wire.Client(cluster.bootstrap) as client:
        client.reassign(topic, targets)
    assert until(True, lambda: cluster.replicas_of(topic) == targets and not cluster.moving(), MOVED_WITHIN_S), (
        cluster.moving()
    )
    cluster.wait_for_preferred_leaders()


def kill(cluster, node):
    """Kills a node, and waits for its successors."""
    node.end()
    cluster.wait_for_successors(node)
