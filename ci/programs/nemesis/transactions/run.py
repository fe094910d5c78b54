"""A run with transactions on top of the usual load."""

import contextlib
import os
import random
import time

from harness import logins, wire
from harness.hosts import transactors
from harness.results import until
from programs.nemesis import history, load, probes, run
from programs.nemesis.transactions import checker, clients, stable

STATE_TOPIC = "__transaction_state"
# Time limit for the last transactions to end.
ENDED_WITHIN_S = clients.TIMEOUT_S + 30
# Time limit for the consumers and loops to reach the end. A loop may have to wait for the session of a killed member.
CAUGHT_UP_WITHIN_S = 120
LOOK_S = 1


class Run(run.Run):
    checks = history.CHECKS | checker.CHECKS
    producer_kind = clients.Producer
    # Time for which the process of a producer or a loop works before it is killed or replaced.
    life_s = (8, 24)

    def __init__(self, cluster, installed, directory, seed, native):
        """`native` is the path of the example `transactor`."""
        super().__init__(cluster, installed, directory, seed)
        commands = {name: [*command, cluster.bootstrap] for name, command in transactors.stock(installed).items()}
        readers = {name: [*command, "read", *clients.TOPICS] for name, command in commands.items()}
        # The example cannot log in.
        if not logins.current():
            commands[transactors.NATIVE] = [native, cluster.native]
            readers[transactors.NATIVE] = [
                cluster.binary,
                "consume",
                *clients.TOPICS,
                "--from",
                "earliest",
                "--format",
                r"%t %p %o %v\n",
                "--isolation",
                "read_committed",
                "--bootstrap",
                cluster.native,
            ]
        self.ledger = checker.Ledger(list(commands))
        self.probes = stable.Probes(cluster, self.history, self.ledger)

        def made(kind, name, command):
            return kind(name, command, self, random.Random(f"{seed} {kind.role} {name}"))

        self.producers = [made(self.producer_kind, name, [*command, "drive"]) for name, command in commands.items()]
        self.consumers = [made(clients.Consumer, name, command) for name, command in readers.items()]
        self.loops = [
            made(clients.Loop, name, command) for name, command in commands.items() if name != transactors.FRANZ
        ]
        self.own_topics = clients.TOPICS | {loop.target: load.COMMON for loop in self.loops}
        self.topics += self.own_topics
        self.reassigned = [*clients.TOPICS, STATE_TOPIC, probes.OFFSETS_TOPIC]

    def create_topics(self):
        if login := logins.current():
            self.cluster.run("acl", "add", "--user", login.user, "--operation", "all", "--transactional-id", "*")
        with wire.Client(self.cluster.bootstrap) as client:
            for topic, settings in self.own_topics.items():
                client.create_topics([topic], load.PARTITIONS, self.with_tiering(topic, settings).items(), 3)
            # The first such request creates the state topic, which a move may need before any producer has started.
            until(0, lambda: client.find_coordinator(self.producers[0].name, key_type=1))
        super().create_topics()

    @contextlib.contextmanager
    def more_load(self):
        with contextlib.ExitStack() as readers:
            for client in [*self.consumers, *self.loops]:
                readers.enter_context(client)
            with contextlib.ExitStack() as writers:
                for producer in self.producers:
                    writers.enter_context(producer)
                self.expect_commits(0, "at the start")
                yield
                self.expect_commits(self.ended, "after the last fault")
                for loop in self.loops:
                    loop.calm.set()
                for producer in self.producers:
                    producer.ending.set()
            with self.judging_anyway():
                self.read_end()

    def expect_commits(self, after, when):
        def idle():
            return [
                producer.name
                for producer in self.producers
                if producer.last_commit < after and producer.thread.is_alive()
            ]

        for name in until([], idle, run.CLIENTS_WITHIN_S):
            self.history.note("failed", f"{name} commits nothing within {run.CLIENTS_WITHIN_S} s {when}")

    def read_end(self):
        """Puts the final state into the ledger, once the transactions have ended and all clients have caught up."""
        self.wait(lambda: self.read_ends(clients.TOPICS), ENDED_WITHIN_S)
        for topic in clients.TOPICS:
            self.ledger.log.update(self.log_of(topic))
        self.wait(self.have_caught_up, CAUGHT_UP_WITHIN_S)
        self.wait(lambda: self.read_ends([*self.own_topics, probes.OFFSETS_TOPIC]), ENDED_WITHIN_S)

        def read_copies():
            offsets = {loop: self.offsets_of(loop) for loop in self.loops}
            self.ledger.pending = [
                (loop.group, index) for loop, found in offsets.items() for index in found if found[index] is None
            ]
            for loop, found in offsets.items():
                stable_ones = {index: offset for index, offset in found.items() if offset is not None}
                self.ledger.copies[loop.client] = checker.Copy(clients.PLAIN, self.log_of(loop.target), stable_ones)
            return not self.ledger.pending

        self.wait(read_copies, ENDED_WITHIN_S)

    def wait(self, is_done, within_s):
        """Calls a function until it returns True. The checker judges the state that the last call has left."""

        def look():
            try:
                return is_done()
            except OSError as error:
                return str(error)

        if isinstance(reason := until(True, look, within_s, LOOK_S), str):
            self.history.note("hanging", reason)

    def read_ends(self, topics):
        self.ledger.ends = stable.ends(self.cluster, topics)
        return all(stable_end >= high for stable_end, high in self.ledger.ends.values())

    def have_caught_up(self):
        lasts = {place: found[-1][0] for place, found in self.ledger.log.items() if found}
        positions = [
            {read.place: read.offset + 1 for read in self.ledger.reads[client]} for client in self.ledger.clients
        ]
        positions += [
            dict.fromkeys(lasts, float("inf"))
            | {(clients.PLAIN, index): offset or 0 for index, offset in self.offsets_of(loop).items()}
            for loop in self.loops
        ]
        return all(found.get(place, 0) > last for found in positions for place, last in lasts.items())

    def offsets_of(self, loop):
        return stable.group_offsets(self.cluster, loop.group, clients.PLAIN, load.PARTITIONS)

    def log_of(self, topic):
        """Returns place -> pairs of offset and value, from a new consumer. librdkafka's default is `read_committed`."""
        found = self.reader.messages(topic)
        return {
            (topic, index): [(message.offset(), message.value().decode()) for message in found[index]]
            for index in range(load.PARTITIONS)
        }

    def judge_bucket(self):
        self.drill.judge(self.ledger.transactions, {loop.group: (clients.PLAIN, loop.target) for loop in self.loops})

    def outcome(self):
        self.ledger.minutes = (self.ended - self.began) / 60
        self.ledger.clock_faults = [
            (fault.began, fault.healed + LOOK_S) for fault in self.history.faults if fault.kind == "clock"
        ]
        judge = checker.Checker(self.ledger)
        self.history.noted += judge.violations()
        self.write_ledger()
        outcome = super().outcome()
        outcome.transactions = judge.table()
        return outcome

    def write_ledger(self):
        """Writes a line for each transaction, with the time of day for the other logs and the time of the run."""
        offsets = {value: offset for found in self.ledger.log.values() for offset, value in found}
        with open(os.path.join(self.directory, "transactions.log"), "w") as file:
            for one in self.ledger.transactions:
                day = time.strftime("%H:%M:%S", time.localtime(time.time() - time.monotonic() + one.began))
                writes = " ".join(
                    f"{checker.name_of(write.place)}@{offsets.get(write.value, '-')}" for write in one.writes
                )
                print(
                    f"{day} {one.began - self.began:.1f} s {one.name} of {one.transactional_id}: {one.result} ({one.response}) {writes}",
                    file=file,
                )
