"""The incidents of a run. Each has its own topic and applications, and the seed draws the outages and the victims."""

import itertools
import random
import signal
import subprocess
import time
import traceback

from harness import nodes, wire
from harness.results import until
from programs.nemesis.history import Violation
from programs.nemesis.outcome import Outcome
from programs.nemesis.topic_restore.applications import LIBRARIES, PRODUCER, ROLES
from programs.nemesis.topic_restore.checker import CHECKS
from programs.nemesis.topic_restore.incident import WITHIN_S, Incident

# The only backups are those of the incidents, so that records are always missing from the newest one.
BUCKET_SETTINGS = {"backup.interval.ms": 3_600_000}
# The long outage exceeds topic.metadata.propagation.max.ms, after which librdkafka believes that a topic is gone.
SHORT_OUTAGE_S, LONG_OUTAGE_S = (0, 8), (35, 40)
LEADER_NOT_AVAILABLE = 5
LOOK_S = 0.005


def play(cluster, installed, directory, seed):
    chance, began = random.Random(seed), time.monotonic()
    parts = cluster, installed, directory
    incidents = [
        Incident(*parts, "deleted", outage_s=chance.uniform(*LONG_OUTAGE_S)),
        DeadLeader(*parts, "dead-leader", outage_s=chance.uniform(*SHORT_OUTAGE_S), chance=chance),
        InterruptedRestore(*parts, "interrupted", outage_s=chance.uniform(*SHORT_OUTAGE_S), chance=chance),
        Incident(*parts, "recreated", is_recreated=True, outage_s=chance.uniform(*SHORT_OUTAGE_S)),
    ]

    violations = []
    for incident in incidents:
        print(f"{time.monotonic() - began:4.0f} s  {incident.topic}, with an outage of {incident.outage_s:.0f} s")
        cluster.order("config", f"auto.create.topics.enable={str(incident.is_recreated).lower()}")
        try:
            found = incident.play()
        except (RuntimeError, OSError, subprocess.TimeoutExpired) as error:
            traceback.print_exc()
            found = [("failed", f"a step ends early: {error}")]
        print(f"{time.monotonic() - began:4.0f} s  the gaps are {incident.report.get('gaps')}")
        violations += [Violation(check, f"{incident.topic}: {text}") for check, text in found]
        cluster.start()
        cluster.wait_for_preferred_leaders()

    acked = sum(len(incident.history.acks) for incident in incidents)
    restored = [incident for incident in incidents if incident.history.log]
    return Outcome(CHECKS, violations, time.monotonic() - began, acked, figures=figures(restored))


def figures(incidents):
    """Returns a table of the times that the applications take to use all partitions again."""
    histories = [incident.history for incident in incidents]
    rows = [["s from the restore until it resumes", *(incident.topic for incident in incidents)]]
    for library in LIBRARIES:
        rows.append([f"{library} {PRODUCER}", *(f"{one.produced_after_s(library):.1f}" for one in histories)])
    for key in itertools.product(LIBRARIES, ROLES):
        rows.append([" ".join(key), *(f"{one.resumed_after_s(one.readers[key]):.1f}" for one in histories)])
    return rows


class IncidentWithFault(Incident):
    """An incident in which a node is killed. The node returns when the restore has ended."""

    def __init__(self, *arguments, chance, **options):
        super().__init__(*arguments, **options)
        self.chance = random.Random(chance.random())

    def finish(self):
        self.broker.start()
        super().finish()


class DeadLeader(IncidentWithFault):
    """An incident in which a partition's leader hangs during the deletion and dies, so it never reports its end offset.

    The restore then has to leave its largest gap. A leader that was simply killed would have a successor too soon.
    """

    def delete(self):
        sets = self.broker.nodes[0].replica_sets()
        metadata_leader = self.broker.node(next(one["leader"] for one in sets if one["id"] == nodes.METADATA_SET))
        leaders = sorted(set(metadata_leader.leaders(self.topic).values()) - {metadata_leader.id})
        victim = self.broker.node(self.chance.choice(leaders))

        victim.process.send_signal(signal.SIGSTOP)
        try:
            with wire.Client(metadata_leader.bootstrap) as client:
                client.delete_topics([self.topic])
        finally:
            victim.end()


class InterruptedRestore(IncidentWithFault):
    """An incident in which a node and the command are killed while the topic is hidden, so the operator repeats it."""

    def restore(self):
        victim = self.chance.choice(self.broker.nodes)
        with self.command(*self.restore_words()) as process:
            until(True, lambda: self.is_hidden(victim) or process.poll() is not None, WITHIN_S, LOOK_S)
        victim.end()

        if not until(True, lambda: all(map(self.is_hidden, self.running_nodes())), WITHIN_S):
            raise RuntimeError("the restore was not interrupted while the topic was hidden")
        return super().restore()

    def is_hidden(self, node):
        return self.metadata(node)["ErrorCode"] == LEADER_NOT_AVAILABLE
