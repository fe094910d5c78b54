"""Runs the tests that every change must pass, from a clean clone on a Debian or Ubuntu machine: the tests of all crates,
the simulators, and short forms of the suites with a real broker. One build in the dev profile serves all of them. With
that build, the run takes about 20 minutes on 2 cores.

Installs a C compiler (apt-get), the pinned toolchain (rustup) and Kafka's clients when they are missing. The last line
is `N passed, N failed, N skipped`. The exit code is 0 only if every step ran and passed. See docs/testing.md.
"""
from harness.results import Steps
from suites import tier
from suites.tier import Step, cargo_test, on_dev, simulator

# The clients of ci/groups that start at once. ci/full has all.
FAST_MEMBERS = "--only confluent-kafka --only 'confluent-kafka, consumer' --only native"
# kafkajs puts the batches of all partitions into one request, and confluent-kafka sends one request for each.
WIDE_PRODUCERS = "--only confluent-kafka --only kafkajs --feature matrix"

STEPS = [
    Step("self-test", 5, "ci/self-test"),
    Step("deps", 5, "ci/deps", Steps.step),
    Step("deps-self-test", 10, "ci/deps --self-test"),
    tier.BUILD_DEV,
    cargo_test("crates", 400, "--workspace"),
    simulator("sim-replicas", 30, "replicas --seeds 2000 --mutations"),
    simulator("sim-cluster", 210, "cluster --seeds 500"),
    simulator("sim-transactions", 60, "cluster --transactions --seeds 60"),
    on_dev("clients", 185, "ci/clients"),
    on_dev("clients-16-shards", 30, f"ci/clients --shards 16 {WIDE_PRODUCERS}"),
    on_dev("clients-64-shards", 30, f"ci/clients --shards 64 {WIDE_PRODUCERS}"),
    on_dev("transactions", 45, "ci/transactions"),
    on_dev("groups", 70, f"ci/groups {FAST_MEMBERS}"),
    on_dev("cluster", 30, "ci/cluster --rounds 3 --only confluent-kafka --only native"),
    on_dev("first-program", 30, "ci/first-program"),
    on_dev("log-life", 30, "ci/log-life"),
    on_dev("security", 30, "ci/security --only migration"),
    on_dev("stall", 5, "ci/stall --short"),
    on_dev("shortage", 20, "ci/shortage --short"),
    on_dev("crash", 35, "ci/crash --rounds 6"),
    on_dev("bit-rot", 30, "ci/bit-rot --short"),
    on_dev("power-cut", 30, "ci/power-cut --rounds 20"),
]


def main():
    return tier.main(tier.parser("ci/test", __doc__).parse_args(), STEPS)
