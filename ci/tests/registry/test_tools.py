"""The command line and the console, with schemas and registries that somebody else controls."""

import concurrent.futures
import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from harness import wire
from harness.registry import Registry, avro, label_of, labelled, protobuf, record, reference
from harness.security.deployment import ADMIN, Deployment, basic, password_of

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("registry-tools")]


class EndlessReferences(BaseHTTPRequestHandler):
    """A registry in which each schema refers to another one, by a name of 1 MiB."""

    def do_GET(self):
        self.server.request_count += 1
        name = str(self.server.request_count).ljust(1 << 20, "x")
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(avro("int", id=1, references=[reference(name, "next")])).encode())

    def log_message(self, *_):
        pass


def test_the_first_of_two_references_with_the_same_name_is_used_as_in_the_registry(node, registry, subject):
    """An order imports the current item itself, and an older one through its basket."""
    for fields in "string name = 1;", "string name = 1; int32 count = 2;":
        registry.register(f"{subject}-item", protobuf(f'syntax = "proto3"; message Item {{ {fields} }}'))
    basket = 'syntax = "proto3"; import "item.proto"; message Basket { Item item = 1; }'
    registry.register(f"{subject}-basket", protobuf(basket, references=[reference("item.proto", f"{subject}-item", 1)]))
    order = 'syntax = "proto3"; import "item.proto"; import "basket.proto"; message Order { Item item = 1; }'
    references = [reference("item.proto", f"{subject}-item", 2), reference("basket.proto", f"{subject}-basket")]
    schema_id = registry.register(f"{subject}-value", protobuf(order, references=references))

    node.run("topic", "create", subject, "--partitions", 1)
    with wire.Client(node.bootstrap) as client:
        client.produce(subject, b"\0" + schema_id.to_bytes(4) + b"\0" + b"\x0a\x07" + b"\x0a\x03tea\x10\x02")
    line = '{"item":{"name":"tea","count":2}}\n'
    assert node.run("consume", subject, "-e", "--decode") == line
    node.run("produce", subject, "--encode", lines=line)
    assert node.run("consume", subject, "-e", "--decode") == line * 2


def test_the_references_of_a_hostile_registry_take_limited_memory(node, subject):
    node.run("topic", "create", subject)
    with ThreadingHTTPServer(("127.0.0.1", 0), EndlessReferences) as server:
        server.request_count = 0
        threading.Thread(target=server.serve_forever, daemon=True).start()
        with pytest.raises(RuntimeError, match="references"):
            url = f"http://127.0.0.1:{server.server_port}"
            node.run("produce", subject, "--encode", "--schema-registry", url, lines="1\n")
        server.shutdown()
    assert server.request_count < 40


def test_a_copy_does_not_change_a_subject_that_only_shares_its_name_with_the_source(testbed):
    source, target_node = Registry.of(testbed.ouzel(has_http=True)), testbed.ouzel(has_http=True)
    target = Registry.of(target_node)
    target.register("payments-value", labelled("honest"))
    source.ok("PUT", "/config", {"compatibility": "NONE"})
    source.ok("PUT", "/config/payments-value", {"compatibility": "FORWARD"})
    source.register("payments-value", avro(record(name="Other")))
    hostile_id = source.register("payments-value", avro(record({"name": "a", "type": "int"}, name="Other")))
    # Without version 1 and its id, nothing conflicts with the target.
    source.purge("/subjects/payments-value/versions/1")

    def state():
        level = target.get("/config/payments-value?defaultToGlobal=true")["compatibilityLevel"]
        return target.get("/subjects/payments-value/versions/latest")["id"], level

    before = state()
    with pytest.raises(RuntimeError, match="1 problem"):
        target_node.run("schema", "copy", "--from", source.url)
    assert state() == before

    target_node.run("schema", "copy", "--from", source.url, "--force")
    assert state() == (hostile_id, "FORWARD")
    assert label_of(target.get("/subjects/payments-value/versions/1")) == "honest"
    # The subject now has a version in common, so later copies need no flag.
    next_id = source.register("payments-value", avro(record({"name": "a", "type": "int", "doc": "."}, name="Other")))
    target_node.run("schema", "copy", "--from", source.url)
    assert state() == (next_id, "FORWARD")


def test_one_user_with_slow_payloads_does_not_keep_the_console_from_decoding_for_another(testbed):
    deployment = testbed.enter_context(Deployment(testbed.binary, testbed.directory, testbed.installed))
    node = deployment.node(has_http=True)
    deployment.create_user(node, "hostile")
    node.run("acl", "add", "--user", "hostile", "--operation", "all", "--topic", "slow")
    registry = Registry.of(node, headers=basic(ADMIN, deployment.admin_password), tls=deployment.tls())

    def produce(topic, schema, payload):
        [schema_id] = {registry.register(f"{topic}-{part}", schema) for part in ("key", "value")}
        framed = (b"\0" + schema_id.to_bytes(4) + payload).hex()
        node.run("topic", "create", topic, "--partitions", 1)
        node.run("produce", topic, "--format", "json", lines=json.dumps({"key_hex": framed, "value_hex": framed}))

    # Each empty message has 2,000 fields to look at, which takes longer than the worker may.
    fields = " ".join(f"optional int32 field{number} = {number};" for number in range(1, 2000))
    wide = protobuf(f'syntax = "proto3"; message List {{ repeated Wide all = 1; }} message Wide {{ {fields} }}')
    produce("slow", wide, b"\0" + b"\x0a\0" * 100_000)
    produce("orders", labelled("order"), b"\x06tea")

    path = "/api/v1/topics/{}/partitions/0/records?from=earliest"
    has_responded, is_done = threading.Event(), threading.Event()

    def keep_reading():
        while not is_done.is_set():
            node.http("GET", path.format("slow"), basic("hostile", password_of("hostile")))
            has_responded.set()

    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        readers = [pool.submit(keep_reading) for _ in range(8)]
        try:
            assert has_responded.wait(60)
            status, body = node.get(path.format("orders"))
        finally:
            is_done.set()
    assert [reader.exception() for reader in readers] == [None] * 8
    assert status == 200 and "label" in body, body
