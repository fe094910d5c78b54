"""The previous release, which the upgrade tests build from its commit."""

import os
import shutil
import subprocess
import tempfile
from dataclasses import dataclass

from harness import cache, command, install

PREVIOUS_VERSION, PREVIOUS_COMMIT = "0.1.0", "97f5d7c15296ab2bf0c39d83da306e17fdfc91a6"
# The examples of the Rust client that the tests run against a broker of another version.
EXAMPLES = ("produce", "consume", "group", "queue", "transform", "admin")


@dataclass(frozen=True)
class Release:
    directory: str

    @property
    def binary(self):
        return os.path.join(self.directory, "ouzel")

    def example(self, name):
        return os.path.join(self.directory, "examples", name)


def previous():
    """Returns the previous release. Unless it is in the cache, this takes as long as a first release build."""
    return Release(cache.entry("previous-release", [PREVIOUS_COMMIT, *EXAMPLES], build))


def build(directory):
    """Builds the release with its own toolchain and lock file, and keeps only its programs."""
    archive = subprocess.run(["git", "archive", PREVIOUS_COMMIT], cwd=command.ROOT, capture_output=True)
    if archive.returncode:
        raise install.Unavailable(
            f"this clone does not have the commit of {PREVIOUS_VERSION}; if it is shallow, run `git fetch --unshallow`"
        )

    with tempfile.TemporaryDirectory(dir=directory) as source:
        subprocess.run(["tar", "--extract"], cwd=source, input=archive.stdout, check=True)
        script = f"""
            source ci/prepare
            prepare_toolchain
            cargo build --quiet --locked --release --package ouzel
            cargo build --quiet --locked --package ouzel-client {" ".join(f"--example {name}" for name in EXAMPLES)}
        """
        # Variables for our own build, such as the toolchain or the target directory, must not affect this one.
        ours = ("RUSTUP_TOOLCHAIN", "CARGO_TARGET_DIR", "CARGO_PROFILE_")
        environment = {name: value for name, value in os.environ.items() if not name.startswith(ours)}
        if subprocess.run(["bash", "-euo", "pipefail", "-c", script], cwd=source, env=environment).returncode:
            raise install.Unavailable(f"version {PREVIOUS_VERSION} does not build")

        release = Release(directory)
        shutil.copy(os.path.join(source, "target", "release", "ouzel"), release.binary)
        os.mkdir(os.path.join(directory, "examples"))
        for name in EXAMPLES:
            shutil.copy(os.path.join(source, "target", "debug", "examples", name), release.example(name))
