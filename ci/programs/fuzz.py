"""Runs every fuzz target of tools/fuzz with libFuzzer, guided by coverage and with AddressSanitizer. Needs the nightly
toolchain, but no cargo-fuzz. `cargo test -p ouzel-fuzz` runs the same targets on stable, with the corpus and seeded
mutations of it.

A failing input is kept in target/fuzz/artifacts/NAME; add it to tools/fuzz/corpus/NAME with the fix. New inputs stay in
target/fuzz/corpus from run to run. The last line is `N passed, N failed, N skipped`, in targets; without a nightly
toolchain every target is skipped, which needs --allow-skips.
"""

import os
import re
import subprocess
from pathlib import Path

from harness import command
from harness.results import Results
from programs.sanitize import succeeds

HOST = "x86_64-unknown-linux-gnu"
BUILD = os.path.join(command.TARGET, "fuzz")
# The flags that cargo-fuzz passes. Assertions and overflow checks are on, as in the dev profile. Without link-time
# optimisation the build takes half as long.
INSTRUMENTED = {
    "RUSTFLAGS": "-Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=4 "
    "-Cllvm-args=-sanitizer-coverage-inline-8bit-counters -Cllvm-args=-sanitizer-coverage-pc-table "
    "-Cllvm-args=-sanitizer-coverage-trace-compares -Zsanitizer=address",
    "CARGO_TARGET_DIR": BUILD,
    "CARGO_PROFILE_RELEASE_LTO": "off",
    "CARGO_PROFILE_RELEASE_CODEGEN_UNITS": "16",
    "CARGO_PROFILE_RELEASE_DEBUG_ASSERTIONS": "true",
    "CARGO_PROFILE_RELEASE_OVERFLOW_CHECKS": "true",
}


def main():
    parser = command.parser("ci/fuzz", __doc__, keep=False, profile=False)
    parser.add_argument(
        "--seconds",
        metavar="N",
        type=int,
        default=60,
        help="time of all targets together, without the build (default: 60); each gets at least 1 s",
    )
    parser.add_argument("--target", metavar="NAME", action="append", help="run this target only; may be repeated")
    parser.add_argument("--keep", action="store_true", help="add small inputs that reach new code to tools/fuzz/corpus")
    asked, results = parser.parse_args(), Results()
    os.chdir(command.ROOT)
    if not command.prepare_rust():
        return 1
    listing = "cargo run --locked --quiet -p ouzel-fuzz --bin seeds -- --list"
    known = subprocess.check_output(listing.split(), text=True).split()
    targets = asked.target or known
    for name in set(targets) - set(known):
        parser.error(f"there is no target {name}; there are: {' '.join(known)}")
    # `--target` is given so that build scripts are not instrumented.
    build = (
        f"cargo +nightly build --locked --release --target {HOST} -p ouzel-fuzz --features libfuzzer --bin libfuzzer"
    )
    if not succeeds("cargo", "+nightly", "--version"):
        results.skip("there is no nightly toolchain (rustup toolchain install nightly --profile minimal)", len(targets))
    elif subprocess.run(build.split(), env={**os.environ, **INSTRUMENTED}).returncode:
        results.check(False, "the fuzzer builds")
    else:
        seconds = max(1, asked.seconds // len(targets))
        for name in targets:
            fuzz(results, name, seconds, asked.keep)
    return results.end()


def fuzz(results, name, seconds, keep):
    """Runs one target and adds its result."""
    committed, found = f"{command.ROOT}/tools/fuzz/corpus/{name}", f"{BUILD}/corpus/{name}"
    artifacts, log = f"{BUILD}/artifacts/{name}", f"{BUILD}/{name}.log"
    for directory in found, artifacts:
        os.makedirs(directory, exist_ok=True)
    # libFuzzer writes new inputs to the first directory. It only reads the committed corpus.
    passed = libfuzzer(
        name,
        log,
        found,
        committed,
        f"-max_total_time={seconds}",
        "-max_len=32768",
        "-timeout=20",
        "-rss_limit_mb=2048",
        f"-artifact_prefix={artifacts}/",
        "-print_final_stats=1",
    )
    text = Path(log).read_text(errors="replace")
    if passed:
        inputs, edges = ([0, *re.findall(rf"{label}: +(\d+)", text)][-1] for label in ("executed_units", "cov"))
        results.check(True, f"{name:24} {inputs} inputs in {seconds} s, {edges} edges")
    else:
        results.check(False, f"{name}: the input is in {artifacts}, the end of the log is")
        print(*text.splitlines()[-40:], sep="\n")
    # The merge adds only inputs that reach code which no input in the first directory reaches.
    if keep and not libfuzzer(name, f"{log}.merge", "-merge=1", "-max_len=4096", committed, found):
        print(f"{name}: the merge failed, see {log}.merge")


def libfuzzer(name, log, *words):
    """Runs the fuzzer with its output in the file `log`. Returns whether it succeeds."""
    with open(log, "wb") as file:
        return (
            subprocess.run(
                [f"{BUILD}/{HOST}/release/libfuzzer", *words],
                stdout=file,
                stderr=subprocess.STDOUT,
                env={**os.environ, "OUZEL_FUZZ_TARGET": name},
            ).returncode
            == 0
        )
