"""Tests the Rust client as its users get it. Needs cargo, and the index of crates.io.

examples   Each example runs against a broker.
program    A crate outside the workspace keeps archives of its own with rkyv. For each choice of rkyv's features, its
           archives must have the bytes of that choice, and the client must read and write the golden native batches.
           With `unaligned`, it must read the values of records without a copy.
features   The client has no warning without features, with each one alone, and with all.
documents  `cargo doc` has no warning.
packages   `cargo publish --dry-run` passes.
"""
import os
import shutil
import subprocess
import tempfile
from pathlib import Path

from harness import command, dependencies
from harness.brokers import Ouzel
from harness.results import Steps
from suites import deps

ROOT = Path(command.ROOT)
# The program's features of rkyv, its archive of `(1u8, 1000usize)` without ouzel, and how it reads misaligned values.
CHOICES = {
    "": "01000000e8030000 copied",
    "big_endian pointer_width_64": "010000000000000000000000000003e8 copied",
    "unaligned pointer_width_16": "01e803 in-place",
}
MANIFEST = """
[package]
name = "dependent"
edition = "2024"

[dependencies]
ouzel-client = {{ path = "{root}/client", default-features = false, features = ["zstd", "test-broker"] }}
ouzel-protocol = {{ path = "{root}/protocol", default-features = false }}
rkyv = {{ version = "0.8", features = {features} }}
tokio = "1"

[profile.dev]
debug = false

[workspace]
"""
# The examples in the order of their runs, each with a part of its output.
EXAMPLES = {
    "produce": "last: partition", "consume": "1000 records", "group": "1000 records, lag 0", "concurrent": "done: ",
    "pipe": "100 records copied", "replay": " ms", "json": "2 x tea", "archive": "2 x tea", "admin": "partition 2",
    "transform": "1102 records", "test_broker": "the record came back",
}
EXAMPLE_WITHIN_S = 120
CRATES = ("--package", "ouzel-protocol", "--package", "ouzel-client")
# Other features would make the builds of the workspace start again.
TARGET = ("--target-dir", os.path.join(command.TARGET, "dependent"))


def main():
    parser = command.parser("ci/dependent", __doc__, keep=False)
    parser.add_argument("--only", action="append", choices=PARTS, help="only this part; may be repeated")
    asked = parser.parse_args()
    os.chdir(ROOT)
    command.prepare_rust()
    steps = Steps()
    with dependencies.cached("dependent/debug"):
        for name in asked.only or PARTS:
            PARTS[name](steps, asked.profile)
    return steps.end()


def examples(steps, profile):
    steps.heading("examples")
    binary = command.ouzel(profile)
    if not os.environ.get("CI_PREBUILT"):
        command.build("an example", profile, "--package", "ouzel-client", "--all-features", "--examples")
    with tempfile.TemporaryDirectory() as directory:
        broker = Ouzel(binary, directory)
        broker.start()
        try:
            broker.run("topic", "create", "capitals")
            for name, wanted in EXAMPLES.items():
                program = Path(command.TARGET, command.directory_of(profile), "examples", name)
                done = subprocess.run([program, broker.native], env={**os.environ, "OUZEL_BIN": binary}, text=True,
                                      stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=EXAMPLE_WITHIN_S)
                if not steps.check(done.returncode == 0 and wanted in done.stdout, f"{name} prints `{wanted}`"):
                    print(done.stdout[-2000:])
        finally:
            broker.stop()


def program(steps, profile):
    steps.heading("a program outside the workspace")
    environment = {**os.environ, "OUZEL_BIN": command.ouzel(profile)}
    with tempfile.TemporaryDirectory() as directory:
        crate = Path(directory)
        (crate / "src").mkdir()
        shutil.copy(Path(__file__).with_name("main.rs"), crate / "src")
        # The lock file keeps the versions of the workspace. It has no say in features.
        for name in ("Cargo.lock", "rust-toolchain.toml"):
            shutil.copy(ROOT / name, crate)
        for choice, wanted in CHOICES.items():
            (crate / "Cargo.toml").write_text(MANIFEST.format(root=ROOT, features=choice.split()))
            words = ["cargo", "run", "--quiet", *TARGET, "--", ROOT / "protocol/tests/golden"]
            done = subprocess.run(words, cwd=crate, env=environment, stdout=subprocess.PIPE, text=True)
            title = choice or "default features"
            steps.check(done.returncode == 0, f"{title}: the client reads and writes native batches")
            steps.equal(f"{title}: the program's archive, and its way to read values", done.stdout.split(), wanted.split())


def features(steps, _):
    client, = (package for package in deps.metadata(ROOT, "--no-deps")["packages"] if package["name"] == "ouzel-client")
    names = sorted(set(client["features"]) - {"default"})
    for choice in ("", *names, ",".join(names)):
        steps.step(f"features: {choice or 'none'}", "cargo", "clippy", "--quiet", "--locked", *TARGET, "--package", "ouzel-client",
                   "--no-default-features", f"--features={choice}", "--", "-D", "warnings")


def documents(steps, _):
    for flags in ((), ("--all-features",)):
        steps.step(" ".join(["cargo doc", *flags]), "env", "RUSTDOCFLAGS=-D warnings", "cargo", "doc", "--quiet", "--locked", "--no-deps",
                   *TARGET, *CRATES, *flags)


def packages(steps, _):
    # The client gets the protocol from a temporary registry, and cargo never compiles a crate of a registry again.
    steps.step("cargo clean", "cargo", "clean", "--quiet", "--locked", *TARGET, "--package", "ouzel-protocol")
    steps.step("cargo publish --dry-run", "cargo", "publish", "--dry-run", "--allow-dirty", "--locked", *TARGET, *CRATES)


PARTS = {part.__name__: part for part in (examples, program, features, documents, packages)}
