"""Runs the serializers of confluent-kafka. test_serializers.py describes the arguments, the input and the output."""

import json
import sys

from confluent_kafka.schema_registry import SchemaRegistryClient, avro, json_schema, protobuf
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import json_format
from order_pb2 import Order

AVRO = {
    "type": "record",
    "name": "Order",
    "fields": [
        {"name": "id", "type": "int"},
        {"name": "item", "type": "string"},
        {"name": "tags", "type": {"type": "array", "items": "string"}},
    ],
}
JSON = {
    "title": "Order",
    "type": "object",
    "properties": {
        "id": {"type": "integer"},
        "item": {"type": "string"},
        "tags": {"type": "array", "items": {"type": "string"}},
    },
}

url, _, schema_type, action = sys.argv[1:]
registry = SchemaRegistryClient({"url": url})


def write(context, text):
    value = json.loads(text)
    if schema_type == "avro":
        return avro.AvroSerializer(registry, json.dumps(AVRO))(value, context).hex()
    if schema_type == "json":
        return json_schema.JSONSerializer(json.dumps(JSON), registry)(value, context).hex()
    return protobuf.ProtobufSerializer(Order, registry)(json_format.ParseDict(value, Order()), context).hex()


def read(context, text):
    data = bytes.fromhex(text)
    if schema_type == "avro":
        return json.dumps(avro.AvroDeserializer(registry)(data, context))
    if schema_type == "json":
        return json.dumps(json_schema.JSONDeserializer(None, schema_registry_client=registry)(data, context))
    message = protobuf.ProtobufDeserializer(Order, schema_registry_client=registry)(data, context)
    return json.dumps(json_format.MessageToDict(message))


for line in sys.stdin:
    topic, text = line.strip().split(" ", 1)
    print({"write": write, "read": read}[action](SerializationContext(topic, MessageField.VALUE), text))
