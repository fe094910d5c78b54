"""Writes a record to each partition of a topic, and reads the records in a group. Prints the advertised addresses and
the number of records that it has read. Arguments: the settings of librdkafka as JSON, the topic, and a name.
"""

import json
import sys
import time

import confluent_kafka

WITHIN_S = 40

settings, topic, name = json.loads(sys.argv[1]), *sys.argv[2:]
producer = confluent_kafka.Producer(settings)
metadata = producer.list_topics(timeout=WITHIN_S)
partitions = metadata.topics[topic].partitions
for partition in partitions:
    producer.produce(topic, name, partition=partition)
producer.flush(WITHIN_S)
consumer = confluent_kafka.Consumer(
    {**settings, "group.id": name, "auto.offset.reset": "earliest", "fetch.wait.max.ms": 50}
)
consumer.subscribe([topic])
read, end = set(), time.monotonic() + WITHIN_S
while len(read) < len(partitions) and time.monotonic() < end:
    record = consumer.poll(0.1)
    if record is not None and record.value() == name.encode():
        read.add(record.partition())
consumer.commit(asynchronous=False)
consumer.close()
print(json.dumps([sorted(f"{broker.host}:{broker.port}" for broker in metadata.brokers.values()), len(read)]))
