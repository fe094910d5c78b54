"""A long run with a steady load. A restart hides a leak, so no fault ends the processes of the *veterans*."""
import gc
import json
import os
import time

from harness import wire
from programs.nemesis import records
from programs.nemesis.overlaps import run as overlaps
from programs.nemesis.soak import meter, trends

VETERANS = 2
# The faults that may end the process of their node.
ENDING = {"kill", "restart", *overlaps.DESTRUCTIVE}
# The usual settings would leave over 100,000 objects after an hour.
BUCKET_SETTINGS = {"remote.storage.upload.interval.ms": 5000, "backup.interval.ms": 120_000}


class Run(overlaps.Run):
    checks = overlaps.Run.checks | trends.CHECKS
    burst_every, backup_turn_s = 8, 45

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.cluster.veterans, self.samples = self.cluster.nodes[:VETERANS], []
        # A removed node returns with its id.
        self.node_counts = range(len(self.cluster.nodes) - 1, len(self.cluster.nodes) + 1)

    def rest(self, chance):
        self.delete_new_topics()
        # A collection of the whole history would pause the probes.
        gc.collect()
        gc.freeze()

        taken = meter.measure(self.cluster.nodes, time.monotonic() - self.began)
        self.samples += taken
        with open(os.path.join(self.directory, "samples.jsonl"), "a") as file:
            file.writelines(f"{json.dumps(sample._asdict())}\n" for sample in taken)
        super().rest(chance)

    def delete_new_topics(self):
        """Checks and deletes the topics that were created during faults. Their number would hide other growth."""
        with wire.Client(self.cluster.bootstrap) as client:
            topics = {topic for topic, _ in client.partitions() if topic.startswith("new-")}
        for topic in topics:
            acked = {place: self.probes.acked.pop(place) for place in list(self.probes.acked) if place[0] == topic}
            self.note(records.probe_faults(self.reader, acked), time.monotonic())
            self.cluster.veterans[0].run("topic", "delete", topic)

    def make_room(self, kind, held, chance):
        self.reserved = {node.id for node in self.cluster.veterans if kind in ENDING}
        super().make_room(kind, held, chance)

    def outcome(self):
        found = trends.Trends(self.samples, [node.id for node in self.cluster.veterans])
        self.history.noted += found.violations()
        outcome = super().outcome()
        outcome.trends = found
        return outcome
