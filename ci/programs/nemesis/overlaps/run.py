"""A run in which faults overlap each other and the actions of an operator."""

import contextlib
import random
import threading
import time

from harness import hosts, logins
from harness.hosts import transactors
from harness.results import until
from harness.streams import Stream
from programs.nemesis import damage, load, probes, run
from programs.nemesis.overlaps import aging, applications, checker, reassigner, watchers
from programs.nemesis.queues import load as queues
from programs.nemesis.transactions import clients
from programs.nemesis.transactions import run as transactions

NODE_COUNTS = range(3, 6)
ROUND_FAULTS, FAULTS_AT_A_TIME_MAX = (2, 3), 2
# The cluster promises to repair only one of these faults at a time.
DESTRUCTIVE = {"wipe", *damage.PARTS}
# Zeroes at the end of a journal may lose records beside any other fault (docs/guides/repair.md).
SOLITARY = {"journal"}
# Time between two steps of a round, and between two rounds.
STEP_S, CALM_S = (1, 5), (4, 7)
# Time in which the producers begin the transaction that meets a fault.
WARNING_S = 2
# One stream is so busy that records wait for the end of most seals.
BUSY_TURN_MS = 50
# The ids that each producer can abandon in an aged cluster. They last for an hour.
ABANDONED_IDS = 20


