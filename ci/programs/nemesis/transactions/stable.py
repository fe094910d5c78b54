"""The requests that show open transactions: ListOffsets with `read_committed`, and OffsetFetch with `require_stable`."""

import time

from harness import wire
from programs.nemesis import probes
from programs.nemesis.history import Call
from programs.nemesis.transactions import clients

UNSTABLE_OFFSET_COMMIT = 88


class Probes(probes.Probes):
    """Probes that also note the last stable offsets which each node claims."""

    def __init__(self, cluster, history, ledger):
        super().__init__(cluster, history)
        self.ledger = ledger

    def turn(self, node, client):
        super().turn(node, client)
        began, leaders = time.monotonic(), self.views[node.id][1]
        for place, offset in client.stable_offsets(
            [place for place in clients.PLACES if leaders.get(place) == node.id]
        ).items():
            self.ledger.stable_offsets[place].append(Call(began, time.monotonic(), node.id, offset))


def ends(cluster, topics):
    """Returns place -> the last stable offset and the high watermark. Raises OSError if a leader does not tell them."""
    found, places = {}, set()
    for node in cluster.nodes:
        with wire.Client(node.bootstrap) as client:
            leaders = {place: leader for place, leader in client.leaders().items() if place[0] in topics}
            places.update(leaders)
            led = [place for place, leader in leaders.items() if leader == node.id]
            high, stable = client.high_watermarks(led), client.stable_offsets(led)
            found.update({place: (stable[place], high[place]) for place in stable.keys() & high.keys()})
    if missing := sorted(places - found.keys()):
        raise OSError(f"no leader tells the offsets of {missing[0]}")
    return found


def group_offsets(cluster, group, topic, partitions):
    """Returns partition -> the group's offset, or None if an offset is pending. Raises OSError without a coordinator."""
    topics = [{"Name": topic, "PartitionIndexes": range(partitions)}]
    for node in cluster.nodes:
        with wire.Client(node.bootstrap) as client:
            response = client.request("OffsetFetch", 7, GroupId=group, Topics=topics, RequireStable=True)

        found = {
            index: None if row["ErrorCode"] else row["CommittedOffset"]
            for (_, index), row in wire.rows_of(response).items()
            if row["ErrorCode"] in (0, UNSTABLE_OFFSET_COMMIT)
        }
        if not response["ErrorCode"] and len(found) == partitions:
            return found
    raise OSError(f"no node tells the offsets of group {group}")
