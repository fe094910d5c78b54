"""What stalled disks and a crash do to records that were acknowledged before their fsync, and who is told about it."""
import contextlib
import fcntl
import os
import time

from harness import vdisk, wire

EARLY = [("ouzel.durability", "replicated")]
FREEZE, THAW = 0xC0045877, 0xC0045878


def start_cluster(testbed, topics, shards=1):
    cluster = testbed.cluster(3, disks=[testbed.disk() for _ in range(3)], shards=shards, settings=vdisk.SETTINGS)
    with wire.Client(cluster.nodes[0].bootstrap) as client:
        client.create_topics(topics, config=EARLY, replicas=3)
    cluster.wait_until_whole()
    cluster.wait_for_preferred_leaders()
    return cluster


@contextlib.contextmanager
def stalled(nodes):
    """Freezes the file systems of these nodes."""
    with contextlib.ExitStack() as stack:
        for node in nodes:
            mount = os.open(node.disk.mount, os.O_RDONLY)
            stack.callback(os.close, mount)
            fcntl.ioctl(mount, FREEZE, 0)
            stack.callback(fcntl.ioctl, mount, THAW, 0)
        yield


def leader_of(cluster, topic):
    return cluster.node(cluster.nodes[0].leaders(topic)[0])


def send(cluster, topic, producer=(-1, -1, -1), within_s=30):
    """Sends one record to the leader. Returns the error code, or None without a response."""
    with wire.Client(leader_of(cluster, topic).bootstrap, within_s) as client, contextlib.suppress(TimeoutError):
        return client.produce_to_each(topic, [0], wire.batch(b"record", producer=producer))[0][1]


def test_a_quiet_topic_is_not_acknowledged_early_once_any_other_write_has_waited_for_the_disk(testbed):
    topics = [f"topic-{number}" for number in range(6)]
    cluster = start_cluster(testbed, topics, shards=2)
    busy, *quiet = topics
    assert [send(cluster, topic) for topic in topics] == [0] * len(topics)

    # The topics are spread over all shards and leaders. If a leader's disk works, only its followers know of the stall.
    working = leader_of(cluster, quiet[0])
    for nodes in (cluster.others(working), cluster.nodes):
        time.sleep(1)
        with stalled(nodes):
            send(cluster, busy, within_s=0.5)
            time.sleep(0.5)
            ordered = sorted(quiet, key=lambda topic: leader_of(cluster, topic) is not working)
            assert [topic for topic in ordered if send(cluster, topic, within_s=0.5) == 0] == []
        cluster.wait_until_whole()

    time.sleep(1)
    with stalled(cluster.nodes):
        assert send(cluster, quiet[0], within_s=5) == 0, "disks that have caught up allow early acknowledgements again"
