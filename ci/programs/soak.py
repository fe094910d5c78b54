"""Runs the checks that take hours: the sanitizers, the long forms of the suites, the same suites against Apache Kafka,
the files of a release, and the tests of all crates on glommio. Then crashes, power cuts, ci/nemesis, fuzzing and the
simulators take turns, with new seeds in each turn.

The sanitizers and the fuzzer need a nightly toolchain. The last line is `N passed, N failed, N skipped`. The exit code
is 0 only if every step ran and passed. See docs/internals/testing.md.
"""

import dataclasses
import os
import random
import shlex

from programs import full, tier
from programs.tier.step import (
    BUILD_CLIENTS,
    BUILD_DEV,
    BUILD_RELEASE,
    Load,
    Step,
    nextest,
    on_dev,
    on_release,
    simulator,
)

TURN_MINUTES = 25
# Each mode of the cluster simulator plays this many times as many seeds as in ci/full.
SEEDS_FACTOR = 5

ONCE = [
    Step("sanitize", 600, "ci/sanitize"),
    BUILD_DEV,
    BUILD_RELEASE,
    BUILD_CLIENTS,
    on_release("bit-rot", 120, "ci/pytest ci/tests/bit_rot"),
    on_release("stall", 300, "ci/pytest ci/tests/stall"),
    on_release("hostile-user", 400, "ci/pytest ci/tests/security/test_hostile_user.py --long -m timed -s", Load.TIMED),
    on_release("clients-on-cluster", 400, "ci/pytest ci/tests/clients --long --nodes 3"),
    on_release("groups-all", 800, "ci/pytest ci/tests/groups -n 4 --long -k 'not broker_kills'"),
    on_release("groups-on-cluster", 1200, "ci/pytest ci/tests/groups --nodes 3 -k 'not broker_kills'"),
    on_release("groups-kill-on-cluster", 200, "ci/pytest ci/tests/groups --nodes 3 -k broker_kills --rounds 10"),
    on_release("transactions-long", 200, "ci/pytest ci/tests/transactions --long -k 'not growth'"),
    on_release("transactions-growth", 400, "ci/pytest ci/tests/transactions --long -k growth -s"),
    on_release("nemesis-transactions", 720, "ci/nemesis --transactions --minutes 10"),
    on_release("nemesis-soak", 4200, "ci/nemesis --soak"),
    # These runs check the expectations of the suites.
    on_dev("kafka-clients", 200, "ci/pytest ci/tests/clients --broker kafka -k 'not kill'"),
    on_dev("kafka-groups", 1200, "ci/pytest ci/tests/groups --broker kafka -k 'not broker_kills'"),
    on_dev("kafka-ecosystem", 600, "ci/pytest ci/tests/ecosystem --broker kafka -k 'not exactly_once'"),
    Step("release-files", 2700, "tools/release --check"),
]
# This build replaces the programs of the dev profile, so it is the last step.
GLOMMIO = nextest("glommio", 600, "--features ouzel/glommio-default")

MUTATIONS = [
    BUILD_DEV,
    BUILD_CLIENTS,
    simulator("sim-mutations-replicas", 60, "replicas --mutations --seeds 2000"),
    # The tests of these state machines plant their own faults.
    nextest("sim-mutations-transactions", 90, "--test transaction_rules --test store transactions:: schedules::"),
    *full.MUTATIONS,
    full.REAL_MUTATIONS,
]


def turn(number, data_dir):
    """Returns the steps of one turn, with a new seed."""
    seed = random.randrange(1 << 30)
    place = f" --data-dir {shlex.quote(data_dir)}" if data_dir else ""
    return [
        on_release(f"crash-{number}", 200, f"ci/pytest ci/tests/test_crash.py --rounds 50 --seed {seed}{place}"),
        on_release(f"compaction-{number}", 100, f"ci/pytest ci/tests/compaction --rounds 20 --seed {seed}{place}"),
        full.compaction_power_cuts(f"sim-compaction-{number}", 100, 200),
        on_release(f"power-cut-{number}", 100, f"ci/pytest ci/tests/power_cut --rounds 50 --long --seed {seed}"),
        on_release(f"nemesis-{number}", 330, f"ci/nemesis --seed {seed} --serial --nodes 3 --nodes 5 --jobs 2"),
        on_release(f"nemesis-overlaps-{number}", 450, f"ci/nemesis --seed {seed}{' --aged' * (number % 2)}"),
        on_release(f"nemesis-mistakes-{number}", 450, f"ci/nemesis --seed {seed} --mistakes"),
        # The first turn builds the fuzzer.
        Step(f"fuzz-{number}", 180 if number > 1 else 900, "ci/fuzz --seconds 180"),
        simulator(f"sim-replicas-{number}", 150, f"replicas --seed {seed} --seconds 150"),
        simulator(
            f"sim-tiers-{number}",
            150,
            f"cluster --tiers{' --transactions' * (number % 2)} --first {seed} --seconds 150",
        ),
        simulator(
            f"sim-queues-{number}",
            100,
            f"cluster --transactions --queues{' --moves' * (number % 2)} --first {seed} --seconds 100",
        ),
        simulator(f"sim-cluster-{number}", 150, f"cluster --first {seed} --seconds 150"),
    ]


def new_seeds():
    """Returns a run of the replica simulator and of each mode of the cluster simulator, with new seeds."""
    first = random.randrange(1 << 30)
    return [
        simulator("sim-schedules", 600, f"replicas --seed {random.randrange(1 << 40)} --seeds 100000"),
        *(
            simulator(f"sim-seeds-{name}", SEEDS_FACTOR * mode.usual_s, mode.words(first, SEEDS_FACTOR * mode.seeds))
            for name, mode in full.SIMULATOR_MODES.items()
        ),
    ]


def steps(minutes, data_dir=None):
    turns = [step for number in range(1, max(1, minutes // TURN_MINUTES) + 1) for step in turn(number, data_dir)]
    # The long forms mix timed checks with others, so each step runs alone.
    return [dataclasses.replace(step, load=Load.TIMED) for step in (*ONCE, *new_seeds(), *turns, GLOMMIO)]


def main():
    parser = tier.parser("ci/soak", __doc__)
    parser.add_argument(
        "--minutes",
        type=int,
        default=75,
        help=f"usual time of the turns, each of which takes {TURN_MINUTES} (default: 75)",
    )
    parser.add_argument("--data-dir", type=os.path.abspath, help="as in ci/pytest")
    parser.add_argument(
        "--mutations",
        action="store_true",
        help="only break each rule in turn; passes if the simulators catch every fault",
    )
    asked = parser.parse_args()
    return tier.main(asked, MUTATIONS if asked.mutations else steps(asked.minutes, asked.data_dir))
