"""Stock consumers that keep responses waiting at the nodes. They read the bulk with their default settings, share a
slow link, and take turns at being stopped.
"""

import contextlib
import itertools
import json
import os
import random
import threading
import time

from harness import network
from harness.hosts import transactors
from harness.results import until
from programs.nemesis import load
from programs.nemesis.soak import checker, threads
from programs.nemesis.transactions import clients
from programs.nemesis.transactions.run import CAUGHT_UP_WITHIN_S, LOOK_S

# The last part of the consumers' address.
MACHINE = 98
# Java's consumer is left out. It fetches about one chunk of the bucket every three seconds, so it would fall behind.
CLIENTS = (transactors.LIBRDKAFKA, transactors.FRANZ)
# Together, the consumers need less than 1 Mbit/s.
MEGABITS = 3
# The first stall builds up a backlog. The second one begins after a short break, while that backlog is on its way.
STALL_S, BREAK_S = (10, 45), 1
CALM_S = 5
LOGGED_CHARACTERS_MAX = 100


class Stalls:
    def __init__(self, run):
        self.run, self.cluster, self.chance = run, run.cluster, random.Random(f"{run.seed} stalls")
        self.interface = network.Interface(MACHINE, os.path.dirname(self.cluster.nodes[0].mount))
        self.consumers = [
            Consumer(client, [*self.interface.enter, *command, self.cluster.bootstrap, "lag", load.BULK], run)
            for client, command in transactors.stock(run.installed).items()
            if client in CLIENTS
        ]
        self.turns, self.ending = itertools.cycle(self.consumers), threading.Event()

    @contextlib.contextmanager
    def under_load(self):
        self.prepare_link()
        with contextlib.ExitStack() as stack:
            for consumer in self.consumers:
                stack.enter_context(consumer)
            with threads.repeating(self.run.history, CALM_S, self.stall):
                yield
                self.ending.set()
            self.run.note(("catching up", text) for text in self.wait_until_caught_up())

    def wait_until_caught_up(self):
        """Returns the consumers that are behind once none of them moves any more, which is normally none.

        A fetch from the bucket ends with its chunk, and those of the nemesis are tiny. So franz-go, which only fetches
        when it is polled, can be minutes behind at the end of an hour.
        """
        previous = None
        while (behind := until([], self.behind, CAUGHT_UP_WITHIN_S, LOOK_S)) and behind != previous:
            previous = behind
        return behind

    def prepare_link(self):
        """Limits the rate at which the consumers receive, and counts the bytes that come from each node."""
        port = f"port{MACHINE}"
        limit = f"""qdisc add dev {port} root handle 1: htb default 1
            class add dev {port} parent 1: classid 1:1 htb rate {MEGABITS}mbit
            qdisc add dev {port} parent 1:1 bfifo limit 100000\n"""
        network.run("tc", "-batch", "-", script=limit)

        counters = "".join(f"counter node{node.id} {{}}\n" for node in self.cluster.nodes)
        rules = "".join(f"ip saddr {node.ip} counter name node{node.id}\n" for node in self.cluster.nodes)
        table = f"table ip traffic {{\n{counters}chain arriving {{\ntype filter hook input priority 0;\n{rules}}}\n}}\n"
        network.run(*self.interface.enter, "nft", "-f", "-", script=table)

    def received_bytes(self):
        """Returns node id -> the bytes that the consumers have received from it."""
        rows = json.loads(network.run(*self.interface.enter, "nft", "--json", "list", "counters"))["nftables"]
        counters = [row["counter"] for row in rows if "counter" in row]
        return {int(counter["name"].removeprefix("node")): counter["bytes"] for counter in counters}

    def stall(self):
        if not (host := next(self.turns).host):
            return
        for _ in range(2):
            host.pause()
            self.ending.wait(self.chance.uniform(*STALL_S))
            host.resume()
            self.ending.wait(BREAK_S)

    def behind(self):
        return [
            f"{consumer.name} stays at offset {consumer.positions[log.index]} of {log.acknowledged} in {log.name}"
            for consumer in self.consumers
            for log in self.run.records.ledgers[load.BULK]
            if consumer.positions[log.index] < log.acknowledged
        ]


class Consumer(clients.Consumer):
    """A consumer whose records are checked as they arrive, because those of an hour are too large to keep."""

    role = "stalling-consumer"

    def __init__(self, client, command, run):
        super().__init__(client, command, run, None)
        self.logs, self.positions, self.host = run.records.ledgers[load.BULK], [0] * load.PARTITIONS, None

    def start(self):
        self.host = Host(self.command, self.log)
        return self.host

    def note(self, read):
        log = self.logs[read.place[1]]
        # The producer adds a record to its ledger just after it has sent it.
        until(True, lambda: read.offset < len(log.records), CALM_S)
        if fault := checker.read_fault(log.records, self.positions[log.index], read.offset, read.value.encode()):
            self.history.note("stalls", f"{self.name}, {log.name}: {fault}", time.monotonic())
        self.positions[log.index] = read.offset + 1


class Host(transactors.Transactor):
    """A transactor that only logs the start of each record."""

    def note(self, text):
        super().note(text[:LOGGED_CHARACTERS_MAX])
