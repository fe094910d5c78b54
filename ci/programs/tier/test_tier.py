"""Checks that a tier cannot pass by accident, that it keeps timed steps apart, and that it resumes. Builds nothing."""

import dataclasses
import itertools
import os
import shlex
import subprocess
import sys
from pathlib import Path
from unittest import mock

import pytest

from harness import command
from harness.results import ALLOW_SKIPS, LINE, Results
from programs import full, prerelease, soak, test, tier
from programs.tier.history import History
from programs.tier.step import Load, Step

PASSES = "echo 1 passed, 0 failed, 0 skipped"
TIERS = {"test": test.STEPS, "full": full.STEPS, "prerelease": prerelease.STEPS, "soak": soak.steps(0)}


def script(text, name="stub", **fields):
    return Step(name, 1, shlex.join(["sh", "-c", text]), **fields)


def suite(calls):
    """Returns a suite that passes one check, and makes these calls on its results."""
    text = f"from harness.results import Results; results = Results(); results.add(1); {calls}; raise SystemExit(results.end())"
    return Step("stub", 1, shlex.join([sys.executable, "-c", text]))


def cargo(counts):
    return script(
        f"echo 'test result: ok. {counts}; 0 measured; 0 filtered out; finished in 0.00s'", count=Results.add_cargo_test
    )


def nextest(counts):
    return script(f"echo '     Summary [   0.1s] {counts}'", count=Results.add_nextest)


def traced(name, text=PASSES, **fields):
    """Returns a step that writes its name into the trace."""
    return script(f"echo {name} >>trace; {text}", name, **fields)


# Title -> the step, whether the tier passes, and whether it passes with --allow-skips.
CASES = {
    "a suite that passes": (script(PASSES), True, True),
    "a suite that fails": (suite("results.check(False, 'planted')"), False, False),
    "a suite that fails with exit code 0": (script("echo 1 passed, 1 failed, 0 skipped"), False, False),
    "a suite that crashes after its last line": (script(f"{PASSES}; kill -9 $$"), False, False),
    "a suite that does not exist": (Step("stub", 1, "ci/no-such-suite"), False, False),
    "a silent suite": (script("true"), False, False),
    "a suite without a check": (script("echo 0 passed, 0 failed, 0 skipped"), False, False),
    "a suite that exceeds its limit": (script(f"{PASSES}; exec sleep 60", limit_s=0.2), False, False),
    "a suite that skips": (suite("results.skip('planted')"), False, True),
    "a suite that skips with exit code 0": (script("echo 1 passed, 0 failed, 1 skipped"), False, True),
    "a suite that lacks a privilege": (suite("results.excuse('planted', 2)"), True, True),
    "a suite that lacks a privilege and skips more": (
        suite("results.excuse('planted'); results.skip('planted')"),
        False,
        True,
    ),
    "tests that pass": (cargo("1 passed; 0 failed; 0 ignored"), True, True),
    "an ignored test": (cargo("1 passed; 0 failed; 1 ignored"), False, True),
    "a crate without tests": (cargo("0 passed; 0 failed; 0 ignored"), False, False),
    "nextest with a filter": (nextest("2 tests run: 2 passed (1 slow), 7 skipped"), True, True),
    "nextest with a hung test": (nextest("2 tests run: 1 passed, 1 timed out, 0 skipped"), False, False),
    "nextest that is cancelled": (nextest("1/2 tests run: 1 passed, 0 skipped"), False, False),
    "nextest without a test": (nextest("0 tests run: 0 passed, 7 skipped"), False, False),
    "a command that fails": (script("false", count=Results.add_command), False, False),
}


@dataclasses.dataclass
class Run:
    passes: bool
    trace: list
    output: str


@pytest.fixture
def run(tmp_path, monkeypatch, capsys):
    """A function that runs a tier for the empty repository `clone` in the current directory."""

    def run_tier(*steps, resumes=False):
        Path("trace").write_text("")
        status = tier.run(list(steps), History("clone", "history"), resumes)
        output = capsys.readouterr().out
        failed = int(LINE.fullmatch(output.splitlines()[-1])[2])
        assert (status != 0) == (failed != 0), "the exit code and the last line differ"
        return Run(status == 0, Path("trace").read_text().split(), output)

    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv(ALLOW_SKIPS, raising=False)
    subprocess.run(["git", "init", "--quiet", "clone"], check=True)
    return run_tier


