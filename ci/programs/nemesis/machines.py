"""The nodes of a run. Each has a machine of its own: a network namespace, a disk and a clock."""

import contextlib
import copy
import glob
import itertools
import os
import shutil

from harness import logins, network, nodes
from harness.network import run

KAFKA_PORT, ADMIN_PORT, NATIVE_PORT, PEER_PORT = 9092, 9191, 9192, 9492
SHARDS = (1, 2, 3, 4)
# MiB of memory and of journal for each shard. Small sizes reach their limits under a light load.
SMALL_SIZES, DEFAULT_SIZES = [(32, 8), (64, 12), (128, 8)], [(256, 64)]
# The tables and caches of a tiny node fill quickly.
TINY_SHARDS, TINY_MEMORY_MIB = (1, 2), 32
# The default of memory.bytes.max with so few shards.
DEFAULT_MEMORY_MIB = 512
SETTINGS = {
    "log.retention.check.interval.ms": 1000,
    "auto.create.topics.enable": "false",
    "group.initial.rebalance.delay.ms": 0,
}
FAKETIME = "/usr/lib/*/faketime/libfaketimeMT.so.1"
# The last parts of the addresses of clones.
CLONE_NUMBERS = itertools.count(101)


def isolate(directory):
    """Prepares the namespaces that `unshare` has given this process. Returns a directory in memory that ends with them."""
    network.create_bridge()
    memory = os.path.join(directory, "memory")
    os.mkdir(memory)
    # libfaketime leaves files in /dev/shm when its process is killed.
    for point in (memory, "/dev/shm"):
        run("mount", "-t", "tmpfs", "-o", "size=90%", "tmpfs", point)
    os.environ["no_proxy"] = "*"
    return memory


