"""The command line of a suite, and the binaries that it tests."""

import argparse
import functools
import importlib.util
import os
import signal
import subprocess
import sys

from harness.results import ALLOW_SKIPS

ROOT = os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
TARGET = os.environ.get("CARGO_TARGET_DIR") or os.path.join(ROOT, "target")


class AllowSkips(argparse.Action):
    def __call__(self, *_):
        os.environ[ALLOW_SKIPS] = "yes"


def parser(name, text, keep=True, profile=True, skips=True):
    """Returns a parser with the options that most suites have."""
    made = argparse.ArgumentParser(
        prog=name, description=text, allow_abbrev=False, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    if profile:
        made.add_argument(
            "--profile",
            choices=["release", "dev"],
            default="release",
            help="the build to test (default: release); OUZEL_BIN names a binary instead",
        )
    if keep:
        made.add_argument("--keep", action="store_true", help="keep the data and logs of a run that passed as well")
    if skips:
        made.add_argument("--allow-skips", action=AllowSkips, nargs=0, help="pass although checks are skipped")
    return made


def interrupt_on_signals():
    """Raises KeyboardInterrupt for each signal that ends a run, so that the run can end its children. Obeys nohup."""
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    if signal.getsignal(signal.SIGHUP) != signal.SIG_IGN:
        signal.signal(signal.SIGHUP, signal.default_int_handler)


def refuse_memory(directory):
    """Ends the suite if this directory for measurements is in memory."""
    if (
        subprocess.run(
            ["stat", "-f", "-c", "%T", directory], stdout=subprocess.PIPE, text=True, check=True
        ).stdout.strip()
        == "tmpfs"
    ):
        raise SystemExit(f"{directory} is in memory, where figures mean nothing; use --dir")


def prepared(*words):
    """Runs a function of ci/prepare. Returns whether it has succeeded."""
    script = ["bash", "-euo", "pipefail", "-c", 'source "$0"; "$@" >&2', os.path.join(ROOT, "ci", "prepare")]
    return subprocess.run([*script, *words], cwd=ROOT).returncode == 0


def prepare_rust():
    """Installs the compilers. Returns whether they are there."""
    return prepared("prepare_host") and prepared("prepare_toolchain")


def prepare_python():
    """Installs the module with which Python makes environments for packages from PyPI."""
    if not importlib.util.find_spec("ensurepip"):
        prepared("install_programs", "no-program:python3-venv")


def prepare_clients():
    """Installs the programs that Kafka's clients need. A client whose program stays missing fails."""
    prepare_python()
    prepared(
        "install_programs",
        "kcat:kcat",
        "java:default-jdk-headless",
        "mvn:maven",
        "node:nodejs",
        "npm:npm",
        "openssl:openssl",
    )


def build(name, profile, *words, **environment):
    """Runs `cargo build`, and ends the suite if that fails."""
    done = subprocess.run(
        ["cargo", "build", "--quiet", "--locked", "--profile", profile, *words],
        stdout=sys.stderr,
        env={**os.environ, **environment},
        cwd=ROOT,
    )
    if done.returncode:
        raise SystemExit(f"{name} does not build")


def directory_of(profile):
    return "debug" if profile == "dev" else profile


@functools.cache
def built(package, name, profile, kind="bin"):
    """Builds a program or an example. Returns its path. If CI_PREBUILT is set, the program exists already."""
    if not os.environ.get("CI_PREBUILT"):
        # With the workspace and any example, cargo selects the features of the tests.
        scope = ("--workspace", "--example", "echo") if profile == "dev" else ("--package", package)
        build(name, profile, *scope, f"--{kind}", name)
    return os.path.join(TARGET, directory_of(profile), "examples" if kind == "example" else "", name)


def ouzel(profile):
    """Returns the path of the binary to test."""
    return os.path.abspath(os.environ.get("OUZEL_BIN") or built("ouzel", "ouzel", profile))


def ouzel_next(profile):
    """Returns the path of the binary that the tests upgrade to: the same program with a test-only feature level."""
    if not os.environ.get("OUZEL_BIN"):
        return os.path.abspath(built("ouzel-next", "ouzel-next", profile))

    path = os.path.join(os.path.dirname(ouzel(profile)), "ouzel-next")
    if not os.path.isfile(path):
        raise RuntimeError(f"an upgrade needs {path} next to OUZEL_BIN; `ci/build release` builds both")
    return path
