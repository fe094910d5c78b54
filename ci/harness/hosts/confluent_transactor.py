"""The transactor of librdkafka, which uses protocol 1. transactors.py defines the modes."""

import itertools
import json
import signal
import sys
import time

from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    KafkaError,
    KafkaException,
    Producer,
    ShareConsumer,
    TopicPartition,
)

from harness import logins

REQUEST_TIMEOUT_MS, CONNECT_TIMEOUT_MS, COMMAND_S_MAX = 3000, 10_000, 60
COPY_TIMEOUT_MS, COPY_TURN_S, COPY_ABORTS_EVERY = 10_000, 0.5, 5
LAG_S, POLL_S, COMMIT_S_MAX = 3, 1, 10


def main():
    bootstrap, mode, *words = sys.argv[1:]
    settings = {
        "bootstrap.servers": bootstrap,
        "socket.timeout.ms": REQUEST_TIMEOUT_MS,
        "reconnect.backoff.max.ms": 500,
        "socket.connection.setup.timeout.ms": CONNECT_TIMEOUT_MS,
        **logins.librdkafka(),
    }
    try:
        {"drive": drive, "read": read, "lag": lag, "copy": copy, "work": work}[mode](settings, *words)
    except KafkaException as error:
        print(response("error", error), flush=True)
        return 1


def drive(settings):
    driver = Driver(settings)
    for line in sys.stdin:
        verb, *words = line.split()
        try:
            print(getattr(driver, verb)(*words) or "ok", flush=True)
        except KafkaException as error:
            print(response("error", error), flush=True)


def response(word, error):
    return "fenced" if error.args[0].code() == KafkaError._FENCED else f"{word} {error.args[0]}"


class Driver:
    """The commands of `drive`. A method returns its response, or None for `ok`."""

    def __init__(self, settings):
        self.settings, self.producer, self.refusals = settings, None, []

    def init(self, transactional_id, timeout_ms):
        self.producer = Producer(
            {
                **self.settings,
                "transactional.id": transactional_id,
                "transaction.timeout.ms": timeout_ms,
                "debug": "eos",
            }
        )
        self.producer.init_transactions(COMMAND_S_MAX)

    def begin(self):
        self.refusals.clear()
        self.producer.begin_transaction()

    def send(self, topic, partition, key, value):
        self.producer.produce(
            topic, value, key, int(partition), on_delivery=lambda error, _: error and self.refusals.append(error)
        )

    def flush(self):
        if self.producer.flush(COMMAND_S_MAX):
            raise KafkaException(KafkaError(KafkaError._TIMED_OUT))
        if self.refusals:
            raise KafkaException(self.refusals[0])

    def commit(self):
        try:
            self.producer.commit_transaction(COMMAND_S_MAX)
        except KafkaException as error:
            if not error.args[0].txn_requires_abort():
                return response("unknown" if error.args[0].retriable() else "error", error)
            self.abort()
            return response("aborted", error)

    def abort(self):
        self.producer.abort_transaction(COMMAND_S_MAX)


def consumer_of(settings, group):
    return Consumer(
        {
            **settings,
            "group.id": group,
            "isolation.level": "read_committed",
            "enable.auto.commit": False,
            "auto.offset.reset": "earliest",
        }
    )


def read(settings, *topics):
    consumer = consumer_of(settings, "unused")
    assign_all(consumer, topics)
    while True:
        show(consumer.poll())


def lag(settings, *topics):
    consumer = Consumer(
        {"bootstrap.servers": settings["bootstrap.servers"], "group.id": "lagging", **logins.librdkafka()}
    )
    assign_all(consumer, topics)
    while True:
        time.sleep(LAG_S)
        while (message := consumer.poll(0)) is not None:
            show(message)


def assign_all(consumer, topics):
    consumer.assign(
        [
            TopicPartition(topic, index, OFFSET_BEGINNING)
            for topic in topics
            for index in consumer.list_topics(topic, COMMAND_S_MAX).topics[topic].partitions
        ]
    )


def show(message):
    if message.error():
        print(message.error(), file=sys.stderr)
    else:
        print(message.topic(), message.partition(), message.offset(), message.value().decode(), flush=True)


def work(settings, group, topic):
    consumer, held = ShareConsumer({**settings, "group.id": group, "share.acknowledgement.mode": "explicit"}), []
    consumer.subscribe([topic])
    for verb, *types in map(str.split, sys.stdin):
        try:
            if verb == "poll":
                held = list(consumer.poll(POLL_S))
                result = [(one.partition(), one.offset(), one.key().decode(), one.value().decode()) for one in held]
            elif verb == "close":
                consumer.close()
                result = []
            else:
                for message, number in zip(held, types):
                    consumer.acknowledge(message, int(number))
                result = [place.partition for place, error in consumer.commit_sync(COMMIT_S_MAX).items() if not error]
        except KafkaException as error:
            if error.args[0].fatal():
                raise
            print("the worker reports", error, file=sys.stderr, flush=True)
            result = []
        print(json.dumps(result), flush=True)


def copy(settings, transactional_id, group, source, target):
    driver, messages = Driver(settings), []
    driver.init(transactional_id, COPY_TIMEOUT_MS)
    consumer = consumer_of({**settings, "group.instance.id": transactional_id}, group)
    # After a rebalance, the consumer begins again at the group's offsets.
    consumer.subscribe(
        [source],
        on_revoke=lambda *_: messages.clear(),
        on_assign=lambda _, assigned: print("assigned", assigned, file=sys.stderr, flush=True),
    )
    for count in itertools.count(1):
        messages.clear()
        while not messages:
            time.sleep(COPY_TURN_S)
            while (message := consumer.poll(0)) is not None:
                if message.error():
                    print("the consumer reports", message.error(), file=sys.stderr, flush=True)
                else:
                    messages.append(message)
        driver.begin()
        for message in messages:
            driver.send(target, message.partition(), message.key(), message.value())
        ends = {message.partition(): message.offset() + 1 for message in messages}
        # This call can hang beyond its timeout (docs/reference/guarantees.md). The alarm then ends the process.
        signal.alarm(2 * COPY_TIMEOUT_MS // 1000)
        driver.producer.send_offsets_to_transaction(
            [TopicPartition(source, *end) for end in ends.items()], consumer.consumer_group_metadata(), COMMAND_S_MAX
        )
        signal.alarm(0)
        if count % COPY_ABORTS_EVERY:
            driver.producer.commit_transaction(COMMAND_S_MAX)
            print("committed", len(messages), flush=True)
            continue
        driver.flush()
        driver.abort()
        print("aborted on purpose", flush=True)
        # The loop relies on the group's offsets, so that an aborted offset which took effect loses records.
        for committed in consumer.committed(consumer.assignment(), COMMAND_S_MAX):
            consumer.seek(TopicPartition(source, committed.partition, max(committed.offset, 0)))
