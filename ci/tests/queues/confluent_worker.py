"""The workers of confluent-kafka. workers.py defines the arguments."""

import os
import sys
import threading
import time
import traceback

from confluent_kafka import AcknowledgeType, KafkaException, ShareConsumer

WORK_S = 0.02


def main():
    *words, count = sys.argv[1:]
    threading.excepthook = fail
    for _ in range(int(count)):
        threading.Thread(target=work, args=words, daemon=True).start()
    sys.stdin.read()
    os._exit(0)


def fail(failure):
    traceback.print_exception(failure.exc_value)
    os._exit(1)


def work(bootstrap, group, topic, ledger_path):
    consumer = ShareConsumer(
        {
            "bootstrap.servers": bootstrap,
            "group.id": group,
            "share.acknowledgement.mode": "explicit",
            "max.poll.records": 50,
        }
    )
    consumer.subscribe([topic])
    with open(ledger_path, "ab", buffering=0) as ledger:
        while True:
            try:
                if jobs := list(consumer.poll(1)):
                    handle(consumer, jobs, ledger)
            except KafkaException as error:
                if error.args[0].fatal():
                    raise
                print(error, file=sys.stderr)


def handle(consumer, jobs, ledger):
    time.sleep(WORK_S)
    ledger.write(
        b"".join(
            b"%d %d %d %s\n" % (threading.get_native_id(), job.offset(), job.delivery_count(), job.value())
            for job in jobs
        )
    )
    for job in jobs:
        fails = job.value().endswith(b"!") and job.delivery_count() == 1
        consumer.acknowledge(job, AcknowledgeType.RELEASE if fails else AcknowledgeType.ACCEPT)
    consumer.commit_sync()
