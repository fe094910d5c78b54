"""Checks that a tier cannot pass by accident: each kind of faulty suite fails it, also if the clock stands still or
leaps by hours. Checks that a tier or ci/lint runs every suite of ci/. Builds nothing.
"""
import contextlib
import io
import itertools
import os
import shlex
from unittest import mock

from harness import command
from harness.results import ALLOW_SKIPS, LINE, Results, Steps
from suites import full, lint, soak, test, tier
from suites.tier import Step

# The commands of ci/ that are no suites.
NO_SUITES = {"ci/start", "ci/quick", "ci/test", "ci/full", "ci/soak"}
# Seconds that pass between two looks at the clock.
LEAPS_S = (0, 7200)


def script(text, count=Steps.suite, **fields):
    return Step("stub", 1, shlex.join(["sh", "-c", text]), count, **fields)


def suite(calls):
    """Returns a suite that passes one check, and makes these calls on its results."""
    text = f"from harness.results import Results; results = Results(); results.add(1); {calls}; raise SystemExit(results.end())"
    return Step("stub", 1, shlex.join(["python3", "-c", text]))


def cargo(counts):
    return script(f"echo 'test result: ok. {counts}; 0 measured; 0 filtered out; finished in 0.00s'", Steps.cargo_test)


PASSES = "echo 1 passed, 0 failed, 0 skipped"
# Title, the step, whether the tier passes, and whether it passes with --allow-skips.
CASES = [
    ("a suite that passes", script(PASSES), True, True),
    ("a suite that fails", suite("results.check(False, 'planted')"), False, False),
    ("a suite that fails with exit code 0", script("echo 1 passed, 1 failed, 0 skipped"), False, False),
    ("a suite that crashes after its last line", script(f"{PASSES}; kill -9 $$"), False, False),
    ("a suite that does not exist", Step("stub", 1, "ci/no-such-suite"), False, False),
    ("a silent suite", script("true"), False, False),
    ("a suite without a check", script("echo 0 passed, 0 failed, 0 skipped"), False, False),
    ("a suite that exceeds its limit", script(f"{PASSES}; sleep 60", limit_s=0.2), False, False),
    ("a suite that skips", suite("results.skip('planted')"), False, True),
    ("a suite that skips with exit code 0", script("echo 1 passed, 0 failed, 1 skipped"), False, True),
    ("a suite that lacks a privilege", suite("results.excuse('planted', 2)"), True, True),
    ("a suite that lacks a privilege and skips more", suite("results.excuse('planted'); results.skip('planted')"), False, True),
    ("tests that pass", cargo("1 passed; 0 failed; 0 ignored"), True, True),
    ("an ignored test", cargo("1 passed; 0 failed; 1 ignored"), False, True),
    ("a crate without tests", cargo("0 passed; 0 failed; 0 ignored"), False, False),
    ("a command that fails", script("false", Steps.step), False, False),
]


def main():
    command.parser("ci/self-test", __doc__, keep=False, profile=False, skips=False).parse_args()
    os.chdir(command.ROOT)
    results = Results()
    for title, step, passes, passes_with_skips in CASES:
        found = [outcome([step, script("echo last step; " + PASSES)], leap_s, allow) for allow in ("", "yes") for leap_s in LEAPS_S]
        expected = [(verdict, True) for verdict in (passes, passes_with_skips) for _ in LEAPS_S]
        results.equal(f"with {title}, a tier {'passes' if passes else 'fails'} and runs its next step", found, expected)
    after_build = outcome([script("false", Steps.step, is_build=True), script("echo last step; " + PASSES)], 0, "")
    results.equal("after a failed build, a tier fails and tests no old program", after_build, (False, False))
    results.equal("the suites that nothing runs", unused_suites(), [])
    return results.end()


def outcome(steps, leap_s, allow_skips):
    """Runs a tier with a false clock. Returns whether it passes, and whether its last step has run."""
    output = io.StringIO()
    with (contextlib.redirect_stdout(output), mock.patch.dict(os.environ, {ALLOW_SKIPS: allow_skips}),
          mock.patch("time.monotonic", itertools.count(0, leap_s).__next__)):
        status = tier.run(steps)
    failed = int(LINE.fullmatch(output.getvalue().splitlines()[-1])[2])
    assert (status != 0) == (failed != 0), "the exit code and the last line differ"
    return status == 0, "last step" in output.getvalue()


def unused_suites():
    commands = {entry.path for entry in os.scandir("ci") if entry.is_file() and os.access(entry, os.X_OK)}
    used = {step.command.split()[0] for step in [*test.STEPS, *full.STEPS, *soak.steps(0)]}
    return sorted(commands - NO_SUITES - used - set(lint.SUITES))
