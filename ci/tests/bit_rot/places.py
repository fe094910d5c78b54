"""The places of all kinds of structures in a data directory."""

import functools
import json
import operator
import os
import re
import subprocess

SNAPSHOTS = r"groups/.*\.snapshot"

first, second_last, last = map(operator.itemgetter, (0, -2, -1))

# Each function takes a `Layout`. It returns a file, the first byte, and the byte after the last one.
IN_A_JOURNAL = {
    "first-commit-header": lambda layout: layout.commit(first, 0, 64),
    "first-commit-entries": lambda layout: layout.commit(first, 64, 600),
    "middle-commit": lambda layout: layout.commit(middle, 0, 300),
    "last-commit": lambda layout: layout.commit(last, 0, 300),
}
AFTER_A_STOP = {
    **IN_A_JOURNAL,
    "batch-offset-and-length": lambda layout: (layout.segment, 0, 12),
    "batch-leader-epoch": lambda layout: (layout.segment, 12, 16),
    "batch-rest-of-header": lambda layout: (layout.segment, 16, 61),
    "batch-records": lambda layout: (layout.segment, 61, 200_000),
    "log-of-groups": lambda layout: (layout.largest(layout.log_of_groups + r"0{16}\.segment"), 0, 100_000),
    "side-file-header": lambda layout: (layout.segment.replace(".segment", ".check"), 0, 16),
    "side-file-slot": lambda layout: (layout.segment.replace(".segment", ".check"), 16, 160),
    "index-header": lambda layout: (layout.largest(r"partitions/.*\.index"), 0, 32),
    "index-slot": lambda layout: (layout.largest(r"partitions/.*\.index"), 32, 640),
    "checkpoint-0": lambda layout: (f"journals/{layout.last_start}-0000/checkpoint.0", 0, 400),
    "checkpoint-1": lambda layout: (f"journals/{layout.last_start}-0000/checkpoint.1", 0, 400),
    "node-state": lambda _: ("node-state", 0, 8192),
    "witness": lambda layout: (f"journals/{layout.last_start}-0000/witness", 0, 8192),
    "reserve": lambda layout: (layout.largest("reserve/.*"), 0, 4096),
    "metadata-copy": lambda layout: (layout.largest(r"metadata/.*\.copy"), 0, 8192),
    "metadata-snapshot": lambda layout: (layout.metadata_log, 0, 68),
    "metadata-middle-entry": lambda layout: layout.metadata_block(middle, 120),
    "metadata-last-entry": lambda layout: layout.metadata_block(second_last, 120),
    "metadata-seal": lambda layout: layout.metadata_block(last, 64),
}
AFTER_A_SNAPSHOT = {
    "snapshot-of-groups": lambda layout: (layout.largest(SNAPSHOTS), 0, 100_000),
    "log-of-groups": lambda layout: (layout.largest(layout.log_of_groups + r".*\.segment"), 0, 100_000),
}


class Layout:
    """The files of a data directory that does not change. Paths are relative to it."""

    def __init__(self, binary, data_dir):
        self.binary, self.data_dir = binary, data_dir

    @functools.cached_property
    def log_of_groups(self):
        """Returns the directory of the largest partition of `__consumer_offsets`."""
        described = json.loads(
            subprocess.run([self.binary, "inspect", self.data_dir, "--json"], check=True, capture_output=True).stdout
        )
        sizes = {
            row["partition_id"]: row["segment_bytes"]
            for row in described["partitions"]
            if (row["partition"] or "").startswith("__consumer_offsets")
        }
        return f"partitions/{max(sizes, key=sizes.get):016x}/"

    @property
    def segment(self):
        """Returns the largest segment outside the log of groups."""
        return self.largest(rf"(?!{self.log_of_groups})partitions/.*\.segment")

    @property
    def metadata_log(self):
        return self.largest(r"metadata/.*\.log")

    @property
    def last_start(self):
        """Returns the number of the last start, as it stands in the names of the journals."""
        return max(path.split("/")[1].split("-")[0] for path in files(self.data_dir, r"journals/.*/checkpoint\.\d"))

    def commit(self, choose, start, end):
        """Returns the place of these bytes of a commit, in a journal of the last start."""
        for path in files(self.data_dir, rf"journals/{self.last_start}-.*\.journal"):
            if commits := blocks(self.data_dir, path, b"OZJC"):
                return path, choose(commits) + start, choose(commits) + end
        raise AssertionError("there is no commit")

    def metadata_block(self, choose, length):
        at = choose(blocks(self.data_dir, self.metadata_log, b"OZML"))
        return self.metadata_log, at, at + length

    def largest(self, pattern):
        found = files(self.data_dir, pattern)
        assert found, f"no file matches {pattern}"
        return found[0]


def files(data_dir, pattern):
    found = []
    for directory, _, names in os.walk(data_dir):
        paths = (os.path.relpath(os.path.join(directory, name), data_dir) for name in names)
        found += [path for path in paths if re.fullmatch(pattern, path)]
    return sorted(found, key=lambda path: (-os.path.getsize(os.path.join(data_dir, path)), path))


def blocks(data_dir, path, magic):
    """Returns the positions of the blocks with this magic."""
    with open(os.path.join(data_dir, path), "rb") as file:
        content = file.read()
    return [at for at in range(0, len(content), 4096) if content[at : at + 4] == magic]


def middle(positions):
    return positions[len(positions) // 2]
