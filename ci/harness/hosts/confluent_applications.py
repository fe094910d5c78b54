"""The applications of confluent-kafka. ci/programs/nemesis/topic_restore/applications.py defines their interface."""

import functools
import itertools
import os
import sys
import threading
import time
import traceback

from confluent_kafka import AcknowledgeType, Consumer, KafkaException, Producer, ShareConsumer, TopicPartition

POLL_S, TURN_S = 0.2, 0.1
PROTOCOLS = {
    "consumer": {"group.protocol": "consumer"},
    "cooperative": {"partition.assignment.strategy": "cooperative-sticky"},
}


class Applications:
    def __init__(self, bootstrap, topic, partitions, ledger, library):
        self.bootstrap, self.topic, self.partitions, self.library = bootstrap, topic, int(partitions), library
        self.ledger = open(ledger, "ab", buffering=0)
        self.is_lagging, self.is_producing = False, True

    def obey(self, command):
        if command == "stop-producing":
            self.is_producing = False
        else:
            self.is_lagging = command == "lag"

    def run(self, role):
        try:
            if role == "producer":
                self.produce(role)
            elif role.endswith("queue"):
                self.work(role)
            else:
                self.consume(role)
        except Exception as error:
            traceback.print_exc()
            self.say(role, "failed", repr(error))

    def produce(self, role):
        def delivered(sent, error, message):
            if error:
                self.report(role, error)
            else:
                self.say(role, "acked", *facts_of(message), sent)

        producer, numbers = Producer({"bootstrap.servers": self.bootstrap}), itertools.count()
        while self.is_producing:
            value = f"{self.library}-{next(numbers)}"
            on_delivery = functools.partial(delivered, time.monotonic_ns())
            try:
                producer.produce(self.topic, value, value, on_delivery=on_delivery)
            except KafkaException as error:
                self.report(role, error.args[0])
            time.sleep(TURN_S)
            producer.poll(0)
        producer.flush()
        self.say(role, "stopped")

    def consume(self, role):
        protocol = PROTOCOLS.get(role.removeprefix("lagging-"), {})
        consumer = Consumer({**self.settings_of(role), **protocol, "auto.offset.reset": "earliest"})
        if role == "assigned":
            consumer.assign([TopicPartition(self.topic, index) for index in range(self.partitions)])
        else:
            consumer.subscribe([self.topic])

        while True:
            if role.startswith("lagging"):
                (consumer.pause if self.is_lagging else consumer.resume)(consumer.assignment())
            message = consumer.poll(POLL_S)
            if message is None:
                continue
            if message.error():
                self.report(role, message.error())
            else:
                self.say(role, "read", *facts_of(message))

    def work(self, role):
        mode = {"share.acknowledgement.mode": "explicit"} if role.startswith("lagging") else {}
        consumer = ShareConsumer({**self.settings_of(role), **mode})
        consumer.subscribe([self.topic])
        # Partition -> the value of the job that keeps failing.
        failing = {}
        while True:
            try:
                self.run_jobs(role, consumer, failing)
            except KafkaException as error:
                self.report(role, error.args[0])

    def run_jobs(self, role, consumer, failing):
        accepted, may_lag = [], role.startswith("lagging")
        for job in consumer.poll(POLL_S):
            if job.error():
                self.report(role, job.error())
                continue
            self.say(role, "read", *facts_of(job))
            fails = may_lag and self.is_lagging and failing.setdefault(job.partition(), job.value()) == job.value()
            if may_lag:
                consumer.acknowledge(job, AcknowledgeType.RELEASE if fails else AcknowledgeType.ACCEPT)
            if not fails:
                self.say(role, "accepted", *facts_of(job))
                accepted.append(job)

        if accepted:
            confirmed = {place.partition for place, error in consumer.commit_sync().items() if not error}
            for job in accepted:
                if job.partition() in confirmed:
                    self.say(role, "confirmed", *facts_of(job))

    def settings_of(self, role):
        return {"bootstrap.servers": self.bootstrap, "group.id": f"{self.topic}-{self.library}-{role}"}

    def report(self, role, error):
        """Logs an error that librdkafka recovers from, and raises any other."""
        if error.fatal():
            raise KafkaException(error)
        print(f"{time.monotonic():.3f} {role}: {error}", file=sys.stderr, flush=True)

    def say(self, *words):
        self.ledger.write(" ".join(map(str, (time.monotonic_ns(), *words))).encode() + b"\n")


def facts_of(message):
    return message.partition(), message.offset(), message.value().decode()


def main():
    applications = Applications(*sys.argv[1:6])
    for role in sys.argv[6:]:
        threading.Thread(target=applications.run, args=(role,), daemon=True).start()
    for line in sys.stdin:
        applications.obey(line.strip())
    os._exit(0)


if __name__ == "__main__":
    main()
