"""A node that has missed a promotion's changes to the metadata. The test sends a copier's requests itself, because the
real one would refresh its view first.
"""

import contextlib
import string
import struct

import pytest

from harness import command, namespaces, network, nodes
from harness.connections import Native, native_id
from harness.hosted import HostedCluster
from harness.mirror_sides import SETTINGS, Mirror, Side, eventually, start_side
from harness.transactions.client import only

pytestmark = pytest.mark.slow

ALTER_MIRRORS, MIRROR_GROUP = 29, 30
FENCE_GROUPS = 5
# Pairs of an error code and an outcome.
COPIED, FENCED, COORDINATOR_NOT_AVAILABLE = (0, 0), (0, 3), (15, None)


def send(node, api, body):
    """Returns the error and the body of the response to a native request."""
    with Native(node.native, source="", within_s=60) as connection:
        assert not connection.hello()
        return connection.native(api, body)


def copy_offset(node, group, topic_id, group_epoch, offset):
    """Returns the error and the outcome of a MirrorGroup request for partition 0."""
    topics = struct.pack("<I", 1) + native_id(topic_id) + struct.pack("<IIIQH", group_epoch, 1, 0, offset, 0)
    error, response = send(node, MIRROR_GROUP, struct.pack("<H", len(group)) + group.encode() + bytes(2) + topics)
    return error, None if error else response[0]


def choose_group(cluster, leader):
    """Returns a group on shard 1 whose second replica is not the metadata `leader`, and its three nodes in order."""
    partitions = leader.api("topics/__consumer_offsets")["partitions"]
    for name in string.ascii_letters:
        # The hash of a name with one letter is that letter's code.
        partition = partitions[ord(name) % len(partitions)]
        if partition["shard"] == 1 and partition["replicas"][1] != leader.id:
            return name, map(cluster.node, partition["replicas"])
    raise AssertionError(f"no coordinator fits: {partitions}")


def position_at(side, node, group):
    fields = {"GroupId": group, "Topics": [{"Name": "orders", "PartitionIndexes": [0]}]}
    with contextlib.suppress(ValueError), side.connect(node.bootstrap) as connection:
        return only(connection.request("OffsetFetch", 7, **fields), "CommittedOffset")


def test_a_new_coordinator_that_missed_the_fence_does_not_let_a_slow_copier_undo_the_final_copy(testbed):
    assert command.prepared("install_programs", "nft:nftables")
    namespaces.isolated(fail_over_to_a_stale_coordinator, testbed)


def fail_over_to_a_stale_coordinator(testbed):
    network.create_bridge()
    cluster = testbed.start(HostedCluster(testbed.binary, testbed.mkdir("cluster"), 3, shards=2, settings=SETTINGS))
    source, target = start_side(testbed), Side(cluster)
    testbed.callback(target.close)
    source.create(name="orders")
    source.write("orders", *"abcdefghij")
    Mirror(testbed, source, target).copy("orders")
    target.look_up("orders")
    topic_id = target.topic_ids["orders"]
    assert eventually(COPIED, lambda: copy_offset(cluster.nodes[0], "first", topic_id, 0, 1)) == COPIED

    cluster.wait_until_whole()
    cluster.wait_for_preferred_leaders()
    [leader] = [one["leader"] for one in cluster.nodes[0].replica_sets() if one["id"] == nodes.METADATA_SET]
    leader = cluster.node(leader)
    group, (coordinator, stale, behind) = choose_group(cluster, leader)

    def send_slow_copy():
        return copy_offset(stale, group, topic_id, 0, 5)

    with network.Firewall() as metadata_cut:
        cluster.cut_shard(metadata_cut, stale, 0)
        # Only the stale node gets the final copy, so only it can succeed the coordinator.
        with network.Firewall() as offsets_cut:
            cluster.cut_shard(offsets_cut, behind, 1)
            fence = struct.pack("<BI", FENCE_GROUPS, 1) + native_id(topic_id)
            assert send(leader, ALTER_MIRRORS, fence)[0] == 0
            assert eventually(COPIED, lambda: copy_offset(coordinator, group, topic_id, 1, 9)) == COPIED
            coordinator.end()

        assert eventually(9, lambda: position_at(target, stale, group)) == 9
        # Other errors only mean that the request has not reached the new coordinator yet.
        assert eventually(True, lambda: send_slow_copy() in (COPIED, COORDINATOR_NOT_AVAILABLE))
        assert send_slow_copy() == COORDINATOR_NOT_AVAILABLE
        assert position_at(target, stale, group) == 9

    cluster.start()
    assert eventually(FENCED, send_slow_copy) == FENCED
    assert target.position(group, "orders") == 9
