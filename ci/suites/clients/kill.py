"""ci/clients --kill: an idempotent producer keeps sending while the broker is killed with -9 and started again.
Afterwards each partition must have every record once, at its acknowledged offset, and in the order in which they were
sent.
"""
import functools
import random
import time

import confluent_kafka

from harness import kafka, ledger

RECORDS = 100_000
PARTITIONS = 4
TOPIC = "killed"


def run(asked, broker, results):
    if not hasattr(broker, "kill"):
        raise RuntimeError("--kill needs a broker that it may kill: not --bootstrap")
    seed = asked.seed if asked.seed is not None else random.randrange(1 << 31)
    print(f"seed {seed}, {asked.kills} kills, {RECORDS} records in {PARTITIONS} partitions")
    client, chance = kafka.Client(broker.bootstrap), random.Random(seed)
    client.create(TOPIC, PARTITIONS)
    logs = [ledger.Ledger(TOPIC, index) for index in range(PARTITIONS)]
    # Small requests, so that several are in flight when the broker is killed.
    producer = confluent_kafka.Producer({**client.settings, "enable.idempotence": True, "linger.ms": 2, "batch.num.messages": 50,
                                         "message.timeout.ms": 120_000, "queue.buffering.max.messages": 2000})

    def delivered(log, offset, error, message):
        log.faults.append(f"record {offset}: {error}") if error else log.acknowledge(offset, message.offset())

    # Each kill happens at a number of acknowledgements, so that all kills hit the middle of the run.
    moments = sorted(chance.sample(range(RECORDS // 20, RECORDS - RECORDS // 10), asked.kills))
    for index in range(RECORDS):
        log = logs[index % PARTITIONS]
        record = ledger.Record(b"%d" % index, index, index % 100, None, None)
        while True:
            try:
                producer.produce(TOPIC, record.value, record.key, log.index, on_delivery=functools.partial(delivered, log, len(log.records)))
                break
            except BufferError:
                producer.poll(0.1)
        log.records.append(record)
        producer.poll(0)
        acked = sum(log.acknowledged for log in logs)
        if moments and acked >= moments[0]:
            moments.pop(0)
            time.sleep(chance.random() * 0.05)
            broker.kill()
            down_s = chance.random() * 0.5
            time.sleep(down_s)
            print(f"killed after {acked} acknowledgements, down {down_s:.2f} s, ready again after {broker.start():.2f} s")
    left = producer.flush(150)
    results.judge("confluent-kafka", "kills", f"the producer ended before {len(moments)} of them" if moments else "")
    results.judge("confluent-kafka", "every record acknowledged", f"{left} are left" if left else "")
    for index, messages in client.messages(TOPIC).items():
        log, found = logs[index], [ledger.Read(m.offset(), m.key(), m.value(), None, None) for m in messages]
        results.judge("confluent-kafka", f"partition {index}: all records once and in order",
                      "; ".join(log.faults[:1]) or (f"{len(found)} of {len(log.records)} are there" if len(found) != len(log.records) else "")
                      or log.check_records(found))
