"""The checks of an application that promises exactly once. Its input keeps growing, while the application, a
leader and all nodes are killed with -9. A `read_committed` consumer must get each result once.
"""
import collections
import contextlib
import signal
import threading
import time

import confluent_kafka

from harness import nodes
from harness.results import WITHIN_S, until

INPUT, OUTPUT, PARTITIONS = "input", "output", 3
NODES = 3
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
            self.producer.produce(INPUT, self.input(number), str(number % 100),
                                  on_delivery=lambda error, _: error and self.errors.append(error.name()))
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


def run(application, checks):
    kafka = application.kafka
    for topic in (INPUT, OUTPUT):
        kafka.create(topic, PARTITIONS)
    reader = Reader(kafka)
    feeder = Feeder(application, reader)
    with contextlib.ExitStack() as running:
        running.callback(reader.consumer.close)
        running.callback(application.program.kill)
        feeder.start()
        running.callback(feeder.stop)
        application.start()
        if not checks.equal("the first results are committed", reader.passes(0), True):
            return
        for name, fault in [("the application", kill_application), ("a leader", kill_leader), ("all nodes", kill_nodes),
                            *application.more_faults()]:
            is_paused = until(True, lambda: reader.count() > 0 and pause_in_transaction(application), every_s=0.5)
            checks.equal("a transaction is open", is_paused, True)
            fault(application)
            # Some of these results belong to input that has arrived after the fault.
            if not checks.equal(f"after kill -9 of {name}, new results are committed", reader.passes(feeder.count), True):
                return
            if isinstance(kafka.broker, nodes.Cluster):
                kafka.broker.start()
        feeder.stop()
        checks.equal(f"the input of {feeder.count} records is acknowledged", application.flush(), [])
        expected = application.results(feeder.count)
        reader.passes(len(expected) - 1)
        checks.equal("no transaction stays open", until(False, lambda: is_open(kafka)), False)
        checks.equal("a new consumer reads each result once", faults(kafka.read(OUTPUT), expected), {})
        reader.count()
        checks.equal("the consumer that saw the faults has read each result once", faults(reader.records, expected), {})
        checks.equal("the application has not ended", application.program.runs(), True)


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
            return [consumer.get_watermark_offsets(confluent_kafka.TopicPartition(OUTPUT, partition), WITHIN_S)[1]
                    for partition in range(PARTITIONS)]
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
