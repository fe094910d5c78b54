"""The stock clients that stay up during a runbook: an idempotent producer and a member of a group, of librdkafka."""

import contextlib
import dataclasses
import os
import threading

import confluent_kafka

from harness import logins
from harness.results import until
from tests.runbooks.loss import Loss

TOPIC = "sales"
USER = "till"
PASSWORD = "the-password-of-till"
PARTITIONS = range(10)
TURN_S = 0.2


class Application:
    """The clients and their counts for each partition. A record's value is the offset that it must get, so a lost,
    repeated or reordered record shows.
    """

    def __init__(self, cluster):
        self.cluster = cluster
        self.sent = [0 for _ in PARTITIONS]
        self.group = "tills"
        self.faults = []
        self.loss = None
        # The values of each partition at the restart after a loss. They have gaps.
        self.restored = [[] for _ in PARTITIONS]
        self.thread = None
        self.ending = threading.Event()
        self.sending = threading.Lock()

    def create_topic(self):
        self.cluster.run("topic", "create", TOPIC, "--partitions", len(PARTITIONS))

    def create_user(self):
        password_file = logins.write_secret(os.path.join(self.cluster.directory, "till.password"), PASSWORD)
        self.cluster.run("user", "create", USER, "--new-password-file", password_file)
        self.cluster.run("acl", "add", "--user", USER, "--preset", "producer", "--topic", TOPIC)
        self.cluster.run("acl", "add", "--user", USER, "--preset", "consumer", "--topic", TOPIC, "--group", "*")
        self.cluster.wait_until_healthy()

    def start(self):
        settings = {
            "bootstrap.servers": self.cluster.bootstrap,
            "client.id": USER,
            "log_level": 0,
            "reconnect.backoff.max.ms": 500,
        }
        if login := logins.current():
            settings |= dataclasses.replace(login, user=USER, password=PASSWORD).librdkafka()
        self.producer = confluent_kafka.Producer({**settings, "enable.idempotence": True})
        self.consumer = confluent_kafka.Consumer({**settings, "group.id": self.group, "auto.offset.reset": "earliest"})
        self.consumer.subscribe([TOPIC])

        self.acknowledged = self.sent.copy()
        self.received = self.sent.copy()
        self.ending.clear()
        self.thread = threading.Thread(target=self.work, daemon=True)
        self.thread.start()
        self.expect_progress()

    def restart(self):
        self.drain()
        self.start()

    def expect_loss(self):
        """Leaves the clients up, and lets a `Loss` judge them. Call it while all nodes are down."""
        assert not self.faults
        with self.sending:
            self.loss = Loss(self.sent.copy())

    def restart_after_loss(self, kept):
        """Judges the clients that have stayed up. Each partition must have its count in `kept`. Then restarts the
        clients with a new group, as the runbooks say.
        """
        assert until(True, self.loss.has_outcome), "the producer neither goes on nor reports a fatal error"
        with self.sending:
            assert until(True, lambda: self.loss.is_fatal() or len(self.producer) == 0), (
                "the producer delivers its last records"
            )
            self.stop()

        self.restored = self.values()
        self.loss.judge(self.restored, kept)
        self.loss = None
        self.sent = list(map(len, self.restored))
        self.group += "-anew"
        self.start()

    def counts_on(self, survivors):
        """Returns the acknowledged records of each partition that one of these nodes has, and 0 for the others."""
        counts = self.acknowledged.copy()
        # Two nodes acknowledge a record. Only a comparison makes sure that the third one has it.
        self.cluster.order("verify")
        return [
            count if any(node.id in ids for node in survivors) else 0
            for count, ids in zip(counts, self.cluster.replicas_of(TOPIC))
        ]

    def expect_progress(self, count=1):
        """Waits until `count` further records of each partition are acknowledged and consumed."""
        wanted = [sent + count for sent in self.sent]
        is_reached = until(
            True, lambda: all(min(done) >= goal for goal, *done in zip(wanted, self.acknowledged, self.received))
        )
        assert not self.faults
        assert is_reached, f"of {wanted} records, {self.acknowledged} are acknowledged and {self.received} consumed"

    @contextlib.contextmanager
    def paused(self):
        """Keeps the clients up, but sends nothing, so that a test knows the records that must survive a disaster."""
        with self.sending:
            self.expect_progress(0)
            yield

    def finish(self):
        self.drain()
        assert self.stored() == self.sent

    def drain(self):
        """Checks that the clients still work, and ends them when each record is consumed."""
        self.expect_progress()
        with self.paused():
            self.stop()

    def stop(self):
        if self.thread and not self.ending.is_set():
            self.ending.set()
            self.thread.join()
            self.producer.purge()
            self.producer.close()
            self.consumer.close()

    def stored(self):
        found = self.values()
        for index, (values, restored) in enumerate(zip(found, self.restored)):
            assert values == [*restored, *range(len(restored), len(values))], f"partition {index}"
        return list(map(len, found))

    def values(self):
        found = self.cluster.client().messages(TOPIC)
        return [[int(message.value()) for message in found[index]] for index in PARTITIONS]

    def work(self):
        while not self.ending.wait(TURN_S):
            if self.sending.acquire(blocking=False):
                try:
                    self.send()
                except confluent_kafka.KafkaException as error:
                    self.note_error(error.args[0])
                finally:
                    self.sending.release()

            try:
                self.producer.poll(0)
            except confluent_kafka.KafkaException as error:
                self.note_error(error.args[0])
            for message in self.consumer.consume(10_000, 0):
                self.receive(message)

    def send(self):
        for index in PARTITIONS:
            self.producer.produce(TOPIC, b"%d" % self.sent[index], partition=index, on_delivery=self.acknowledge)
            self.sent[index] += 1

    def acknowledge(self, error, message):
        if error:
            self.note_error(error)
        elif self.loss:
            self.loss.acknowledged.append(message)
        else:
            self.acknowledged[message.partition()] += 1

    def note_error(self, error):
        if self.loss:
            self.loss.errors.append(error)
        else:
            self.faults.append(f"the producer gets {error}")

    def receive(self, message):
        """Counts a record. After a rebalance, a consumer may get a record again."""
        index = message.partition()
        if message.error():
            self.faults.append(f"the consumer gets {message.error()}")
        elif self.loss:
            self.loss.received.append(message)
        elif int(message.value()) != self.value_at(index, message.offset()) or message.offset() > self.received[index]:
            self.faults.append(
                f"partition {index} has {message.value()} at {message.offset()}, after {self.received[index]} records"
            )
        else:
            self.received[index] = max(self.received[index], message.offset() + 1)

    def value_at(self, index, offset):
        return self.restored[index][offset] if offset < len(self.restored[index]) else offset
