"""Apicurio Registry keeps its schemas in the broker. Stock serializers write Avro and Protobuf, and the console and the
command line decode them. The records stay readable after `ouzel schema copy` has moved their schemas to the built-in
registry. The settings, the first producer and the copy are those of docs/guides/schema-registry.md.
"""

import glob
import json
import os
import subprocess
import urllib.error
import urllib.request

import pytest

from harness import brokers, cache, install
from harness.program import Program
from harness.registry import Registry
from harness.results import WITHIN_S, until
from harness.runbook import Section

from . import packages

pytestmark = pytest.mark.full

PAGE = "guides/schema-registry.md"
PORT = brokers.free_ports(2)
URL = f"http://127.0.0.1:{PORT}/apis/ccompat/v7"
JOURNAL = "kafkasql-journal"

FIELDS = [{"name": "id", "type": "int"}, {"name": "item", "type": "string"}]
COUNT = {"name": "count", "type": "int"}
# The first order is that of the page. The second one has a later version of its schema.
ORDERS = [{"id": 1, "item": "tea"}, {"id": 2, "item": "crème brûlée", "count": 3}]
PARCELS = [
    {
        "id": 7,
        "to": {"city": "Osaka"},
        "sent": "2026-01-02T03:04:05Z",
        "labels": [{"text": "fragile"}, {"text": "cold"}],
    }
]


def order_schema(*more):
    return json.dumps({"type": "record", "name": "Order", "fields": [*FIELDS, *more]})


def request(path, body=None, url=URL):
    """Returns the status and the JSON of the registry's response, or no status if it does not listen."""
    asked = urllib.request.Request(
        url + path, body and json.dumps(body).encode(), {"Content-Type": "application/vnd.schemaregistry.v1+json"}
    )
    try:
        with urllib.request.urlopen(asked, timeout=WITHIN_S) as response:
            return response.status, json.load(response)
    except urllib.error.HTTPError as error:
        return error.code, None
    except OSError:
        return None, None


def start(registry):
    """Starts the registry, and waits until it has read its topic. Its API responds earlier, with schemas missing."""
    registry.start()
    if until(200, lambda: request("/health/ready", url=f"http://127.0.0.1:{PORT + 1}")[0]) != 200:
        raise RuntimeError(f"the registry does not become ready; its log: {registry.log}")


def register(subject, schema):
    return request(f"/subjects/{subject}/versions", {"schema": schema})


def copy_with_text_schema(kafka):
    """Registers the files of a parcel as text, as Java's serializer does. Copies the parcels with the id of that
    schema.
    """

    def registered(subject, file, *references):
        text = install.contents(packages.path("applications", file)).replace("package shop;", "package texts;")
        return request(
            f"/subjects/{subject}/versions", {"schemaType": "PROTOBUF", "schema": text, "references": references}
        )[1]["id"]

    registered("address-text", "address.proto")
    number = registered(
        "texts-value", "parcel.proto", {"name": "address.proto", "subject": "address-text", "version": 1}
    )
    kafka.create("texts")
    kafka.produce(
        "texts",
        [
            {"key": one.key(), "value": b"\0" + number.to_bytes(4, "big") + one.value()[5:]}
            for one in kafka.messages("parcels")[0]
        ],
    )


def schemas():
    """Returns all versions of all subjects, with their ids and texts."""
    return {
        (subject, version): request(f"/subjects/{subject}/versions/{version}")[1]
        for subject in request("/subjects")[1]
        for version in request(f"/subjects/{subject}/versions")[1]
    }


def registry_of(bootstrap, installed, directory):
    """Installs the registry. Returns its program."""

    def unpack_into(place):
        installed.maven(place, "dependency:copy", f"-Dartifact={packages.APICURIO}", "-DoutputDirectory=.")
        [archive] = glob.glob(os.path.join(place, "*.tar.gz"))
        installed.run(["tar", "-xzf", archive, "-C", place])
        os.remove(archive)

    jar = os.path.join(cache.entry("ecosystem/apicurio", [packages.APICURIO], unpack_into), "quarkus-run.jar")
    settings = os.path.join(directory, "registry.properties")
    with open(settings, "w") as file:
        file.write(
            Section(PAGE, "Use Apicurio or Karapace instead")
            .blocks("properties")
            .replace("localhost:9092", bootstrap)
            .replace("=8081", f"={PORT}")
            .replace("=8082", f"={PORT + 1}")
        )
    return Program(
        [
            install.need("java"),
            "-Xmx384M",
            "-XX:TieredStopAtLevel=1",
            "-XX:+UseSerialGC",
            f"-Dquarkus.config.locations={settings}",
            "-jar",
            jar,
        ],
        os.path.join(directory, "registry.log"),
    )


class Serializers:
    """The programs that use the serializers of confluent-kafka."""

    def __init__(self, bootstrap, installed, directory):
        self.bootstrap, self.interpreter, self.directory = bootstrap, installed.python(*install.SERIALIZERS), directory
        self.python(
            "-m",
            "grpc_tools.protoc",
            "-I",
            packages.path("applications"),
            "--python_out",
            directory,
            "address.proto",
            "parcel.proto",
        )

    def python(self, *words, lines=""):
        return subprocess.run(
            [self.interpreter, *words],
            input=lines,
            stdout=subprocess.PIPE,
            text=True,
            check=True,
            timeout=WITHIN_S,
            env={**os.environ, "PYTHONPATH": self.directory},
        ).stdout

    def run(self, *words, values=(), url=URL):
        output = self.python(
            packages.path("applications", "serializers.py"),
            self.bootstrap,
            url,
            *words,
            lines="".join(json.dumps(value) + "\n" for value in values),
        )
        return [json.loads(line) for line in output.splitlines()]


def in_console(broker, topic):
    """Returns the keys and values that the console shows. A field that is not decoded stays as the API has it."""
    records = json.loads(broker.get(f"/api/v1/topics/{topic}/partitions/0/records?from=earliest")[1])["records"]
    return [
        [
            json.loads(field["text"]) if "format" in field.get("schema", {}) else field
            for field in (record["key"], record["value"])
        ]
        for record in records
    ]


def in_command_line(broker, topic, url=URL):
    lines = broker.run("consume", topic, "-e", "--schema-registry", url, "--format", r"[%k,%v]\n")
    return [json.loads(line) for line in lines.splitlines()]


def copy_to_built_in_registry(testbed):
    """Copies all schemas to a new node. Returns the URL of its registry."""
    node = testbed.ouzel(has_http=True)
    with Section(PAGE, "Move from another registry") as steps:
        steps.run_rest(node, replaced={"http://old.lan:8081": URL})
    assert node.run("schema", "copy", "--from", URL).startswith("copied 0 versions"), "a second copy adds nothing"

    built_in = Registry.of(node)
    copied = {(row["subject"], row["version"]): row["id"] for row in built_in.versions()}
    assert copied == {place: schema["id"] for place, schema in schemas().items()}, "all versions keep their ids"
    return built_in.url


def test_schemas_survive_kills_and_decode_records(testbed, new_kafka):
    kafka = new_kafka({"schema.registry.url": URL})
    registry = registry_of(kafka.bootstrap, testbed.installed, testbed.directory)
    testbed.callback(registry.kill)
    serializers = Serializers(kafka.bootstrap, testbed.installed, testbed.directory)
    kafka.create("orders")
    kafka.create("parcels")

    start(registry)
    assert [kafka.config(JOURNAL, name) for name in ("retention.ms", "retention.bytes")] == ["-1", "-1"], (
        "its topic keeps all records"
    )
    assert request("/config")[1] == {"compatibilityLevel": "BACKWARD"}, "it takes a rule of compatibility"
    serializers.python("-c", Section(PAGE, "Produce from Python").blocks("python"), kafka.bootstrap, URL)
    serializers.run("orders", "write", order_schema(COUNT | {"default": 1}), values=ORDERS[1:])
    serializers.run("parcels", "write", values=PARCELS)
    stored = schemas()
    assert {("orders-value", 2), ("parcels-value", 1), ("address.proto", 1)} - set(stored) == set(), (
        "the serializers register their schemas"
    )

    registry.kill()
    kafka.broker.restart()
    start(registry)
    assert schemas() == stored, "after kill -9 of the registry and the broker, all schemas have their ids"
    note = {"name": "note", "type": "string"}
    assert register("orders-value", order_schema(note))[0] == 409, "an incompatible schema is refused"
    status, added = register("orders-value", order_schema(note | {"default": ""}))
    assert status == 200 and added["id"] > max(schema["id"] for schema in stored.values()), "a new schema gets a new id"

    copy_with_text_schema(kafka)
    for name, topic, values in (
        ("Avro", "orders", ORDERS),
        ("Protobuf", "parcels", PARCELS),
        ("Protobuf from text", "texts", PARCELS),
    ):
        expected = [[f"id-{value['id']}", value] for value in values]
        if topic != "texts":
            assert serializers.run(topic, "read", str(len(values))) == expected, f"the stock deserializer reads {name}"
        if isinstance(kafka.broker, brokers.Ouzel):
            # The first conversion of a text takes a new registry longer than a lookup may.
            shown = until(expected, lambda topic=topic: in_console(kafka.broker, topic), every_s=1)
            assert shown == expected, f"the console decodes {name}"
            assert in_command_line(kafka.broker, topic) == expected, f"ouzel consume decodes {name}"

    if isinstance(kafka.broker, brokers.Ouzel):
        url = copy_to_built_in_registry(testbed)
        registry.kill()
        for topic, values in ("orders", ORDERS), ("parcels", PARCELS), ("texts", PARCELS):
            expected = [[f"id-{value['id']}", value] for value in values]
            assert in_command_line(kafka.broker, topic, url) == expected, f"{topic} can be decoded after the copy"
            if topic != "texts":
                assert serializers.run(topic, "read", str(len(values)), url=url) == expected
