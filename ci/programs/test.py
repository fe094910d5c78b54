"""Runs the tests that every change must pass, from a clean clone on a Debian or Ubuntu machine: the tests of all
crates, the simulators, the README's tour, and short forms of the suites with a real broker. All use the one dev build.

Installs a C compiler (apt-get), the pinned toolchain (rustup) and Kafka's clients when they are missing. The last line
is `N passed, N failed, N skipped`. The exit code is 0 only if every step ran and passed. See docs/internals/testing.md.
"""

from harness.results import Results
from programs import tier
from programs.tier.step import BUILD_CLIENTS, BUILD_DEV, Load, Step, cargo_test, nextest, on_dev, simulator

STEPS = [
    Step("self-test", 50, "ci/pytest ci/programs/tier/test_tier.py ci/harness/test_harness.py"),
    Step("deps", 30, "ci/deps", count=Results.add_command),
    BUILD_CLIENTS,
    BUILD_DEV,
    on_dev("suites", 600, "ci/pytest ci/tests --short -n 4 -m 'not timed' --durations 20"),
    simulator("sim-replicas", 100, "replicas --seeds 2000 --mutations"),
    simulator("sim-cluster", 100, "cluster --seeds 20"),
    simulator("sim-tiers", 30, "cluster --tiers --seeds 5"),
    simulator("sim-transactions", 50, "cluster --transactions --seeds 8"),
    simulator("sim-queues", 40, "cluster --transactions --queues --seeds 5"),
    nextest("crates", 600, "--run-ignored default"),
    cargo_test("crates-doc", 60, "--workspace --doc"),
    nextest("timed-crates", 60, "--profile timed", Load.TIMED),
    on_dev("timed-suites", 60, "ci/pytest ci/tests --short -m timed --durations 20", Load.TIMED),
]


def main():
    return tier.main(tier.parser("ci/test", __doc__).parse_args(), STEPS)
