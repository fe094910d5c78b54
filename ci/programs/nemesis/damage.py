"""Damage to the files of a node: flipped bits, zeroed blocks, short and missing files."""

import collections
import contextlib
import glob
import os
import shutil

BLOCK_BYTES = 4096
RUNNING, STOPPED, KILLED = "running", "stopped", "killed"

# The files of a part of the data directory, and the states of the node in which they are damaged.
Part = collections.namedtuple("Part", "patterns states")
PARTS = {
    # After a clean stop, most of the journal is obsolete.
    "journal": Part(["journals/*/*"], [KILLED, KILLED, STOPPED]),
    "segment": Part(["partitions/*/*.segment"], [RUNNING, STOPPED, KILLED]),
    "index": Part(["partitions/*/*.index", "partitions/*/*.check"], [RUNNING, STOPPED, KILLED]),
    "metadata": Part(["metadata/*.log"], [STOPPED, KILLED]),
}


def strike(cluster, node, part, chance):
    """Damages one file of a part. Returns a description."""
    harm, share, takes_more = chance.choice(HARMS), chance.random(), chance.random() < 0.4
    sizes = {
        path: size
        for pattern in PARTS[part].patterns
        for path in sorted(glob.glob(os.path.join(node.data, pattern)))
        if (size := written_bytes(path)) and not is_damaged_elsewhere(cluster, node, path)
    }
    if not sizes:
        return "no file to damage yet"
    [path] = chance.choices(list(sizes), list(sizes.values()))
    paths = [path]
    if part == "metadata" and takes_more:
        paths.append(path.removesuffix(".log") + ".copy")
    if part == "segment" and takes_more and harm is remove:
        paths = [os.path.dirname(path)]
    if part == "segment":
        node.damaged_partitions.add(partition_of(path))
    texts = []
    for one in paths:
        # Compaction may have removed the file of a running node.
        with contextlib.suppress(FileNotFoundError):
            texts.append(f"{os.path.relpath(one, node.data)} {harm(one, int(share * sizes[path]))}")
    return " and ".join(texts) or "the file was gone already"


def partition_of(path):
    return os.path.basename(os.path.dirname(path))


def is_damaged_elsewhere(cluster, node, path):
    """Returns whether another copy of this partition was damaged. Nobody may have noticed that yet, so that a second
    damage and an empty disk could take the last copy of a record.
    """
    return any(partition_of(path) in other.damaged_partitions for other in cluster.others(node))


def written_bytes(path):
    """Returns the size of a file without the zeroes at its end."""
    try:
        with open(path, "rb") as file:
            return len(file.read().rstrip(b"\0"))
    except FileNotFoundError:
        return 0


def overwrite(path, at, change):
    with open(path, "r+b", buffering=0) as file:
        os.pwrite(file.fileno(), change(os.pread(file.fileno(), BLOCK_BYTES, at)), at)
        os.fsync(file.fileno())


def flip(path, at):
    overwrite(path, at, lambda found: bytes(byte ^ 1 << at % 8 for byte in found[:1]))
    return f"has a flipped bit at {at}"


def zero(path, at):
    start = at - at % BLOCK_BYTES
    overwrite(path, start, lambda found: bytes(len(found)))
    return f"has a zeroed block at {start}"


def shorten(path, at):
    os.truncate(path, at)
    return f"is cut to {at} bytes"


def remove(path, at):
    (shutil.rmtree if os.path.isdir(path) else os.remove)(path)
    return "is missing"


HARMS = [flip, zero, shorten, remove]
