"""Reads the replicas of one node. Only a leader handles a fetch, so the node must become the leader first."""

import hashlib
import time

from harness import wire

from .faults import produce_elsewhere

# Time limit for a node to have led each partition. It judges no speed.
LED_WITHIN_S = 180


def digests(cluster, node, ends):
    """Returns a hash of each replica of a node. `ends` is (topic, partition) -> the offset after the streams' records.

    The node is sure to lead only until its follower has caught up. If it loses a partition before that one is read, it
    is made its leader again. No replica is hashed twice.
    """
    found, deadline = {}, time.monotonic() + LED_WITHIN_S
    while unread := [place for place in ends if place not in found]:
        assert time.monotonic() < deadline, f"node {node.id} does not lead {unread}"
        make_leader(cluster, node, unread)
        with wire.Client(node.bootstrap) as client:
            found |= {place: hashed for place in unread if (hashed := digest(client, *place, ends[place]))}
        cluster.start()
    return found


def make_leader(cluster, node, places):
    """Makes a node lead these partitions: one of the other two nodes misses a record, and then the second one ends."""
    behind, ended = (other for other in cluster.nodes if other is not node)
    behind.kill()
    for topic, partition in places:
        produce_elsewhere(cluster, behind, partition, topic)
    ended.kill()
    behind.start()
    for topic, partition in places:
        produce_elsewhere(cluster, ended, partition, topic)


def digest(client, topic, partition, end):
    """Returns a hash of the batches before an offset, or None if the node is not the leader."""
    hashed, offset = hashlib.sha256(), 0
    while offset < end:
        error, _, records = client.fetch(topic, partition, offset)
        if error in wire.NO_LEADER_HERE:
            return None
        if error or not records:
            raise RuntimeError(
                f"a replica of {topic}/{partition} returns no records at offset {offset} of {end}: error {error}"
            )
        for base, next_offset, batch in wire.batches(records):
            offset = next_offset
            if base < end:
                hashed.update(batch)
    return hashed.hexdigest()
