"""The cache of clients, tools and compiled dependencies, below XDG_CACHE_HOME. All clones of a user share it. It may be
deleted between two runs.
"""

import contextlib
import fcntl
import hashlib
import os
import shutil

ROOT = os.path.abspath(os.path.join(os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache"), "ouzel-ci"))
# The file that marks a directory as complete.
MARK = ".complete"


def entry(kind, pins, fill):
    """Returns the directory of a kind at these versions. If it is missing, calls `fill` with an empty one first. Other
    processes wait meanwhile. A complete directory never changes.
    """
    if found := lookup(kind, pins):
        return found

    directory = path_of(kind, pins)
    with locked(kind):
        if not lookup(kind, pins):
            shutil.rmtree(directory, ignore_errors=True)
            os.makedirs(directory)
            fill(directory)
            open(os.path.join(directory, MARK), "w").close()
    return directory


def lookup(kind, pins):
    """Returns the directory of a kind at these versions, or None if it is not complete."""
    directory = path_of(kind, pins)
    return directory if os.path.exists(os.path.join(directory, MARK)) else None


def path_of(kind, pins):
    return os.path.join(ROOT, kind, hashlib.sha256("\n".join(pins).encode()).hexdigest()[:16])


@contextlib.contextmanager
def locked(name):
    """Excludes the other threads and processes that lock this name."""
    path = os.path.join(ROOT, f"{name}.lock")
    os.makedirs(os.path.dirname(path), exist_ok=True)
    with open(path, "w") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield
