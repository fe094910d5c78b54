"""The writes of the metadata's replica set in a node's journal. storage/src/format/commit.rs has the layout."""

import collections
import pathlib
import struct

from harness.nodes import METADATA_SET
from tests.runbooks.faults import BLOCK_BYTES, overwrite

MAGIC = b"OZJC"
# Magic, incarnation, sequence and number of entries.
COMMIT_HEADER = struct.Struct("<4s12xQQ20xI8x")
# Kind, length and set.
ENTRY_HEADER = struct.Struct("<B3xIQ40x")
ENTRY_ALIGN = 8
SET_ENTRY = 7
SET_STATE = 8

# `kinds` has only the writes of the metadata.
Commit = collections.namedtuple("Commit", "incarnation sequence path position kinds")


def last_change(node):
    """Returns the last commit with an entry of the metadata."""
    return max(commit for commit in commits_of(node) if SET_ENTRY in commit.kinds)


def erase_around_last_change(node):
    """Leaves a replica of the metadata that knows of its last entry, but cannot use it. Erases the commit before that
    entry, and the later ones that say that it is applied.
    """
    last = last_change(node)
    journal = [commit for commit in commits_of(node) if commit.path.parent == last.path.parent]
    before = max(commit for commit in journal if commit < last)
    for commit in [before, *(commit for commit in journal if commit > last and SET_STATE in commit.kinds)]:
        overwrite(commit.path, commit.position, bytes(BLOCK_BYTES))


def commits_of(node):
    for path in pathlib.Path(node.data).glob("journals/*/*.journal"):
        content = path.read_bytes()
        for position in range(0, len(content), BLOCK_BYTES):
            magic, incarnation, sequence, count = COMMIT_HEADER.unpack_from(content, position)
            if magic == MAGIC:
                yield Commit(
                    incarnation, sequence, path, position, set(kinds_of(content, position + COMMIT_HEADER.size, count))
                )


def kinds_of(content, position, count):
    for _ in range(count):
        kind, length, set_id = ENTRY_HEADER.unpack_from(content, position)
        if kind in (SET_ENTRY, SET_STATE) and set_id == METADATA_SET:
            yield kind
        position += ENTRY_HEADER.size + length + -length % ENTRY_ALIGN
