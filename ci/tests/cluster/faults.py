"""The faults of ci/tests/cluster. Each is a context: the node is away during the block, and can be started afterwards.
A fault appends the behaviour of the node to `observed`, for the tests to judge.
"""

import collections
import contextlib
import os
import re
import signal
import time

from harness import wire
from harness.results import until

# The topic of the suite's own requests.
PROBE = "probe"
SUCCESSOR_WITHIN_S = 30
# Longest wait of a power cut for the next write or flush.
CUT_WITHIN_MS = 200
# The log line of a shard that stops, with the number of replica sets that it still leads.
HANDOVER_END = re.compile(rb"leadership transfer finished still_leading=(\d+) ")

# The responses of a woken node for one partition, and the offset of a record that its successor took before.
WokenResponses = collections.namedtuple(
    "WokenResponses", "successor_offset produce_error offset fetch_error high_watermark"
)


@contextlib.contextmanager
def kill(cluster, node, chance, observed):
    node.kill()
    yield


@contextlib.contextmanager
def term(cluster, node, chance, observed):
    """Stops a node. Observes the kept leaderships of each shard whose handover has ended when the port refuses."""
    with open(node.log, "rb") as log:
        log.seek(0, os.SEEK_END)
        node.ask_to_end()
        if until(False, lambda: listens(node), node.stopped_within_s, 0.001):
            raise RuntimeError(f"node {node.id} still listens after SIGTERM; its log: {node.log}")
        observed.append([int(kept) for kept in HANDOVER_END.findall(log.read())])
    if node.process.wait(node.stopped_within_s) != 0:
        raise RuntimeError(f"node {node.id} ended with {node.process.returncode} after SIGTERM; its log: {node.log}")
    yield


def listens(node):
    try:
        with wire.Client(node.bootstrap):
            return True
    except ConnectionError as error:
        # A reset comes from the listener of one shard. Other shards may still listen.
        return not isinstance(error, ConnectionRefusedError)


@contextlib.contextmanager
def power_cut(cluster, node, chance, observed):
    node.disk.send(f"cut on {chance.choice(['write', 'flush'])} {CUT_WITHIN_MS}")
    lose_power([node])
    yield
    node.disk.send("power-on")


@contextlib.contextmanager
def blackout(cluster, node, chance, observed):
    """Cuts the power of all nodes, so that no record survives in memory. The others return before the leader."""
    others = [other for other in cluster.nodes if other is not node]
    others[0].disk.send(f"cut on flush {CUT_WITHIN_MS}")
    for other in [*others[1:], node]:
        other.disk.send("cut")
    lose_power(cluster.nodes)
    for other in others:
        other.disk.send("power-on")
        other.spawn()
    for other in others:
        other.wait_until_ready()
    yield
    node.disk.send("power-on")


def lose_power(nodes):
    """Kills nodes whose disks are dead. Their exit codes do not count: a node may have noticed its disk first."""
    for node in nodes:
        node.kill()
        node.process = None


@contextlib.contextmanager
def stop(cluster, node, chance, observed):
    """Freezes a node. Observes its responses to the requests that are in its sockets when it wakes."""
    with contextlib.ExitStack() as stack:
        clients = {
            partition: [stack.enter_context(wire.Client(node.bootstrap)) for _ in range(2)]
            for partition in led_by(node)
        }
        for client in sum(clients.values(), []):
            client.apis()
        node.process.send_signal(signal.SIGSTOP)
        yield

        offsets = {}
        for partition, (producer, consumer) in clients.items():
            offsets[partition] = produce_elsewhere(cluster, node, partition)
            producer.socket.sendall(wire.produce_request(PROBE, wire.batch(b"stale"), partition))
            # The frozen node lacks this offset. OFFSET_OUT_OF_RANGE would make a consumer go back.
            consumer.socket.sendall(wire.fetch_request(PROBE, 1 << 20, partition, offsets[partition] + 1))
        node.process.send_signal(signal.SIGCONT)
        for partition, (producer, consumer) in clients.items():
            observed.append(WokenResponses(offsets[partition], *producer.produced(), *consumer.fetched()[:2]))


def led_by(node):
    return [partition for partition, leader in node.leaders(PROBE).items() if leader == node.id]


def produce_elsewhere(cluster, away, partition, topic=PROBE):
    """Offers a record to the other nodes in turn, until one of them acknowledges it. Returns its offset."""
    deadline = time.monotonic() + SUCCESSOR_WITHIN_S
    while time.monotonic() < deadline:
        cluster.expect_running(but=[away])
        for node in cluster.nodes:
            if node is not away:
                with wire.Client(node.bootstrap) as client:
                    client.socket.sendall(wire.produce_request(topic, wire.batch(b"probe"), partition))
                    error, offset = client.produced()
                if not error:
                    return offset
        time.sleep(0.01)
    raise RuntimeError(f"{topic}/{partition} has no leader {SUCCESSOR_WITHIN_S} s after node {away.id} went away")


FAULTS = {"kill": kill, "stop": stop, "term": term, "power-cut": power_cut, "blackout": blackout}
NEED_DISKS = ("power-cut", "blackout")