@pytest.mark.parametrize("title", CASES)
def test_a_tier_judges_a_step_and_runs_the_next_one_with_any_clock(run, title):
    step, *verdicts = CASES[title]
    for (allows, passes), leap_s in itertools.product(zip(("", "yes"), verdicts), (0, 7200)):
        os.environ[ALLOW_SKIPS] = allows
        with mock.patch("time.monotonic", itertools.count(0, leap_s).__next__):
            found = run(step, traced("last", load=Load.TIMED))
        assert (found.passes, found.trace) == (passes, ["last"])


def test_no_old_program_is_tested_after_a_failed_build(run):
    found = run(script("false", "build", count=Results.add_command), traced("test", needs=("build",)))
    assert (found.passes, found.trace) == (False, [])


def test_waiting_steps_run_side_by_side_and_timed_steps_alone(run):
    def meeting(name, load, count):
        return traced(
            name,
            f"until [ $(wc -l <trace) -ge {count} ]; do sleep 0.01; done; sleep 0.1; echo end >>trace; {PASSES}",
            load=load,
        )

    found = run(
        meeting("timed-1", Load.TIMED, 0),
        meeting("timed-2", Load.TIMED, 0),
        meeting("nemesis", Load.STALLS, 0),
        meeting("a", Load.COMPUTES, 3),
        meeting("b", Load.WAITS, 3),
        meeting("c", Load.WAITS, 3),
    )
    assert found.passes
    assert found.trace[3:] == ["end", "end", "end", "nemesis", "end", "timed-1", "end", "timed-2", "end"]


def test_a_resumed_tier_runs_the_failed_step_with_its_build_and_names_the_failure(run):
    steps = traced("build"), traced("good"), traced("bad", f"test -e mended && {PASSES}", needs=("build",))
    assert not run(*steps).passes

    Path("mended").touch()
    found = run(*steps, resumes=True)
    assert (found.passes, found.trace) == (True, ["build", "bad"])
    assert "bad has failed earlier" in found.output
    assert found.output.endswith("3 passed, 0 failed, 0 skipped\n")

    Path("mended").unlink()
    assert not run(*steps).passes
    assert not run(*steps, resumes=True).passes


@pytest.mark.parametrize("change", ["echo b >clone/file", "touch clone/new", "rm clone/file", "chmod +x clone/file"])
def test_a_pass_does_not_count_for_another_tree(run, change):
    Path("clone/file").write_text("a\n")
    run(traced("step"))
    assert run(traced("step"), resumes=True).trace == []

    subprocess.run(change, shell=True, check=True)
    assert run(traced("step"), resumes=True).trace == ["step"]


def test_a_pass_does_not_count_if_the_tree_changed_meanwhile(run):
    step = traced("step", f"touch clone/new; {PASSES}")
    run(step)
    Path("clone/new").unlink()
    assert run(step, resumes=True).trace == ["step"]


def test_a_failure_counts_although_the_tree_changed_meanwhile(run):
    run(traced("step"))
    run(traced("step", "touch clone/new; false"))
    Path("clone/new").unlink()
    assert run(traced("step"), resumes=True).trace == ["step"]


def test_no_process_outlives_its_step(run):
    leaves = script(f"exec 9>lock; flock 9; sleep 600 & {PASSES}")
    assert run(leaves, traced("next", f"flock --timeout 60 lock {PASSES}", load=Load.TIMED)).passes


def test_a_pass_with_allowed_skips_does_not_count(run):
    step = traced("step", "echo 1 passed, 0 failed, 1 skipped")
    with mock.patch.dict(os.environ, {ALLOW_SKIPS: "yes"}):
        assert run(step).passes
    assert run(step, resumes=True).trace == ["step"]


@pytest.mark.parametrize("name", TIERS)
def test_each_step_has_its_own_name_and_follows_its_builds(name):
    earlier = set()
    for step in TIERS[name]:
        assert step.name not in earlier
        assert earlier.issuperset(step.needs), step.name
        earlier.add(step.name)


def test_a_tier_runs_every_program():
    scripts = [path for path in Path(command.ROOT, "ci").iterdir() if path.is_file() and os.access(path, os.X_OK)]
    commands = {f"ci/{path.name}" for path in scripts}
    used = {word for steps in TIERS.values() for step in steps for word in step.command.split()}
    assert commands - used == {"ci/start", "ci/quick", "ci/test", "ci/full", "ci/prerelease", "ci/soak"}


def test_a_step_names_each_module_that_has_the_marker_full():
    steps = [*full.STEPS, *prerelease.STEPS]
    used = {
        Path(command.ROOT, word) for step in steps if "not full" not in step.command for word in step.command.split()
    }
    for path in Path(command.ROOT, "ci", "tests").rglob("test_*.py"):
        if "mark.full" in path.read_text():
            assert used & {path, path.parent}, path
