"""A stand-in for a schema registry, and payloads for it: from Confluent's serializers, and hostile ones."""

import decimal
import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import unquote

from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import SerializationContext
from google.protobuf import any_pb2, descriptor_pb2, descriptor_pool, message_factory, text_format, timestamp_pb2
from google.type import date_pb2

from harness.wire import varint

PLACE_PROTO = """name: "shop/place.proto" package: "shop" syntax: "proto3"
    message_type { name: "Place" field { name: "city" number: 1 type: TYPE_STRING } }"""
PARCEL_PROTO = (
    f"""name: "parcel.proto" package: "shop" syntax: "proto3"
    dependency: {["shop/place.proto", *(module.DESCRIPTOR.name for module in (any_pb2, timestamp_pb2, date_pb2))]}"""
    + """
    message_type { name: "Tree" field { name: "child" number: 1 type_name: ".shop.Tree" }
                                field { name: "any" number: 2 type_name: ".google.protobuf.Any" } }
    message_type { name: "Events" nested_type { name: "Parcel"
        field { name: "weight_g" number: 1 type: TYPE_INT64 } field { name: "to" number: 2 type_name: ".shop.Place" }
        field { name: "at" number: 3 type_name: ".google.protobuf.Timestamp" } field { name: "due" number: 4 type_name: ".google.type.Date" } } }"""
)


def avro_record(name, **fields):
    return json.dumps(
        {
            "type": "record",
            "name": name,
            "namespace": "shop",
            "fields": [{"name": key, "type": kind} for key, kind in fields.items()],
        }
    )


def framed(schema_id, payload):
    return b"\0" + schema_id.to_bytes(4, "big") + payload


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        schema = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.respond(self.server.add(unquote(self.path.partition("?")[0].split("/")[2]), **schema))

    def do_GET(self):
        self.server.lookups += 1
        path, _, query = self.path.partition("?")
        found = self.server.schemas.get(tuple(map(unquote, path.split("/")[1:])))
        if found and found.get("schemaType") == "PROTOBUF" and "format=serialized" not in query:
            found = {**found, "schema": 'syntax = "proto3";'}
        self.respond(found)

    def respond(self, value):
        self.send_response(200 if value else 404)
        self.end_headers()
        self.wfile.write(json.dumps(value or {"error_code": 40403, "message": "Schema not found"}).encode())

    def log_message(self, *_):
        pass


class Registry(ThreadingHTTPServer):
    """The part of Confluent's API that serializers and the broker use. Each subject has one version."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.url, self.schemas, self.lookups = f"http://127.0.0.1:{self.server_port}", {}, 0
        self.client = SchemaRegistryClient({"url": self.url})
        for text in (PLACE_PROTO, PARCEL_PROTO):
            descriptor_pool.Default().Add(text_format.Parse(text, descriptor_pb2.FileDescriptorProto()))
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def add(self, subject, **schema):
        found = self.schemas.setdefault(
            ("subjects", subject, "versions", "1"),
            {**schema, "id": len(self.schemas) // 2 + 1, "subject": subject, "version": 1},
        )
        return self.schemas.setdefault(("schemas", "ids", str(found["id"])), found)

    def avro(self, topic, schema, *references):
        """Returns a function that serializes a value. References are the subjects of named types."""
        serializer = AvroSerializer(
            self.client, Schema(schema, "AVRO", [SchemaReference(name, name, 1) for name in references])
        )
        return lambda value: serializer(value, SerializationContext(topic, "value"))

    def protobuf(self, name, **fields):
        kind = message_factory.GetMessageClass(descriptor_pool.Default().FindMessageTypeByName(name))
        return ProtobufSerializer(kind, self.client)(kind(**fields), SerializationContext("parcels", "value"))

    def sound(self):
        """Returns payloads with the JSON that the console must show."""
        self.add("shop.Unit", schema=json.dumps({"type": "enum", "name": "shop.Unit", "symbols": ["USD", "EUR"]}))
        self.add(
            "shop.Money",
            references=[{"name": "shop.Unit", "subject": "shop.Unit", "version": 1}],
            schema=avro_record(
                "Money",
                amount={"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2},
                unit="shop.Unit",
            ),
        )
        bill = self.avro(
            "bills",
            avro_record(
                "Bill", id="long", total="shop.Money", note=["null", "string"], tags={"type": "map", "values": "bytes"}
            ),
            "shop.Money",
        )
        return [
            (
                bill(
                    {
                        "id": 2**53 + 1,
                        "total": {"amount": decimal.Decimal("-12.50"), "unit": "EUR"},
                        "note": "a\u202eb",
                        "tags": {"k": b"\xff"},
                    }
                ),
                r'{"id":9007199254740993,"total":{"amount":"-12.50","unit":"EUR"},"note":"a\u202eb","tags":{"k":"/w=="}}',
            ),
            (
                self.protobuf(
                    "shop.Events.Parcel", weight_g=1250, to={"city": "Tromsø"}, at={"seconds": 86400}, due={"day": 3}
                ),
                '{"weight_g":1250,"to":{"city":"Tromsø"},"at":"1970-01-02T00:00:00Z",'
                '"due":{"year":0,"month":0,"day":3}}',
            ),
            (self.protobuf("shop.Tree", child={}), '{"child":{}}'),
            (
                JSONSerializer('{"title": "Sizes", "type": "array"}', self.client)(
                    [4711], SerializationContext("sizes", "value")
                ),
                "[4711]",
            ),
        ]

    def unknown(self):
        """Returns payloads whose ids have no schema."""
        return [(framed(1000 + n, b""), "") for n in range(200)]

    def hostile(self):
        """Returns payloads with a part of the reason why they are not decoded."""

        def avro(subject, schema, payload, **rest):
            return framed(self.add(subject, schema=schema, **rest)["id"], payload)

        many = [{"name": str(number), "subject": "nulls", "version": 1} for number in range(257)]
        tree, nested = self.protobuf("shop.Tree"), any_pb2.Any()
        for _ in range(2000):
            nested = any_pb2.Any(type_url="type.googleapis.com/google.protobuf.Any", value=nested.SerializeToString())
        return [
            (avro("nulls", '{"type": "array", "items": "null"}', varint(2**40)), "decodes to more than 4 MiB"),
            (avro("chain", avro_record("Chain", next=["null", "Chain"]), b"\2" * 9000), "more than 96 levels"),
            (
                avro("huge", '{"type": "bytes", "logicalType": "big-decimal"}', varint(11) + b"\2\1" + varint(2**61)),
                "too many digits",
            ),
            (avro("many", '"int"', b"\0", references=many), "more than 256 references"),
            (
                avro("circle", '"Missing"', b"\0", references=[{"name": "a", "subject": "circle", "version": 1}]),
                "in the reference a",
            ),
            (
                avro(
                    "wordy",
                    json.dumps({"type": "array", "items": json.loads(avro_record("W", **{"w" * 9000: "null"}))}),
                    varint(300) + b"\0",
                ),
                "larger than 2 MiB",
            ),
            (tree + b"\x1b" * 9000, "recursion"),
            (self.protobuf("shop.Tree", any=nested), "levels"),
            (tree[:5] + varint(2**40), "message type that is not in the schema"),
            (tree + bytes(2**18), "larger than 256 KiB"),
            (framed(999, b"x"), "404"),
        ]
