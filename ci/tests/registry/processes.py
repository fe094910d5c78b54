"""The threads and the child processes of a node."""

import contextlib
import pathlib


def thread_names(node):
    names = set()
    for path in pathlib.Path(f"/proc/{node.process.pid}/task").glob("*/comm"):
        with contextlib.suppress(OSError):
            names.add(path.read_text().strip())
    return names


def children(node):
    """Returns the process ids of a node's children. The registry's worker is the only one that a node can have."""
    found = []
    for path in pathlib.Path("/proc").iterdir():
        with contextlib.suppress(OSError):
            if path.name.isdigit() and f"\nPPid:\t{node.process.pid}\n" in (path / "status").read_text(
                errors="replace"
            ):
                found.append(int(path.name))
    return found
