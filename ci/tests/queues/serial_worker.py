"""A worker of confluent-kafka that runs one job at a time. Its arguments are `BOOTSTRAP GROUP TOPIC LEDGER POLL_COUNT`.

It appends `WORKER OFFSET COUNT VALUE` to the ledger when it starts a job. The beginning of the value says what happens:

  block   the job never ends
  hang    the job takes 3 s, and then a supervisor kills the process
  crash   the process ends immediately
  raise   the job throws, so the worker closes without an acknowledgement, and a new one begins
  last    the worker accepts the job and closes, and a new one begins

It accepts any other job.
"""

import os
import sys
import threading
import time

from confluent_kafka import AcknowledgeType, ShareConsumer

HANG_S = 3


def main():
    bootstrap, group, topic, ledger_path, poll_count = sys.argv[1:]
    threading.Thread(target=lambda: (sys.stdin.read(), os._exit(0)), daemon=True).start()
    settings = {
        "bootstrap.servers": bootstrap,
        "group.id": group,
        "share.acknowledgement.mode": "explicit",
        "max.poll.records": int(poll_count),
    }
    with open(ledger_path, "ab", buffering=0) as ledger:
        while True:
            consumer = ShareConsumer(settings)
            try:
                consumer.subscribe([topic])
                work(consumer, ledger)
            finally:
                consumer.close()


def work(consumer, ledger):
    while True:
        for job in consumer.poll(1):
            ledger.write(b"%d %d %d %s\n" % (os.getpid(), job.offset(), job.delivery_count(), job.value()))
            kind = job.value().decode().partition("-")[0]
            time.sleep({"block": 3600, "hang": HANG_S}.get(kind, 0.02))
            if kind in ("hang", "crash"):
                os._exit(0)
            if kind == "raise":
                return

            consumer.acknowledge(job, AcknowledgeType.ACCEPT)
            consumer.commit_sync()
            if kind == "last":
                return
