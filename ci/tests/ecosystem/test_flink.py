"""Apache Flink: a job copies a topic to another one."""

import os

import pytest

from harness.program import Jvm
from harness.results import until

from . import packages

pytestmark = pytest.mark.full

INPUT, OUTPUT = "numbers", "copies"
RECORDS = 20_000


class Numbers:
    """Records 0, 1, 2 and so on."""

    def __init__(self, kafka):
        self.kafka, self.next = kafka, 0

    def produce(self, count, partitions):
        numbers = range(self.next, self.next + count)
        self.next += count
        return self.kafka.produce(
            INPUT, [{"value": str(number), "partition": number % partitions} for number in numbers]
        )

    def missing(self):
        return len(
            {str(number).encode() for number in range(self.next)} - {value for _, value in self.kafka.read(OUTPUT)}
        )


def test_flink_copies_each_record_when_the_job_or_the_broker_is_killed(testbed, kafka):
    classes = testbed.installed.compiled("ecosystem/flink-job", packages.path("FlinkCopy.java"), *packages.FLINK)
    kafka.create(INPUT, 2)
    kafka.create(OUTPUT, 2)
    numbers = Numbers(kafka)
    program = Jvm(
        "FlinkCopy",
        classes,
        os.path.join(testbed.directory, "flink.log"),
        [kafka.bootstrap, INPUT, OUTPUT, os.path.join(testbed.directory, "checkpoints")],
        heap="512M",
        flags=packages.FLINK_FLAGS,
    )
    testbed.start(program)

    assert numbers.produce(RECORDS, 2) == []
    assert until(0, numbers.missing) == 0, "the job copies all records"
    assert until(0, lambda: kafka.lag("flink", [INPUT])) == 0, "the job commits its offsets with a checkpoint"

    kafka.grow(INPUT, 3)
    assert numbers.produce(RECORDS, 3) == []
    assert until(0, numbers.missing) == 0, "the job finds the new partition"

    program.kill()
    assert numbers.produce(RECORDS, 3) == []
    program.start()
    assert until(0, numbers.missing) == 0, "after kill -9, the job goes on"

    assert numbers.produce(RECORDS, 3) == []
    kafka.broker.restart()
    assert until(0, numbers.missing) == 0, "after kill -9 of the broker, no record is missing"
