"""The older binary of `ci/cluster --upgrade` and `ci/nemesis --upgrade`."""
import os
import shutil
import subprocess

from harness import command

DIRECTORY = os.path.join(command.TARGET, "older")
# The line that names the highest feature level of a binary, and its file.
LEVEL_LINE, LEVEL_FILE = "const NEWEST: FeatureLevel", "protocol/src/ids.rs"


def binary(given):
    """Returns the path of a binary. `given` is a path, a revision, or None for the last commit with a lower level."""
    if given and os.path.isfile(given):
        return os.path.abspath(given)
    revision = given or git("log", "-1", "--format=%H", "-G", LEVEL_LINE, "--", LEVEL_FILE).decode().strip() + "~1"
    commit = git("rev-parse", "--short=12", "--verify", f"{revision}^{{commit}}").decode().strip()
    path = os.path.join(DIRECTORY, f"ouzel-{commit}")
    if not os.path.exists(path):
        print(f"building commit {commit}")
        os.rename(build(commit), path)
    return path


def build(commit):
    """Builds a commit. Its target directory is its own, because cargo would take its crates for the present ones."""
    source = os.path.join(DIRECTORY, "source")
    shutil.rmtree(source, ignore_errors=True)
    os.makedirs(source)
    subprocess.run(["tar", "--extract", "--directory", source], input=git("archive", commit), check=True)
    target = os.path.join(source, "target")
    command.build(f"commit {commit}", "dev", "--manifest-path", os.path.join(source, "Cargo.toml"), "--bin", "ouzel",
                  "--package", "ouzel", CARGO_TARGET_DIR=target, CARGO_BUILD_BUILD_DIR=target, CARGO_INCREMENTAL="0")
    built = shutil.copy(os.path.join(target, "debug", "ouzel"), DIRECTORY)
    shutil.rmtree(source)
    return built


def git(*words):
    done = subprocess.run(["git", *words], cwd=command.ROOT, capture_output=True)
    if done.returncode:
        raise RuntimeError(f"git {' '.join(words)}: {done.stderr.decode().strip()}; --older names a binary instead")
    return done.stdout
