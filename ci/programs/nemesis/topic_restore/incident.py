"""One incident: somebody deletes a topic that is in use, and an operator restores it without stopping anything."""

import collections
import contextlib
import json
import os
import subprocess
import time

from harness import kafka, nodes, queues, wire
from harness.results import until
from programs.nemesis.topic_restore.applications import LIBRARIES, PARTITIONS, Applications
from programs.nemesis.topic_restore.checker import Record

# With these settings, the jobs that a lagging worker releases neither run out of attempts nor wait for long.
QUEUE_SETTINGS = {
    "share.auto.offset.reset": "earliest",
    "share.delivery.count.limit": "100",
    "ouzel.share.retry.backoff.ms": "3000",
    "ouzel.share.retry.backoff.max.ms": "3000",
}
# The records that each partition gets in a phase, such as between the backup and the deletion.
PHASE_RECORDS = 3
# Time limit for the clients in each phase. Their own timeouts are up to a minute.
WITHIN_S = 90
COMMAND_S_MAX = 180
# Words of the warning that a group has kept its old partitions for all of --wait-for-groups.
GAVE_UP_WAITING = "have not given up their old partitions"


class Incident:
    """An incident without faults. A subclass adds them by overriding `delete` or `restore`.

    `is_recreated` says whether the broker has auto.create.topics.enable, so that the clients create the topic again and
    the restore needs --replace. The operator waits for `outage_s` before the restore.
    """

    def __init__(self, broker, installed, directory, topic, is_recreated=False, outage_s=0):
        self.broker, self.topic, self.is_recreated, self.outage_s = broker, topic, is_recreated, outage_s
        self.applications = Applications(installed, broker.bootstrap, topic, directory)
        self.history = self.applications.history
        self.readers = list(self.history.readers.values())
        self.client = kafka.Client(broker.bootstrap, min(3, len(nodes.nodes_of(broker))))
        self.client.settings["log_level"] = 0
        # The output of `ouzel backup restore --json`.
        self.report = {}

    def play(self):
        """Returns the check and the text of each violation."""
        with self.applications:
            self.create()
            self.applications.start()
            self.build_up_lag()
            self.back_up()

            self.history.deletion_began = time.monotonic()
            self.delete()
            if self.is_recreated:
                self.wait_for_recreation()
            time.sleep(self.outage_s)

            self.report = self.restore()
            self.history.restore_ended = time.monotonic()
            self.history.failures += [text for text in self.report.get("warnings", []) if GAVE_UP_WAITING in text]
            self.finish()
        return list(self.history.violations())

    def create(self):
        self.client.create(self.topic, PARTITIONS)
        self.topic_id = self.metadata(self.running_nodes()[0])["TopicId"]

        with wire.Client(self.broker.bootstrap) as client:
            for group in (self.applications.group_of(reader) for reader in self.readers if reader.is_worker):
                client.change("IncrementalAlterConfigs", 1, **queues.settings_fields(group, QUEUE_SETTINGS))

    def build_up_lag(self):
        """Waits until all readers have finished records in every partition, and the lagging ones have fallen behind."""
        self.require("get records", lambda: self.readers_without(lambda reader: reader.processed))
        self.applications.tell("lag")
        self.require("commit", self.readers_without_commits)

        # A lagging queue then has finished jobs after an unfinished one, which a start offset alone cannot express.
        began = time.monotonic()
        self.require("produce", lambda: self.producers_without_records(began))
        self.require(
            "acknowledge jobs",
            lambda: self.readers_without(
                lambda reader: [one for one in reader.confirmed if one.at > began], lambda reader: reader.is_worker
            ),
        )

    def back_up(self):
        """Makes the backup, and waits until the readers have got records that it does not have."""
        self.require("commit", self.readers_without_commits)
        self.history.backup_began = time.monotonic()
        self.order("backup", "create")

        ended = time.monotonic()
        self.require("produce", lambda: self.producers_without_records(ended))
        later = {ack.record for ack in self.history.acks if ack.sent > ended}
        self.require(
            "get records",
            lambda: [str(reader) for reader in self.readers if not reader.is_lagging and reader.missing(later)],
        )

    def delete(self):
        self.order("topic", "delete", self.topic, "--yes")

    def wait_for_recreation(self):
        def unaware_nodes():
            rows = {node.bootstrap: self.metadata(node) for node in self.running_nodes()}
            return [node for node, row in rows.items() if row["ErrorCode"] or row["TopicId"] == self.topic_id]

        self.require("know the recreated topic", unaware_nodes)

        self.history.recreated = time.monotonic()
        self.require(
            "write to the recreated topic",
            lambda: [] if any(ack.sent > self.history.recreated for ack in self.history.acks) else LIBRARIES,
        )

    def restore(self):
        """Restores the topic. Returns the command's report."""
        return json.loads(self.order(*self.restore_words()))

    def restore_words(self):
        return ["backup", "restore", "--topic", self.topic, "--json", *(["--replace"] if self.is_recreated else [])]

    def finish(self):
        """Lets the applications work on the restored topic until they are done, and reads what the topics have."""
        self.applications.tell("catch-up")
        self.expect("produce", lambda: self.producers_without_records(self.history.restore_ended))
        self.applications.tell("stop-producing")
        self.expect("flush", lambda: [] if self.applications.stopped_count == len(LIBRARIES) else ["a producer"])

        self.history.log = self.records_of(self.topic)
        if self.is_recreated:
            self.history.kept = {record.value for record in self.records_of(self.report["kept_as"])}

        # The checker reports the readers that are still missing records after this wait.
        if not self.wait(lambda: [reader for reader in self.readers if reader.missing(self.history.log)]):
            self.expect("commit the end of the topic", self.consumers_before_the_end)

    def require(self, action, laggards):
        """Waits for a step that the rest of the incident depends on."""
        if names := self.wait(laggards):
            raise RuntimeError(f"{self.topic}: these do not {action} within {WITHIN_S} s: {', '.join(names)}")

    def expect(self, action, laggards):
        """Waits for a step after the restore, and notes a violation if it does not happen."""
        if names := self.wait(laggards):
            self.history.failures.append(f"these do not {action} within {WITHIN_S} s: {', '.join(names)}")

    def wait(self, laggards):
        """Waits until the function `laggards` returns an empty list. Returns its last result."""

        def look():
            self.applications.update()
            return laggards()

        return until([], look, WITHIN_S)

    def readers_without(self, sightings_of, applies=lambda reader: True):
        """Returns the names of the readers that have no such sighting in some partition."""
        return [
            str(reader)
            for reader in filter(applies, self.readers)
            if len({one.record.partition for one in sightings_of(reader)}) < PARTITIONS
        ]

    def readers_without_commits(self):
        """Notes the committed offsets of the consumers. Returns those that are missing one in some partition."""
        consumers = [reader for reader in self.readers if not reader.is_worker]
        for reader in consumers:
            reader.committed = self.committed(reader)
        return [
            str(reader) for reader in consumers if sum(offset > 0 for offset in reader.committed.values()) < PARTITIONS
        ]

    def consumers_before_the_end(self):
        ends = {record.partition: record.offset + 1 for record in sorted(self.history.log)}
        return [str(reader) for reader in self.readers if not reader.is_worker and self.committed(reader) != ends]

    def producers_without_records(self, since):
        counts = collections.Counter(
            (ack.library, ack.record.partition) for ack in self.history.acks if ack.sent > since
        )
        return [
            f"{library} producer"
            for library in LIBRARIES
            if any(counts[library, partition] < PHASE_RECORDS for partition in range(PARTITIONS))
        ]

    def committed(self, reader):
        found = kafka.committed_in_cluster(self.broker.bootstrap, self.applications.group_of(reader))
        return {
            partition: found[place][0]
            for partition in range(PARTITIONS)
            if (place := f"{self.topic}/{partition}") in found
        }

    def records_of(self, topic):
        return {
            Record(partition, message.offset(), message.value().decode())
            for partition, messages in self.client.messages(topic).items()
            for message in messages
        }

    def metadata(self, node):
        """Returns the topic's row in a node's Metadata response."""
        with wire.Client(node.bootstrap) as client:
            response = client.request("Metadata", 12, Topics=[{"Name": self.topic}], AllowAutoTopicCreation=False)
        return response["Topics"][0]

    def running_nodes(self):
        return [node for node in nodes.nodes_of(self.broker) if node.runs()]

    def order(self, *words):
        """Runs an ouzel command that must succeed. Returns its output."""
        with self.command(*words) as process:
            output, errors = process.communicate(timeout=COMMAND_S_MAX)
        if process.returncode:
            raise RuntimeError(f"ouzel {' '.join(words)} ended with {process.returncode}: {(output + errors)[-1000:]}")
        return output

    @contextlib.contextmanager
    def command(self, *words):
        """Yields the process of an ouzel command that knows all running nodes, and kills it after the block."""
        environment = os.environ | {"OUZEL_BOOTSTRAP": ",".join(node.native for node in self.running_nodes())}
        with subprocess.Popen(
            [self.broker.binary, *words],
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        ) as process:
            try:
                yield process
            finally:
                process.kill()
