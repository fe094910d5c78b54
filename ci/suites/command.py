"""The command line of a suite, and the binaries that it tests."""
import argparse
import importlib.util
import os
import subprocess
import sys

ROOT = os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
TARGET = os.environ.get("CARGO_TARGET_DIR") or os.path.join(ROOT, "target")

# Environment of a build in which OUZEL_MUTATION takes a rule out. It has a target directory of its own, so that no
# mutation gets into a binary that somebody runs.
MUTATED = {"CARGO_TARGET_DIR": os.path.join(TARGET, "mutations"), "RUSTFLAGS": os.environ.get("RUSTFLAGS", "") + " --cfg ouzel_mutations"}


def parser(name, text, keep=True, profile=True):
    """Returns a parser with the options that most suites have."""
    made = argparse.ArgumentParser(prog=name, description=text, allow_abbrev=False, formatter_class=argparse.RawDescriptionHelpFormatter)
    if profile:
        made.add_argument("--profile", choices=["release", "dev"], default="release",
                          help="the build to test (default: release); OUZEL_BIN names a binary instead")
    if keep:
        made.add_argument("--keep", action="store_true", help="keep the data and logs of a run that passed as well")
    return made


def refuse_memory(directory):
    """Ends the suite if this directory for measurements is in memory."""
    if subprocess.run(["stat", "-f", "-c", "%T", directory], stdout=subprocess.PIPE, text=True, check=True).stdout.strip() == "tmpfs":
        raise SystemExit(f"{directory} is in memory, where figures mean nothing; use --dir")


def prepared(*words):
    """Runs a function of ci/prepare. Returns whether it has succeeded."""
    script = ["bash", "-euo", "pipefail", "-c", 'source "$0"; "$@" >&2', os.path.join(ROOT, "ci", "prepare")]
    return subprocess.run([*script, *words], cwd=ROOT).returncode == 0


def prepare_rust():
    """Installs the compilers. Returns whether they are there."""
    return prepared("prepare_host") and prepared("prepare_toolchain")


def prepare_clients():
    """Installs the programs that Kafka's clients need. A client whose program stays missing is skipped."""
    venv = [] if importlib.util.find_spec("ensurepip") else ["no-program:python3-venv"]
    prepared("install_programs", "kcat:kcat", "java:default-jdk-headless", "mvn:maven", "node:nodejs", "npm:npm", "go:golang-go", *venv)


def built(package, name, profile, kind="bin", **environment):
    """Builds a program or an example. Returns its path. CI_FEATURES has cargo features of the package `ouzel`. If
    CI_PREBUILT is set, the program exists already."""
    environment = {**os.environ, **environment}
    features = ["--features", environment["CI_FEATURES"]] if package == "ouzel" and environment.get("CI_FEATURES") else []
    build = ["cargo", "build", "--quiet", "--locked", "--profile", profile, "--package", package, f"--{kind}", name, *features]
    if not environment.get("CI_PREBUILT") and subprocess.run(build, stdout=sys.stderr, env=environment, cwd=ROOT).returncode:
        raise SystemExit(f"{name} does not build")
    directory = os.path.join(environment.get("CARGO_TARGET_DIR") or TARGET, "debug" if profile == "dev" else profile)
    return os.path.join(directory, "examples" if kind == "example" else "", name)


def ouzel(profile):
    """Returns the path of the binary to test."""
    return os.path.abspath(os.environ.get("OUZEL_BIN") or built("ouzel", "ouzel", profile))
