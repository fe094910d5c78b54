"""Runs ci/sanitize once, then ci/crash, ci/power-cut, ci/fuzz and the simulators of replication in turn, with a new seed
each time, until the time is used up or one of them fails.

100,000 schedules of the replicas and the mutations of the cluster run once before the turns, however long they take.
Fuzzing and the simulators each take a tenth of the time in each turn, five minutes at most; without a nightly toolchain
fuzzing is skipped. The last line is `N passed, N failed, N skipped`, in tests, rounds, fuzz targets and simulators.
"""
import os
import random
import subprocess

from suites import command
from suites.results import Steps


def simulate(steps, replicas, cluster):
    """Runs both simulators, each with its words. Only the dev profile has the mutations, and survives a panic."""
    simulator = command.built("ouzel-sim", "ouzel-sim", "dev")
    for words in (["replicas", *replicas], ["cluster", *cluster]):
        steps.step(" ".join(map(str, ["ouzel-sim", *words])), simulator, *words)


def simulate_meanwhile(replicas, cluster):
    """Starts both simulators in the idle time of the cores. Returns their titles and their processes."""
    start = ["chrt", "--idle", "0", "timeout", "900", command.built("ouzel-sim", "ouzel-sim", "dev")]
    runs = [list(map(str, words)) for words in (["replicas", *replicas], ["cluster", *cluster])]
    return [(" ".join(["ouzel-sim", *words]), subprocess.Popen([*start, *words], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True))
            for words in runs]


def explore(steps, seconds):
    """Gives each simulator new seeds for half of the time."""
    seed, limit = random.randrange(1 << 40), ["--seconds", seconds // 2]
    simulate(steps, ["--seed", seed, *limit], ["--first", seed, *limit])


def main():
    parser = command.parser("ci/soak", __doc__, keep=False, profile=False)
    parser.add_argument("--minutes", type=int, default=60, help="stop after this long (default: 60); the turn that is running then is "
                        "finished. ci/sanitize, which takes the time of its build, is not counted")
    parser.add_argument("--rounds", type=int, default=50, help="rounds of each suite in a turn (default: 50)")
    parser.add_argument("--data-dir", type=os.path.abspath, help="as in ci/crash")
    parser.add_argument("--only", choices=["sim"], help="sim: `ouzel-sim replicas` and `ouzel-sim cluster`, each for half of the time")
    parser.add_argument("--mutations", action="store_true", help="with --only sim: break each rule G in turn; each fault must be caught")
    asked, steps = parser.parse_args(), Steps()
    if asked.mutations and not asked.only:
        parser.error("--mutations needs --only sim")
    os.chdir(command.ROOT)
    if asked.mutations:
        simulate(steps, ["--mutations", "--seeds", 10_000], ["--mutations"])
        return steps.end()
    if asked.only:
        explore(steps, 60 * asked.minutes)
        return steps.end()
    steps.suite("ci/sanitize", "ci/sanitize")
    simulate(steps, ["--seed", random.randrange(1 << 40), "--seeds", 100_000], ["--mutations"])
    end_s = steps.seconds() + 60 * asked.minutes
    place = ["--data-dir", asked.data_dir] if asked.data_dir else []
    while steps.seconds() < end_s and not steps.failed:
        seed = random.randrange(1 << 30)
        for words in (["crash", "--rounds", asked.rounds, "--seed", seed, *place], ["power-cut", "--rounds", asked.rounds, "--faults", "--seed", seed],
                      ["fuzz", "--seconds", min(6 * asked.minutes, 300)]):
            if not steps.failed:
                steps.suite(" ".join(map(str, words)), f"ci/{words[0]}", *words[1:])
        if not steps.failed:
            explore(steps, min(6 * asked.minutes, 300))
    return steps.end()
