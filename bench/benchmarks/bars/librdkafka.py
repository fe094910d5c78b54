"""Sends records of 1 KiB with librdkafka, as fast as they are acknowledged. Prints one line of JSON. Arguments:
bootstrap address, seconds, records in a batch, and options: `idempotent`, and `consume` to read the records meanwhile.
"""
import json
import sys
import time

from confluent_kafka import Consumer, Producer, TopicPartition

LAST_S_MAX = 60
producer = Producer({"bootstrap.servers": sys.argv[1], "enable.idempotence": "idempotent" in sys.argv[4:], "linger.ms": 20, "batch.num.messages": int(sys.argv[3]),
                     # More than 64 records with their headers need, so that the number of records ends a batch.
                     "batch.size": 131_072, "queue.buffering.max.messages": 16_384, "delivery.report.only.error": True,
                     # The figure would be wrong without a record that is not acknowledged.
                     "on_delivery": lambda error, _: error and sys.exit(f"a record was not acknowledged: {error}")})
consumer = None
if "consume" in sys.argv[4:]:
    consumer = Consumer({"bootstrap.servers": sys.argv[1], "group.id": "wire", "enable.auto.commit": False})
    consumer.assign([TopicPartition("wire", 0, 0)])
value, started, records, consumed = b"Z" * 1024, time.monotonic(), 0, 0
while time.monotonic() < started + float(sys.argv[2]):
    try:
        for _ in range(256):
            producer.produce("wire", value)
            records += 1
    except BufferError:
        producer.poll(0.005)
    producer.poll(0)
    if consumer is not None:
        consumed += len(consumer.consume(4096, 0))
if producer.flush(LAST_S_MAX):
    sys.exit("some records have no response")
while consumer is not None and consumed < records:
    consumed += len(consumer.consume(min(4096, records - consumed), LAST_S_MAX)) or sys.exit("some records were not read")
print(json.dumps({"records": records, "seconds": time.monotonic() - started}))
