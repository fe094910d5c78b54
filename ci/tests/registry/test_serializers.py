"""Confluent's serializers for Python, Go and JavaScript read each other's records, with their default settings.

Each program of applications/ takes the registry's URL, a file with Protobuf descriptors, the schema type, and `write`
or `read`. Every line of its input has a topic and a value. `write` turns JSON into a record's bytes in hex, and `read`
does the opposite.
"""

import json

import pytest

from harness import kafka

from .serializers import LANGUAGES, Serializers

pytestmark = pytest.mark.full

ORDER = {"id": 7, "item": "crème brûlée", "tags": ["cold", "fragile"]}
VALUES = {
    "avro": ORDER,
    "json": ORDER,
    "protobuf": {
        "id": 7,
        "customer": {"name": "Zoë"},
        "placed": "2026-01-02T03:04:05Z",
        "lines": [{"item": "tea", "unitCount": 2}, {"item": "scone"}],
        "notes": {"door": "back"},
        "state": "PAID",
        "card": "1234",
    },
}


@pytest.fixture(scope="module")
def serializers(module_testbed):
    return Serializers(module_testbed.installed, module_testbed.mkdir("protobuf"))


@pytest.mark.parametrize("schema_type", VALUES)
def test_every_language_and_the_console_read_the_records_of_every_language(node, registry, serializers, schema_type):
    value, written = VALUES[schema_type], {}
    # Go and JavaScript derive schemas of their own from the values, so each language has its own topic.
    for language in LANGUAGES:
        topic = f"{schema_type}-from-{language}"
        written |= serializers.run(language, registry.url, schema_type, "write", {topic: json.dumps(value)})

    for language in LANGUAGES:
        read = serializers.run(language, registry.url, schema_type, "read", written)
        assert {topic: json.loads(text) for topic, text in read.items()} == dict.fromkeys(written, value), language

    client = kafka.Client(node.bootstrap)
    for topic, text in written.items():
        client.create(topic)
        assert client.produce(topic, [{"value": bytes.fromhex(text)}]) == []
        [record] = json.loads(node.get(f"/api/v1/topics/{topic}/partitions/0/records?from=earliest")[1])["records"]
        # The console keeps the field names of a Protobuf schema, which the libraries turn into camel case.
        assert json.loads(record["value"]["text"].replace("unit_count", "unitCount")) == value, topic


def test_the_same_proto_file_gets_one_id_from_every_language(own_registry, serializers):
    """Go sends `.proto` text, while Python and JavaScript send descriptors."""
    texts = {"orders": json.dumps(VALUES["protobuf"])}
    for language in LANGUAGES:
        serializers.run(language, own_registry.url, "protobuf", "write", texts)

    stored = [(row["subject"], row["version"]) for row in own_registry.versions()]
    assert sorted(stored) == [("customer.proto", 1), ("orders-value", 1)]
