"""The surroundings of a case: its broker, its clients, and the faults that it has found."""
import contextlib
import dataclasses
import os
import typing

from harness import nodes
from suites.transactions.client import Client, fresh
from suites.transactions.producer import Producer

BOTH = (1, 2)
SINGLE, CLUSTER = "one node", "several nodes"
SETTINGS = {"group.initial.rebalance.delay.ms": 0, "balance.enable": "false"}
# Characters of a value in the report.
SHOWN_MAX = 300


@dataclasses.dataclass
class Stage:
    """The ouzel of a run. Without a `binary`, the run has Apache Kafka instead."""

    binary: str | None
    directory: str
    nodes: int
    shards: int

    @contextlib.contextmanager
    def started(self, name, count=None, shards=None, shards_max=None, settings=None):
        """Yields a running broker or cluster. It has ports for `shards_max` shards."""
        shards = shards or self.shards
        broker = nodes.ouzel(self.binary, os.path.join(self.directory, name), count or self.nodes,
                             shards=shards_max or shards, settings={**SETTINGS, **(settings or {})})
        for node in nodes_of(broker):
            node.shards = shards
        try:
            start(broker)
            yield broker
        finally:
            broker.kill()


def nodes_of(broker):
    return getattr(broker, "nodes", [broker])


def terms(broker):
    """Returns the term of each replica set of a cluster."""
    return [one["term"] for node in getattr(broker, "nodes", []) for one in node.replica_sets()]


def start(broker):
    broker.start()
    if isinstance(broker, nodes.Cluster):
        broker.wait_for_preferred_leaders()


@dataclasses.dataclass
class Case:
    """A function of a scene. It runs once for each of its `protocols`."""

    run: typing.Callable
    protocols: tuple = (2,)
    # Whether Apache Kafka behaves differently.
    is_ouzel_only: bool = False
    # For a case that starts an ouzel of its own: the kinds of runs that have it.
    own_broker: tuple = ()
    is_long: bool = False

    @property
    def name(self):
        return self.run.__name__.replace("_", "-")

    def applies_to(self, stage):
        if not stage.binary:
            return not self.is_ouzel_only and not self.own_broker
        return not self.own_broker or (CLUSTER if stage.nodes > 1 else SINGLE) in self.own_broker


class Cases(list):
    """The cases of a module. As a decorator, it adds a function, with the fields of `Case`."""

    def __call__(self, *fields, **named):
        def added(run):
            self.append(Case(run, *fields, **named))
            return run
        return added


class Scene(contextlib.ExitStack):
    """The clients and brokers of a scene end with it."""

    def __init__(self, stage, broker, protocol):
        super().__init__()
        self.stage, self.broker, self.protocol, self.is_ouzel = stage, broker, protocol, bool(stage.binary)
        self.clients, self.faults = [], []
        self.client = broker and self.new_client()
        # The part of a long case that runs, for the report.
        self.part = ""

    def new_client(self):
        """Returns a client with connections of its own."""
        client = Client(self.broker.bootstrap)
        # Under rule X8, a new coordinator closes the connections that are older than its election.
        client.reconnects = len(nodes_of(self.broker)) > 1
        self.clients.append(client)
        self.callback(client.close)
        return client

    def own_broker(self, name, **rest):
        """Starts a broker for this case alone, and directs `client` to it."""
        self.broker = self.enter_context(self.stage.started(fresh(name), **rest))
        self.client = self.new_client()
        return self.broker

    def producer(self, protocol=None, **rest):
        """Returns a producer with a new transactional id, after its InitProducerId."""
        return Producer(self.client, protocol or self.protocol, **rest).init()

    def expect(self, subject, found, *right):
        """Notes a fault unless `found` is one of the right values."""
        if found not in right:
            wanted = " or ".join(map(repr, right))
            self.faults.append(f"{self.part}{subject}: {found!r:.{SHOWN_MAX}}, expected {wanted:.{SHOWN_MAX}}")
