"""The operator who follows the guides at the end of a run, and the checks after each procedure."""

import concurrent.futures
import os
import random
import time

import confluent_kafka

from harness import full_disk, wire
from harness.results import until
from programs.nemesis import bucket, load, moves, records
from programs.nemesis.mistakes import canaries, remedies
from programs.nemesis.runbooks import procedures, writers
from programs.nemesis.runbooks.ledger import Ledger, digest

# Each topic has one partition, because a guide's precondition applies to a whole topic. The archives are tiered but
# keep all records on disk, and there are several so that a node with a full disk is likely to follow one of them.
ARCHIVES = [f"archive-{number}" for number in range(4)]
ARCHIVE = {"remote.storage.enable": "true", "local.retention.ms": "-2"}
TIERED_TOPICS = {**dict.fromkeys(ARCHIVES, ARCHIVE), "trimmed": bucket.TIERING}
# Backups would give even an untiered topic chunks in the bucket, which would hide a loss on the disks.
NO_UPLOADS = {"remote.storage.enable": "true", "remote.log.copy.disable": "true"}
# A full disk drops only closed segments, and these topics would take a long time to fill one.
COMMON = load.COMMON | {"segment.ms": "5000"}
# The topics begin with enough records for a chunk, so that even an early fault finds something in the bucket.
FIRST_RECORDS = 100
# The size of a log includes up to one block of padding for each segment.
BLOCK_BYTES = 4096
READ_ERRORS = (OSError, RuntimeError, confluent_kafka.KafkaException)
# Unless the procedures are named, the operator begins new ones for this long.
BEGIN_WITHIN_S = 45
FULL_S_MAX, LOOK_S = 15, 0.5


