"""Runs the checks that ci/test leaves out: ci/lint, the packages, the console, all mutations, and the suites against the
release binary, also on glommio. Run it after ci/test, whose build it reuses, and before a large change is merged.

Takes about two hours on 2 cores once both builds exist. Installs its tools as ci/test does. The last line is
`N passed, N failed, N skipped`. The exit code is 0 only if every step ran and passed. See docs/testing.md.
"""
from suites import test, tier
from suites.tier import Step, cargo_test, on_dev, on_release, simulator


def on_glommio(name, usual_s, words):
    return on_release(f"glommio-{name}", usual_s, words, OUZEL_EXECUTOR="glommio")


MUTATIONS = [
    simulator("sim-mutations-replicas", 60, "replicas --mutations --seeds 10000"),
    simulator("sim-mutations-cluster", 110, "cluster --mutations"),
    # The tests of these state machines plant their own faults.
    cargo_test("sim-mutations-transactions", 30, "--workspace --test transaction_rules --test store -- transactions:: schedules::"),
    on_dev("mutations-storage", 450, "ci/power-cut --mutations"),
]
# On one node, these tools have nothing to move.
MOVING_TOOLS = "--only confluent-kafka --only kafka-tools --feature reassign --feature 'leader election'"
TRANSACTIONS = "--feature transactions --feature 'transactions tool'"
# The steps that a change is most likely to break come first.
STEPS = [
    # The README's commands make the release build.
    Step("lint", 900, "ci/lint"),
    tier.BUILD_DEV,
    tier.BUILD_RELEASE,
    on_release("package", 200, "ci/package"),
    on_release("kafka-images", 40, "ci/kafka-images"),
    on_glommio("crash", 25, "ci/crash --rounds 6"),
    on_glommio("power-cut", 20, "ci/power-cut --real-only --rounds 2"),
    on_glommio("cluster", 25, "ci/cluster --rounds 3 --only confluent-kafka --only native"),
    on_glommio("clients", 45, "ci/clients --only confluent-kafka --only kafka-python"),
    on_glommio("groups", 60, f"ci/groups {test.FAST_MEMBERS}"),
    on_glommio("stall", 5, "ci/stall --short"),
    # ci/test has the first 500 seeds.
    simulator("sim-cluster", 210, "cluster --first 501 --seeds 500"),
    simulator("sim-moves", 100, "cluster --moves --seeds 100"),
    simulator("sim-transactions", 180, "cluster --transactions --first 61 --seeds 200"),
    simulator("sim-transactions-moves", 150, "cluster --transactions --moves --seeds 100"),
    simulator("sim-busy", 120, "cluster --busy 10000 --seeds 1"),
    *MUTATIONS,
    on_release("dependent", 480, "ci/dependent"),
    on_release("console", 65, "ci/console"),
    on_release("helm", 400, "ci/helm"),
    on_release("disk-faults", 40, "ci/power-cut --real-only --rounds 2 --faults"),
    on_release("shortage", 150, "ci/shortage"),
    on_release("security", 400, "ci/security"),
    on_release("crash-secure", 25, "ci/crash --secure --rounds 6"),
    on_release("compaction", 40, "ci/crash --workload compaction --rounds 5"),
    on_release("cluster", 70, "ci/cluster --rounds 5 --faults kill,stop,term,power-cut,blackout"),
    on_release("cluster-growth", 150, "ci/cluster --grow 1,3,5 --shrink 3"),
    # The first run builds the older binary.
    on_release("cluster-upgrade", 500, "ci/cluster --upgrade"),
    on_release("transactions-cluster", 120, "ci/transactions --nodes 3"),
    on_release("runbooks", 150, "ci/runbooks"),
    on_release("moves", 60, "ci/moves --short"),
    on_release("catch-up", 70, "ci/catch-up"),
    on_release("nemesis-planted", 70, "ci/nemesis --planted"),
    on_release("nemesis-faults", 210, "ci/nemesis --seed 1 --minutes 3 --nodes 3 --nodes 5 --jobs 2"),
    on_release("nemesis-moves", 220, "ci/nemesis --seed 1 --minutes 3 --moves --upgrade"),
    on_release("nemesis-transactions", 260, "ci/nemesis --seed 1 --minutes 3 --transactions"),
    on_release("nemesis-secure", 100, "ci/nemesis --seed 2 --minutes 1 --secure"),
    on_release("nemesis-slow-links", 40, "ci/nemesis --scenario slow-links"),
    on_release("clients-kill", 30, "ci/clients --kill"),
    on_release("groups-kill", 60, "ci/groups --kill --rounds 3"),
    on_release("clients", 160, "ci/clients"),
    on_release("clients-moves", 40, f"ci/clients --nodes 3 {MOVING_TOOLS}"),
    on_release("clients-transactions", 100, f"ci/clients --nodes 3 {TRANSACTIONS}"),
    on_release("groups", 135, "ci/groups"),
    on_release("log-life", 25, "ci/log-life"),
    on_release("ecosystem", 700, "ci/ecosystem"),
    # Every other build has glommio.
    cargo_test("without-glommio", 30, "--package ouzel-runtime --lib"),
]


def main():
    return tier.main(tier.parser("ci/full", __doc__).parse_args(), STEPS)
