"""The faults of a run. Each kind strikes once, and the seed draws their order and their victims."""

import random
import time
import traceback

from harness.registry import TOPIC
from programs.nemesis import faults, machines
from programs.nemesis.history import History
from programs.nemesis.outcome import Outcome
from programs.nemesis.registry.clients import Clients
from programs.nemesis.registry.ledger import CHECKS

HTTP_PORT = 8081
# Each kind with whether it has to hit the leader of the registry's topic.
KINDS = [
    ("kill", True),
    ("kill", False),
    ("pause", True),
    ("cut", True),
    ("cut", False),
    ("one-way", True),
    ("link", False),
    ("hiccups", False),
    ("pause-most", False),
    ("kill-all", False),
    ("wipe", False),
]
# Long enough for an election, and for writes to the new leader.
HOLD_S = (4, 7)
# The writers of each node must get this share of a rush. An equal one would be a third.
RUSH_COUNT, RUSH_SHARE_MIN = 1500, 0.1


def prepare(cluster):
    for node in cluster.nodes:
        node.http_listener = f"{node.ip}:{HTTP_PORT}"
        node.memory_mib = node.memory_mib or machines.DEFAULT_MEMORY_MIB


def play(cluster, seed):
    chance, history, began = random.Random(seed), History(), time.monotonic()
    clients, shares = Clients(cluster.nodes, seed), {}
    try:
        with clients:
            expect_writes(clients, history)
            shares = clients.rush(RUSH_COUNT)
            if min(shares.values()) < RUSH_SHARE_MIN * RUSH_COUNT:
                history.note("starved", f"in a rush, the nodes have registered {shares}")

            for kind, hits_leader in chance.sample(KINDS, len(KINDS)):
                strike(cluster, history, kind, hits_leader, random.Random(chance.random()), began)
                expect_writes(clients, history)
        clients.read_final_state()
        cluster.expect_running()
    except (RuntimeError, OSError, AssertionError) as error:
        traceback.print_exc()
        history.note("failed", f"the run ends early: {error}", time.monotonic())

    ledger = clients.ledger
    for check, text in ledger.violations():
        history.note(check, text)
    outcome = Outcome.of(history, CHECKS, began, time.monotonic(), acked=len(ledger.acks))
    outcome.figures = [
        ["lookups", "deletions", "each node's part of the rush"],
        [str(len(ledger.sightings)), str(sum(ledger.deletions.values())), " ".join(map(str, shares.values()))],
    ]
    return outcome


def strike(cluster, history, kind, hits_leader, chance, run_began):
    """Makes a fault, ends it, and waits until the cluster is whole."""
    cluster.wait_for_preferred_leaders()
    leader = cluster.node(cluster.nodes[0].leaders(TOPIC)[0])
    cluster.spared = cluster.others(leader) if hits_leader else []

    began = time.monotonic()
    with faults.FAULTS[kind](cluster, chance) as fault:
        fault.kind, fault.began, fault.held = kind, began, time.monotonic()
        history.faults.append(fault)
        print(f"{began - run_began:4.0f} s  {kind} of {fault.nodes}, while node {leader.id} leads: {fault.text}")
        time.sleep(chance.uniform(*HOLD_S) if fault.hold_s is None else fault.hold_s)
    fault.ended = time.monotonic()

    cluster.start()
    fault.healed = time.monotonic()


def expect_writes(clients, history):
    if stuck := clients.wait_for_writes(2):
        history.note("starved", f"{', '.join(stuck)} cannot register", time.monotonic())
        raise RuntimeError("further faults would show nothing")