class Node(nodes.Node):
    """A node with ext4 on a loop device in memory. `chance` draws its shards, and one of the `sizes`.
    If it has `memory_mib`, that is its memory with any number of shards.
    """

    def __init__(
        self,
        binary,
        directory,
        earlier,
        memory,
        disk_bytes,
        sizes,
        has_false_clock,
        balances,
        shard_counts,
        memory_mib,
        bucket,
        chance,
    ):
        self.shard_counts, self.memory_mib = shard_counts, memory_mib
        # Three nodes in a row have different numbers of shards, if there are so many.
        unused = sorted(set(self.shard_counts) - {node.shards for node in earlier[-2:]})
        super().__init__(binary, directory, earlier, shards=chance.choice(unused or self.shard_counts))
        self.create_machine(self.id, memory)
        self.memory_mib_per_shard, self.journal_mib_per_shard = chance.choice(sizes)
        self.clock, self.snapshot = (
            has_false_clock and os.path.join(memory, f"clock-{self.id}"),
            f"{self.mount}.snapshot",
        )
        self.balances, self.bucket, self.flags = balances, bucket, []
        # The directories of the partitions in which a segment was damaged.
        self.damaged_partitions = set()
        run("mkfs.ext4", "-q", "-m0", "-b4096", "-Jsize=4", f"{self.mount}.image", f"{disk_bytes >> 20}M")
        self.mount_disk(f"{self.mount}.image")
        if self.clock:
            self.set_clock(0)

    def create_machine(self, number, memory):
        self.interface = network.Interface(number, memory)
        self.ip, self.port = self.interface.ip, KAFKA_PORT
        self.admin, self.native, self.peer = (f"{self.ip}:{port}" for port in (ADMIN_PORT, NATIVE_PORT, PEER_PORT))
        self.mount = os.path.join(memory, f"disk-{number}")
        self.data = os.path.join(self.mount, "data")
        os.mkdir(self.mount)

    def mount_disk(self, image):
        os.rename(image, f"{self.mount}.image")
        run("mount", "-o", "loop,discard,noinit_itable", f"{self.mount}.image", self.mount)

    @property
    def bootstrap(self):
        return f"{self.ip}:{self.port}"

    def command(self):
        memory_mib = self.memory_mib or self.shards * self.memory_mib_per_shard
        self.settings = {
            **SETTINGS,
            "memory.bytes.max": f"{memory_mib}MiB",
            "journal.bytes.max": f"{self.shards * self.journal_mib_per_shard}MiB",
            "balance.enable": str(self.balances).lower(),
            **(self.bucket.settings if self.bucket else {}),
        }
        clock = (
            [
                "env",
                f"LD_PRELOAD={glob.glob(FAKETIME)[0]}",
                f"FAKETIME_TIMESTAMP_FILE={self.clock}",
                "FAKETIME_CACHE_DURATION=1",
                "FAKETIME_DONT_FAKE_MONOTONIC=1",
            ]
            if self.clock
            else []
        )
        insecure = [] if logins.current() else ["--insecure"]
        # A paused node cannot notice that its standard input has ended.
        return [
            *self.interface.enter,
            "setpriv",
            "--pdeathsig",
            "KILL",
            *clock,
            *super().command(),
            "--advertise",
            self.ip,
            *insecure,
            *self.flags,
        ]

    def wipe(self):
        self.end()
        shutil.rmtree(self.data, ignore_errors=True)
        self.damaged_partitions.clear()

    def take_snapshot(self):
        """Copies the blocks of the disk, also while the node runs. The shell thaws the disk even if the suite is
        killed.
        """
        script = 'fsfreeze --freeze "$0" || exit; cp --sparse=always "$0.image" "$1"; code=$?; fsfreeze --unfreeze "$0"; exit $code'
        run("setsid", "--fork", "--wait", "sh", "-c", script, self.mount, self.snapshot)

    def restore_snapshot(self):
        """Replaces the disk by its snapshot. All files keep their inodes and their birth times."""
        self.discard()
        self.mount_disk(self.snapshot)

    def drop_snapshot(self):
        with contextlib.suppress(FileNotFoundError):
            os.remove(self.snapshot)

    def clone(self, peers):
        """Returns a node with the same id on a new machine, whose disk is the snapshot."""
        clone = copy.copy(self)
        clone.process, clone.log = None, os.path.join(self.directory, "clone.log")
        clone.create_machine(next(CLONE_NUMBERS), os.path.dirname(self.mount))
        clone.mount_disk(self.snapshot)
        clone.join(peers)
        return clone

    def discard(self):
        """Ends the node, and destroys its disk."""
        self.end()
        # The kernel closes the files of a ring some time after the end of its process.
        run("umount", "--lazy", self.mount)
        os.remove(f"{self.mount}.image")

    def spawn(self):
        self.log_start = os.path.getsize(self.log) if os.path.exists(self.log) else 0
        super().spawn()

    def reason(self):
        """Returns the lines in which the last process tells why it has ended."""
        with open(self.log, errors="replace") as log:
            log.seek(self.log_start)
            lines = [line for line in nodes.BANNER.sub("", log.read()).splitlines() if not line.startswith('{"audit"')]
        return " / ".join(
            line.strip() for line in lines if " was removed " in line or (" INFO " not in line and " WARN " not in line)
        )

    def set_clock(self, ahead_s):
        """Shifts the time of day. The monotonic clock stays, as it does when NTP steps a real clock."""
        with open(f"{self.clock}.next", "w") as file:
            file.write(f"{ahead_s:+}\n")
        os.rename(f"{self.clock}.next", self.clock)


class Cluster(nodes.Cluster):
    """Nodes that all have the same list to join."""

    node_kind = Node

    def __init__(self, binary, directory, count, **machine):
        super().__init__(binary, directory, count, **machine)
        for node in self.nodes:
            node.join(self.nodes)
        self.bucket = machine["bucket"]
        # The nodes that the next fault must not hit, because another fault has them.
        self.spared = []
        # The nodes of a soak that are never restarted or emptied.
        self.veterans = []

    @property
    def targets(self):
        return self.others(*self.spared)

    @contextlib.contextmanager
    def keeping_data(self, keep):
        """Copies the data directories beside the logs after the block, if `keep` is set."""
        yield
        for node in self.nodes if keep else ():
            node.kill()
            run("cp", "--archive", "--sparse=always", node.data, node.directory)
