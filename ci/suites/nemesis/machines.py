"""The nodes of a run. Each has a machine of its own: a network namespace, a disk and a clock."""
import contextlib
import functools
import glob
import os
import shutil

from harness import logins, nodes
from suites.nemesis import network
from suites.nemesis.network import run

KAFKA_PORT, ADMIN_PORT, NATIVE_PORT, PEER_PORT = 9092, 9191, 9192, 9492
SHARDS = (1, 2, 3, 4)
# MiB of memory and of journal for each shard. Small sizes reach their limits under a light load.
SMALL_SIZES, DEFAULT_SIZES = [(32, 8), (64, 12), (128, 8)], [(256, 64)]
# The tables of an aged node are small, so they fill quickly. They keep their size when the number of shards changes.
AGED_SHARDS, AGED_MEMORY_MIB = (1, 2), 32
SETTINGS = {"log.retention.check.interval.ms": 1000, "auto.create.topics.enable": "false", "group.initial.rebalance.delay.ms": 0}
FAKETIME = "/usr/lib/*/faketime/libfaketimeMT.so.1"


def isolate(directory):
    """Prepares the namespaces that `unshare` has given this process. Returns a directory in memory that ends with them.
    """
    network.create_bridge()
    memory = os.path.join(directory, "memory")
    os.mkdir(memory)
    # libfaketime leaves files in /dev/shm when its process is killed.
    for point in (memory, "/dev/shm"):
        run("mount", "-t", "tmpfs", "-o", "size=90%", "tmpfs", point)
    os.environ["no_proxy"] = "*"
    return memory


@functools.cache
def knows_security(binary):
    """Returns whether a binary has `--insecure`. The older binary of `--upgrade` may lack that flag."""
    return "--insecure" in run(binary, "serve", "--help")


class Node(nodes.Node):
    """A node with ext4 on a loop device in memory. `chance` draws its shards, and one of the `sizes`."""

    def __init__(self, binary, directory, earlier, memory, disk_bytes, sizes, has_false_clock, balances, is_aged, chance):
        self.is_aged, self.shard_counts = is_aged, AGED_SHARDS if is_aged else SHARDS
        # Three nodes in a row have different numbers of shards, if there are so many.
        unused = sorted(set(self.shard_counts) - {node.shards for node in earlier[-2:]})
        super().__init__(binary, directory, earlier, shards=chance.choice(unused or self.shard_counts))
        self.interface = network.Interface(self.id, memory)
        self.ip, self.port = self.interface.ip, KAFKA_PORT
        self.admin, self.native, self.peer = (f"{self.ip}:{port}" for port in (ADMIN_PORT, NATIVE_PORT, PEER_PORT))
        self.memory_mib_per_shard, self.journal_mib_per_shard = chance.choice(sizes)
        self.mount, self.clock = os.path.join(memory, f"disk-{self.id}"), has_false_clock and os.path.join(memory, f"clock-{self.id}")
        self.data, self.balances = os.path.join(self.mount, "data"), balances
        # The directories of the partitions in which a segment was damaged.
        self.damaged_partitions = set()
        os.mkdir(self.mount)
        run("mkfs.ext4", "-q", "-m0", "-b4096", "-Jsize=4", f"{self.mount}.image", f"{disk_bytes >> 20}M")
        run("mount", "-o", "loop,discard,noinit_itable", f"{self.mount}.image", self.mount)
        if self.clock:
            self.set_clock(0)

    @property
    def bootstrap(self):
        return f"{self.ip}:{self.port}"

    def command(self):
        memory_mib = AGED_MEMORY_MIB if self.is_aged else self.shards * self.memory_mib_per_shard
        self.settings = {**SETTINGS, "memory.bytes.max": f"{memory_mib}MiB",
                         "journal.bytes.max": f"{self.shards * self.journal_mib_per_shard}MiB",
                         "balance.enable": str(self.balances).lower()}
        clock = ["env", f"LD_PRELOAD={glob.glob(FAKETIME)[0]}", f"FAKETIME_TIMESTAMP_FILE={self.clock}", "FAKETIME_CACHE_DURATION=1",
                 "FAKETIME_DONT_FAKE_MONOTONIC=1"] if self.clock else []
        insecure = ["--insecure"] if not logins.current() and knows_security(self.binary) else []
        # A paused node cannot notice that its standard input has ended.
        return [*self.interface.enter, "setpriv", "--pdeathsig", "KILL", *clock, *super().command(),
                "--advertise", self.ip, *insecure]

    def wipe(self):
        self.end()
        shutil.rmtree(self.data, ignore_errors=True)
        self.damaged_partitions.clear()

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
        # The nodes that the next fault must not hit, because another fault has them.
        self.spared = []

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
