"""Apache Flink: a job copies a topic to another one."""
import os

from harness.program import Jvm
from harness.results import until
from suites.ecosystem import packages

INPUT, OUTPUT = "numbers", "copies"
RECORDS = 20_000
# Flink's own start script opens these packages.
FLAGS = [f"--add-opens=java.base/{package}=ALL-UNNAMED" for package in ("java.lang", "java.util")]


class Numbers:
    """Records 0, 1, 2 and so on."""

    def __init__(self, kafka):
        self.kafka, self.next = kafka, 0

    def produce(self, count, partitions):
        numbers = range(self.next, self.next + count)
        self.next += count
        return self.kafka.produce(INPUT, [{"value": str(number), "partition": number % partitions} for number in numbers])

    def missing(self):
        return len({str(number).encode() for number in range(self.next)} - {value for _, value in self.kafka.read(OUTPUT)})


def run(kafka, found, checks, directory):
    classes = found.compiled("ecosystem/flink-job", packages.path("FlinkCopy.java"), *packages.FLINK)
    kafka.create(INPUT, 2)
    kafka.create(OUTPUT, 2)
    numbers = Numbers(kafka)
    program = Jvm("FlinkCopy", classes, os.path.join(directory, "flink.log"),
                          [kafka.bootstrap, INPUT, OUTPUT, os.path.join(directory, "checkpoints")], heap="512M", flags=FLAGS)
    program.start()
    try:
        checks.equal("the input is acknowledged", numbers.produce(RECORDS, 2), [])
        checks.equal("the job copies all records", until(0, numbers.missing), 0)
        checks.equal("the job commits its offsets with a checkpoint", until(0, lambda: kafka.lag("flink", [INPUT])), 0)

        kafka.grow(INPUT, 3)
        checks.equal("records of a new partition are acknowledged", numbers.produce(RECORDS, 3), [])
        checks.equal("the job finds the new partition", until(0, numbers.missing), 0)

        program.kill()
        checks.equal("more input is acknowledged", numbers.produce(RECORDS, 3), [])
        program.start()
        checks.equal("after kill -9, the job goes on", until(0, numbers.missing), 0)

        checks.equal("more input is acknowledged", numbers.produce(RECORDS, 3), [])
        kafka.broker.restart()
        checks.equal("after kill -9 of the broker, no record is missing", until(0, numbers.missing), 0)
    finally:
        program.stop()
