"""The scenario `silent-leader`: measures how long stock clients wait for a leader that is cut off without a reset.

Each row is a producer and a consumer on a topic of their own. The probes write to these topics too, so that the pause
of a consumer does not depend on its producer. In the last column, the other nodes close their clients' connections once
they have new leaders, which makes the clients request metadata.
"""

import contextlib
import itertools
import statistics
import time

from harness import network, wire
from harness.results import until
from programs.nemesis import load, machines, probes
from programs.nemesis.history import Fault, History
from programs.nemesis.outcome import Outcome

TURN_MS = 500
CLOSED_AFTER_S = 2
# Title, the duration of the cut, and whether the other nodes close their connections.
CUTS = [("cut of 8 s", 8, False), ("cut of 70 s", 70, False), ("8 s, others close", 8, True)]
RESUMED_WITHIN_S = 60
REFRESH = {load.LIBRDKAFKA: {"topic.metadata.refresh.interval.ms": 1000}, load.JAVA: {"metadata.max.age.ms": 1000}}
TIMEOUT = {
    load.LIBRDKAFKA: {"socket.timeout.ms": 2000, "socket.connection.setup.timeout.ms": 2000},
    load.JAVA: {"request.timeout.ms": 2000, "socket.connection.setup.timeout.ms": 2000},
}
# The client, a title, and the settings of the producer and of the consumer.
ROWS = [
    row
    for client in load.CLIENTS
    for row in [
        (client, "defaults", {}, {}),
        (client, "not-idempotent", {"enable.idempotence": False}, {}),
        (client, "refresh", REFRESH[client], REFRESH[client]),
        (client, "timeout", TIMEOUT[client], TIMEOUT[client]),
    ]
]
CHECKS = {"failed": "no client gives up"}


def play(cluster, installed, directory):
    history, pauses = History(), {}
    streams = [
        load.stream(installed, client, f"{client}-{title}", cluster.bootstrap, directory, TURN_MS)
        for client, title, *_ in ROWS
    ]
    with contextlib.ExitStack() as stack:
        with wire.Client(cluster.bootstrap) as client:
            client.create_topics([probes.TOPIC, *(stream.name for stream in streams)], load.PARTITIONS, replicas=3)
            until(0, lambda: client.find_coordinator(probes.GROUPS[0]))
        cluster.wait_until_whole()
        for stream, (_, _, producer, consumer) in zip(streams, ROWS):
            stack.callback(stream.host.kill)
            stream.start(None, producer=producer, consumer=consumer)
        writers = stack.enter_context(probes.Probes(cluster, history))
        for stream in streams:
            writers.add(stream.name, cluster.replicas_of(stream.name), time.monotonic())
        began = time.monotonic()
        settle(cluster, streams, history)
        for (title, cut_s, closes), node in itertools.product(CUTS, cluster.nodes):
            fault = silence(cluster, node, cut_s, closes)
            settle(cluster, streams, history)
            fault.healed = time.monotonic()
            history.faults.append(fault)
            pauses.setdefault(title, []).append((fault.began - began, fault.healed - began))
            print(f"{fault.began - began:4.0f} s  {title}, node {node.id}")
        ended = time.monotonic()
    for stream in streams:
        for text in stream.ledger.failed:
            history.note("failed", f"{stream.name}: {text}")
    outcome = Outcome.of(
        history, CHECKS, began, ended, streams, sum(len(events) for stream in streams for events in stream.ledger.acked)
    )
    del outcome.pauses["probes"]
    outcome.figures = [
        ["pause in s, median (least to most)", *pauses],
        *(
            [row, *(spread([outcome.longest_s(row, *period) for period in periods]) for periods in pauses.values())]
            for row in outcome.pauses
        ),
    ]
    return outcome


def silence(cluster, node, cut_s, closes):
    fault = Fault(
        "from the other nodes and the clients", [node.id], kind="cut", began=time.monotonic(), held=time.monotonic()
    )
    with network.Firewall() as firewall:
        firewall.block(node, [network.CLIENTS_IP])
        firewall.separate([node], cluster.others(node))
        time.sleep(CLOSED_AFTER_S)
        for other in cluster.others(node) if closes else ():
            other.interface.close_connections(machines.KAFKA_PORT)
        time.sleep(cut_s - CLOSED_AFTER_S)
    fault.ended = time.monotonic()
    return fault


def settle(cluster, streams, history):
    """Waits until each node leads its partitions again, and each client uses them."""
    cluster.wait_until_whole()
    cluster.wait_for_preferred_leaders()
    now = time.monotonic()
    for stream, kind in itertools.product(streams, ("acked", "read")):
        if silent := until([], lambda: stream.current().silent(kind, now), now + RESUMED_WITHIN_S - time.monotonic()):
            history.note(
                "failed",
                f"{stream.name}: no record of the partitions {silent} was {kind} for {RESUMED_WITHIN_S} s",
                now,
            )


def spread(seconds):
    return f"{statistics.median(seconds):.1f} ({min(seconds):.1f} to {max(seconds):.1f})"
