"""Kafka Connect in distributed mode: lines go from a file to a topic and to another file."""

import collections
import os

import pytest

from harness.results import until

from .connect import INTERNAL, Worker

pytestmark = pytest.mark.full

LINES = 20_000
TOPIC = "lines"


class Files:
    def __init__(self, directory):
        self.source, self.sink, self.lines = (
            os.path.join(directory, "source.txt"),
            os.path.join(directory, "sink.txt"),
            0,
        )

    def append(self, count):
        with open(self.source, "a") as file:
            file.writelines(f"line {number}\n" for number in range(self.lines, self.lines + count))
        self.lines += count

    def received(self):
        """Returns how often each line is in the sink's file."""
        if not os.path.exists(self.sink):
            return collections.Counter()
        with open(self.sink) as file:
            return collections.Counter(file.read().split("\n"))

    def missing(self):
        received = self.received()
        return sum(f"line {number}" not in received for number in range(self.lines))

    def repeated(self):
        return sum(count - 1 for line, count in self.received().items() if line)


def test_connect_loses_no_line_when_a_worker_or_the_broker_is_killed(testbed, kafka):
    worker, other = (Worker(kafka, testbed, name=name) for name in ("connect-1", "connect-2"))
    files = Files(testbed.directory)
    running = {"source": {"RUNNING"}, "sink": {"RUNNING"}}
    files.append(LINES)
    worker.start()
    assert worker.ready(), "a worker starts"
    policies = {kafka.config(topic, "cleanup.policy") for topic in INTERNAL.values()}
    assert policies == {"compact"}, "Connect's internal topics are compacted"
    assert worker.configure(
        "source",
        **{
            "connector.class": "FileLines$Source",
            "file": files.source,
            "topic": TOPIC,
            "topic.creation.default.partitions": "3",
            "topic.creation.default.replication.factor": "1",
        },
    ), "a source is configured"
    assert worker.configure(
        "sink", **{"connector.class": "FileLines$Sink", "file": files.sink, "topics": TOPIC, "tasks.max": "2"}
    ), "a sink is configured"
    assert until(0, files.missing) == 0, "all lines go through the topic to the other file"
    assert until([{"lines": LINES}], lambda: worker.offsets("source")) == [{"lines": LINES}], (
        "the source's offset is stored"
    )
    assert until(0, lambda: kafka.lag("connect-sink", [TOPIC])) == 0, "the sink's offsets are committed"

    worker.program.kill()
    files.append(LINES)
    worker.start()
    assert until(running, worker.states) == running, "after kill -9, the connectors run without being configured again"
    assert until(0, files.missing) == 0, "the connectors go on with the next line"
    assert files.repeated() == 0, "no line arrives twice"

    worker.program.kill()
    files.append(LINES)
    worker.start()
    other.start()
    moving = until(True, lambda: files.missing() < LINES)
    worker.program.kill()
    assert moving, "with two workers, one of them is killed while lines are on their way"
    assert until(0, files.missing) == 0, "the other worker takes over, and no line is lost"

    assert other.stop("source"), "the source is stopped"
    files.append(LINES)
    other.change("source", "resume")
    kafka.broker.restart()
    assert until(0, files.missing) == 0, "no line is lost when the broker is killed with -9"

    assert other.stop("sink"), "the sink is stopped"
    os.remove(files.sink)
    assert other.change("sink", "offsets", "DELETE"), "the sink's offsets are reset"
    other.change("sink", "resume")
    assert until(0, files.missing) == 0, "the sink goes on at the beginning of the topic"
