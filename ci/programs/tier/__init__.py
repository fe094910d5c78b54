"""A tier of the tests: a fixed list of steps, each with a time limit, such as ci/test or ci/full.

Every step runs, however long the earlier ones took. A step fails if it exceeds its limit, if it crashes, if it reports
no check, or if it skips a check without an excuse.
"""

import os
import re
import signal
import time

from harness import command
from harness.results import Results, table
from programs.tier.history import History
from programs.tier.scheduler import Scheduler

# A tier tests only the programs that it builds, with all of its tests and seeds, and retries none.
IGNORED_VARIABLES = re.compile(r"(OUZEL|NEXTEST|PROPTEST)_.*|CI_PREBUILT|PYTEST_ADDOPTS")


def parser(name, text):
    made = command.parser(name, text, keep=False, profile=False)
    made.set_defaults(tier=name)
    made.add_argument("--list", action="store_true", help="print the steps instead of running them")
    made.add_argument(
        "--only",
        action="append",
        default=[],
        metavar="STEP",
        help="only this step, or the steps whose names begin with `STEP-`, and the builds that they need; may be repeated",
    )
    made.add_argument(
        "--resume", action="store_true", help="run only the steps that have not passed with exactly these files"
    )
    return made


def main(asked, steps):
    """Runs or lists the steps, as the options of `parser` say. Returns the exit code."""
    os.chdir(command.ROOT)
    steps = selected(steps, asked.only)
    if asked.list:
        for step in steps:
            print(f"{step.name:28} {step.load.value:9} {step.shown()}")
        return 0

    for name in list(filter(IGNORED_VARIABLES.fullmatch, os.environ)):
        del os.environ[name]
    if not command.prepare_rust():
        return 1
    # sudo can ask for a password here, but not within a step.
    command.prepare_clients()

    command.interrupt_on_signals()
    try:
        return run(steps, History(command.ROOT, os.path.join(command.TARGET, asked.tier)), asked.resume)
    except KeyboardInterrupt:
        print(f"interrupted: `{asked.tier} --resume` runs the remaining steps")
        return 128 + signal.SIGINT


def selected(steps, names):
    """Returns the steps that these names select, and the builds that they need."""
    chosen = []
    for name in names:
        found = [step for step in steps if f"{step.name}-".startswith(f"{name}-")]
        if not found:
            raise SystemExit(f"there is no step {name}; there are: {' '.join(step.name for step in steps)}")
        chosen += found
    return with_builds(chosen, steps) if names else steps


def with_builds(chosen, steps):
    names = {name for step in chosen for name in (step.name, *step.needs)}
    return [step for step in steps if step.name in names]


def run(steps, history, resumes=False):
    """Runs the steps, and prints the result and the times of each. Returns the exit code."""
    started = time.monotonic()
    # A build runs again although it has passed, because another build may have replaced its programs.
    due = with_builds([step for step in steps if not (resumes and history.has_passed(step))], steps)
    print(f"{len(due)} of {len(steps)} steps to run; their logs: {history.directory}")
    outcomes = Scheduler(history).run(due)

    total = Results()
    rows = [["step", "result", "wall s", "CPU s", "passed", "failed", "skipped"]]
    for step in steps:
        outcome = outcomes.get(step.name) or history.outcomes(step)[-1]
        result = "FAILED" if outcome.failed else "ok" if step in due else "ok earlier"
        figures = (outcome.wall_s, outcome.cpu_s, outcome.passed, outcome.failed, outcome.skipped)
        rows.append([step.name, result, *(f"{figure:.0f}" for figure in figures)])
        total.add(outcome.passed, outcome.failed, outcome.skipped, outcome.excused)

    cpu_s = sum(outcome.cpu_s for outcome in outcomes.values())
    print(f"\n{table(rows)}\n{(time.monotonic() - started) / 60:.1f} minutes, with {cpu_s / 60:.1f} minutes of CPU")
    print_earlier_failures(steps, history)
    return total.end()


def print_earlier_failures(steps, history):
    """Names each failure on this tree, because a later pass does not explain it."""
    for step in steps:
        for outcome in history.outcomes(step):
            if outcome.failed:
                print(f"{step.name} has failed earlier with the same files: {outcome.log}")
