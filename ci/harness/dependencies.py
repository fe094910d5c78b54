"""Keeps compiled crates of the registry in the cache, so that a new clone compiles only our own crates.

A snapshot is stored whole, and restored only into a directory without a build: crates of two builds do not link with
each other. cargo checks each restored crate by its fingerprint, as it checks any other.
"""

import contextlib
import fcntl
import os
import shutil
import tomllib
from pathlib import Path

from harness import cache, command

PINS = ("rust-toolchain.toml", "Cargo.lock", "Cargo.toml")
FINGERPRINT = "fingerprint"
# A snapshot takes one or two gigabytes.
SNAPSHOTS_MAX = 2


@contextlib.contextmanager
def cached(name):
    """Restores a directory of the target, such as `debug`, before the block. Stores it unless the block raises."""
    directory = Path(command.TARGET, name)
    kind = f"crates/{name}"
    pins = [Path(command.ROOT, file).read_text() for file in PINS]

    with cargo_lock(directory), cache.locked(kind):
        snapshot = cache.lookup(kind, pins)
        if snapshot and not (directory / "build").exists():
            copy_units(Path(snapshot), directory)

    yield

    with cargo_lock(directory), cache.locked(kind):
        snapshot = cache.lookup(kind, pins)
        if not snapshot or units_of(directory) - units_of(Path(snapshot)):
            store(directory, Path(cache.path_of(kind, pins)))


def store(directory, snapshot):
    """Replaces a snapshot, and deletes the oldest ones beside it."""
    delete(snapshot)
    copy_units(directory, snapshot)
    (snapshot / cache.MARK).touch()

    for old in sorted(snapshot.parent.iterdir(), key=os.path.getmtime)[:-SNAPSHOTS_MAX]:
        delete(old)


def delete(snapshot):
    (snapshot / cache.MARK).unlink(missing_ok=True)
    shutil.rmtree(snapshot, ignore_errors=True)


def copy_units(source, destination):
    """Copies the files of the registry's crates, with the times by which cargo judges them."""
    destination.mkdir(parents=True, exist_ok=True)
    for unit in units_of(source):
        # cargo takes a unit for compiled if it has a fingerprint, so that is copied last.
        shutil.copytree(
            source / unit, destination / unit, ignore=shutil.ignore_patterns(FINGERPRINT), dirs_exist_ok=True
        )
        shutil.copytree(source / unit / FINGERPRINT, destination / unit / FINGERPRINT, dirs_exist_ok=True)


def units_of(directory):
    """Returns the completely compiled units that belong to crates of the registry, as `build/PACKAGE/HASH`."""
    packages = tomllib.loads(Path(command.ROOT, "Cargo.lock").read_text())["package"]
    foreign = {package["name"] for package in packages if "source" in package}
    units = (path.parents[1].relative_to(directory) for path in directory.glob(f"build/*/*/{FINGERPRINT}/*.json"))
    return {unit for unit in units if unit.parent.name in foreign}


@contextlib.contextmanager
def cargo_lock(directory):
    """Excludes cargo from a directory."""
    directory.mkdir(parents=True, exist_ok=True)
    with open(directory / ".cargo-lock", "a") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield
