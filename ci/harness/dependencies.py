"""Keeps compiled crates of the registry in the cache, so that a new clone compiles only our own crates.

A snapshot is stored whole, and restored only into a directory without a build: crates of two builds do not link with
each other. cargo checks each restored crate by its fingerprint, as it checks any other.
"""

import contextlib
import fcntl
import os
import re
import shutil
import tomllib
from pathlib import Path

from harness import cache, command

PINS = ("rust-toolchain.toml", "Cargo.lock", "Cargo.toml")
# cargo takes a unit for compiled if it has a fingerprint, so the fingerprints are copied last.
FOLDERS = ("build", "deps", ".fingerprint")
UNIT_HASH = re.compile(r"-([0-9a-f]{16})(?:\.|$)")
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
        if snapshot and not (directory / ".fingerprint").exists():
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
    units = units_of(source)
    for folder in FOLDERS:
        (destination / folder).mkdir(parents=True, exist_ok=True)
        for path in source.glob(f"{folder}/*"):
            if not units.intersection(UNIT_HASH.findall(path.name)):
                continue
            if path.is_dir():
                shutil.copytree(path, destination / folder / path.name, dirs_exist_ok=True)
            else:
                shutil.copy2(path, destination / folder)


def units_of(directory):
    """Returns the hashes of the completely compiled units that belong to crates of the registry."""
    packages = tomllib.loads(Path(command.ROOT, "Cargo.lock").read_text())["package"]
    foreign = {package["name"] for package in packages if "source" in package}
    units = (path.parent.name.rsplit("-", 1) for path in directory.glob(".fingerprint/*/*.json"))
    return {unit for package, unit in units if package in foreign}


@contextlib.contextmanager
def cargo_lock(directory):
    """Excludes cargo from a directory."""
    directory.mkdir(parents=True, exist_ok=True)
    with open(directory / ".cargo-lock", "a") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield
