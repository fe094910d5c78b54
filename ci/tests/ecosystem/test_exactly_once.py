"""Tests of applications that promise exactly once. The input keeps growing, while the application, a
leader and all nodes are killed with -9. A `read_committed` consumer must get each result once.
"""

import collections
import contextlib
import glob
import os
import signal
import threading
import time

import confluent_kafka
import pytest

from harness import nodes
from harness.backups import Backups
from harness.kafka import Client
from harness.program import Jvm
from harness.results import WITHIN_S, until

from . import connect, packages

pytestmark = pytest.mark.full

INPUT, OUTPUT, PARTITIONS = "input", "output", 3
NODES = 3
PAGES = 20
# The input grows by this many records in each turn.
TURN_RECORDS, TURN_S = 10, 0.05
# The input stops growing this far ahead of the results, so that a slow machine catches up.
BACKLOG_RECORDS_MAX = 2000
# Time for the requests of a paused application to arrive.
SETTLE_S = 0.2


class Application:
    """An application that writes a result to `OUTPUT` for each number of its input. A subclass sets `program`."""

    def __init__(self, kafka):
        self.kafka, self.errors = kafka, []
        self.producer = confluent_kafka.Producer({**kafka.settings, "enable.idempotence": True})

    def start(self):
        self.program.start()

    def feed(self, numbers):
        for number in numbers:
            self.producer.produce(
                INPUT,
                self.input(number),
                str(number % 100),
                on_delivery=lambda error, _: error and self.errors.append(error.name()),
            )
        self.producer.poll(0)

    def flush(self):
        """Waits for the acknowledgements of the input. Returns the errors."""
        return self.errors + ["not acknowledged"] * self.producer.flush(WITHIN_S)

    def input(self, number):
        return str(number)

    def results(self, count):
        """Returns the key and the value of each result of the first `count` numbers."""
        return [(None, str(number).encode()) for number in range(count)]

    def more_faults(self):
        """Returns the name and the function of each fault that only this application gets."""
        return []


