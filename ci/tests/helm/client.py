"""Produces to `orders` and consumes it in a group, with librdkafka's defaults and the credentials of a mounted Secret.

For each line on stdin, it waits for the records so far and prints a report about them as JSON, followed by `end`. The
line `pause` also stops the producer.
"""

import json
import secrets
import sys
import threading
import time
from pathlib import Path

from confluent_kafka import Consumer, Producer

PARTITION_COUNT, ROUND_S, DRAIN_S_MAX = 6, 0.1, 90

secret = Path(sys.argv[1])
config = {
    "bootstrap.servers": (secret / "bootstrap-servers").read_text(),
    "security.protocol": "SASL_SSL",
    "sasl.mechanism": "SCRAM-SHA-256",
    "sasl.username": (secret / "username").read_text(),
    "sasl.password": (secret / "password").read_text(),
    "ssl.ca.location": str(secret / "ca.crt"),
}
prefix = f"record-{secrets.token_hex(4)}-"
# The times at which each record was sent, acknowledged and consumed, by its number.
sent, acknowledged, consumed, faults = [], {}, {}, []
is_paused, is_ending = threading.Event(), threading.Event()


def produce():
    producer = Producer({**config, "enable.idempotence": True})

    def on_delivery(error, record):
        if error:
            faults.append(f"{record.value()}: {error}")
        else:
            acknowledged[int(record.value().decode().removeprefix(prefix))] = time.monotonic()

    while not is_ending.is_set():
        for partition in range(0 if is_paused.is_set() else PARTITION_COUNT):
            sent.append(time.monotonic())
            producer.produce("orders", f"{prefix}{len(sent) - 1}", partition=partition, on_delivery=on_delivery)
        time.sleep(ROUND_S)
        producer.poll(0)


def consume():
    consumer = Consumer({**config, "group.id": "billing", "auto.offset.reset": "earliest"})
    last, may_rewind = {}, set()
    # If an outage outlasts the session, any Kafka consumer starts again from its committed offsets.
    consumer.subscribe(["orders"], on_lost=lambda _, partitions: may_rewind.update(one.partition for one in partitions))
    while not is_ending.is_set():
        record = consumer.poll(ROUND_S)
        if record is None or record.error():
            continue
        if not record.value().decode().startswith(prefix):
            faults.append(f"the group has lost its offsets, and read {record.value()} again")
            continue

        number = int(record.value().decode().removeprefix(prefix))
        partition = record.partition()
        expected = last.get(partition, partition - PARTITION_COUNT) + PARTITION_COUNT
        if number > expected or (number < expected and partition not in may_rewind):
            faults.append(f"expected record {expected}, but got {number}")
        last[partition] = number
        may_rewind.discard(partition)
        consumed.setdefault(number, time.monotonic())
    consumer.close()


def report(numbers):
    deadline = time.monotonic() + DRAIN_S_MAX
    while (
        late := [number for number in numbers if number not in acknowledged or number not in consumed]
    ) and time.monotonic() < deadline:
        time.sleep(ROUND_S)
    longest = lambda times: max((times[number] - sent[number] for number in numbers if number in times), default=0)
    return {
        "acknowledged": [f"{prefix}{number}" for number in numbers if number in acknowledged],
        "faults": faults[:10] + [f"record {number} has not arrived" for number in late[:10]],
        "ack_s": longest(acknowledged),
        "delivery_s": longest(consumed),
    }


threads = [threading.Thread(target=target) for target in (produce, consume)]
for thread in threads:
    thread.start()

reported_count = 0
for line in sys.stdin:
    # Every report includes records that were sent after it was requested.
    time.sleep(5 * ROUND_S)
    if line.strip() == "pause":
        is_paused.set()
        time.sleep(2 * ROUND_S)
    numbers = range(reported_count, len(sent))
    reported_count = numbers.stop
    print(json.dumps(report(numbers)), "end", sep="\n", flush=True)

is_ending.set()
for thread in threads:
    thread.join()
