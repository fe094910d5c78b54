"""The stock clients that stay up during a runbook: an idempotent producer and a member of a group, of librdkafka."""
import contextlib
import dataclasses
import os
import threading

import confluent_kafka

from harness import logins
from harness.results import until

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
        settings = {"bootstrap.servers": self.cluster.bootstrap, "client.id": USER, "log_level": 0, "reconnect.backoff.max.ms": 500}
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

    def start_after_loss(self, kept):
        """Checks that each partition has at least its count in `kept`, and goes on from its end with a new group."""
        self.sent = self.stored()
        assert all(found >= count for found, count in zip(self.sent, kept)), f"the partitions end at {self.sent}, before {kept}"
        self.group += "-anew"
        self.start()

    def counts_on(self, survivors):
        """Returns the acknowledged records of each partition that one of these nodes has, and 0 for the others."""
        counts = self.acknowledged.copy()
        # Two nodes acknowledge a record. Only a comparison makes sure that the third one has it.
        self.cluster.order("verify")
        return [count if any(node.id in ids for node in survivors) else 0 for count, ids in zip(counts, self.cluster.replicas_of(TOPIC))]

    def expect_progress(self, count=1):
        """Waits until `count` further records of each partition are acknowledged and consumed."""
        wanted = [sent + count for sent in self.sent]
        is_reached = until(True, lambda: all(min(done) >= goal for goal, *done in zip(wanted, self.acknowledged, self.received)))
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
        found = self.cluster.client().messages(TOPIC)
        for index, messages in found.items():
            assert [int(message.value()) for message in messages] == list(range(len(messages))), f"partition {index}"
        return [len(found[index]) for index in PARTITIONS]

    def work(self):
        while not self.ending.wait(TURN_S):
            if self.sending.acquire(blocking=False):
                try:
                    self.send()
                finally:
                    self.sending.release()

            self.producer.poll(0)
            for message in self.consumer.consume(10_000, 0):
                self.receive(message)

    def send(self):
        for index in PARTITIONS:
            self.producer.produce(TOPIC, b"%d" % self.sent[index], partition=index, on_delivery=self.acknowledge)
            self.sent[index] += 1

    def acknowledge(self, error, message):
        if error:
            self.faults.append(f"the producer gets {error}")
        else:
            self.acknowledged[message.partition()] += 1

    def receive(self, message):
        """Counts a record. After a rebalance, a consumer may get a record again."""
        index = message.partition()
        if message.error():
            self.faults.append(f"the consumer gets {message.error()}")
        elif int(message.value()) != message.offset() or message.offset() > self.received[index]:
            self.faults.append(f"partition {index} has {message.value()} at {message.offset()}, after {self.received[index]} records")
        else:
            self.received[index] = max(self.received[index], message.offset() + 1)
