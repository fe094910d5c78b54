"""Kafka Connect with an exactly-once source: each line of a growing file becomes one record."""
import os

from suites.ecosystem import connect, exactly_once

NODES = exactly_once.NODES


class Source(exactly_once.Application):
    def __init__(self, kafka, found, directory):
        super().__init__(kafka)
        self.worker = connect.Worker(kafka, found, directory, settings={"exactly.once.source.support": "enabled"})
        self.program, self.file, self.is_configured = self.worker.program, os.path.join(directory, "source.txt"), False
        self.feed([])

    def start(self):
        self.worker.start()
        # A worker that starts again finds the configuration in its topic.
        self.is_configured = self.is_configured or self.worker.ready() and self.worker.configure("source", **{
            "connector.class": "FileLines$Source", "file": self.file, "topic": exactly_once.OUTPUT,
            "exactly.once.support": "required", "transaction.boundary": "interval",
            # The producer changes the partition after this many bytes, so a transaction spans all partitions.
            "producer.override.batch.size": "256"})
        if not self.is_configured:
            raise RuntimeError(f"the worker does not accept the source; its log: {self.program.log}")

    def feed(self, numbers):
        with open(self.file, "a") as file:
            file.writelines(f"{number}\n" for number in numbers)


def run(kafka, found, checks, directory):
    exactly_once.run(Source(kafka, found, directory), checks)
