"""Scenarios in which file descriptors are short."""
import contextlib
import os
import resource
import socket
import threading

from harness import brokers, wire
from harness.results import until
from suites.shortage.node import Node, batch_of, errors

# The warning of a broker that has found no descriptor.
SHORT = "Too many open files"
# A batch that is written into its segment at once, and one that goes through the journal.
LARGE = batch_of(300_000)
MEDIUM = batch_of(150_000)


def idle_connections(stack, port, count):
    for _ in range(count):
        idle = stack.enter_context(socket.socket())
        idle.setblocking(False)
        idle.connect_ex(("127.0.0.1", port))


def port_of(address):
    return int(address.rpartition(":")[2])


def flood(checks, binary, directory, shards):
    """Each kind of port gets more connections than the broker has descriptors, while a client fills more segments than
    can be open.
    """
    files_max = max(512, 48 * shards)
    partitions = max(100, 8 * shards)
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    if hard < 6 * files_max:
        return checks.excuse(f"a process may have only {hard} open files here")
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    peer = brokers.free_ports(shards)
    with Node(binary, directory, shards, files_max, extra=["--peer", f"127.0.0.1:{peer}"]) as node:
        node.start()
        node.create("t", partitions)
        checks.check(node.takes_records("t", partitions), "all partitions take records")
        with wire.Client(node.bootstrap) as client, contextlib.ExitStack() as stack:
            client.apis()
            for port in (node.port, port_of(node.native), port_of(node.native) + 1, port_of(node.admin), peer):
                idle_connections(stack, port, files_max)
            found = errors(client, "t", partitions, MEDIUM)
            checks.equal("a client is served beside the idle connections", found, {0})
            checks.check(not node.logged(SHORT), "the broker never lacks a descriptor")
            checks.equal("the admin port responds", node.get("/health")[0], 200)
        checks.check(node.takes_records("t", partitions), "new clients are served afterwards")
        before = node.counts("t", partitions)
        node.restart()
        checks.equal("all records are there after kill -9", until(before, lambda: node.counts("t", partitions)), before)


def lowered_limit(checks, binary, directory, shards):
    """A running broker loses all free descriptors, and gets them back."""
    partitions = 40 * shards
    with Node(binary, directory, shards) as node:
        node.start()
        node.create("t", partitions)
        found = []
        with wire.Client(node.bootstrap) as client:
            client.apis()
            resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE, (3, node.files_max))
            producer = threading.Thread(target=lambda: found.extend(errors(client, "t", partitions, batch) for batch in (LARGE, MEDIUM)))
            producer.start()
            checks.check(until(True, lambda: node.logged(SHORT)), "the log names the shortage")
            resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE, (node.files_max, node.files_max))
            producer.join()
        checks.equal("no batch is refused", found, [{0}, {0}])
        checks.equal("all records are there", node.counts("t", partitions), [2] * partitions)

        def open_count():
            return len(os.listdir(f"/proc/{node.process.pid}/fd"))
        lower = open_count() - partitions // 2
        resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE, (lower, lower))
        checks.check(until(True, lambda: open_count() < lower), "segments are closed if the limit stays lower")
        checks.equal("and writes go on", until({0}, lambda: node.errors("t", partitions, MEDIUM)), {0})
        checks.check(node.stop(), "the broker stops cleanly")


def many_segments(checks, binary, directory, shards):
    """Direct writes and recoveries need several times as many segments as can be open."""
    partitions = 300
    with Node(binary, directory, shards, files_max=256, journal_mib=128) as node:
        node.start()
        node.create("t", partitions)
        for batch in (MEDIUM, LARGE):
            checks.equal("all partitions take records", node.errors("t", partitions, batch), {0})
            node.restart()
        checks.equal("all records are there after kill -9", node.counts("t", partitions), [2] * partitions)
        checks.check(not node.logged(SHORT), "the broker never lacks a descriptor")
