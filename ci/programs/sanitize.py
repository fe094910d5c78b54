"""Tests the unsafe parts of runtime/ with sanitizers: the ring driver with all of its tests under AddressSanitizer, on
both executors, and the shared memory, which needs no system calls, under Miri, which finds undefined behaviour and data
races.

AddressSanitizer checks the memory accesses of our code, also after the end of an operation. It does not see the writes
of the kernel. The ring's table asserts that a buffer outlives its operation, and tests check that by dropping
operations.

Both need the nightly toolchain. Miri is installed (rustup) if it is missing. The last line is `N passed, N failed, N
skipped`, in tests; a sanitizer that is missing is skipped as one, which needs --allow-skips.
"""

import os
import subprocess

from harness import command
from harness.results import Steps


def succeeds(*words):
    try:
        return subprocess.run(words, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL).returncode == 0
    except FileNotFoundError:
        return False


def main():
    parser = command.parser("ci/sanitize", __doc__, keep=False, profile=False)
    parser.add_argument("--only", choices=["asan", "miri"])
    asked, steps = parser.parse_args(), Steps()
    os.chdir(command.ROOT)
    if not command.prepare_rust():
        return 1
    if not succeeds("cargo", "+nightly", "--version"):
        steps.skip("there is no nightly toolchain (rustup toolchain install nightly --profile minimal)", 2)
        return steps.end()
    if asked.only != "miri":
        # `--target` is given so that build scripts are not instrumented.
        steps.cargo_test(
            "AddressSanitizer",
            "cargo",
            "+nightly",
            "test",
            "-p",
            "ouzel-runtime",
            "--features",
            "glommio",
            "--lib",
            "--tests",
            "--target",
            "x86_64-unknown-linux-gnu",
            "--target-dir",
            os.path.join(command.TARGET, "sanitize"),
            "--",
            "--include-ignored",
            env={**os.environ, "RUSTFLAGS": os.environ.get("RUSTFLAGS", "") + " -Zsanitizer=address"},
        )
    if asked.only != "asan":
        if succeeds("cargo", "+nightly", "miri", "--version") or succeeds(
            "rustup", "component", "add", "miri", "rust-src", "--toolchain", "nightly"
        ):
            steps.cargo_test(
                "Miri",
                "cargo",
                "+nightly",
                "miri",
                "test",
                "-p",
                "ouzel-runtime",
                "--test",
                "memory",
                "--target-dir",
                os.path.join(command.TARGET, "miri"),
            )
        else:
            steps.skip("this nightly toolchain has no Miri")
    return steps.end()
