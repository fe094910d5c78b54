"""Writes and reads records with the serializers of confluent-kafka. Values are lines of JSON on stdin and stdout.

Arguments: the broker, the registry's URL, a topic, and `write` or `read COUNT`. Keys are Avro strings. The values of
the topic `parcels` are Protobuf, and PYTHONPATH has their classes. Other values are Avro: `write` then takes a schema.
"""

import json
import sys

import confluent_kafka
from confluent_kafka.schema_registry import SchemaRegistryClient, avro, protobuf
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import json_format
from parcel_pb2 import Parcel

bootstrap, url, topic, action, *rest = sys.argv[1:]
registry, is_protobuf = SchemaRegistryClient({"url": url}), topic == "parcels"
KEY, VALUE = SerializationContext(topic, MessageField.KEY), SerializationContext(topic, MessageField.VALUE)


def write():
    producer = confluent_kafka.Producer({"bootstrap.servers": bootstrap})
    key = avro.AvroSerializer(registry, '"string"')
    value = protobuf.ProtobufSerializer(Parcel, registry) if is_protobuf else avro.AvroSerializer(registry, rest[0])
    for fields in map(json.loads, sys.stdin):
        message = json_format.ParseDict(fields, Parcel()) if is_protobuf else fields
        producer.produce(topic, value(message, VALUE), key(f"id-{fields['id']}", KEY))
    producer.flush()


def read():
    consumer = confluent_kafka.Consumer(
        {"bootstrap.servers": bootstrap, "group.id": "serializers", "enable.auto.commit": False}
    )
    consumer.assign([confluent_kafka.TopicPartition(topic, 0, confluent_kafka.OFFSET_BEGINNING)])
    key = avro.AvroDeserializer(registry)
    value = protobuf.ProtobufDeserializer(Parcel) if is_protobuf else avro.AvroDeserializer(registry)
    for record in consumer.consume(int(rest[0])):
        message = value(record.value(), VALUE)
        print(json.dumps([key(record.key(), KEY), json_format.MessageToDict(message) if is_protobuf else message]))
    consumer.close()


{"write": write, "read": read}[action]()
