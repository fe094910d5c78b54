"""Runs the checks that ci/test leaves out: the README's real commands, ci/lint, the console, the remaining
mutations, and the suites against the release binary, also on glommio. Run it after ci/test, whose build it reuses, and
before a large change is merged. `--resume` continues a run that was interrupted or has failed.

Installs its tools as ci/test does. The last line is `N passed, N failed, N skipped`. The exit code is 0 only if every
step ran and passed. See docs/internals/testing.md.
"""

import dataclasses

from harness.results import Results
from programs import tier
from programs.tier.step import (
    BUILD_CLIENTS,
    BUILD_DEV,
    BUILD_RELEASE,
    Load,
    Step,
    cargo_test,
    nextest,
    on_dev,
    on_release,
    simulator,
)

UNTIMED = "-m 'not timed'"
NODE_FAULTS = "--rounds 5 --node-faults kill,stop,term,power-cut,blackout"
# The modules of ci/tests/security that have a step of their own. The timed ones judge a rate or a deadline.
TIMED_SECURITY = ("permissions", "impostors", "strangers", "sessions", "quotas")
SECURITY = (*TIMED_SECURITY, "clients", "tools", "hosts", "operations")
REGISTRY_CLIENTS = " ".join(
    f"ci/tests/registry/test_{name}.py" for name in ("serializers", "guide", "avro_oracle", "tools")
)
SLOW_TESTS = "--profile spare-cpu --run-ignored only"
# These tests run brokers in real time, so their requests could time out under `nice`.
WITH_BROKERS = "binary(cli) | binary(cluster) | binary(hostile) | binary(many_connections)"
# This test switches on a mutation, which only the dev build has.
TIER_MUTATION = "a_log_start_that_no_tier_covers"


@dataclasses.dataclass(frozen=True)
class SimulatorMode:
    """A combination of features in the cluster simulator, with the seeds that this tier plays and their usual time."""

    flags: str
    seeds: int
    usual_s: int
    # ci/test plays the seeds before this one.
    first: int = 1

    def words(self, first, seeds):
        return " ".join(["cluster", *self.flags.split(), "--first", str(first), "--seeds", str(seeds)])


# More seeds only repeat the same checks on other schedules, so most of them are left to ci/soak.
SIMULATOR_MODES = {
    "cluster": SimulatorMode("", 180, 135, first=21),
    "moves": SimulatorMode("--moves", 25, 30),
    "mistakes": SimulatorMode("--mistakes", 40, 40),
    "transactions": SimulatorMode("--transactions", 52, 60, first=9),
    "tiers": SimulatorMode("--tiers", 20, 40, first=6),
    "queues": SimulatorMode("--transactions --queues", 15, 60, first=6),
    "transactions-moves": SimulatorMode("--transactions --moves", 25, 40),
    "tiers-moves": SimulatorMode("--tiers --moves", 15, 30),
    "tiers-transactions": SimulatorMode("--tiers --transactions", 15, 30),
    "queues-moves": SimulatorMode("--transactions --queues --moves", 10, 30),
    "queues-tiers": SimulatorMode("--transactions --queues --tiers", 10, 30, first=21),
    "direct-writes": SimulatorMode("--direct-writes", 10, 20),
    "mirrors": SimulatorMode("--mirrors", 20, 30),
}


def on_glommio(name, usual_s, words, load=Load.WAITS):
    return on_release(f"glommio-{name}", usual_s, words, load, OUZEL_EXECUTOR="glommio")


def nemesis(name, usual_s, words):
    return on_release(f"nemesis-{name}", usual_s, f"ci/nemesis {words}", Load.STALLS)


def compaction_power_cuts(name, usual_s, seeds):
    """Returns simulated power cuts during compaction, with new seeds in each run."""
    line = (
        f"set -x; OUZEL_COMPACTION_SEED=$SRANDOM OUZEL_COMPACTION_SEEDS={seeds} "
        "ci/nextest --color never --profile spare-cpu --test store compaction::a_power_cut"
    )
    return Step(name, usual_s, f"bash -c '{line}'", Load.COMPUTES, Results.add_nextest, needs=(BUILD_DEV.name,))


def with_spare_cpu(step):
    """Returns a step that leaves the cores to the suites beside it, and so takes longer."""
    return dataclasses.replace(step, command=f"nice {step.command}", usual_s=4 * step.usual_s)


