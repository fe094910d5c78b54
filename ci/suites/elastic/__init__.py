"""The runs of `ci/cluster --grow` and `ci/cluster --upgrade`. Each has a cluster and a load of its own."""
from harness import command, nodes, older
from suites.elastic.growth import Growth
from suites.elastic.upgrade import Upgrade
from suites.nemesis import machines, page

UPGRADED_NODES = 3
# A small journal is created fast, and wraps under a light load.
SETTINGS = {**machines.SETTINGS, "journal.bytes.max": "32MiB"}


def play(asked, installed, results):
    binary = command.ouzel(asked.profile)

    def run(name, kind, find_binary, count, *plan):
        with results.directory(name, asked.keep) as directory:
            print(f"\n{name}, seed {asked.seed}; logs: {directory}")
            cluster = nodes.Cluster(find_binary(), directory, count, shards=asked.shards, settings=SETTINGS)
            if count == 1:
                cluster.nodes[0].stand_alone()
            with cluster:
                page.judge(name, kind(cluster, installed, directory, asked.seed, results).play(*plan), results)

    if asked.grow:
        run("growth", Growth, lambda: binary, asked.grow[0], asked.grow[1:], asked.shrink)
    if asked.upgrade:
        run("upgrade", Upgrade, lambda: older.binary(asked.older), UPGRADED_NODES, binary)
