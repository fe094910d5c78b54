"""Cuts the power in two ways. Simulated: the storage on a simulated disk (tools/sim), with a schedule from each seed.
Real: a whole broker under load, whose data is on ext4 on a disk of our own (tools/vdisk). Everything is read back
afterwards (ouzel bench verify). Both ways drop, tear and reorder writes that were not synced. No record that was
acknowledged at `disk` may be missing.

Real rounds need root, /dev/fuse, loop devices and a kernel with ext4; without them they are skipped. The last line is
`N passed, N failed, N skipped`: rounds, or mutations and the code without one.
"""
import json
import os
import re

from harness import command, vdisk
from harness.results import Steps

# Mutations that the rounds with a real broker must notice.
REAL_MUTATIONS = ["no_fdatasync", "ack_at_write", "ack_out_of_order"]


def arguments():
    parser = command.parser("ci/power-cut", __doc__)
    parser.add_argument("--rounds", type=int, default=20, help="simulated rounds (default: 20)")
    parser.add_argument("--real-rounds", type=int, help="rounds with a real broker (default: one for each five simulated ones; with "
                        "--real-only: --rounds)")
    parser.add_argument("--simulated-only", action="store_true", help="no real rounds")
    parser.add_argument("--real-only", action="store_true", help="no simulated rounds")
    parser.add_argument("--faults", action="store_true", help="after the real rounds, two in which the disk fails a flush, and gets full, "
                        "while the broker runs")
    parser.add_argument("--seed", type=int, help="the seed of an earlier run")
    parser.add_argument("--data-dir", type=os.path.abspath, default=os.path.join(command.TARGET, "power-cut"),
                        help="where the disk's image is made (default: a directory beside the build)")
    parser.add_argument("--mutations", action="store_true", help="build with each rule of durability taken out in turn, and see the simulator "
                        "notice each; the others are tried on ci/crash. Then the real rounds must notice those that only they are "
                        "meant for")
    parser.add_argument("--mutation", help="take one rule out of the broker, to see the real rounds fail")
    asked = parser.parse_args()
    asked.real_only = asked.real_only or bool(asked.mutation)
    if asked.real_only and asked.simulated_only:
        parser.error("--real-only (or --mutation) and --simulated-only leave nothing to run")
    if asked.real_rounds is None:
        asked.real_rounds = asked.rounds if asked.real_only else (asked.rounds + 4) // 5
    asked.seed = [] if asked.seed is None else ["--seed", asked.seed]
    return asked


def main():
    asked, steps = arguments(), Steps()
    os.chdir(command.ROOT)
    if not asked.real_only:
        mutate(asked, steps) if asked.mutations else simulate(asked, steps)
    if not asked.simulated_only:
        why = vdisk.missing()
        if why:
            steps.excuse(f"real power cuts: {why}", len(REAL_MUTATIONS) if asked.mutations else asked.real_rounds + 2 * asked.faults)
        elif asked.mutations:
            # A round notices an early acknowledgement only if the power cut falls between it and the sync. That happens
            # in about one of eight rounds. The first such round ends the run.
            for name in REAL_MUTATIONS:
                must_fail(asked, steps, name, "ci/power-cut", "--real-only", "--rounds", 100, *asked.seed)
        else:
            cut(asked, steps)
    return steps.end()


def simulate(asked, steps):
    steps.heading(f"{asked.rounds} simulated rounds")
    status, output = steps.run([command.built("ouzel-sim", "ouzel-sim", asked.profile), "power-cut", "--rounds", asked.rounds, *asked.seed])
    # If a round fails, `rounds` is the number of rounds before it.
    held = asked.rounds if status == 0 else report(output).get("rounds", 0)
    steps.add(held, status != 0, asked.rounds - held - (status != 0))


def report(output):
    """Returns the JSON object in the last line of an output."""
    try:
        return json.loads(output.rstrip().rpartition("\n")[2])
    except ValueError:
        return {}


def cut(asked, steps):
    """Runs rounds with a real broker."""
    # The disk is built without mutations, because it is not under test.
    disk = command.built("ouzel-vdisk", "ouzel-vdisk", asked.profile)
    if asked.mutation:
        os.environ["OUZEL_MUTATION"] = asked.mutation
    broker = command.mutated(asked.profile) if asked.mutation else command.ouzel(asked.profile)
    words = ["--vdisk", disk, "--data-dir", asked.data_dir, *asked.seed, *["--keep"] * asked.keep]
    steps.suite(f"{asked.real_rounds} rounds with a real broker on a disk whose power is cut", broker, "bench", "verify", "--rounds", asked.real_rounds,
                *words)
    if asked.faults:
        steps.suite("a flush that fails, a disk that gets full", broker, "bench", "verify", "--rounds", 2, *words, "--faults")


def mutate(asked, steps):
    """Runs the simulator with each mutation."""
    steps.heading("the simulator with each rule taken out")
    # The simulator of the dev profile has the mutations.
    simulator = command.built("ouzel-sim", "ouzel-sim", "dev")
    _, output = steps.run([simulator, "power-cut", "--rounds", asked.rounds, "--mutations", *asked.seed])
    found = report(output)
    # The code without a mutation must pass. Otherwise "caught" means nothing.
    is_sound = found.get("unmutated") == "pass"
    steps.add(found.get("caught", 0) + is_sound, not is_sound)
    # ci/crash must notice the mutations that the simulator missed, because some faults only show when a real process is
    # killed.
    for name in found.get("survived", []):
        must_fail(asked, steps, name, "ci/crash", "--rounds", 10)


def must_fail(asked, steps, name, *words):
    """Runs a suite with a mutation that it must notice."""
    steps.heading(f"{' '.join(map(str, words))} with the mutation {name}, which must fail")
    status, output = steps.run([*words, "--profile", asked.profile, "--mutation", name])
    fault = re.search("^FAILED: .*", output, re.MULTILINE)
    is_caught = status == 1 and fault is not None
    steps.check(is_caught, f"caught: {fault[0]}" if is_caught else f"SURVIVED: {words[0]} did not notice {name}")