class Run(transactions.Run):
    checks = transactions.Run.checks | checker.CHECKS
    producer_kind = applications.AbortingProducer
    # The start of a JVM takes seconds of CPU.
    life_s = (30, 70)

    def __init__(self, cluster, installed, directory, seed, transactor, stream, is_aged):
        """`transactor` and `stream` are the paths of those examples."""
        self.fault_is_near = threading.Event()
        # The ids of the nodes that a later fault of the round needs.
        self.reserved = set()
        super().__init__(cluster, installed, directory, seed, transactor)
        self.node_counts, self.aging = NODE_COUNTS, is_aged and aging.Aging(cluster, self.history)
        self.reassigned += [probes.TOPIC, load.BULK, load.KEYS]

        topics = applications.TOPICS | watchers.TOPICS
        # The example cannot log in.
        if not logins.current():
            self.streams.append(
                Stream(
                    hosts.Client(transactors.NATIVE, [stream], directory, cluster.native),
                    load.PARTITIONS,
                    directory,
                    BUSY_TURN_MS,
                )
            )
            topics[transactors.NATIVE] = load.COMMON
        self.own_topics |= topics
        self.topics += topics

        # The operator moves the topics that the slow consumers read.
        self.moving_topics, stock = (
            [*(one.name for one in self.streams), watchers.RETRIES],
            transactors.stock(installed),
        )
        self.observations = checker.Observations({client: [] for client in stock}, self.moving_topics)
        self.probes = watchers.Watchers(cluster, self.history, self.ledger, self.observations)
        self.slow_consumers = [
            applications.SlowConsumer(client, [*command, cluster.bootstrap, "lag", *self.moving_topics], self)
            for client, command in stock.items()
        ]

    def factor_of(self, topic):
        return 3

    def add_queues(self):
        super().add_queues()
        # The operator moves this topic during each fault, which would replace the targets of a round's reassignment.
        self.reassigned.remove(queues.TOPIC)

    def create_topics(self):
        super().create_topics()
        if self.aging:
            ids = [
                *watchers.TRANSACTIONAL_IDS,
                *(client.name for client in [*self.producers, *self.loops]),
                *(producer.abandoned_id(number) for producer in self.producers for number in range(ABANDONED_IDS)),
            ]
            groups = dict.fromkeys(probes.GROUPS, probes.TOPIC) | dict.fromkeys(load.GROUPS, load.LIBRDKAFKA)
            self.aging.fill(ids, groups | {loop.group: clients.PLAIN for loop in self.loops})

    @contextlib.contextmanager
    def loaded(self):
        # The slow consumers outlast the streams that they read.
        with contextlib.ExitStack() as self.readers:
            with super().loaded():
                yield
            for topic in self.moving_topics:
                with self.judging_anyway():
                    self.observations.log.update(self.log_of(topic))
            until(
                [], lambda: list(self.observations.missing_ends()), transactions.CAUGHT_UP_WITHIN_S, transactions.LOOK_S
            )

    def more_load(self):
        for consumer in self.slow_consumers:
            self.readers.enter_context(consumer)
        return super().more_load()

    def rounds(self, kinds):
        """Yields the kinds of the faults of each round."""
        chance, chosen = random.Random(f"{self.seed} rounds"), [next(kinds)]
        for kind in kinds:
            together = [*chosen, kind]
            if (
                len(together) > chance.choice(ROUND_FAULTS)
                or SOLITARY & {*together}
                or sum(one in DESTRUCTIVE for one in together) > 1
            ):
                yield chosen
                together = [kind]
            chosen = together

    def reassigning(self, chance):
        return reassigner.reassigning(self.cluster, [*self.moving_topics, queues.TOPIC], random.Random(chance.random()))

    def rest(self, chance):
        with self.reassigning(chance):
            if self.aging:
                self.aging.top_up()
            time.sleep(chance.uniform(*CALM_S))

    def strike(self, number, kinds, chance, has_moves):
        """Makes faults that overlap, and ends them. Returns whether the cluster is whole afterwards."""
        first = len(self.history.faults)
        with self.reassigning(chance), contextlib.ExitStack() as stack:
            # Pairs of a fault that holds and the stack that ends it.
            held = []
            for index, kind in enumerate(kinds):
                self.make_room(kind, held, chance)
                ending = stack.enter_context(contextlib.ExitStack())
                with self.warning() if index == 0 or kind == "pause-most" else contextlib.nullcontext():
                    fault = ending.enter_context(self.fault(kind, chance, has_moves, overlaps=index > 0))
                held.append((fault, ending))

                if fault.hold_s is None and not fault.overlaps:
                    self.hold(fault, chance.uniform(*run.HOLD_S), f"new-{number}", chance)
                else:
                    time.sleep(fault.hold_s or chance.uniform(*STEP_S))
                # The next fault meets the repair.
                if fault.needs_copy:
                    self.end(*held.pop())
            for pair in chance.sample(held, len(held)):
                time.sleep(chance.uniform(0, STEP_S[0]))
                self.end(*pair)
        return self.recover(self.history.faults[first:])

    @contextlib.contextmanager
    def warning(self):
        """Lets the producers write until the block has made a fault."""
        self.fault_is_near.set()
        try:
            time.sleep(WARNING_S)
            yield
        finally:
            self.fault_is_near.clear()

    def make_room(self, kind, held, chance):
        """Ends faults until another one of this kind finds a node. Spares the nodes that the remaining faults have."""

        def taken():
            return self.reserved | {
                node for fault, _ in held for node in (fault.nodes if fault.kind == kind else fault.absent)
            }

        # SIGKILL does not end a node whose disk is frozen.
        while held and (
            kind == "kill-all"
            or len(held) == FAULTS_AT_A_TIME_MAX
            or all(node.id in taken() for node in self.cluster.nodes)
        ):
            self.end(*held.pop(chance.randrange(len(held))))

        # Some faults need the process or the admin port of their node.
        free = [node for node in self.cluster.nodes if node.id not in taken()]
        until(True, lambda: all(map(responds, free)), run.NOTICED_WITHIN_S, run.LOOK_S)
        if targets := list(filter(responds, free)):
            self.cluster.spared = self.cluster.others(*targets)
            return

        if held:
            self.end(*held.pop())
        elif not until(True, lambda: any(map(responds, free)), run.WHOLE_WITHIN_S, run.LOOK_S):
            raise RuntimeError("no node responds")
        self.make_room(kind, held, chance)

    def end(self, fault, ending):
        """Ends a fault, and starts the nodes that it has ended."""
        ending.close()
        for node in map(self.cluster.node, fault.absent):
            if not node.process:
                node.spawn()

    def outcome(self):
        self.history.noted += self.observations.violations()
        return super().outcome()


def responds(node):
    try:
        return node.runs() and bool(node.replica_sets())
    except OSError:
        return False