class Counts(Application):
    """Kafka Streams with `exactly_once_v2`: counts pass a repartition topic and a state store."""

    def __init__(self, kafka, classes, directory):
        super().__init__(kafka)
        self.program = Jvm(
            "StreamsCounts",
            classes,
            os.path.join(directory, "streams.log"),
            [kafka.bootstrap, "counts", os.path.join(directory, "streams-state"), INPUT, OUTPUT],
        )

    def input(self, number):
        return f"page-{number % PAGES}"

    def results(self, count):
        """Each page has the counts 1, 2, 3 and so on."""
        return [(self.input(number).encode(), b"%d" % (number // PAGES + 1)) for number in range(count)]


class Job(Application):
    """Apache Flink with its exactly-once sink: a job copies a topic, and resumes from its last checkpoint."""

    def __init__(self, kafka, classes, directory):
        super().__init__(kafka)
        self.checkpoints = os.path.join(directory, "checkpoints")
        self.program = Jvm(
            "FlinkCopy",
            classes,
            os.path.join(directory, "flink.log"),
            [kafka.bootstrap, INPUT, OUTPUT, self.checkpoints, "exactly-once"],
            heap="512M",
            flags=packages.FLINK_FLAGS,
        )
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
        resume(self)
        until(True, lambda: self.last_checkpoint() != before, every_s=0.0005)
        self.program.kill()
        self.kafka.broker.kill()
        self.kafka.broker.start()
        self.start()


class Source(Application):
    """Kafka Connect with an exactly-once source: each line of a growing file becomes one record."""

    def __init__(self, kafka, testbed):
        super().__init__(kafka)
        self.worker = connect.Worker(kafka, testbed, settings={"exactly.once.source.support": "enabled"})
        self.program, self.file, self.is_configured = (
            self.worker.program,
            os.path.join(testbed.directory, "source.txt"),
            False,
        )
        self.feed([])

    def start(self):
        self.worker.start()
        # A worker that starts again finds the configuration in its topic.
        self.is_configured = (
            self.is_configured
            or self.worker.ready()
            and self.worker.configure(
                "source",
                **{
                    "connector.class": "FileLines$Source",
                    "file": self.file,
                    "topic": OUTPUT,
                    "exactly.once.support": "required",
                    "transaction.boundary": "interval",
                    # The producer changes the partition after this many bytes, so a transaction spans all partitions.
                    "producer.override.batch.size": "256",
                },
            )
        )
        if not self.is_configured:
            raise RuntimeError(f"the worker does not accept the source; its log: {self.program.log}")

    def feed(self, numbers):
        with open(self.file, "a") as file:
            file.writelines(f"{number}\n" for number in numbers)


class Feeder(threading.Thread):
    """Feeds an application with the numbers 0, 1, 2 and so on."""

    def __init__(self, application, reader):
        super().__init__(daemon=True)
        self.application, self.reader, self.count, self.ending = application, reader, 0, threading.Event()

    def run(self):
        while not self.ending.wait(TURN_S):
            if self.count - len(self.reader.records) < BACKLOG_RECORDS_MAX:
                self.application.feed(range(self.count, self.count + TURN_RECORDS))
                self.count += TURN_RECORDS

    def stop(self):
        self.ending.set()
        self.join()


class Reader:
    """A `read_committed` consumer of the output, which lives through all faults."""

    def __init__(self, kafka):
        self.consumer, self.records = kafka.consumer(**{"isolation.level": "read_committed"}), []
        self.consumer.assign([confluent_kafka.TopicPartition(OUTPUT, partition, 0) for partition in range(PARTITIONS)])

    def count(self):
        """Returns the number of results that have arrived."""
        while messages := self.consumer.consume(10_000, 0):
            self.records += [(message.key(), message.value()) for message in messages if not message.error()]
        return len(self.records)

    def passes(self, count):
        return until(True, lambda: self.count() > count)


def test_streams_writes_each_count_once(testbed, new_kafka):
    classes = testbed.installed.compiled("ecosystem/streams", packages.path("StreamsCounts.java"), *packages.KAFKA)
    check_exactly_once(testbed, Counts(new_kafka(count=NODES), classes, testbed.directory))


def test_streams_continues_from_each_backup(testbed, options, new_kafka):
    classes = testbed.installed.compiled("ecosystem/streams", packages.path("StreamsCounts.java"), *packages.KAFKA)
    backups = Backups(testbed)
    kafka = new_kafka(backups.settings, NODES)
    for topic in (INPUT, OUTPUT):
        kafka.create(topic, PARTITIONS)
    application, reader = Counts(kafka, classes, testbed.directory), Reader(kafka)
    feeder = Feeder(application, reader)
    testbed.callback(reader.consumer.close)
    feeder.start()
    testbed.callback(feeder.stop)
    testbed.start(application.program)

    made = []
    for _ in range(20 if options.long else 2):
        assert reader.passes(feeder.count), "new results are committed"
        made.append(backups.create(kafka.broker))
    feeder.stop()
    application.program.kill()
    kafka.broker.kill()

    for backup in made:
        with backups.restored(backup) as node:
            check_counts(testbed, Counts(Client(node.bootstrap), classes, testbed.mkdir("streams")))


def check_counts(testbed, application):
    """Adds to the input of a restored node, and lets a new instance count all of it."""
    kafka = application.kafka
    application.feed(range(PAGES))
    assert application.flush() == []
    counts = collections.Counter(page for _, page in kafka.read(INPUT))
    expected = [(page, b"%d" % (number + 1)) for page, count in counts.items() for number in range(count)]

    testbed.start(application.program)
    assert until(0, lambda: kafka.lag("counts", [INPUT])) == 0, "the group continues to the end of the input"
    assert until({}, lambda: faults(kafka.read(OUTPUT), expected)) == {}, "each result is there once"
    application.program.kill()


def test_flink_copies_each_record_once(testbed, new_kafka):
    classes = testbed.installed.compiled("ecosystem/flink-job", packages.path("FlinkCopy.java"), *packages.FLINK)
    # The sink asks for a timeout of one hour.
    kafka = new_kafka({"transaction.max.timeout.ms": 3_600_000}, NODES)
    check_exactly_once(testbed, Job(kafka, classes, testbed.directory))


def test_connect_sends_each_line_once(testbed, new_kafka):
    check_exactly_once(testbed, Source(new_kafka(count=NODES), testbed))


def check_exactly_once(testbed, application):
    kafka = application.kafka
    for topic in (INPUT, OUTPUT):
        kafka.create(topic, PARTITIONS)
    reader = Reader(kafka)
    feeder = Feeder(application, reader)
    testbed.callback(reader.consumer.close)
    testbed.callback(application.program.kill)
    feeder.start()
    testbed.callback(feeder.stop)
    application.start()
    assert reader.passes(0), "the first results are committed"

    for name, fault in [
        ("the application", kill_application),
        ("a leader", kill_leader),
        ("all nodes", kill_nodes),
        *application.more_faults(),
    ]:
        is_paused = until(True, lambda: reader.count() > 0 and pause_in_transaction(application), every_s=0.5)
        assert is_paused, "a transaction is open"
        fault(application)
        # Some of these results belong to input that has arrived after the fault.
        assert reader.passes(feeder.count), f"after kill -9 of {name}, new results are committed"
        if isinstance(kafka.broker, nodes.Cluster):
            kafka.broker.start()

    feeder.stop()
    assert application.flush() == []
    expected = application.results(feeder.count)
    reader.passes(len(expected) - 1)
    assert until(False, lambda: is_open(kafka)) is False, "no transaction stays open"
    assert faults(kafka.read(OUTPUT), expected) == {}, "a new consumer reads each result once"
    reader.count()
    assert faults(reader.records, expected) == {}, "the consumer that saw the faults has read each result once"
    assert application.program.runs(), "the application has not ended"


def pause_in_transaction(application):
    """Returns whether the output has an open transaction. If so, the application stays paused, so that the next fault
    hits that transaction.
    """
    application.program.process.send_signal(signal.SIGSTOP)
    time.sleep(SETTLE_S)
    if is_open(application.kafka):
        return True
    resume(application)
    return False


def resume(application):
    application.program.process.send_signal(signal.SIGCONT)


def is_open(kafka):
    """Returns whether a last stable offset of the output is below its high watermark, or None after an error."""

    def ends(level):
        with contextlib.closing(kafka.consumer(**{"isolation.level": level})) as consumer:
            return [
                consumer.get_watermark_offsets(confluent_kafka.TopicPartition(OUTPUT, partition), WITHIN_S)[1]
                for partition in range(PARTITIONS)
            ]

    try:
        return ends("read_committed") != ends("read_uncommitted")
    except confluent_kafka.KafkaException:
        # A leadership may return to a node that has started again.
        return None


def kill_application(application):
    application.program.kill()
    application.start()


def kill_leader(application):
    """Kills the leader of the output's first partition. The node stays down. Apache Kafka has only one node."""
    cluster = application.kafka.broker
    if not isinstance(cluster, nodes.Cluster):
        return kill_nodes(application)
    cluster.node(cluster.nodes[0].leaders(OUTPUT)[0]).kill()
    resume(application)


def kill_nodes(application):
    application.kafka.broker.kill()
    resume(application)
    application.kafka.broker.start()


def faults(found, expected):
    """Returns the number and an example of the missing results, and of those that are repeated or wrong."""
    found, expected = collections.Counter(found), collections.Counter(expected)
    kinds = {"missing": expected - found, "repeated or wrong": found - expected}
    return {kind: (records.total(), next(iter(records))) for kind, records in kinds.items() if records}
