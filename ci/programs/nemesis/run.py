"""One run with faults: the load, the faults that a seed draws, and the judgement."""

import concurrent.futures
import contextlib
import itertools
import random
import re
import time
import traceback

from harness import kafka, wire
from harness.results import until
from programs.nemesis import bucket, faults, load, moves, probes, records
from programs.nemesis.history import CHECKS, NOTICED_WITHIN_S, STALL_S_MAX, Call, Fault, History
from programs.nemesis.outcome import Outcome
from programs.nemesis.queues import load as queues
from programs.nemesis.queues.checker import CHECKS as QUEUE_CHECKS

# A fault lasts long enough for a stall to exceed its limit, also that of a topic that is created during the fault.
NEW_TOPIC_AFTER_S = 3
HOLD_S = (NEW_TOPIC_AFTER_S + STALL_S_MAX + 1, NEW_TOPIC_AFTER_S + STALL_S_MAX + 4)
CALM_S = (1, 3)
WHOLE_WITHIN_S = 90
# Time limit for the end of a change of `moves` after its fault, and the longest time before the fault.
MOVED_WITHIN_S, HEAD_START_S_MAX = 180, 0.5
# Time limit for the clients to go on after the last fault. Their own timeouts are up to a minute.
CLIENTS_WITHIN_S = 90
# Time limit for the replicas to become equal after the load.
SETTLED_WITHIN_S = 30
LOOK_S = 0.5
STATUS_EVERY_S, STATUS_S_MAX = 2, 3


def plan(kinds, chance):
    """Yields kinds of faults without end. Each kind has its turn before one is repeated."""
    while True:
        yield from chance.sample(kinds, len(kinds))


