"""Brokers on a small ext4 that has no space or no inodes left."""

import json
import os
import shutil
import subprocess
import tempfile
import time

from harness import wire
from harness.full_disk import fill, until_full
from harness.results import until

from .node import RECORD_BYTES, Node, produce_until_refused
from .shards import with_shards

SESSION_MS = 6_000


@with_shards(short=[2], full=[1, 8])
def test_a_broker_starts_and_frees_space_on_a_full_disk(testbed, shards):
    """Starts with 0 bytes free, again and again, and frees space in each of the three ways."""
    partitions = 2 * shards
    disk = Disk(testbed, shards)
    node = disk.node
    node.create("kept", partitions)
    assert node.errors("kept", partitions, RECORD_BYTES) == {0}
    for topic in ("cut", "deleted", "expired"):
        node.create(topic, partitions, *(["segment.bytes=1048576"] if topic == "expired" else []))
    produce_until_refused(node, "cut", partitions)

    before = node.counts("cut", partitions)
    for name, end in [("kill -9", node.kill), ("a clean stop", node.stop)] * 3:
        disk.fill()
        end()
        disk.fill()
        node.start()
        assert node.counts("cut", partitions) == before, f"after {name}"

    doctor = subprocess.run(
        [node.binary, "doctor", "--json", "--data-dir", node.data, "--shards", "1"], capture_output=True
    )
    assert json.loads(doctor.stdout)["starts"]

    disk.fill()
    assert node.delete_records("cut", partitions) == {0}
    assert node.takes_records("kept", partitions)

    for topic, words in (("deleted", ["delete"]), ("expired", ["alter", "--config", "retention.ms=1"])):
        produce_until_refused(node, topic, partitions)
        node.kill()
        disk.fill()
        node.start()
        node.run("topic", words[0], topic, *words[1:])
        assert node.takes_records("kept", partitions), f"a topic that is {topic} frees no space"
    assert not node.logged("poisoned")


@with_shards(full=[1, 4])
def test_a_broker_survives_a_lack_of_inodes(testbed, shards):
    """New partitions find no inodes for their segments, and the metadata log none for its snapshot."""
    partitions = 4 * shards
    disk = Disk(testbed, shards, "-N", str(512 + 32 * shards))
    node = disk.node
    node.create("t", partitions)

    disk.take_inodes()
    with wire.Client(node.bootstrap) as client:
        for number in range(1100):
            client.request("Metadata", 8, Topics=[{"Name": f"t{number}"}], AllowAutoTopicCreation=True)
    produce_until_refused(node, "t", partitions)
    assert node.logged("disk full")

    before = node.counts("t", partitions)
    for _ in range(2):
        node.kill()
        disk.take_inodes()
        node.start()
        assert node.counts("t", partitions) == before

    shutil.rmtree(disk.other)
    assert node.takes_records("t", partitions)
    node.create("later", 1)
    assert not node.logged("poisoned")


@with_shards(full=[1])
def test_a_topic_can_be_deleted_while_the_metadata_log_is_full(testbed, shards):
    """Clients create topics on a full disk until the metadata log takes no more."""
    disk = Disk(testbed, shards)
    node = disk.node
    node.create("large", shards)
    produce_until_refused(node, "large", shards)

    disk.fill()
    with wire.Client(node.bootstrap) as client:
        for number in range(300):
            client.request("Metadata", 8, Topics=[{"Name": f"t{number}"}], AllowAutoTopicCreation=True)
        assert len(client.partitions()) < 300, "no new topic is refused"

    node.kill()
    disk.fill()
    node.start()
    node.run("topic", "delete", "large")
    assert until(True, lambda: node.errors("t0", 1) == {0})
    node.create("later", 1)


@with_shards(full=[1])
def test_a_member_outlives_a_full_disk_and_a_kill(testbed, shards):
    """The member cannot commit or leave, and is silent for longer than its session. Its group does not rebalance."""
    disk = Disk(testbed, shards)
    node = disk.node
    node.create("t", 1)
    with wire.Client(node.bootstrap) as client:
        assert until(0, lambda: client.find_coordinator("g") or client.commit("g", "t", 0, "")) == 0
        member = join_alone(client, "g")
        disk.fill()
        while node.errors("t", 1, RECORD_BYTES) == {0}:
            assert client.request("Heartbeat", 0, **member)["ErrorCode"] == 0

        assert client.commit("other", "t", 1, "") in wire.NO_COORDINATOR_HERE
        assert client.request("LeaveGroup", 0, **member)["ErrorCode"] in wire.NO_COORDINATOR_HERE
        time.sleep(SESSION_MS / 1000 + 1)
        shutil.rmtree(disk.other)
        assert node.takes_records("t", 1)
        # The coordinator checks its deadlines once a second.
        time.sleep(1.5)
        assert client.request("Heartbeat", 0, **member)["ErrorCode"] == 0

    node.kill()
    node.start()
    with wire.Client(node.bootstrap) as client:
        assert until(0, lambda: client.request("Heartbeat", 0, **member)["ErrorCode"]) == 0


def join_alone(client, group):
    """Forms a stable group with one member. Returns the fields that name the member in a request."""
    joined = client.request(
        "JoinGroup", 0, GroupId=group, SessionTimeoutMs=SESSION_MS, ProtocolType="other", Protocols=[{"Name": "any"}]
    )
    assert joined["ErrorCode"] == 0

    member = {"GroupId": group, "GenerationId": joined["GenerationId"], "MemberId": joined["Leader"]}
    assert client.request("SyncGroup", 0, **member)["ErrorCode"] == 0
    return member


class Disk:
    """A file system in a file, with a running broker on it. Another program's files are in `other`."""

    def __init__(self, testbed, shards, *flags):
        point = testbed.volume((64 + 32 * shards) << 20, mkfs_flags=flags).mount
        self.other = os.path.join(point, "other")
        os.mkdir(self.other)
        self.node = Node(testbed, shards)
        self.node.data = os.path.join(point, "data")
        testbed.start(self.node)

    def fill(self):
        """Takes every free block."""
        fill(os.path.join(self.other, "filler"))

    def take_inodes(self):
        with until_full():
            while True:
                os.close(tempfile.mkstemp(dir=self.other)[0])
