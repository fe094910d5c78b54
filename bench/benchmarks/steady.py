"""Runs the workload `steady` of `ouzel bench run` against one node, and then against three: 20 MB/s with two
subscriptions and a retention of one minute. Prints the generator's tables, and the CPU, memory and disk space of the
nodes in each tenth of the run. Exits 1 if a record was refused, lost or repeated.

Takes 21 minutes and about 8 GB of disk. Nodes and generator share all cores.

Example: bench/steady --report steady.html
"""
import collections
import itertools
import signal
import subprocess
import tempfile
import time

from benchmarks import measuring
from harness import command, nodes
from harness.results import table

LOOKS = 10
Look = collections.namedtuple("Look", "at_s cpu_s rss_bytes disk_bytes")


def main():
    asked = arguments()
    command.refuse_memory(asked.dir)
    binary = asked.ouzel or command.built("ouzel", "ouzel", "release")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with (tempfile.TemporaryDirectory(prefix="ouzel-bench-", dir=asked.dir) as directory,
          nodes.Cluster(binary, f"{directory}/one", 1) as one, nodes.Cluster(binary, f"{directory}/three", 3) as three):
        clusters = {"one": one, "three": three}
        words = [binary, "bench", "run", "steady", "--seconds", str(asked.seconds), *(["--report", asked.report] if asked.report else [])]
        words += [f"--target={name}={cluster.bootstrap}" for name, cluster in clusters.items()]
        with subprocess.Popen(words) as load:
            try:
                looks = watch(load, clusters, asked.seconds / LOOKS)
            finally:
                load.kill()
    print("\n" + table([["target", "second", "cores, all nodes", "largest RSS, MiB", "largest directory, GB"],
                        *(row for name in clusters for row in rows(name, looks[name]))]))
    return load.returncode


def arguments():
    parser = command.parser("bench/steady", __doc__, keep=False, profile=False, skips=False)
    parser.add_argument("--seconds", type=int, default=600, help="measured time of each target (default: 600)")
    parser.add_argument("--report", metavar="FILE", help="write one HTML page with plots over time")
    measuring.add_places(parser)
    return parser.parse_args()


def watch(load, clusters, every_s):
    """Looks at each cluster periodically until the load ends."""
    started, looks = time.monotonic(), {name: [] for name in clusters}
    while True:
        for name, cluster in clusters.items():
            looks[name].append(Look(time.monotonic() - started, sum(node.cpu_s() for node in cluster.nodes),
                                    max(node.memory_bytes() for node in cluster.nodes), max(map(disk_bytes, cluster.nodes))))
        try:
            load.wait(every_s)
            return looks
        except subprocess.TimeoutExpired:
            continue


def disk_bytes(node):
    # Retention may remove a file that `du` has listed, so its exit code does not count.
    done = subprocess.run(["du", "--summarize", "--block-size=1", node.data], capture_output=True, text=True, check=False)
    return int(done.stdout.split()[0])


def rows(name, looks):
    """Yields a row for each period in which a cluster had its turn."""
    for earlier, look in itertools.pairwise(looks):
        if (cores := (look.cpu_s - earlier.cpu_s) / (look.at_s - earlier.at_s)) > 0.02:
            yield [name, f"{look.at_s:.0f}", f"{cores:.2f}", f"{look.rss_bytes / 2**20:.0f}", f"{look.disk_bytes / 1e9:.1f}"]
