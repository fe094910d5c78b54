"""The nodes of a run. Each has a machine of its own: a network namespace, a disk and a clock."""
import contextlib
import glob
import json
import os
import shutil
import subprocess

from suites import nodes
from suites.nemesis import network
from suites.nemesis.network import run

KAFKA_PORT, ADMIN_PORT, NATIVE_PORT, PEER_PORT = 9092, 9191, 9192, 9492
SHARDS = (1, 2, 3, 4)
# MiB of memory and of journal for each shard. Small sizes reach their limits under a light load.
SMALL_SIZES, DEFAULT_SIZES = [(32, 8), (64, 12), (128, 8)], [(256, 64)]
SETTINGS = {"log.retention.check.interval.ms": 1000, "auto.create.topics.enable": "false", "group.initial.rebalance.delay.ms": 0}
FAKETIME = "/usr/lib/*/faketime/libfaketimeMT.so.1"
# The words of `ouzel cluster status` when all is well.
WELL = "all replicas are in sync"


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


class Node(nodes.Node):
    """A node with ext4 on a loop device in memory. `chance` draws its shards, and one of the `sizes`."""

    def __init__(self, binary, directory, earlier, memory, disk_bytes, sizes, has_false_clock, chance):
        # Three nodes in a row have different numbers of shards.
        super().__init__(binary, directory, earlier, shards=chance.choice(sorted(set(SHARDS) - {node.shards for node in earlier[-2:]})))
        self.interface = network.Interface(self.id, memory)
        self.ip, self.port = self.interface.ip, KAFKA_PORT
        self.admin, self.native, self.peer = (f"{self.ip}:{port}" for port in (ADMIN_PORT, NATIVE_PORT, PEER_PORT))
        self.extra = ["--node-id", self.id, "--peer", self.peer, "--advertise", self.ip]
        self.memory_mib_per_shard, self.journal_mib_per_shard = chance.choice(sizes)
        self.mount, self.clock = os.path.join(memory, f"disk-{self.id}"), has_false_clock and os.path.join(memory, f"clock-{self.id}")
        self.data = os.path.join(self.mount, "data")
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
        self.settings = {**SETTINGS, "memory.bytes.max": f"{self.shards * self.memory_mib_per_shard}MiB",
                         "journal.bytes.max": f"{self.shards * self.journal_mib_per_shard}MiB"}
        clock = ["env", f"LD_PRELOAD={glob.glob(FAKETIME)[0]}", f"FAKETIME_TIMESTAMP_FILE={self.clock}", "FAKETIME_CACHE_DURATION=1",
                 "FAKETIME_DONT_FAKE_MONOTONIC=1"] if self.clock else []
        # A paused node cannot notice that its standard input has ended.
        return [*self.interface.enter, "setpriv", "--pdeathsig", "KILL", *clock, *super().command()]

    def end(self, is_clean=False):
        """Ends the node on purpose, with SIGTERM if `is_clean`. A node that has ended by itself keeps its exit code."""
        if self.runs():
            if not is_clean:
                self.kill()
            elif not self.stop():
                return
            self.process = None

    def has_failed(self):
        return self.process is not None and not self.runs()

    def wipe(self):
        self.end()
        shutil.rmtree(self.data, ignore_errors=True)
        self.damaged_partitions.clear()

    def set_clock(self, ahead_s):
        """Shifts the time of day. The monotonic clock stays, as it does when NTP steps a real clock."""
        with open(f"{self.clock}.next", "w") as file:
            file.write(f"{ahead_s:+}\n")
        os.rename(f"{self.clock}.next", self.clock)

    def last_words(self):
        with open(self.log, errors="replace") as log:
            lines = log.readlines()[-5:]
        return " / ".join(line.strip()[:400] for line in lines if " INFO " not in line and " WARN " not in line)

    def api(self, path, within_s=10):
        """Returns the JSON of a path below /api/v1. Raises OSError if the node does not give it."""
        status, body = self.get(f"/api/v1/{path}", within_s)
        if status != 200:
            raise OSError(f"node {self.id} responds to {path} with status {status}: {body.strip()[:300]}")
        return json.loads(body)

    def replica_sets(self):
        return self.api("cluster")["replica_sets"]

    def ask(self, *words, within_s):
        """Runs a command of `ouzel cluster`. Returns the exit code and the output; the code is None after a timeout."""
        try:
            done = subprocess.run([self.binary, "cluster", *words], env={**os.environ, "OUZEL_ADMIN": self.admin, "OUZEL_BOOTSTRAP": self.native},
                                  stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=within_s)
        except subprocess.TimeoutExpired:
            return None, f"no result within {within_s} s"
        return done.returncode, done.stdout

    def complaint(self, within_s):
        """Returns the first lines of `ouzel cluster status`, or None if they say that all is well."""
        output = self.ask("status", within_s=within_s)[1]
        return None if WELL in output else f"the status of node {self.id} is: {' / '.join(output.splitlines()[:4])[:400]}"


class Cluster(nodes.Cluster):
    """Nodes that all have the same list to join."""

    def __init__(self, binary, directory, count, **machine):
        self.name, self.nodes, self.replicas = f"ouzel on {count} nodes", [], count
        for _ in range(count):
            self.nodes.append(Node(binary, directory, self.nodes, **machine))
        for node in self.nodes:
            node.extra += ["--join", ",".join(other.peer for other in self.nodes)]
        self.bootstrap = ",".join(node.bootstrap for node in self.nodes)

    def others(self, *some):
        return [node for node in self.nodes if node not in some]

    def lack(self):
        try:
            return super().lack()
        except OSError as error:
            return f"a node does not tell its state: {error}"

    def replicas_of(self, topic):
        """Returns the ids of the nodes that have each partition."""
        return [partition["replicas"] for partition in self.nodes[0].api(f"topics/{topic}")["partitions"]]

    @contextlib.contextmanager
    def keeping_data(self, keep):
        """Copies the data directories beside the logs after the block, if `keep` is set."""
        yield
        for node in self.nodes if keep else ():
            node.kill()
            run("cp", "--archive", "--sparse=always", node.data, node.directory)
