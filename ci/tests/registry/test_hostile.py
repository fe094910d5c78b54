"""Schemas that try to crash the node, stall it, or make it open a URL or a file."""

import concurrent.futures
import os
import pathlib
import signal
import socket

import pytest

from harness.registry import Registry, avro, json_schema, label_of, labelled, protobuf, record, reference
from harness.results import until

from .processes import children

pytestmark = pytest.mark.xdist_group("registry-hostile")

INVALID = 42201
DEPTH = 30_000
# Each level uses the one before it twice, so there are about 10^12 paths to the innermost one.
LEVELS = 40
# The lookups that must be served during the two seconds for which the registry waits for its worker.
LOOKUP_COUNT_MIN = 20

REJECTED = {
    "deep-avro": {"schema": '{"type":"array","items":' * DEPTH + '"int"' + "}" * DEPTH},
    "deep-json": {"schemaType": "JSON", "schema": '{"not":' * DEPTH + "true" + "}" * DEPTH},
    "deep-protobuf": protobuf('syntax = "proto3";' + "message A {" * DEPTH + "}" * DEPTH),
    "huge-avro": labelled("x" * (1 << 20)),
    "huge-json": json_schema({"description": "x" * (1 << 20)}),
    "huge-protobuf": protobuf(f'syntax = "proto3"; message {"X" * (1 << 20)} {{}}'),
    "garbage-descriptor": protobuf("/" * 4000),
}


def doubling_avro(innermost):
    schema = record({"name": "value", "type": innermost}, name="Level0")
    # Deeper nesting would be rejected before the work begins, so the levels are siblings.
    levels = [schema] + [
        record(*({"name": name, "type": f"Level{level}"} for name in "ab"), name=f"Level{level + 1}")
        for level in range(LEVELS)
    ]
    return avro(record(*({"name": f"field{number}", "type": level} for number, level in enumerate(levels))))


def doubling_json(innermost):
    levels = {"0": {"type": innermost}}
    for level in range(LEVELS):
        levels[str(level + 1)] = {"properties": {name: {"$ref": f"#/definitions/{level}"} for name in "ab"}}
    return json_schema({"definitions": levels, "$ref": f"#/definitions/{LEVELS}"})


def doubling_protobuf(innermost):
    levels = [f"message Level{level + 1} {{ Level{level} a = 1; Level{level} b = 2; }}" for level in range(LEVELS)]
    innermost = innermost.replace("boolean", "bool")
    return protobuf(f'syntax = "proto3"; {" ".join(reversed(levels))} message Level0 {{ {innermost} value = 1; }}')


@pytest.fixture(autouse=True)
def known_id(registry, subject):
    """The id of a harmless schema. After the test, the registry must still serve it and accept another one."""
    schema_id = registry.register(f"{subject}-harmless", labelled("harmless"))
    yield schema_id
    assert label_of(registry.get(f"/schemas/ids/{schema_id}")) == "harmless"
    registry.register(f"{subject}-harmless", labelled(subject))


@pytest.mark.parametrize("name", REJECTED)
def test_a_schema_beyond_the_limits_is_invalid(registry, subject, name):
    assert registry.register_code(subject, REJECTED[name]) == INVALID


def test_a_deeply_nested_request_is_rejected(registry, subject):
    body = b'{"schema": "\\"int\\"", "metadata": ' + b"[" * DEPTH + b"]" * DEPTH + b"}"
    assert registry.call("POST", f"/subjects/{subject}/versions", body)[0] in (400, 422)


@pytest.mark.parametrize("doubling", [doubling_avro, doubling_json, doubling_protobuf])
def test_exponentially_many_paths_never_hide_a_breaking_change(registry, subject, doubling):
    code = registry.register_code(subject, doubling("string"))
    assert code in (200, INVALID)
    if code == 200:
        assert registry.call("POST", f"/subjects/{subject}/versions", doubling("boolean"))[0] in (409, 422)


def test_references_that_double_at_each_level_are_followed_only_once(registry, subject):
    """The node itself collects a schema's imports, so no limit of the worker would end an exponential walk."""
    registry.register(f"{subject}-0", json_schema({"type": "string"}))
    for level in range(LEVELS):
        names = [f"{letter}{level}.json" for letter in "ab"]
        schema = json_schema(
            {"properties": {name: {"$ref": name} for name in names}},
            references=[reference(name, f"{subject}-{level}") for name in names],
        )
        registry.register(f"{subject}-{level + 1}", schema)


def test_too_many_references_are_invalid(registry, subject):
    registry.register(f"{subject}-part", json_schema({"type": "string"}))
    references = [reference(f"{number}.json", f"{subject}-part") for number in range(257)]
    assert registry.register_code(subject, json_schema({}, references=references)) == INVALID


def test_no_url_or_file_in_a_schema_is_opened(node, registry, subject):
    # These files are valid, so a registry that read them would accept the schemas.
    json_file, proto_file = (pathlib.Path(node.directory, name) for name in ("local.json", "local.proto"))
    json_file.write_text('{"type": "string"}')
    proto_file.write_text('syntax = "proto3";')

    with socket.create_server(("127.0.0.1", 0)) as server:
        url = f"http://127.0.0.1:{server.getsockname()[1]}/schema.json"
        for place in url, json_file.as_uri(), str(json_file), json_file.name:
            assert registry.register_code(subject, json_schema({"$ref": place})) == INVALID, place
        for place in url, str(proto_file), proto_file.name:
            assert registry.register_code(subject, protobuf(f'syntax = "proto3"; import "{place}";')) == INVALID, place
        assert registry.register_code(subject, json_schema({"$schema": url, "$id": url})) in (200, INVALID)

        server.setblocking(False)
        with pytest.raises(BlockingIOError):
            server.accept()


def test_a_dead_worker_is_replaced(node, registry, subject):
    registry.register(subject, labelled(f"{subject} starts the worker"))
    [worker] = children(node)
    os.kill(worker, signal.SIGKILL)
    assert until(200, lambda: registry.register_code(subject, labelled(f"{subject} later"))) == 200
    assert worker not in children(node)


@pytest.mark.timed
def test_lookups_go_on_while_the_worker_hangs(node, registry, subject, known_id):
    registry.register(subject, labelled(f"{subject} starts the worker"))
    [worker] = children(node)
    os.kill(worker, signal.SIGSTOP)

    lookup_count = 0
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        hanging = pool.submit(Registry.of(node).register_code, subject, labelled(f"{subject} hangs"))
        while not concurrent.futures.wait([hanging], timeout=0.02).done:
            registry.get(f"/schemas/ids/{known_id}")
            registry.get(f"/subjects/{subject}/versions/latest")
            lookup_count += 1

    assert hanging.result() == INVALID
    assert lookup_count >= LOOKUP_COUNT_MIN
    assert worker not in children(node)
