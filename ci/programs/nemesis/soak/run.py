"""A long run with a steady load. A restart hides a leak, so no fault ends the processes of the *veterans*."""

import contextlib
import gc
import json
import pathlib
import time

from harness import logins, wire
from programs.nemesis import page, probes, records
from programs.nemesis.overlaps import run as overlaps
from programs.nemesis.soak import meter, tenants, trends

VETERANS = 2
# The faults that may end the process of their node.
ENDING = {"kill", "restart", *overlaps.DESTRUCTIVE}
# The usual settings would leave over 100,000 objects after an hour.
BUCKET_SETTINGS = {
    "remote.storage.upload.interval.ms": 5000,
    "remote.storage.delete.interval.ms": 120_000,
    "backup.interval.ms": 120_000,
}
# With the usual defaults, no segment would end by its age, and no tombstone would leave within an hour.
TOPIC_DEFAULTS = ("segment.ms=120000", "delete.retention.ms=120000")
# The quota of the steady load, which stays below it.
QUOTA = "100MiB"


class Run(overlaps.Run):
    checks = overlaps.Run.checks | trends.CHECKS
    burst_every, backup_turn_s = 8, 45

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.cluster.veterans = self.cluster.nodes[:VETERANS]
        self.trends = trends.Trends([], [node.id for node in self.cluster.veterans])
        # A removed node returns with its id.
        self.node_counts = range(len(self.cluster.nodes) - 1, len(self.cluster.nodes) + 1)
        self.tenants, self.sample_directory = tenants.Tenants(self), pathlib.Path(self.directory, "samples")
        self.sample_directory.mkdir()

    def create_topics(self):
        super().create_topics()
        self.cluster.order("config", *TOPIC_DEFAULTS)
        # This topic keeps all its segments on disk.
        self.cluster.run("topic", "alter", probes.TOPIC, "--config", "segment.ms=7d")
        self.cluster.run("quota", "set", "--user", logins.current().user, "--produce", QUOTA, "--consume", QUOTA)

    @contextlib.contextmanager
    def loaded(self):
        with self.tenants.under_load(), super().loaded():
            self.tenants.fill_internal_topics()
            yield
            with self.judging_anyway():
                self.add_samples()
        # This sample shows which resources outlast the clients. It is no part of a trend.
        with self.judging_anyway():
            self.measure("idle.jsonl")

    def moving_round(self, number, kinds, chance):
        """Plays a round, and prints its violations. The run goes on after each of them, because it may still find a
        leak.
        """
        known, has_ended = len(self.history.noted), False
        with self.judging_anyway():
            has_ended = super().moving_round(number, kinds, chance)
        for node in () if has_ended else self.cluster.nodes:
            node.ask("drain", str(node.id), "--cancel", within_s=probes.RESPONSE_S_MAX)
            node.ask("maintenance", str(node.id), "--end", within_s=probes.RESPONSE_S_MAX)
        for found in self.history.noted[known:]:
            print(f"violation of {found.check}: {found.text}")
        return True

    def rest(self, chance):
        for step in (self.delete_new_topics, self.tenants.dismiss, self.tenants.admit, self.add_samples):
            with self.judging_anyway():
                step()
        super().rest(chance)

    def add_samples(self):
        # A collection of the whole history would pause the probes.
        gc.collect()
        gc.freeze()

        self.trends.samples += self.measure("samples.jsonl")
        page.write_body(
            self.sample_directory / "plots.html", page.html_trends(self.trends, time.monotonic() - self.began)
        )

    def measure(self, file_name):
        """Appends a sample of each node to a file. Returns the samples."""
        taken = meter.measure(self.cluster.nodes, time.monotonic() - self.began, self.sample_directory)
        with open(self.sample_directory / file_name, "a") as file:
            file.writelines(f"{json.dumps(sample._asdict())}\n" for sample in taken)
        return taken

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
        self.history.noted += self.trends.violations()
        outcome = super().outcome()
        outcome.trends = self.trends
        return outcome
