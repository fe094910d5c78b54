"""A tier of the tests: a fixed list of steps, each with a time limit. ci/test, ci/full and ci/soak are tiers.

Every step runs, however long the earlier ones took. A step fails if it exceeds its limit, if it crashes, if it reports no
check, or if it skips a check without an excuse.
"""
import os
import shlex
import time
from collections.abc import Callable
from dataclasses import dataclass, field

from harness import command
from harness.results import Results, Steps, table

# The time limit of a step is its usual time multiplied by the factor, plus the margin.
LIMIT_FACTOR = 4
LIMIT_MARGIN_S = 180
BUILD_ONCE = {
    # Incremental compilation and several codegen units only slow down a build into an empty directory.
    "CARGO_INCREMENTAL": "0",
    "CARGO_PROFILE_DEV_CODEGEN_UNITS": "1",
}
DEV_DIRECTORY = os.path.join(command.TARGET, "debug")
RELEASE_BINARY = os.path.join(command.TARGET, "release", "ouzel")


@dataclass(frozen=True)
class Step:
    name: str
    # Seconds on 2 cores, if nothing is built or installed yet.
    usual_s: int
    command: str
    # The method of `Steps` that runs the command and reads its results.
    count: Callable = Steps.suite
    environment: dict = field(default_factory=dict)
    # The steps after a build need its programs.
    is_build: bool = False
    limit_s: float | None = None

    def shown(self):
        """Returns the command as one would type it in the root of the repository."""
        variables = [f"{name}={shlex.quote(value)}" for name, value in self.environment.items()]
        return " ".join([*variables, self.command]).replace(command.ROOT + "/", "")


# All programs have the features of the tests. A package that is built alone has other features, and would build its
# dependencies again.
BUILD_DEV = Step("build-dev", 570, "cargo build --quiet --locked --workspace --bins --examples --tests", Steps.step, BUILD_ONCE, is_build=True)
BUILD_RELEASE = Step("build-release", 600, "cargo build --quiet --locked --release", Steps.step, is_build=True)


def cargo_test(name, usual_s, words):
    return Step(name, usual_s, f"cargo test {words}", Steps.cargo_test, BUILD_ONCE)


def simulator(name, usual_s, words):
    """Returns a run of the simulator. Only the dev profile survives a panic."""
    return Step(name, usual_s, f"{shlex.quote(os.path.join(DEV_DIRECTORY, 'ouzel-sim'))} {words}", Steps.step)


def on_dev(name, usual_s, words, **environment):
    """Returns a suite that tests the programs of BUILD_DEV."""
    return Step(name, usual_s, f"{words} --profile dev", environment={**BUILD_ONCE, "CI_PREBUILT": "yes", **environment})


def on_release(name, usual_s, words, **environment):
    """Returns a suite that tests the binary of BUILD_RELEASE. The programs that help it are those of BUILD_DEV."""
    return on_dev(name, usual_s, words, OUZEL_BIN=RELEASE_BINARY, **environment)


def parser(name, text):
    made = command.parser(name, text, keep=False, profile=False)
    made.add_argument("--list", action="store_true", help="print the steps instead of running them")
    made.add_argument("--only", action="append", default=[], metavar="STEP",
                      help="only this step, or the steps whose names begin with `STEP-`, and the builds before them; may be repeated")
    return made


def main(asked, steps):
    """Runs or lists the steps, as the options of `parser` say. Returns the exit code."""
    os.chdir(command.ROOT)
    steps = selected(steps, asked.only)
    if asked.list:
        for step in steps:
            print(f"{step.name:24} {step.usual_s:4} s  {step.shown()}")
        return 0
    # A tier tests only the programs that it builds.
    for name in ("OUZEL_BIN", "OUZEL_EXECUTOR", "CI_PREBUILT"):
        os.environ.pop(name, None)
    if not command.prepare_rust():
        return 1
    # sudo can ask for a password here, but not within a step.
    command.prepare_clients()
    return run(steps)


def selected(steps, names):
    """Returns the steps that these names select, and the builds before them."""
    chosen = set()
    for name in names:
        found = {index for index, step in enumerate(steps) if f"{step.name}-".startswith(f"{name}-")}
        if not found:
            raise SystemExit(f"there is no step {name}; there are: {' '.join(step.name for step in steps)}")
        chosen |= found
    return [step for index, step in enumerate(steps) if not names or index in chosen or (step.is_build and index < max(chosen))]


def run(steps):
    """Runs the steps, and prints the result and the time of each. Returns the exit code."""
    total = Results()
    started = time.monotonic()
    rows = [["step", "result", "seconds", "usual", "passed", "failed", "skipped"]]
    failed_build = None
    for step in steps:
        results = Steps(started)
        began = time.monotonic()
        if failed_build:
            results.fail(f"{step.name} cannot run, because {failed_build} has failed")
        else:
            step.count(results, step.name, *shlex.split(step.command), env={**os.environ, **step.environment},
                       within_s=step.limit_s or LIMIT_FACTOR * step.usual_s + LIMIT_MARGIN_S)
            results.refuse_skips()
            if step.is_build and results.failed:
                failed_build = step.name
        seconds = round(time.monotonic() - began)
        result = "FAILED" if results.failed else "ok"
        print(f"== {step.name}: {result} in {seconds} s")
        rows.append(list(map(str, [step.name, result, seconds, step.usual_s, results.passed, results.failed, results.skipped])))
        total.add(results.passed, results.failed, results.skipped, results.excused)
    print(f"\n{table(rows)}\n{(time.monotonic() - started) / 60:.1f} minutes in all")
    return total.end()
