"""The stored outcomes of a tier's steps. Each one counts only for the tree with which it came about."""

import contextlib
import hashlib
import json
import os
import subprocess
from dataclasses import asdict, dataclass
from pathlib import Path


@dataclass(frozen=True)
class Outcome:
    passed: int = 0
    failed: int = 0
    skipped: int = 0
    excused: int = 0
    wall_s: float = 0
    cpu_s: float = 0
    # The path of the step's output.
    log: str = ""


class History:
    """A directory with the logs of the steps, and with one line of JSON for each outcome."""

    def __init__(self, root, directory):
        self.root = root
        self.tree = tree_hash(root)
        self.directory = Path(directory, self.tree or "unknown-tree")
        self.directory.mkdir(parents=True, exist_ok=True)
        self.file = self.directory / "outcomes.jsonl"
        self.file.touch()

        self.earlier = []
        for line in self.file.read_text().splitlines():
            # A full disk or a power cut can leave half a line.
            with contextlib.suppress(json.JSONDecodeError):
                self.earlier.append(json.loads(line))

    def outcomes(self, step):
        """Returns the outcomes of a step in earlier runs on this tree, the oldest first."""
        return [Outcome(**line["outcome"]) for line in self.earlier if line["step"] == step.name]

    def has_passed(self, step):
        """Returns whether the last run of a step has passed all of its checks."""
        return any(not last.failed and not last.skipped for last in self.outcomes(step)[-1:])

    def log_of(self, step):
        """Returns the path for the output of a step. The logs of its earlier runs stay."""
        return self.directory / f"{step.name}.{len(self.outcomes(step)) + 1}.log"

    def record(self, step, outcome):
        """Stores an outcome. Leaves out a pass if a file has changed since the run began."""
        if self.tree and tree_hash(self.root) != self.tree:
            print("the tree has changed during the run: --resume will not use any further pass")
            self.tree = None
        if self.tree or outcome.failed:
            with self.file.open("a") as file:
                file.write("\n" + json.dumps({"step": step.name, "outcome": asdict(outcome)}))


def tree_hash(root):
    """Returns a hash of all files that git does not ignore, committed or not. Returns None outside of a clone."""
    if not Path(root, ".git").exists():
        return None
    names = subprocess.check_output(["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"], cwd=root)

    digest = hashlib.sha256()
    for name in sorted(set(names.split(b"\0"))):
        path = Path(root, os.fsdecode(name))
        if path.is_file():
            digest.update(name + bytes([0, os.access(path, os.X_OK)]) + hashlib.sha256(path.read_bytes()).digest())
    return digest.hexdigest()[:16]
