"""An operator who asks for backups during the faults, and in the end restores two of them and a deleted topic."""

import concurrent.futures
import contextlib
import json
import os
import random
import subprocess
import threading
import time

import confluent_kafka

from harness import brokers, kafka, nodes, wire
from harness.results import until
from programs.nemesis import load, probes
from programs.nemesis.backups.checker import Backup, Promises, State
from programs.nemesis.queues.load import DEAD_LETTERS
from programs.nemesis.records import VERIFY_S_MAX, Stored
from programs.nemesis.transactions import stable

BACKUP_S_MAX = 30
READ_TURN_S, READ_WAIT_MS = 0.5, 500
# Time limit for a backup of a whole cluster, and for a restored node to abort the open transactions.
WITHIN_S, LOOK_S = 60, 1
LOCAL_START = -4


class Drill:
    def __init__(self, run):
        self.run, self.cluster, self.history = run, run.cluster, run.history
        self.chance, self.backups, self.read_count = random.Random(f"{run.seed} drill"), [], 0
        # Further backups to restore at the end, each with the binary that has to read it.
        self.restores = []
        # The error of the last backup that has failed.
        self.failure = None

    @contextlib.contextmanager
    def under_load(self):
        """Makes backups and reads old records during the block."""
        ending = threading.Event()

        def repeat(turn, pause_s):
            while not ending.wait(pause_s):
                turn()

        with concurrent.futures.ThreadPoolExecutor() as pool:
            threads = [
                pool.submit(repeat, self.back_up, self.run.backup_turn_s),
                pool.submit(repeat, self.read_old_record, READ_TURN_S),
            ]
            try:
                yield
            finally:
                ending.set()
            for thread in threads:
                with self.run.judging_anyway():
                    thread.result()

    def back_up(self):
        """Asks any node for a backup. Returns whether it has made a complete one."""
        began = time.monotonic()
        try:
            made = json.loads(self.order("backup", "create", "--json", within_s=BACKUP_S_MAX))
        except (RuntimeError, subprocess.TimeoutExpired) as error:
            self.failure = error
            return False
        if made["stale_partitions"] or made["unpaused_coordinators"]:
            # The backup itself says that it is incomplete, so the checker's rules do not apply to it.
            self.failure = f"the backup is incomplete: {made}"
            return False
        self.backups.append(Backup(made["number"], began, time.monotonic()))
        return True

    def order(self, *words, within_s=brokers.COMMAND_WITHIN_S, binary=None):
        """Runs a command against any node. Returns its output."""
        node = self.chance.choice(self.cluster.nodes)
        done = subprocess.run(
            [binary or self.cluster.binary, *words],
            env=os.environ | {"OUZEL_ADMIN": node.admin, "OUZEL_BOOTSTRAP": node.native},
            capture_output=True,
            text=True,
            timeout=within_s,
        )
        if done.returncode:
            raise RuntimeError(
                f"ouzel {' '.join(words)} ended with {done.returncode}: {(done.stdout + done.stderr)[-500:]}"
            )
        return done.stdout

    def read_old_record(self):
        """Fetches any acknowledged record of the bulk at each node that claims its partition."""
        log = self.chance.choice(self.run.records.ledgers[load.BULK])
        claims = {
            node
            for node, (_, leaders) in self.run.probes.views.copy().items()
            if leaders.get((log.topic, log.index)) == node
        }
        for node in [node for node in self.cluster.nodes if node.id in claims and log.acknowledged]:
            offset = self.chance.randrange(log.acknowledged)
            with contextlib.suppress(OSError), wire.Client(node.bootstrap, probes.RESPONSE_S_MAX) as client:
                client.socket.sendall(
                    wire.fetch_request(log.topic, probes.FETCH_BYTES, log.index, offset, READ_WAIT_MS)
                )
                error, _, records = client.fetched()
                self.read_count += bool(records)
                if error == wire.OFFSET_OUT_OF_RANGE or (records and log.records[offset].value not in records):
                    self.history.note(
                        "tiers",
                        f"node {node.id} denies or changes offset {offset} of {log.name}: error {error}",
                        time.monotonic(),
                    )

    def judge(self, transactions=(), loops=()):
        """Checks the tiers and the restores. Call it when the cluster is whole and idle. See `Promises` for the
        arguments.
        """
        with self.noting("tiers"):
            self.judge_tiers()
        with self.noting("restore"):
            self.judge_backups(list(transactions), dict(loops))

    @contextlib.contextmanager
    def noting(self, check):
        try:
            yield
        except (RuntimeError, OSError, subprocess.TimeoutExpired, confluent_kafka.KafkaException) as error:
            self.history.note(check, str(error))

    def judge_tiers(self):
        if not self.read_count:
            raise RuntimeError("no old record was read")
        if not until(True, self.have_records_left, WITHIN_S, LOOK_S):
            raise RuntimeError(f"the first record of {load.BULK}/0 is still on the disk of its leader")
        self.order("cluster", "verify", "--remote", within_s=VERIFY_S_MAX)

    def have_records_left(self):
        topics = [
            {
                "Name": load.BULK,
                "Partitions": [{"PartitionIndex": 0, "CurrentLeaderEpoch": -1, "Timestamp": LOCAL_START}],
            }
        ]
        with wire.Client(self.chance.choice(self.cluster.nodes).bootstrap) as client:
            return (
                wire.rows_of(client.request("ListOffsets", 8, ReplicaId=-1, Topics=topics))[load.BULK, 0]["Offset"] > 0
            )

    def judge_backups(self, transactions, loops):
        inputs = dict.fromkeys(load.GROUPS, load.LIBRDKAFKA) | {group: source for group, (source, _) in loops.items()}
        keys = {(log.topic, log.index): log for log in self.run.records.ledgers[load.KEYS]}
        promises = Promises(
            self.state_of(self.cluster, inputs),
            self.history.watermarks,
            keys,
            time.monotonic(),
            transactions,
            loops,
            (DEAD_LETTERS,),
        )
        if not self.backups:
            self.history.note("progress", f"no complete backup was made under load: {self.failure}")
        under_load = self.chance.sample(self.backups[len(self.backups) // 2 :], min(1, len(self.backups)))
        if not until(True, self.back_up, WITHIN_S, LOOK_S):
            raise RuntimeError(f"the whole cluster makes no backup: {self.failure}")

        for backup, binary in (
            *self.restores,
            *((one, self.cluster.binary) for one in (*under_load, self.backups[-1])),
        ):
            print(
                f"{time.monotonic() - self.run.began:4.0f} s  of {len(self.backups)} backups, that of {backup.began - self.run.began:.0f} s is restored"
            )
            with self.restored(backup, binary) as cluster:
                for text in [
                    *promises.violations(self.state_of(cluster, inputs), backup.began),
                    *self.run.queues.restore_faults(cluster, backup),
                ]:
                    self.history.note("restore", f"backup {backup.number}: {text}", min(backup.began, self.run.ended))

        # Deleting a topic also deletes its committed offsets, so this has to be one that no group reads.
        topic = self.chance.choice([load.BULK, load.KEYS, *(target for _, target in loops.values())])
        began = self.backups[-1].began
        self.delete_and_restore(topic)
        for text in promises.violations(self.state_of(self.cluster, inputs), began):
            self.history.note("restore", f"after the restore of the topic {topic}: {text}", self.run.ended)

    def delete_and_restore(self, topic):
        """Deletes a topic, and restores it into the running cluster once the newest backup no longer has it."""
        print(f"{time.monotonic() - self.run.began:4.0f} s  the topic {topic} is deleted and restored")
        self.order("topic", "delete", topic, "--yes")
        if not until(True, self.back_up, WITHIN_S, LOOK_S):
            raise RuntimeError(f"the cluster makes no backup after {topic} was deleted: {self.failure}")
        self.order("backup", "restore", "--topic", topic, within_s=VERIFY_S_MAX)

    @contextlib.contextmanager
    def restored(self, backup, binary):
        """Yields a cluster of one node that has a backup, and only reads the bucket."""
        url = self.cluster.bucket.url
        cluster = nodes.Cluster(
            binary,
            os.path.join(self.run.directory, "restored"),
            1,
            settings={"remote.storage.url": url, "remote.storage.read.only": "true"},
        )
        [node] = cluster.nodes
        node.stand_alone()
        brokers.remove(node.data)
        self.order(
            "backup",
            "restore",
            "--from",
            url,
            "--backup",
            str(backup.number),
            "--data-dir",
            node.data,
            "--node-id",
            str(node.id),
            binary=binary,
        )
        with cluster:
            yield cluster

    def state_of(self, cluster, inputs):
        """Waits for the end of all transactions, and reads everything. `inputs` has the topic of each group."""
        state = State({}, {}, {})

        def lack():
            try:
                ends = stable.ends(cluster, [*self.run.topics, probes.OFFSETS_TOPIC])
                for group, topic in inputs.items():
                    found = stable.group_offsets(cluster, group, topic, load.PARTITIONS)
                    state.offsets[group] = {(topic, index): offset for index, offset in found.items()}
            except OSError as error:
                return str(error)
            state.ends = {place: high for place, (_, high) in ends.items() if place[0] in self.run.topics}
            is_pending = any(None in found.values() for found in state.offsets.values())
            return (
                "a transaction stays open" if is_pending or any(last < high for last, high in ends.values()) else None
            )

        if reason := until(None, lack, WITHIN_S, LOOK_S):
            raise RuntimeError(f"{cluster.name}: {reason}")
        if missing := {*self.run.topics} - {topic for topic, _ in state.ends}:
            raise RuntimeError(f"{cluster.name} lacks the topics {sorted(missing)}")

        reader = kafka.Client(cluster.bootstrap)
        messages = {topic: reader.messages(topic) for topic in self.run.topics}
        for topic, index in state.ends:
            state.logs[topic, index] = [Stored(one.offset(), one.key(), one.value()) for one in messages[topic][index]]
        return state
