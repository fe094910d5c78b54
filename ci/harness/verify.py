"""Runs `ouzel bench verify`, which loads a broker, ends it, starts it again and reads everything back."""

import subprocess

from harness.verdict import excuse

# Time limit for a run that hangs, and the addition for each round. Tests use it in place of the fixed limit of pytest.
RUN_S_MAX, ROUND_S_MAX = 900, 60


def expect_pass(testbed, rounds, seed, *flags):
    """Fails unless every round runs and passes. Returns the output.

    Skips the test if btrfs cannot mount itself after a power cut, because the broker then never gets to recover. That
    is a bug in the kernel (docs/design/disk-faults.md), and the rounds before it have passed their checks.
    """
    status, output = run(testbed, rounds, seed, *flags)
    failure = failure_in(output)
    if "btrfs" in flags and "did not come back after a power cut" in failure and "cannot mount" in failure:
        excuse(f"this kernel's btrfs could not replay its own log: {failure}")

    assert status == 0, failure or f"ouzel bench verify ended with {status}"
    assert f"{rounds} passed, 0 failed, 0 skipped" in output.splitlines(), "some rounds did not run"
    return output


def expect_pass_with_tiers(testbed, rounds, seed, *flags):
    """Fails unless every round passes with a bucket, and some records were only there."""
    assert "begin in the bucket" in expect_pass(testbed, rounds, seed, "--tiers", *flags), "no record has left the disk"


def run(testbed, rounds, seed, *flags):
    """Prints the output of a run. Returns its exit code and that output."""
    words = [
        testbed.binary,
        "bench",
        "verify",
        "--rounds",
        rounds,
        "--seed",
        seed,
        "--data-dir",
        testbed.directory,
        *flags,
    ]
    if testbed.options.shards:
        words += ["--shards", testbed.options.shards]
    if testbed.options.keep:
        words.append("--keep")

    done = subprocess.run(
        list(map(str, words)),
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        errors="replace",
        timeout=RUN_S_MAX + rounds * ROUND_S_MAX,
    )
    print(done.stdout)
    return done.returncode, done.stdout


def failure_in(output):
    """Returns the error of the round that failed, or an empty text."""
    return output.partition("FAILED: ")[2].partition("\nrun the same load again")[0]
