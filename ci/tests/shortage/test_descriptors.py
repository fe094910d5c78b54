"""Brokers that lack file descriptors."""

import contextlib
import os
import resource
import socket
from concurrent.futures import ThreadPoolExecutor

from harness import brokers, verdict, wire
from harness.results import until

from .node import Node, errors
from .shards import with_shards

# The warning of a broker that has found no descriptor.
SHORT = "Too many open files"
# The bytes of a record that is written into its segment at once, and of one that goes through the journal.
LARGE = 300_000
MEDIUM = 150_000


@with_shards(short=[2], full=[1, 16, 64])
def test_a_client_is_served_beside_a_flood_of_idle_connections(testbed, shards):
    """Each kind of port gets more connections than the broker has descriptors, while a client fills more segments than
    can be open.
    """
    files_max = max(512, 48 * shards)
    partitions = max(100, 8 * shards)
    allow_open_files(testbed, 6 * files_max)
    peer = brokers.free_ports(shards)
    node = testbed.start(Node(testbed, shards, files_max, extra=["--peer", f"127.0.0.1:{peer}"]))
    node.create("t", partitions)
    assert node.takes_records("t", partitions)

    with wire.Client(node.bootstrap) as client, contextlib.ExitStack() as stack:
        client.apis()
        for port in (node.port, port_of(node.native), port_of(node.native) + 1, port_of(node.admin), peer):
            idle_connections(stack, port, files_max)
        assert errors(client, "t", partitions, MEDIUM) == {0}
        assert not node.logged(SHORT)
        assert node.get("/health")[0] == 200
    assert node.takes_records("t", partitions)

    before = node.counts("t", partitions)
    node.restart()
    assert until(before, lambda: node.counts("t", partitions)) == before


@with_shards(short=[1], full=[4])
def test_a_broker_without_free_descriptors_refuses_no_batch(testbed, shards):
    """A running broker loses all free descriptors, and gets them back."""
    partitions = 40 * shards
    node = testbed.start(Node(testbed, shards))
    node.create("t", partitions)

    with wire.Client(node.bootstrap) as client, ThreadPoolExecutor(1) as pool:
        client.apis()
        resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE, (3, node.files_max))
        produced = pool.submit(lambda: [errors(client, "t", partitions, size) for size in (LARGE, MEDIUM)])
        assert until(True, lambda: node.logged(SHORT)), "the log does not name the shortage"
        resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE, (node.files_max, node.files_max))
    assert produced.result() == [{0}, {0}]
    assert node.counts("t", partitions) == [2] * partitions

    def open_count():
        return len(os.listdir(f"/proc/{node.process.pid}/fd"))

    lower = open_count() - partitions // 2
    resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE, (lower, lower))
    assert until(True, lambda: open_count() < lower), "no segments are closed although the limit stays lower"
    assert until({0}, lambda: node.errors("t", partitions, MEDIUM)) == {0}
    assert node.stop()


@with_shards(full=[1])
def test_a_broker_uses_more_segments_than_it_can_open(testbed, shards):
    """Direct writes and recoveries need several times as many segments as can be open."""
    partitions = 300
    node = testbed.start(Node(testbed, shards, files_max=256, journal_mib=128))
    node.create("t", partitions)

    for size in (MEDIUM, LARGE):
        assert node.errors("t", partitions, size) == {0}
        node.restart()
    assert node.counts("t", partitions) == [2] * partitions
    assert not node.logged(SHORT)


def allow_open_files(testbed, count):
    """Raises this process's limit of open files until the test ends."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard < count:
        verdict.excuse(f"a process may have only {hard} open files here")
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    testbed.callback(resource.setrlimit, resource.RLIMIT_NOFILE, (soft, hard))


def idle_connections(stack, port, count):
    for _ in range(count):
        idle = stack.enter_context(socket.socket())
        idle.setblocking(False)
        idle.connect_ex(("127.0.0.1", port))


def port_of(address):
    return int(address.rpartition(":")[2])
