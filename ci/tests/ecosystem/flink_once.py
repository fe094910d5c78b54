"""Apache Flink with its exactly-once sink: a job copies a topic, and resumes from its last checkpoint."""
import glob
import os

from harness.program import Jvm
from harness.results import until
from suites.ecosystem import exactly_once, flink, packages

NODES = exactly_once.NODES
# The sink asks for a timeout of one hour.
BROKER_SETTINGS = {"transaction.max.timeout.ms": 3_600_000}


class Job(exactly_once.Application):
    def __init__(self, kafka, classes, directory):
        super().__init__(kafka)
        self.checkpoints = os.path.join(directory, "checkpoints")
        self.program = Jvm("FlinkCopy", classes, os.path.join(directory, "flink.log"),
                           [kafka.bootstrap, exactly_once.INPUT, exactly_once.OUTPUT, self.checkpoints, "exactly-once"],
                           heap="512M", flags=flink.FLAGS)
        self.first_command = self.program.command

    def start(self):
        last = self.last_checkpoint()
        self.program.command = [*self.first_command, *([last] if last else [])]
        self.program.start()

    def last_checkpoint(self):
        """Returns the directory of the last complete checkpoint, or None. A resumed job continues the numbers."""
        complete = map(os.path.dirname, glob.glob(os.path.join(self.checkpoints, "*", "chk-*", "_metadata")))
        return max(complete, key=lambda path: int(path.rpartition("-")[2]), default=None)

    def more_faults(self):
        return [("the application at a checkpoint, and all nodes", Job.kill_at_checkpoint)]

    def kill_at_checkpoint(self):
        """Aims at the moment between a checkpoint and its commit. The next process then has to commit a transaction
        that has been open while all nodes were down.
        """
        before = self.last_checkpoint()
        exactly_once.resume(self)
        until(True, lambda: self.last_checkpoint() != before, every_s=0.0005)
        self.program.kill()
        self.kafka.broker.kill()
        self.kafka.broker.start()
        self.start()


def run(kafka, found, checks, directory):
    classes = found.compiled("ecosystem/flink-job", packages.path("FlinkCopy.java"), *packages.FLINK)
    exactly_once.run(Job(kafka, classes, directory), checks)
