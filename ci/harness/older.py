"""The older binary of ci/tests/elastic and `ci/nemesis --upgrade`."""
import os
import shutil
import subprocess

from harness import cache, command

# The line that names the highest feature level of a binary, and its file.
LEVEL_LINE, LEVEL_FILE = "const NEWEST: FeatureLevel", "protocol/src/ids.rs"


def binary(given):
    """Returns the path of a binary. `given` is a path, a revision, or None for the last commit with a lower level."""
    if given and os.path.isfile(given):
        return os.path.abspath(given)
    revision = given or git("log", "-1", "--format=%H", "-G", LEVEL_LINE, "--", LEVEL_FILE).decode().strip() + "~1"
    commit = git("rev-parse", "--short=12", "--verify", f"{revision}^{{commit}}").decode().strip()
    return os.path.join(cache.entry("older", [commit], lambda directory: build(commit, directory)), "ouzel")


def build(commit, directory):
    """Builds a commit. Its target directory is its own, because cargo would take its crates for the present ones."""
    print(f"building commit {commit}")
    source = os.path.join(directory, "source")
    os.makedirs(source)
    subprocess.run(["tar", "--extract", "--directory", source], input=git("archive", commit), check=True)

    target = os.path.join(source, "target")
    command.build(f"commit {commit}", "dev", "--manifest-path", os.path.join(source, "Cargo.toml"), "--bin", "ouzel", "--package", "ouzel",
                  CARGO_TARGET_DIR=target, CARGO_BUILD_BUILD_DIR=target, CARGO_INCREMENTAL="0", CARGO_PROFILE_DEV_DEBUG="false",
                  CARGO_PROFILE_DEV_CODEGEN_UNITS="1")
    shutil.copy(os.path.join(target, "debug", "ouzel"), directory)
    shutil.rmtree(source)


def git(*words):
    done = subprocess.run(["git", *words], cwd=command.ROOT, capture_output=True)
    if done.returncode:
        raise RuntimeError(f"git {' '.join(words)}: {done.stderr.decode().strip()}; a shallow clone needs `git fetch --unshallow`")
    return done.stdout
