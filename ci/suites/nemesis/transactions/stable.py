"""The requests that show open transactions: ListOffsets with `read_committed`, and OffsetFetch with `require_stable`.
"""
import struct
import time

from harness import wire
from suites.nemesis import probes
from suites.nemesis.history import Call
from suites.nemesis.transactions import clients

READ_COMMITTED, LATEST = 1, -1
UNSTABLE_OFFSET_COMMIT = 88
# A request of a flexible version has such a list after its header, after each structure, and at its end.
NO_TAGS = b"\0"


class Probes(probes.Probes):
    """Probes that also note the last stable offsets which each node claims."""

    def __init__(self, cluster, history, ledger):
        super().__init__(cluster, history)
        self.ledger = ledger

    def turn(self, node, client):
        super().turn(node, client)
        began, leaders = time.monotonic(), self.views[node.id][1]
        for place, offset in stable_offsets(client, [place for place in clients.PLACES if leaders.get(place) == node.id]).items():
            self.ledger.stable_offsets[place].append(Call(began, time.monotonic(), node.id, offset))


def find_coordinator(client, transactional_id):
    """Returns the error."""
    return client.call(wire.FIND_COORDINATOR, 1, wire.text(transactional_id) + b"\1").take("ih")[1]


def stable_offsets(client, places):
    """Returns place -> last stable offset, for those of the places that get no error."""
    rows = [wire.text(topic) + wire.array([struct.pack(">iq", index, LATEST) for name, index in places if name == topic]) for topic in dict(places)]
    reader, found = client.call(wire.LIST_OFFSETS, 2, struct.pack(">ib", -1, READ_COMMITTED) + wire.array(rows)), {}
    reader.take("i")
    for _ in reader.elements():
        topic = reader.text()
        for _ in reader.elements():
            index, error, _, offset = reader.take("ihqq")
            if not error:
                found[topic, index] = offset
    return found


def ends(cluster, topics):
    """Returns place -> the last stable offset and the high watermark. Raises OSError if a leader does not tell them."""
    found, places = {}, set()
    for node in cluster.nodes:
        with wire.Client(node.bootstrap) as client:
            leaders = {place: leader for place, leader in client.leaders().items() if place[0] in topics}
            places.update(leaders)
            led = [place for place, leader in leaders.items() if leader == node.id]
            high, stable = client.high_watermarks(led), stable_offsets(client, led)
            found.update({place: (stable[place], high[place]) for place in stable.keys() & high.keys()})
    if missing := sorted(places - found.keys()):
        raise OSError(f"no leader tells the offsets of {missing[0]}")
    return found


def group_offsets(cluster, group, topic, partitions):
    """Returns partition -> the group's offset, or None if an offset is pending. Raises OSError without a coordinator.
    """
    indexes = bytes([partitions + 1]) + struct.pack(f">{partitions}i", *range(partitions))
    body = NO_TAGS + compact(group) + b"\2" + compact(topic) + indexes + NO_TAGS + b"\1" + NO_TAGS
    for node in cluster.nodes:
        with wire.Client(node.bootstrap) as client:
            reader, found = client.call(wire.OFFSET_FETCH, 7, body), {}
        # The tags of the header, the throttle time and the number of topics.
        for _ in range(reader.take("biB")[2] - 1):
            reader.bytes(reader.take("B") - 1)
            for _ in range(reader.take("B") - 1):
                index, offset, _, length = reader.take("iqiB")
                reader.bytes(length - 1)
                if (error := reader.take("hb")[0]) in (0, UNSTABLE_OFFSET_COMMIT):
                    found[index] = None if error else offset
            reader.take("b")
        if not reader.take("h") and len(found) == partitions:
            return found
    raise OSError(f"no node tells the offsets of group {group}")


def compact(text):
    """Encodes a string of fewer than 127 bytes for a flexible version."""
    return bytes([len(text) + 1]) + text.encode()
