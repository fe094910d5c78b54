"""Fills a file system."""

import contextlib
import errno
import os
import subprocess


def fill(path):
    """Lets a file take every free block of its file system."""
    with open(path, "ab") as filler:
        for step in (1 << 24, 1 << 12):
            # Freed blocks can be taken only after a sync.
            subprocess.run(["sync", "-f", path], check=True)
            with until_full():
                while True:
                    os.posix_fallocate(filler.fileno(), os.fstat(filler.fileno()).st_size, step)


def free(path):
    """Removes the file of `fill`, so that no power cut brings it back."""
    os.remove(path)
    subprocess.run(["sync", "-f", os.path.dirname(path)], check=True)


@contextlib.contextmanager
def until_full():
    try:
        yield
    except OSError as error:
        if error.errno != errno.ENOSPC:
            raise
