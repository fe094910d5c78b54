"""The examples, the features, the documentation and the packages of the client, and a program that depends on it."""

import json
import os
import shutil
from pathlib import Path

import pytest

from harness import command, dependencies
from harness.ports import free_ports
from harness.program import execute

# ci/full compiles with the CPU that other suites leave.
pytestmark = [pytest.mark.full, pytest.mark.xdist_group("dependent"), pytest.mark.timeout(7200)]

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
    "produce": "last: partition",
    "consume": "1000 records",
    "group": "1000 records, lag 0",
    "concurrent": "done: ",
    "queue": "1000 jobs accepted",
    "pipe": "100 records copied",
    "replay": " ms",
    "json": "2 x tea",
    "archive": "2 x tea",
    "admin": "partition 2",
    "transform": "1102 records",
    "test_broker": "the record came back",
}
EXAMPLE_WITHIN_S = 120
CRATES = ("--package", "ouzel-protocol", "--package", "ouzel-client")
# Other features would make the builds of the workspace start again.
TARGET = ("--target-dir", os.path.join(command.TARGET, "dependent"))


@pytest.fixture(scope="module", autouse=True)
def cached_dependencies():
    with dependencies.cached("dependent/debug"):
        yield


def test_the_examples_run(testbed, binary, options):
    if not os.environ.get("CI_PREBUILT"):
        command.build("an example", options.profile, "--package", "ouzel-client", "--all-features", "--examples")
    broker = testbed.ouzel()
    broker.run("topic", "create", "capitals")

    for name, wanted in EXAMPLES.items():
        program = Path(command.TARGET, command.directory_of(options.profile), "examples", name)
        assert wanted in execute(
            program, broker.native, env={**os.environ, "OUZEL_BIN": binary}, timeout=EXAMPLE_WITHIN_S
        ), name


def test_the_avro_example_uses_the_registry_of_the_broker(testbed):
    # The example is a crate of its own, so that its dependencies and their features stay out of the workspace.
    example, directory = ROOT / "client/examples/avro", Path(testbed.mkdir("avro"))
    shutil.copytree(example / "src", directory / "src")
    (directory / "Cargo.toml").write_text((example / "Cargo.toml").read_text().replace("../..", f"{ROOT}/client"))
    pin_versions(directory)
    execute("cargo", "build", "--quiet", *TARGET, "--config", "profile.dev.debug=false", cwd=directory)

    address = f"127.0.0.1:{free_ports(1)}"
    broker = testbed.ouzel(settings={"http": address})
    broker.run("topic", "create", "orders")
    program = Path(TARGET[1], "debug", "avro")
    assert "2 x tea" in execute(program, broker.native, f"http://{address}", timeout=EXAMPLE_WITHIN_S)
    assert broker.get("/api/v1/registry/subjects") == (200, '["orders-value"]')


def pin_versions(directory):
    """Gives a crate the toolchain and the versions of the workspace. The lock file has no say in features."""
    for name in ("Cargo.lock", "rust-toolchain.toml"):
        shutil.copy(ROOT / name, directory)


@pytest.fixture(scope="module")
def crate(module_testbed):
    """A crate outside the workspace, without its manifest."""
    directory = Path(module_testbed.directory)
    (directory / "src").mkdir()
    shutil.copy(Path(__file__).with_name("main.rs"), directory / "src")
    pin_versions(directory)
    return directory


@pytest.mark.parametrize("choice", CHOICES)
def test_a_program_keeps_its_format_of_rkyv_and_the_client_keeps_the_golden_batches(crate, binary, choice):
    (crate / "Cargo.toml").write_text(MANIFEST.format(root=ROOT, features=choice.split()))
    printed = execute(
        "cargo",
        "run",
        "--quiet",
        *TARGET,
        "--",
        ROOT / "protocol/tests/golden",
        cwd=crate,
        env={**os.environ, "OUZEL_BIN": binary},
        stderr=None,
    )
    assert printed.split() == CHOICES[choice].split()


def test_the_client_has_no_warning_without_features_with_each_one_and_with_all():
    metadata = json.loads(execute("cargo", "metadata", "--format-version=1", "--no-deps", stderr=None))
    [client] = [package for package in metadata["packages"] if package["name"] == "ouzel-client"]
    names = sorted(set(client["features"]) - {"default"})

    for choice in ("", *names, ",".join(names)):
        print(f"features: {choice or 'none'}")
        execute(
            "cargo",
            "clippy",
            "--quiet",
            "--locked",
            *TARGET,
            "--package",
            "ouzel-client",
            "--no-default-features",
            f"--features={choice}",
            "--",
            "-D",
            "warnings",
        )


@pytest.mark.parametrize("flags", [(), ("--all-features",)], ids=["default", "all"])
def test_the_documentation_has_no_warning(flags):
    execute(
        "env", "RUSTDOCFLAGS=-D warnings", "cargo", "doc", "--quiet", "--locked", "--no-deps", *TARGET, *CRATES, *flags
    )


def test_the_crates_can_be_published():
    # The client gets the protocol from a temporary registry, and cargo never unpacks or compiles such a crate again.
    for unpacked in Path(os.environ.get("CARGO_HOME", Path.home() / ".cargo")).glob("registry/src/-*/ouzel-protocol-*"):
        shutil.rmtree(unpacked)
    shutil.rmtree(Path(TARGET[1], "debug", "build", "ouzel-protocol"), ignore_errors=True)
    execute("cargo", "publish", "--dry-run", "--allow-dirty", "--locked", *TARGET, *CRATES)
