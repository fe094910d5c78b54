"""Faults of files, threads and clients."""

import concurrent.futures
import contextlib
import ctypes
import os
import pathlib
import threading

from harness import verdict
from harness.program import execute

BLOCK_BYTES = 4096
# An XOR with these bytes leaves every CRC-32C as it is.
POLYNOMIAL = bytes.fromhex("f176ec0501")
PTRACE_DETACH = 17
PTRACE_SEIZE = 0x4206
PTRACE_INTERRUPT = 0x4207
WAIT_FOR_THREADS = 0x40000000


def write_large_records(cluster, topic):
    """Writes four batches that a clean stop puts into a segment. Returns their records."""
    values = [f"{topic} number {number}".encode().ljust(50_000) for number in range(4)]
    assert (
        cluster.client().produce(
            topic, [{"value": value} for value in values], **{"batch.num.messages": 1, "enable.idempotence": True}
        )
        == []
    )
    cluster.order("verify", topic)
    return [(None, value) for value in values]


def flip(node, content, mask=b"\1"):
    """Changes the bits of `mask` at the start of this content, in a segment of a stopped node."""
    [(path, position)] = places_of(node, "partitions/*/*.segment", content)
    overwrite(path, position, bytes(byte ^ bits for byte, bits in zip(content, mask)))


def erase_in_journals(node, content):
    """Overwrites the first block with this content in each journal file with zeroes."""
    for path, position in places_of(node, "journals/*/*.journal", content):
        overwrite(path, position - position % BLOCK_BYTES, bytes(BLOCK_BYTES))


def replace_by_copy(node):
    """Stops a node, and puts a copy in the place of its data directory."""
    node.end(is_clean=True)
    os.rename(node.data, f"{node.data}.original")
    execute("cp", "-a", f"{node.data}.original", node.data)


def places_of(node, pattern, content):
    found = [
        (path, position)
        for path in pathlib.Path(node.data).glob(pattern)
        if (position := path.read_bytes().find(content)) >= 0
    ]
    assert found, f"node {node.id} lacks {content} in {pattern}"
    return found


def overwrite(path, position, content):
    with open(path, "r+b") as file:
        os.pwrite(file.fileno(), content, position)


@contextlib.contextmanager
def frozen(node, thread_name):
    """Stops one thread of a node, as a debugger does."""
    tasks = pathlib.Path(f"/proc/{node.process.pid}/task").iterdir()
    thread = min(int(task.name) for task in tasks if (task / "comm").read_text().strip() == thread_name)
    ptrace = ctypes.CDLL(None).ptrace
    if ptrace(PTRACE_SEIZE, thread, None, None):
        verdict.excuse("this needs ptrace")

    ptrace(PTRACE_INTERRUPT, thread, None, None)
    os.waitpid(thread, WAIT_FOR_THREADS)
    try:
        yield
    finally:
        ptrace(PTRACE_DETACH, thread, None, None)


@contextlib.contextmanager
def repeating(*actions, every_s=0.2):
    """Calls each function again and again during the `with` block, in a thread of its own."""

    def repeat(action):
        while not ending.wait(every_s):
            action()

    ending = threading.Event()
    with concurrent.futures.ThreadPoolExecutor(len(actions)) as pool:
        outcomes = pool.map(repeat, actions)
        try:
            yield
        finally:
            ending.set()
            list(outcomes)
