"""Scenarios on a small ext4 that has no space or no inodes left."""
import contextlib
import ctypes
import errno
import json
import os
import shutil
import subprocess
import tempfile

from harness import vdisk, wire
from harness.results import until
from suites.shortage.node import Node, batch_of

CLONE_NEWNS = 0x20000
BATCH = batch_of(200_000)


def prepare():
    """Gives the suite mounts of its own, which end with it. Returns the privilege that the machine lacks, or None."""
    if lack := vdisk.missing():
        return lack
    if ctypes.CDLL(None).unshare(CLONE_NEWNS):
        return "this needs a mount namespace"
    subprocess.run(["mount", "--make-rprivate", "/"], check=True)
    return None


class Disk:
    """A file system in a file, with a broker on it during a `with` block. Another program's files are in `other`."""

    def __init__(self, binary, directory, shards, *options):
        self.image, self.point = os.path.join(directory, "image"), os.path.join(directory, "disk")
        self.other = os.path.join(self.point, "other")
        self.node = Node(binary, directory, shards)
        self.node.data = os.path.join(self.point, "data")
        os.mkdir(self.point)
        subprocess.run(["mkfs.ext4", "-q", "-m0", "-b4096", *options, self.image, f"{64 + 32 * shards}M"], check=True, capture_output=True)

    def __enter__(self):
        subprocess.run(["mount", "-o", "loop", self.image, self.point], check=True)
        os.mkdir(self.other)
        return self

    def __exit__(self, *_):
        self.node.kill()
        # The ring of a killed broker holds its files a moment longer.
        subprocess.run(["umount", "--lazy", self.point], check=True)
        os.remove(self.image)

    def fill(self):
        """Takes every free block."""
        fill(os.path.join(self.other, "filler"))

    def take_inodes(self):
        with until_full():
            while True:
                os.close(tempfile.mkstemp(dir=self.other)[0])


def fill(path):
    """Lets a file take every free block of its file system."""
    with open(path, "ab") as filler:
        for step in (1 << 24, 1 << 12):
            # Freed blocks can be taken only after a sync.
            subprocess.run(["sync", "-f", path], check=True)
            with until_full():
                while True:
                    os.posix_fallocate(filler.fileno(), os.fstat(filler.fileno()).st_size, step)


@contextlib.contextmanager
def until_full():
    try:
        yield
    except OSError as error:
        if error.errno != errno.ENOSPC:
            raise


def produce_until_refused(node, topic, partitions):
    while node.errors(topic, partitions, BATCH) == {0}:
        pass


def no_space(checks, binary, directory, shards):
    """Starts with 0 bytes free, again and again, and frees space in each of the three ways."""
    partitions = 2 * shards
    with Disk(binary, directory, shards) as disk:
        node = disk.node
        node.start()
        node.create("kept", partitions)
        checks.equal("records are taken", node.errors("kept", partitions, BATCH), {0})
        for topic in ("cut", "deleted", "expired"):
            node.create(topic, partitions, *["segment.bytes=1048576"] * (topic == "expired"))
        produce_until_refused(node, "cut", partitions)
        before = node.counts("cut", partitions)
        for name, end in [("kill -9", node.kill), ("a clean stop", node.stop)] * 3:
            disk.fill()
            end()
            disk.fill()
            node.start()
            checks.equal(f"a start after {name} with 0 bytes free has all records", node.counts("cut", partitions), before)
        doctor = subprocess.run([binary, "doctor", "--json", "--data-dir", node.data, "--shards", "1"], capture_output=True)
        checks.check(json.loads(doctor.stdout)["starts"], "ouzel doctor knows that a broker starts")
        disk.fill()
        checks.equal("DeleteRecords succeeds", node.delete_records("cut", partitions), {0})
        checks.check(node.takes_records("kept", partitions), "and frees space")
        for topic, words in (("deleted", ["delete"]), ("expired", ["alter", "--config", "retention.ms=1"])):
            produce_until_refused(node, topic, partitions)
            node.kill()
            disk.fill()
            node.start()
            node.run("topic", words[0], topic, *words[1:])
            checks.check(node.takes_records("kept", partitions), f"a topic that is {topic} frees space")
        checks.check(not node.logged("poisoned"), "no log was poisoned")


def no_inodes(checks, binary, directory, shards):
    """New partitions find no inodes for their segments, and the metadata log none for its snapshot."""
    partitions = 4 * shards
    with Disk(binary, directory, shards, "-N", str(512 + 32 * shards)) as disk:
        node = disk.node
        node.start()
        node.create("t", partitions)
        disk.take_inodes()
        with wire.Client(node.bootstrap) as client:
            for number in range(1100):
                client.call(wire.METADATA, 8, wire.array([wire.text(f"t{number}")]) + b"\1\0\0")
        produce_until_refused(node, "t", partitions)
        checks.check(node.logged("disk full"), "the disk counts as full")
        before = node.counts("t", partitions)
        for _ in range(2):
            node.kill()
            disk.take_inodes()
            node.start()
            checks.equal("a start without free inodes has all records", node.counts("t", partitions), before)
        shutil.rmtree(disk.other)
        checks.check(node.takes_records("t", partitions), "records are taken once there are inodes")
        node.create("later", 1)
        checks.check(not node.logged("poisoned"), "no log was poisoned")


def full_metadata(checks, binary, directory, shards):
    """Clients create topics on a full disk until the metadata log takes no more."""
    with Disk(binary, directory, shards) as disk:
        node = disk.node
        node.start()
        node.create("large", shards)
        produce_until_refused(node, "large", shards)
        disk.fill()
        with wire.Client(node.bootstrap) as client:
            for number in range(300):
                client.call(wire.METADATA, 8, wire.array([wire.text(f"t{number}")]) + b"\1\0\0")
            checks.check(len(client.partitions()) < 300, "new topics are refused")
        node.kill()
        disk.fill()
        node.start()
        node.run("topic", "delete", "large")
        checks.check(until(True, lambda: node.errors("t0", 1) == {0}), "a topic can be deleted, which frees space")
        node.create("later", 1)
