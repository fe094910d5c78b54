"""Grows, shrinks and upgrades a cluster. The load and the checks are those of ci/nemesis, but all clients keep their
timeouts and back-offs, know only the nodes of the start, and must see no error.

  --grow     nodes start with --join, and a single node restarts with it. Without a command, internal topics and topics
             without a named factor must get three copies, and the copies and the leaders of each node must come within
             10 % of the mean
  --shrink   `ouzel cluster remove` takes the oldest nodes out. Then new nodes replace those that were there before the
             last growth; the last of these is killed first
  --upgrade  three nodes of an older binary are restarted with this one, one at a time; then `ouzel cluster upgrade`
             runs, and a new node replaces an old one

The last line is `N passed, N failed, N skipped`.
"""
import random

from harness import command, install, nodes, older
from harness.results import Results

# The nodes of an upgraded cluster, and the least nodes after a growth or a removal.
NODES = 3


def main():
    asked, results, installed = arguments(), Results(), install.Installed()
    command.prepare_clients()
    try:
        installed.use()
    except install.Unavailable as why:
        results.fail(why)
    else:
        play(asked, installed, results)
    return results.end()


def arguments():
    parser = command.parser("ci/elastic", __doc__)
    parser.add_argument("--shards", type=int, default=2, help="shards of each node (default: 2)")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 31), help="the seed of an earlier run")
    parser.add_argument("--grow", type=lambda text: list(map(int, text.split(","))), metavar="LIST",
                        help="the numbers of nodes, such as 1,3,5")
    parser.add_argument("--shrink", type=int, metavar="N", help="the number of nodes after the growth")
    parser.add_argument("--upgrade", action="store_true", help="upgrade a cluster of an older binary")
    parser.add_argument("--older", metavar="BINARY|REVISION", help="the older binary, or a commit that is built once "
                        "(default: the last commit with a lower feature level)")
    asked = parser.parse_args()
    if asked.grow and not (asked.grow == sorted(set(asked.grow)) and asked.grow[0] > 0 and asked.grow[1:2] >= [NODES]):
        parser.error(f"--grow needs two or more rising numbers, the second one at least {NODES}")
    if asked.shrink is not None and not (asked.grow and NODES <= asked.shrink < asked.grow[-1]):
        parser.error(f"--shrink needs --grow, and a number from {NODES} to below the last one of --grow")
    if asked.older and not asked.upgrade:
        parser.error("--older needs --upgrade")
    if not asked.grow and not asked.upgrade:
        parser.error("--grow or --upgrade is required")
    return asked


def play(asked, installed, results):
    # Only the interpreter of the environment has confluent-kafka.
    from suites.elastic.growth import Growth
    from suites.elastic.upgrade import Upgrade
    from suites.nemesis import machines, page

    # A small journal is created fast, and wraps under a light load.
    settings = {**machines.SETTINGS, "journal.bytes.max": "32MiB"}
    binary = command.ouzel(asked.profile)

    def run(name, kind, find_binary, count, *plan):
        with results.directory(name, asked.keep) as directory:
            print(f"\n{name}, seed {asked.seed}; logs: {directory}")
            cluster = nodes.Cluster(find_binary(), directory, count, shards=asked.shards, settings=settings)
            if count == 1:
                cluster.nodes[0].stand_alone()
            with cluster:
                page.judge(name, kind(cluster, installed, directory, asked.seed, results).play(*plan), results)

    if asked.grow:
        run("growth", Growth, lambda: binary, asked.grow[0], asked.grow[1:], asked.shrink)
    if asked.upgrade:
        run("upgrade", Upgrade, lambda: older.binary(asked.older), NODES, binary)