BUILDS = [
    # The README's commands make the release build, as they do for a new user.
    Step("readme", 1200, "ci/pytest ci/tests/test_readme.py -m full -s", Load.COMPUTES),
    BUILD_RELEASE,
    Step("lint", 300, "ci/lint", Load.COMPUTES),
    BUILD_DEV,
    BUILD_CLIENTS,
]
# The mutations that neither ci/test nor the tests of the crates cover.
MUTATIONS = [
    simulator("sim-mutations-cluster", 200, "cluster --mutations"),
    on_dev("mutations-storage", 150, f"ci/pytest ci/tests/power_cut --mutations -n 2 {UNTIMED}", Load.COMPUTES),
    on_dev("registry-faults-mutations", 40, "ci/pytest ci/tests/registry/test_faults.py --mutations", Load.COMPUTES),
]
REAL_MUTATIONS = on_dev("mutations-storage-real", 150, "ci/pytest ci/tests/power_cut --mutations -m timed", Load.TIMED)
COMPUTING = [
    nextest("crates-slow", 300, f"{SLOW_TESTS} -E 'not ({WITH_BROKERS})'"),
    on_dev("deps-faults", 100, "ci/pytest ci/tests/test_deps.py", Load.COMPUTES),
    # ci/test plays the first 2,000 seeds.
    simulator("sim-replicas", 50, "replicas --seed 2001 --seeds 8000"),
    *(
        simulator(f"sim-{name}", mode.usual_s, mode.words(mode.first, mode.seeds))
        for name, mode in SIMULATOR_MODES.items()
    ),
    simulator("sim-busy", 120, "cluster --busy 10000 --seeds 1"),
    compaction_power_cuts("sim-compaction", 60, 50),
    *MUTATIONS,
    # These two steps compile with other features: that is their check. Every other build has glommio.
    on_release("dependent", 480, "ci/pytest ci/tests/dependent", Load.COMPUTES),
    cargo_test("without-glommio", 60, "--package ouzel-runtime --lib"),
]
WAITING = [
    nextest("crates-slow-brokers", 320, f"{SLOW_TESTS} -E '{WITH_BROKERS}'", Load.WAITS),
    on_release("groups", 400, "ci/pytest ci/tests/groups -n 4 -k 'not broker_kills'"),
    on_release("groups-kill", 60, "ci/pytest ci/tests/groups -k broker_kills --rounds 3"),
    on_release("clients", 300, "ci/pytest ci/tests/clients -k 'not shards and not kill'"),
    on_release("clients-shards", 120, "ci/pytest ci/tests/clients/test_shards.py"),
    on_release("clients-kill", 30, "ci/pytest ci/tests/clients -k kill"),
    # On one node, these tools have nothing to move.
    on_release(
        "clients-moves", 40, "ci/pytest ci/tests/clients --nodes 3 -k 'kafka-tools and (reassign or leader_election)'"
    ),
    on_release("clients-transactions", 300, "ci/pytest ci/tests/clients --long --nodes 3 -k transactions"),
    on_release("transactions-cluster", 300, f"ci/pytest ci/tests/transactions --nodes 3 {UNTIMED}"),
    on_release("queues", 800, "ci/pytest ci/tests/queues -m '(slow or full) and not timed'"),
    on_release("queue-http-outage", 340, "ci/pytest ci/tests/queues/test_url.py --long -k long_outage"),
    on_release("queues-cluster", 150, f"ci/pytest ci/tests/queues --short --nodes 3 {UNTIMED}"),
    on_release("queues-shards", 120, f"ci/pytest ci/tests/queues --short --shards 16 {UNTIMED}"),
    on_release("cluster", 150, f"ci/pytest ci/tests/cluster {NODE_FAULTS} {UNTIMED}"),
    on_release("backup-rounds", 90, "ci/pytest ci/tests/backups/test_rounds.py -m slow"),
    on_release(
        "restore", 90, "ci/pytest ci/tests/backups/test_restore.py ci/tests/backups/test_disaster.py -m 'slow or full'"
    ),
    on_release(
        "restore-parts", 130, "ci/pytest ci/tests/backups/test_losses.py ci/tests/backups/test_topics.py -m slow"
    ),
    on_release("restore-topic", 130, "ci/pytest ci/tests/backups/test_topic_restore_state.py -m slow"),
    on_release("restore-applications", 100, "ci/pytest ci/tests/backups/test_running_applications.py"),
    on_release("mirror-details", 120, "ci/pytest ci/tests/mirror -m slow -k 'not test_seams' -n 4"),
    on_release("mirror-seams", 120, "ci/pytest ci/tests/mirror -k test_seams -n 4"),
    on_release("mirror-kafka", 240, "ci/pytest ci/tests/mirror/test_kafka.py"),
    on_release("mirror-applications", 300, f"ci/pytest ci/tests/ecosystem/test_mirror_applications.py {UNTIMED}"),
    on_release("mirror-standby", 120, "ci/pytest ci/tests/mirror/test_standby.py"),
    on_release("registry-clients", 240, f"ci/pytest {REGISTRY_CLIENTS}"),
    on_release("registry-faults-losses", 120, "ci/pytest ci/tests/registry/test_faults.py"),
    on_release("recipes", 240, "ci/pytest ci/tests/recipes --ignore ci/tests/recipes/test_postgres.py"),
    on_release("sinks", 40, "ci/pytest ci/tests/sinks -m slow"),
    on_release("recipes-postgres", 90, "ci/pytest ci/tests/recipes/test_postgres.py"),
    on_release("http", 240, "ci/pytest ci/tests/http -n 2"),
    on_release("formats", 60, "ci/pytest ci/tests/formats"),
    on_release("bucket", 200, "ci/pytest ci/tests/bucket -m 'slow or full'"),
    on_release("tiers", 120, f"ci/pytest ci/tests/tiers -m 'slow or full' -k 'not {TIER_MUTATION}'"),
    on_dev("tiers-mutation", 40, f"ci/pytest ci/tests/tiers -k {TIER_MUTATION}"),
    on_release("log-life", 60, f"ci/pytest ci/tests/test_log_life.py {UNTIMED}"),
    on_release("outage", 120, "ci/pytest ci/tests/outage -n 2"),
    on_release("consumers", 150, f"ci/pytest ci/tests/consumers {UNTIMED}"),
    on_release("shortage", 250, "ci/pytest ci/tests/shortage"),
    on_release("crash-secure", 25, "ci/pytest ci/tests/test_crash.py --secure --rounds 6"),
    on_release("compaction", 40, "ci/pytest ci/tests/compaction --rounds 5"),
    on_glommio("crash", 25, "ci/pytest ci/tests/test_crash.py --rounds 6"),
    on_glommio("cluster", 25, f"ci/pytest ci/tests/cluster --short {UNTIMED}"),
    on_glommio(
        "clients",
        120,
        "ci/pytest ci/tests/clients -k '(confluent-kafka or kafka-python or native or largest) and not shards'",
    ),
    on_glommio("groups", 100, "ci/pytest ci/tests/groups -n 4 --short"),
    on_glommio("queues", 120, f"ci/pytest ci/tests/queues --short {UNTIMED}"),
    on_release("kafka-images", 240, "ci/pytest ci/tests/kafka_images"),
    on_release("differential", 150, "ci/pytest ci/tests/differential"),
    on_release("cluster-view", 90, "ci/pytest ci/tests/test_cluster_view.py"),
    on_release("console-demo", 60, "ci/pytest ci/tests/test_demo.py"),
    on_release("console", 330, "ci/pytest ci/tests/console"),
    on_release("first-program", 90, "ci/pytest ci/tests/test_first_program.py"),
    on_release("command-errors", 30, "ci/pytest ci/tests/test_command_errors.py -m full"),
    on_release("moves", 60, "ci/pytest ci/tests/test_moves.py -s"),
    on_release("security-tests", 120, "ci/pytest ci/tests/security -m 'not timed and not full' -k 'not test_turns'"),
    on_release("security-turns", 200, "ci/pytest ci/tests/security/test_turns.py"),
    *(
        on_release(
            f"security-{name}",
            80,
            f"ci/pytest ci/tests/security/test_{name}.py",
            Load.TIMED if name in TIMED_SECURITY else Load.WAITS,
        )
        for name in SECURITY
    ),
]
STALLING = [
    on_release("runbooks", 600, f"ci/pytest ci/tests/runbooks -n 3 {UNTIMED}", Load.STALLS),
    nemesis("transactions", 260, "--seed 1 --minutes 3 --transactions"),
    nemesis(
        "shards",
        150,
        "--seed 1 --minutes 0 --serial --shards 16 --no-bucket --faults kill-all,cut,port,clock,wipe,journal,segment,index,metadata",
    ),
    nemesis("topic-restore", 240, "--seed 1 --scenario topic-restore"),
    on_release("registry-faults", 180, "ci/nemesis --seed 1 --scenario registry", Load.STALLS),
    nemesis("planted", 80, "--planted"),
    nemesis("procedures", 300, "--seed 1 --minutes 1 --serial --faults full,kill,wipe --procedures all"),
    nemesis(
        "secure",
        280,
        "--seed 1 --minutes 0 --serial --nodes 5 --secure "
        "--faults pause,hiccups,restart,kill-all,link,one-way,cut,slow,full,frozen,wipe,journal,clock,bucket,chunks",
    ),
    nemesis("moves", 220, "--seed 1 --minutes 3 --traffic --upgrade --no-bucket"),
    nemesis("early-acks", 220, "--seed 1 --minutes 3 --early-acks --moves --no-bucket"),
    on_release("cluster-growth", 150, "ci/pytest ci/tests/elastic/test_growth.py -s", Load.STALLS),
    on_release("cluster-traffic", 80, "ci/pytest ci/tests/elastic/test_traffic.py"),
    on_release("cluster-upgrade", 100, "ci/pytest ci/tests/elastic/test_upgrade.py -s", Load.STALLS),
    nemesis("slow-links", 40, "--scenario slow-links"),
]
TIMED = [
    # Its clients leave no CPU for a second nemesis.
    on_release("nemesis-aged", 260, "ci/nemesis --seed 7 --minutes 2 --aged", Load.TIMED),
    on_release("nemesis-mistakes", 260, "ci/nemesis --seed 3 --minutes 2 --mistakes", Load.TIMED),
    on_release("security-timed", 150, "ci/pytest ci/tests/security -m 'timed and not full'", Load.TIMED),
    on_release("runbooks-timed", 60, "ci/pytest ci/tests/runbooks -m timed", Load.TIMED),
    on_release("mirror-timed", 60, "ci/pytest ci/tests/ecosystem/test_mirror_applications.py -m timed -s", Load.TIMED),
    on_release("catch-up", 70, "ci/pytest ci/tests/test_catch_up.py", Load.TIMED),
    on_release("disk-faults", 40, "ci/pytest ci/tests/power_cut --long -m timed -k ext4 --rounds 10", Load.TIMED),
    on_release("power-cut-xfs", 80, "ci/pytest ci/tests/power_cut --long -m timed -k xfs --rounds 50", Load.TIMED),
    on_release("power-cut-btrfs", 50, "ci/pytest ci/tests/power_cut --long -m timed -k btrfs --rounds 25", Load.TIMED),
    # Its JVMs leave no CPU for another suite.
    on_release("compare", 120, "ci/pytest ci/harness/test_volumes.py ci/tests/compare", Load.TIMED),
    on_release("cluster-timed", 30, f"ci/pytest ci/tests/cluster {NODE_FAULTS} -m timed", Load.TIMED),
    on_release("transactions-cluster-timed", 20, "ci/pytest ci/tests/transactions --nodes 3 -m timed", Load.TIMED),
    on_release("queues-timed", 90, "ci/pytest ci/tests/queues -m 'slow and timed'", Load.TIMED),
    on_release("log-life-timed", 20, "ci/pytest ci/tests/test_log_life.py -m timed", Load.TIMED),
    on_glommio("power-cut", 20, "ci/pytest ci/tests/power_cut -m timed -k ext4 --rounds 10", Load.TIMED),
    on_glommio("cluster-timed", 25, "ci/pytest ci/tests/cluster --short -m timed", Load.TIMED),
    on_release("consumers-timed", 60, "ci/pytest ci/tests/consumers -m timed", Load.TIMED),
    on_glommio("stall", 10, "ci/pytest ci/tests/stall --short", Load.TIMED),
    REAL_MUTATIONS,
]
STEPS = [*BUILDS, *map(with_spare_cpu, COMPUTING), *WAITING, *STALLING, *TIMED]


def main():
    return tier.main(tier.parser("ci/full", __doc__).parse_args(), STEPS)