class Run:
    # Whether the clients keep their own timeouts and back-offs.
    has_defaults = False
    checks = CHECKS
    # The `Drill` of a run with a bucket, the `Queues` of a run whose nodes all know share groups, the `Operator`
    # of a run that ends with procedures from the guides, and the `Traffic` of a run with hot partitions.
    drill = queues = runbooks = traffic = None
    # One of so many faults meets a burst of records. The pause between two backups.
    burst_every, backup_turn_s = 1, 4

    def __init__(self, cluster, installed, directory, seed):
        self.cluster, self.installed, self.directory, self.seed = cluster, installed, directory, seed
        self.history, self.topics = History(), [probes.TOPIC, *load.TOPICS]
        self.probes = probes.Probes(cluster, self.history)
        self.records = load.Records(cluster.bootstrap, directory, random.Random(seed), self.has_defaults)
        self.streams = [load.stream(installed, client, client, cluster.bootstrap, directory) for client in load.CLIENTS]
        self.reassigned = moves.TOPICS
        # The feature level that an upgrade has yet to raise.
        self.old_level = None
        # The numbers of nodes that the changes of `moves` may lead to.
        self.node_counts = range(len(cluster.nodes), len(cluster.nodes) + 2)
        # Settings that the topics of the probes and the load get in addition.
        self.topic_settings = {}
        self.read_copy, self.settled_within_s = records.copy_of, SETTLED_WITHIN_S

    @property
    def reader(self):
        """Returns a new client, which knows the present nodes."""
        client = kafka.Client(self.cluster.bootstrap)
        client.settings["log_level"] = 0
        return client

    def add_queues(self):
        self.queues, self.checks = queues.Queues(self), self.checks | QUEUE_CHECKS
        self.topics += queues.TOPICS
        self.reassigned = [*self.reassigned, *queues.TOPICS]

    def acknowledge_early(self):
        self.topic_settings = {"ouzel.durability": "replicated"}
        self.checks = self.checks | {"early": "batches are acknowledged early before each fault"}

    def expect_busy_shards(self):
        self.checks = self.checks | {"shards": "every shard of every node stores partitions when the faults begin"}

    def upgrade_to(self, binary):
        """Plans a rolling upgrade. Nodes that join already have the new binary."""
        self.cluster.binary, self.old_level = binary, self.cluster.nodes[0].api("cluster")["feature_level"]
        self.checks = self.checks | {
            "upgrade": "faults have hit a mix of two binaries, and then all nodes have reached a higher feature level"
        }

    def play(self, kinds, seconds, rounds_min, has_moves):
        """Returns the outcome of a run with faults of these kinds. It goes on after `seconds` if it has had too few
        rounds, or has not finished its upgrade.
        """
        play_round = self.moving_round if has_moves else self.round
        with self.loaded(), self.judging_anyway():
            if "shards" in self.checks and (idle := until([], self.idle_shards, CLIENTS_WITHIN_S, LOOK_S)):
                self.history.note("shards", f"these shards store no partition: {', '.join(idle)}")
            for number, kind in enumerate(self.rounds(plan(kinds, random.Random(self.seed)))):
                if time.monotonic() > self.began + seconds and number >= rounds_min and not self.old_level:
                    break
                # Each fault has its own chance, so that the files which a fault finds do not change the later faults.
                if not play_round(number, kind, random.Random(f"{self.seed} {number}")):
                    break
        if self.old_level:
            self.history.note("upgrade", "the run has ended before the feature level was raised")
        for judge in filter(
            None,
            (
                self.judge_records,
                self.queues and self.queues.judge,
                self.drill and self.judge_bucket,
                self.runbooks and self.runbooks.play,
                self.judge_files,
            ),
        ):
            with self.judging_anyway():
                judge()
        return self.outcome()

    @contextlib.contextmanager
    def judging_anyway(self):
        """Notes an error of the block as a violation, so that the rest of the run is still judged."""
        try:
            yield
        except Exception as error:
            traceback.print_exc()
            self.history.note("failed", f"a step of the run ends early: {error!r}", time.monotonic())
            self.heal()

    def rounds(self, kinds):
        """Returns the argument of `strike` for each round."""
        return kinds

    @contextlib.contextmanager
    def loaded(self):
        """Runs all clients during the block. Afterwards they finish their work."""
        self.create_topics()
        with contextlib.ExitStack() as stack:
            for stream in self.streams:
                stack.callback(stream.host.kill)
                stream.start(None if self.has_defaults else load.TIMEOUT_MS, has_defaults=self.has_defaults)
            self.groups = load.Groups(self.installed, self.cluster.bootstrap, self.directory, self.has_defaults)
            stack.callback(self.groups.host.kill)
            for stream in self.streams:
                stream.wait_for("read", 0)
            with self.more_load(), self.records, self.probes, contextlib.ExitStack() as parts:
                for part in filter(None, (self.queues, self.drill, self.runbooks, self.traffic)):
                    parts.enter_context(part.under_load())
                self.began = time.monotonic()
                yield
                self.ended = time.monotonic()
            with self.judging_anyway():
                self.end_clients()

    def more_load(self):
        """Returns a context in which further clients run."""
        return contextlib.nullcontext()

    def create_topics(self):
        with wire.Client(self.cluster.bootstrap) as client:
            client.create_topics(
                [probes.TOPIC],
                3 * len(self.cluster.nodes),
                (load.COMMON | self.topic_settings).items(),
                self.factor_of(probes.TOPIC),
            )
            for topic, settings in load.TOPICS.items():
                settings = self.with_tiering(topic, settings) | self.topic_settings
                client.create_topics([topic], load.PARTITIONS, settings.items(), self.factor_of(topic))
            until(0, lambda: client.find_coordinator(probes.GROUPS[0]))
        if self.queues:
            self.queues.create()
        if self.runbooks:
            self.runbooks.create_topics()
        self.cluster.wait_until_whole()

    def with_tiering(self, topic, settings):
        """Returns the settings of a topic, with a short local retention if it can have one."""
        return settings | bucket.TIERING if self.drill and "cleanup.policy" not in settings else settings

    def factor_of(self, topic):
        return len(self.cluster.nodes) if topic == load.JAVA else 3

    def round(self, number, kind, chance):
        """Plays one fault. Returns whether the cluster is whole afterwards."""
        self.rest(chance)
        return self.heal() and self.upgrade(chance) and self.strike(number, kind, chance)

    def moving_round(self, number, kind, chance):
        """Plays one fault during a change of `moves`. Returns whether both have come to a good end."""
        self.rest(chance)
        if not (self.heal() and self.upgrade(chance)):
            return False
        if self.traffic:
            self.traffic.concentrate()
        with moves.draw(self.cluster, self.node_counts, self.reassigned, chance)(self.cluster, chance) as (text, lack):
            print(f"{time.monotonic() - self.began:4.0f} s  {text}")
            self.probes.watch_new_nodes()
            time.sleep(chance.uniform(0, HEAD_START_S_MAX))
            if not self.strike(number, kind, chance, has_moves=True):
                return False
            if reason := self.outlast(lack):
                self.history.note("healing", f"{text}, with no end in {MOVED_WITHIN_S} s: {reason}", time.monotonic())
        return not reason

    def rest(self, chance):
        time.sleep(chance.uniform(*CALM_S))

    def upgrade(self, chance):
        """Takes the next step of an upgrade, if there is one. Returns whether the cluster is whole afterwards."""
        now = time.monotonic()
        if old := [node for node in self.cluster.nodes if node.binary != self.cluster.binary]:
            node = chance.choice(old)
            print(f"{now - self.began:4.0f} s  node {node.id} gets the new binary")
            node.end(is_clean=chance.random() < 0.5)
            node.binary = self.cluster.binary
            is_whole = self.heal()
            ended = time.monotonic()
            self.history.faults.append(
                Fault(
                    "a new binary",
                    [node.id],
                    kind="upgrade",
                    began=now,
                    held=now,
                    ended=ended,
                    healed=ended,
                    is_visible=False,
                )
            )
            return is_whole
        if self.old_level:
            print(f"{now - self.began:4.0f} s  {self.cluster.order('upgrade').strip()}")
            if behind := self.outlast(
                lambda: [
                    node.id for node in self.cluster.nodes if node.api("cluster")["feature_level"] <= self.old_level
                ]
            ):
                self.history.note(
                    "upgrade", f"not all nodes have left the feature level {self.old_level}: {behind}", now
                )
            self.old_level = None
        return True

    def outlast(self, lack):
        """Waits for moves, until the function `lack` returns nothing. Returns None, or its last result."""

        def look():
            try:
                return lack() or None
            except OSError as error:
                return str(error)

        return until(None, look, MOVED_WITHIN_S, LOOK_S)

    def strike(self, number, kind, chance, has_moves=False):
        """Makes a fault in a whole cluster, and ends it. Returns whether the cluster is whole afterwards."""
        hold_s = chance.uniform(*HOLD_S)
        if "early" in self.checks and not until(True, self.has_acknowledged_early, CLIENTS_WITHIN_S, LOOK_S):
            self.history.note("early", "no running node has acknowledged a batch early", time.monotonic())
        with self.fault(kind, chance, has_moves) as fault:
            if fault.hold_s is None:
                self.hold(fault, hold_s, f"new-{number}", chance)
            else:
                time.sleep(fault.hold_s)
        return self.recover([fault])

    def idle_shards(self):
        pages = {node: node.get("/metrics")[1] for node in self.cluster.nodes}
        return [
            f"{shard} of node {node.id}"
            for node, page in pages.items()
            for shard in range(node.shards)
            if not re.search(rf'^ouzel_partitions{{shard="{shard}"}} [1-9]', page, re.MULTILINE)
        ]

    def has_acknowledged_early(self):
        return any(
            re.search(r"^ouzel_early_acks_total\S* [1-9]", node.get("/metrics")[1], re.MULTILINE)
            for node in self.cluster.nodes
            if node.runs()
        )

    @contextlib.contextmanager
    def fault(self, kind, chance, has_moves, overlaps=False):
        """Holds a fault during the block, and notes it in the history."""
        began = time.monotonic()
        with self.begin(kind, chance) as fault:
            fault.kind, fault.began, fault.held, fault.has_moves, fault.overlaps = (
                kind,
                began,
                time.monotonic(),
                has_moves,
                overlaps,
            )
            self.history.faults.append(fault)
            print(f"{began - self.began:4.0f} s  {'+ ' * overlaps}{kind} of {fault.nodes}: {fault.text}")
            if len(self.history.faults) % self.burst_every == 0:
                self.records.wants_burst.set()
            yield fault
            fault.ended = time.monotonic()

    def begin(self, kind, chance):
        """Returns the context of a fault."""
        return faults.FAULTS[kind](self.cluster, chance)

    def recover(self, ended):
        """Heals the cluster after these faults. Returns whether it is whole."""
        is_whole = self.heal()
        for fault in ended:
            fault.healed = time.monotonic()
        if is_whole and any(fault.needs_copy for fault in ended):
            self.note(records.bulk_faults(self.reader, self.records.ledgers[load.BULK]), ended[-1].ended)
        if is_whole and self.queues:
            self.queues.expect_progress()
        return is_whole

    def hold(self, fault, hold_s, topic, chance):
        """Waits during a fault. Meanwhile a topic is created, and each node is asked for its status."""
        node = chance.choice([node for node in self.cluster.nodes if not fault.takes_majority([node.id])])
        time.sleep(NEW_TOPIC_AFTER_S)
        with (
            self.probes.new_topic(topic, node),
            concurrent.futures.ThreadPoolExecutor(4 * len(self.cluster.nodes)) as pool,
        ):
            for after_s in itertools.takewhile(
                lambda at: at < hold_s - 1, itertools.count(NOTICED_WITHIN_S, STATUS_EVERY_S)
            ):
                time.sleep(max(0, fault.held + after_s - time.monotonic()))
                for asked in self.cluster.nodes:
                    pool.submit(self.ask_status, asked)
            time.sleep(max(0, fault.held + hold_s - time.monotonic()))

    def ask_status(self, node):
        began, is_well = time.monotonic(), not node.complaint(STATUS_S_MAX)
        self.history.statuses.append(Call(began, time.monotonic(), node.id, is_well))

    def heal(self, within_s=WHOLE_WITHIN_S, attend=None):
        """Starts the nodes that are down, and waits until the cluster is whole. Returns whether it is. `attend`
        replaces the method of that name.
        """
        attend, failed = attend or self.attend, []

        def lack():
            for node in self.cluster.nodes:
                if node.has_failed() and not attend(node):
                    self.history.note(
                        "ended",
                        f"node {node.id} ended with {node.process.returncode}: {node.last_words()}",
                        time.monotonic(),
                    )
                    # The run has failed. It goes on with an empty disk, because it may find more.
                    if node in failed:
                        node.wipe()
                    failed.append(node)
                    node.spawn()
                if not node.process:
                    node.spawn()
            try:
                return self.cluster.lack() or self.cluster.nodes[0].complaint(STATUS_S_MAX)
            except RuntimeError as error:
                return str(error)

        if reason := until(None, lack, within_s, LOOK_S):
            self.history.note("healing", f"the cluster is not whole after {within_s} s: {reason}", time.monotonic())
        return not reason

    def attend(self, node):
        """Starts a node that has ended with good reason. Returns whether it had one."""
        return False

    def end_clients(self):
        for stream in self.streams:
            if silent := until([], lambda: stream.current().silent("acked", self.ended), CLIENTS_WITHIN_S):
                self.history.note("failed", f"{stream.name} gets no acknowledgement from the partitions {silent}")
            try:
                stream.end()
                self.note(
                    (rule, f"{stream.name}: {text}")
                    for rule, texts in stream.faults(self.reader).items()
                    for text in texts
                )
            except RuntimeError as error:
                self.history.note("failed", str(error))
        ends = {
            f"{load.LIBRDKAFKA}/{index}": len(acked)
            for index, acked in enumerate(self.streams[load.CLIENTS.index(load.LIBRDKAFKA)].ledger.acked)
        }
        until([], lambda: self.groups.behind(ends), CLIENTS_WITHIN_S)
        self.note(("groups", text) for text in self.groups.faults(ends))

    def judge_records(self):
        ledgers = self.records.ledgers
        self.note(("failed", text) for text in self.records.refusals)
        self.note(
            ("reordered", f"{log.name}: {text}") for log in itertools.chain(*ledgers.values()) for text in log.faults
        )
        self.note(records.bulk_faults(self.reader, ledgers[load.BULK]))
        self.note(records.probe_faults(self.reader, self.probes.acked))
        for topic in [*self.topics, probes.OFFSETS_TOPIC]:
            self.note(
                records.replica_faults(self.cluster, topic, ledgers[load.KEYS], self.read_copy, self.settled_within_s)
            )
        self.note(records.verify_faults(self.cluster.nodes[0], self.settled_within_s))
        self.heal()

    def judge_bucket(self):
        self.drill.judge()

    def judge_files(self):
        for node in self.cluster.nodes:
            node.end(is_clean=True)
            if node.has_failed():
                self.history.note(
                    "ended", f"node {node.id} ended with {node.process.returncode} after SIGTERM: {node.last_words()}"
                )
            self.note(records.file_faults(node))

    def note(self, found, at=None):
        for check, text in found:
            self.history.note(check, text, at)

    def outcome(self):
        acked = sum(len(events) for stream in self.streams for events in stream.ledger.acked)
        acked += sum(log.acknowledged for log in itertools.chain(*self.records.ledgers.values())) + sum(
            map(len, self.probes.acked.values())
        )
        return Outcome.of(self.history, self.checks, self.began, self.ended, self.streams, acked)
