"""A long run with a steady load. A restart hides a leak, so no fault ends the processes of the *veterans*."""

import contextlib
import gc
import json
import pathlib
import time

from harness import logins, wire
from programs.nemesis import load, page, probes, records
from programs.nemesis.overlaps import run as overlaps
from programs.nemesis.soak import checker, meter, mirror, schemas, senders, stalls, tenants, trends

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
    checks = overlaps.Run.checks | checker.CHECKS | trends.CHECKS
    burst_every, backup_turn_s = 8, 45

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.cluster.veterans = list(map(self.cluster.node, trends.VETERAN_IDS))
        self.trends = trends.Trends([], [*trends.VETERAN_IDS, trends.COPIER])
        # A removed node returns with its id.
        self.node_counts = range(len(self.cluster.nodes) - 1, len(self.cluster.nodes) + 1)
        self.tenants, self.sample_directory = tenants.Tenants(self), pathlib.Path(self.directory, "samples")
        self.sample_directory.mkdir()

        self.schemas, self.senders = schemas.Schemas(self), senders.Senders(self)
        self.mirror, self.stalls = mirror.Mirror(self), stalls.Stalls(self)
        self.own_topics |= {senders.TOPIC: load.COMMON}
        self.topics += [senders.TOPIC, mirror.TOPIC]

    def play(self, kinds, seconds, rounds_min, has_moves):
        # Each quarter needs a sample. There is one before each round, and one at the end.
        return super().play(kinds, seconds, max(rounds_min, trends.QUARTERS - 1), has_moves)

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

    @contextlib.contextmanager
    def more_load(self):
        with super().more_load(), contextlib.ExitStack() as stack:
            for part in (self.mirror, self.stalls, self.schemas, self.senders):
                stack.enter_context(part.under_load())
            yield

    def draw_node(self, chance):
        """Returns a node for a short-lived client. The veterans get most of them."""
        return chance.choice([*self.cluster.nodes, *self.cluster.veterans, *self.cluster.veterans])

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
        steps = self.lead_from_veterans, self.delete_new_topics, self.tenants.dismiss, self.tenants.admit
        for step in (*steps, self.add_samples):
            with self.judging_anyway():
                step()
        super().rest(chance)

    def lead_from_veterans(self):
        """Gives each veteran a partition of the copier and of the stalling consumers, which only talk to leaders."""
        for topic in (mirror.TOPIC, load.BULK):
            current = self.cluster.replicas_of(topic)
            targets = [
                [veteran, *(node for node in replicas if node != veteran)][:3]
                for veteran, replicas in zip(trends.VETERAN_IDS, current)
            ]
            if targets != current[: len(targets)]:
                with wire.Client(self.cluster.veterans[0].bootstrap) as client:
                    client.reassign(topic, targets)

    def add_samples(self):
        # A collection of the whole history would pause the probes.
        gc.collect()
        gc.freeze()

        self.trends.samples += self.measure("samples.jsonl")
        page.write_body(
            self.sample_directory / "plots.html", page.html_trends(self.trends, time.monotonic() - self.began)
        )

    def measure(self, file_name):
        """Appends a sample of each node and of the copier to a file. Returns the samples."""
        at = time.monotonic() - self.began
        taken = meter.measure(self.cluster.nodes, self.stalls.received_bytes(), at, self.sample_directory)
        if self.mirror.copier.runs():
            with self.judging_anyway():
                taken.append(meter.measure_copier(self.mirror.copier, self.mirror.metrics(), at, self.sample_directory))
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
        self.history.noted += [*self.trends.violations(), *self.trends.idleness()]
        outcome = super().outcome()
        outcome.trends = self.trends
        return outcome
