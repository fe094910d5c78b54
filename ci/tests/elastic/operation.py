"""A run in which an operator changes the cluster step by step, under the load and the checks of ci/nemesis."""

import contextlib
import time

from harness import nodes
from harness.results import some, table, until
from programs.nemesis import load, machines, page, probes, records, run
from programs.nemesis.history import CHECKS, Fault

# Time limit for the end of a node that is removed.
ENDED_WITHIN_S = 30
# The factor of a topic that names none.
DEFAULT_FACTOR = -1
# A small journal is created fast, and wraps under a light load.
SETTINGS = {**machines.SETTINGS, "journal.bytes.max": "32MiB"}


class Operation(run.Run):
    """The steps that growth and upgrade share."""

    has_defaults = True
    checks = {check: fact for check, fact in CHECKS.items() if check != "status"}

    def __init__(self, testbed, binary, count, seed):
        cluster = nodes.Cluster(binary, testbed.directory, count, shards=testbed.options.shards or 2, settings=SETTINGS)
        if count == 1:
            cluster.nodes[0].stand_alone()
        super().__init__(testbed.start(cluster), testbed.installed, testbed.directory, seed)

    def factor_of(self, topic):
        return DEFAULT_FACTOR

    @contextlib.contextmanager
    def under_load(self):
        """Runs the clients during the block, and then checks their history."""
        with self.loaded():
            if not until(True, self.groups.are_balanced):
                raise RuntimeError(f"the members of the groups do not share the partitions; see {self.groups.host.log}")
            calm_ns = time.monotonic_ns()
            yield

        errors = [
            f"{member.name} at {event['t'] / 1e9 - self.began:.0f} s: {event['why']}"
            for found in self.groups.members.values()
            for member in found
            for event in member.said("refused")
            if event["t"] > calm_ns
        ]
        self.judge_records()
        self.judge_files()
        outcome = self.outcome()
        print(table(page.fault_rows(outcome)))

        violations = [f"{check}: {outcome.verdict(check)}" for check in outcome.checks if outcome.texts(check)]
        assert not violations, "\n".join(violations)
        assert not errors, some(errors)

    @contextlib.contextmanager
    def step(self, kind, ids, away=()):
        """Notes the block as a step. Afterwards the cluster must be whole, and all streams must go on."""
        now = time.monotonic()
        step = Fault(kind, list(ids), away=list(away), kind=kind, began=now, held=now)
        self.history.faults.append(step)
        print(f"{now - self.began:4.0f} s  {kind}: {' '.join(map(str, ids))}")
        self.records.wants_burst.set()
        yield
        step.ended = time.monotonic()
        self.cluster.wait_until_whole()
        step.healed = time.monotonic()
        for stream in self.streams:
            stream.wait_for("acked", step.healed)
            stream.wait_for("read", step.healed)

    def expect(self, fact, fault):
        """Checks that the function `fault` comes to return nothing, while no node ends."""
        found = self.outlast(lambda: self.cluster.expect_running() or fault())
        assert not found, f"{fact}: {found}"

    def expect_copies(self, count, topics):
        def fault():
            return some(
                [
                    f"{topic}/{index} is on {ids}"
                    for topic in topics
                    for index, ids in enumerate(self.cluster.replicas_of(topic))
                    if len(ids) != count
                ]
            )

        self.expect(f"the number of copies is {count} in {', '.join(topics)}", fault)

    def all_topics(self):
        return [*self.topics, probes.OFFSETS_TOPIC]

    def stop(self, node):
        if not node.stop():
            raise RuntimeError(f"node {node.id} ended with {node.process.returncode} after SIGTERM; see {node.log}")

    def join(self, count=1):
        """Starts new nodes, all at once. A single node has no peer port, so it restarts with the list of all nodes."""
        restarted = self.cluster.nodes[:1] if len(self.cluster.nodes) == 1 else []
        with self.step("join", [self.cluster.add().id for _ in range(count)], away=[node.id for node in restarted]):
            for node in restarted:
                self.stop(node)
                node.join(self.cluster.nodes)
            self.probes.watch_new_nodes()
            self.cluster.start()

    def remove(self, node, is_dead=False):
        """Removes a node with `ouzel cluster remove`. A node that runs must end by itself."""
        with self.step("kill and remove" if is_dead else "remove", [node.id]):
            if is_dead:
                node.end()
                self.cluster.let_leave(node)
            try:
                self.cluster.order("remove", node.id)
            except RuntimeError as error:
                # The sockets of a killed leader of the metadata outlive it for a moment, and may take the change.
                if not is_dead or "it is not known whether" not in str(error):
                    raise
                self.cluster.order("remove", node.id)
            if not is_dead:
                self.cluster.let_leave(node)
                assert until(0, node.process.poll, ENDED_WITHIN_S) == 0, f"node {node.id} ends with"
            self.expect(f"no node counts node {node.id} any more", self.cluster.strangers)
        # The probes and the streams would not notice a copy that has lost old records.
        self.note(records.bulk_faults(self.reader, self.records.ledgers[load.BULK]), time.monotonic())