class Operator:
    def __init__(self, run, names):
        """`names` lists the procedures that must all run. If it is None, the operator runs as many as time allows."""
        self.run, self.cluster, self.names = run, run.cluster, names
        self.tiered_topics = TIERED_TOPICS if self.cluster.bucket else {}
        self.ledgers = {topic: Ledger(topic) for topic in [*self.tiered_topics, procedures.UNTIERED]}
        self.writers = writers.Writers(self.cluster, self.ledgers)

    def create_topics(self):
        with wire.Client(self.cluster.bootstrap) as client:
            for topic in self.ledgers:
                settings = self.tiered_topics.get(topic, NO_UPLOADS if self.cluster.bucket else {})
                client.create_topics([topic], 1, (COMMON | settings).items(), 3)
        self.writers.write(FIRST_RECORDS)

    def under_load(self):
        """Returns a context in which the topics get records, so that they share the history of the cluster."""
        return self.writers.trickling()

    def play(self):
        """Runs procedures in a seeded order. It stops at the first violation, which later checks would only repeat."""
        names = self.names or procedures.possible(self.cluster.bucket)
        deadline = time.monotonic() + BEGIN_WITHIN_S
        self.cluster.spared, done = [], []
        if not self.judge("before the first procedure"):
            return

        for name in random.Random(f"{self.run.seed} procedures").sample(names, len(names)):
            if done and not self.names and time.monotonic() > deadline:
                break
            print(f"{time.monotonic() - self.run.began:4.0f} s  procedure {name}")
            done.append(name)
            if not self.perform(name):
                return
        self.note(f"after {', '.join(done)}", self.load_faults())
        print(f"{time.monotonic() - self.run.began:4.0f} s  the procedures are done")

    def perform(self, name):
        """Runs a procedure, and returns whether the checks after it hold."""
        try:
            procedures.PROCEDURES[name](self, random.Random(f"{self.run.seed} {name}"))
            return self.judge(f"after {name}")
        except RuntimeError:
            # A procedure that gets stuck may only have met a busy host, but it may also have destroyed records.
            self.note(f"after {name} got stuck", self.ledger_faults())
            raise

    def judge(self, when):
        """Writes more records, and then checks all replicas. Returns whether the run has had no such violation yet."""
        if self.has_violation():
            return False
        self.settle()
        self.writers.write()
        # A follower may take a moment to apply the last records.
        self.note(when, until([], self.ledger_faults, self.run.settled_within_s, LOOK_S))
        return not self.has_violation()

    def has_violation(self):
        return any(found.check == "runbooks" for found in self.run.history.noted)

    def note(self, when, texts):
        for text in texts:
            self.run.history.note("runbooks", f"{when}: {text}")

    def ledger_faults(self):
        """Reads each topic with a new consumer, and then from each node's own replica, since any of them may lead
        later.
        """
        # A new consumer spends most of its time waiting, so those run concurrently. A small node only has memory for
        # one read through its admin API at a time.
        with concurrent.futures.ThreadPoolExecutor(len(self.ledgers)) as pool:
            consumed = list(pool.map(lambda topic: list(self.consumer_faults(topic)), self.ledgers))
        return [text for texts in (*consumed, *map(self.replica_faults, self.ledgers)) for text in texts]

    def consumer_faults(self, topic):
        try:
            consumed = [
                records.Stored(one.offset(), one.key(), digest(one.value()))
                for one in self.run.reader.messages(topic)[0]
            ]
            yield from (f"{topic}, read by a consumer: {text}" for text in self.ledgers[topic].faults(consumed))
        except READ_ERRORS as error:
            yield f"{topic} cannot be read: {error}"

    def replica_faults(self, topic):
        try:
            for node in self.replicas_of(topic):
                copy = self.run.read_copy(node, topic, 0)
                yield from (f"{topic} on node {node.id}: {text}" for text in self.ledgers[topic].faults(copy))
        except READ_ERRORS as error:
            yield f"{topic} cannot be read: {error}"

    def load_faults(self):
        """Repeats the checks of the main load's records. These take too long to follow every procedure."""
        run, ledgers = self.run, self.run.records.ledgers
        found = [
            *records.bulk_faults(run.reader, ledgers[load.BULK]),
            *records.probe_faults(run.reader, run.probes.acked),
            *records.replica_faults(self.cluster, load.KEYS, ledgers[load.KEYS], run.read_copy, run.settled_within_s),
            *records.verify_faults(self.cluster.nodes[0], run.settled_within_s),
        ]
        return [f"{check}: {text}" for check, text in found]

    def settle(self, suspect=None):
        """Starts the nodes that are down, and waits until the cluster is healthy and no partition moves.

        The node `suspect` may refuse to start. In that case the operator applies the remedy that its error names.
        """
        helper = remedies.Operator(self.cluster, self.run.history, canaries.Canaries(), suspect)
        if not self.run.heal(attend=lambda node: node is suspect and helper.attend()):
            raise RuntimeError("the cluster does not become healthy")
        if reason := self.run.outlast(self.cluster.moving):
            raise RuntimeError(f"the moves do not finish: {reason}")
        self.cluster.wait_for_preferred_leaders()

    def replicas_of(self, topic):
        """Returns the nodes of a topic, with the preferred leader first."""
        return list(map(self.cluster.node, self.cluster.replicas_of(topic)[0]))

    def offset(self, topic, timestamp):
        """Returns the leader's answer to ListOffsets."""
        topics = [
            {"Name": topic, "Partitions": [{"PartitionIndex": 0, "CurrentLeaderEpoch": -1, "Timestamp": timestamp}]}
        ]
        rows = []

        def ask():
            with wire.Client(self.replicas_of(topic)[0].bootstrap) as client:
                rows.append(wire.rows_of(client.request("ListOffsets", 8, ReplicaId=-1, Topics=topics))[topic, 0])
            return rows[-1]["ErrorCode"]

        if error := until(0, ask):
            raise RuntimeError(f"ListOffsets for {topic} fails with error {error}")
        return rows[-1]["Offset"]

    def ensure_spare_node(self, chance):
        """Adds a node if the others would be too few for the replicas after a removal."""
        if len(self.cluster.nodes) == min(self.run.node_counts):
            with moves.join(self.cluster, chance) as (text, _):
                print(f"        {text}")

    def ensure_short_follower(self):
        """Makes sure that the disk of an archive's follower has been full, so that it has dropped tiered records.

        The fault `full` usually leaves such a follower behind, but a later move or a new disk may have replaced it.
        """
        topic = min(
            ARCHIVES,
            key=lambda topic: (self.offset(topic, procedures.EARLIEST_LOCAL), not self.has_short_follower(topic)),
        )
        if self.has_short_follower(topic):
            print(f"        a follower of {topic} has dropped records that its leader has on disk")
            return

        node = self.replicas_of(topic)[-1]
        filler = os.path.join(node.mount, "filler")
        print(f"        the disk of node {node.id}, which follows {topic}, is full for a moment")

        def has_dropped():
            # A node only notices a full disk when it has enough new records to write them to a segment.
            full_disk.fill(filler)
            self.writers.write(FIRST_RECORDS, [topic])
            return until(True, lambda: self.has_short_follower(topic), LOOK_S)

        try:
            until(True, has_dropped, FULL_S_MAX, 0)
        finally:
            full_disk.free(filler)
        self.settle()

    def has_short_follower(self, topic):
        """Returns whether a follower has fewer bytes of records than its leader, although it has caught up."""
        leader, *followers = (self.local_log(node, topic) for node in self.replicas_of(topic))
        record_bytes_min = leader["bytes"] - leader["segments"] * BLOCK_BYTES
        return any(one["end_offset"] == leader["end_offset"] and one["bytes"] < record_bytes_min for one in followers)

    def local_log(self, node, topic):
        return node.api(f"topics/{topic}?replica=local")["partitions"][0]
