"""The consumers of librdkafka. programs.py describes the arguments and the output."""

import collections
import os
import sys
import threading
import time

from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition

START_GAP_S, STALL_S = 0.8, 0.1


def main(bootstrap, topic, rate, *assignments):
    counts = collections.Counter()
    for number, assignment in enumerate(assignments):
        partitions = [TopicPartition(topic, int(index), OFFSET_BEGINNING) for index in assignment.split(",")]
        threading.Timer(number * START_GAP_S, consume, (bootstrap, partitions, int(rate), counts)).start()

    for _ in sys.stdin:
        print(*(f"{partition} {count}" for partition, count in dict(counts).items()), "end", sep="\n", flush=True)
    os._exit(0)


def consume(bootstrap, partitions, rate, counts):
    # This binding requires a group, even for a consumer that never joins it.
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "bars"})
    consumer.assign(partitions)

    due = 0
    while True:
        for record in consumer.consume(100, 0.5):
            if record.error():
                print(record.error(), file=sys.stderr)
                continue
            counts[record.partition()] += 1
            if rate:
                due = max(due, time.monotonic() - STALL_S) + 1 / rate
                time.sleep(max(0, due - time.monotonic()))


if __name__ == "__main__":
    main(*sys.argv[1:])
