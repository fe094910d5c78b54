"""The registry as a part of a node: its topic, its listener, and what it costs a node that doesn't use it."""

import contextlib
import itertools
import pathlib
import re

import pytest

from harness import wire
from harness.brokers import CHANGE_HEADERS
from harness.registry import CONTENT_TYPE, TOPIC, Registry, label_of, labelled, protobuf, reference
from harness.results import until

from .processes import children, thread_names

pytestmark = pytest.mark.xdist_group("registry-node")

# Retention must not apply to the registry's topic.
COMPACTING = {"log.retention.check.interval.ms": 50, "log.cleaner.delete.retention.ms": 1, "log.retention.ms": 1}


def test_a_kill_and_a_compaction_keep_schemas_settings_and_the_memory_of_deleted_ids(testbed):
    node = testbed.ouzel(has_http=True, settings=COMPACTING)
    registry = Registry.of(node)
    registry.register("item", protobuf('syntax = "proto3"; message Item {}'))
    order = 'syntax = "proto3"; import "item.proto"; message Order { Item item = 1; }'
    registry.register("order", protobuf(order, references=[reference("item.proto", "item")]))
    registry.register("hidden", labelled("hidden"))
    registry.ok("DELETE", "/subjects/hidden")
    registry.ok("PUT", "/config", {"compatibility": "FULL"})
    registry.ok("PUT", "/config/item", {"compatibility": "NONE"})
    registry.ok("PUT", "/mode/order", {"mode": "READONLY"})
    purged_id = registry.register("purged", labelled("a secret"))
    assert "a secret" in topic_text(node)
    registry.purge("/subjects/purged")

    def state():
        return [registry.versions(), *map(registry.get, ("/config", "/config/item", "/mode/order"))]

    before = state()
    assert files_with(node, b"a secret")
    assert re.search(r"max.compaction.lag.ms +3600000 ", node.run("topic", "describe", TOPIC))
    node.run("topic", "alter", TOPIC, "--config", "max.compaction.lag.ms=200")
    assert until([], lambda: files_with(node, b"a secret")) == [], "a deleted schema is erased without further writes"
    assert "a secret" not in topic_text(node)
    node.restart()
    registry.when_ready()

    assert state() == before
    assert registry.code("DELETE", "/subjects/item") == 42206
    assert registry.code("GET", f"/schemas/ids/{purged_id}") == 40403
    assert registry.register("new", labelled("new")) == purged_id + 1, "a restart neither reuses nor skips ids"
    registry.ok("PUT", "/mode/imported", {"mode": "IMPORT"})
    assert registry.register_code("imported", labelled("other", id=purged_id, version=1)) == 42205


def test_clients_cannot_write_to_the_topic_or_delete_it(node, registry, subject):
    registry.register(subject, labelled(subject))
    with wire.Client(node.bootstrap) as client:
        with pytest.raises(wire.Refused):
            client.produce(TOPIC, (b"key", b"value"))
        with pytest.raises(wire.Refused):
            client.delete_topics([TOPIC])
        assert 0 not in client.delete_records(TOPIC, [0], 1)
    with pytest.raises(RuntimeError, match="internal"):
        node.run("topic", "alter", TOPIC, "--config", "cleanup.policy=delete")

    assert subject in topic_text(node)
    registry.register(subject, labelled(f"{subject} later"))


def test_a_client_cannot_create_an_internal_topic_with_a_single_replica(testbed, node, registry, subject):
    """These topics are only created when they are needed, so a client can get there first with the same settings."""
    registry.register(subject, labelled(subject))
    with wire.Client(node.bootstrap) as client, wire.Client(testbed.ouzel().bootstrap) as squatter:
        client.coordinator("any")
        for topic, partitions in (TOPIC, 1), ("__consumer_offsets", 50):
            [result] = client.request(
                "DescribeConfigs", 4, Resources=[{"ResourceType": 2, "ResourceName": topic, "ConfigurationKeys": None}]
            )["Results"]
            own = [(one["Name"], one["Value"]) for one in result["Configs"] if one["ConfigSource"] == 1]
            for settings in itertools.permutations(own):
                with pytest.raises(wire.Refused, match="internal"):
                    squatter.create_topics([topic], partitions, settings, replicas=1)


def test_the_listener_offers_nothing_of_the_admin_port(node, registry):
    for path in "/api/v1/cluster", "/api/v1/topics", "/api/v1/registry/subjects", "/metrics":
        assert (node.get(path)[0], registry.call("GET", path)[0]) == (200, 404), path
    assert registry.call("POST", "/api/v1/topics", {"name": "sneaked"}, CHANGE_HEADERS)[0] == 404
    assert "sneaked" not in node.run("topic", "list")


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ({"Content-Type": CONTENT_TYPE}, 200),
        ({"Content-Type": "application/vnd.schemaregistry+json"}, 200),
        ({"Content-Type": "application/json; charset=utf-8"}, 200),
        ({"Host": "localhost:8081"}, 200),
        ({"Host": "ouzel:8081"}, 200),
        ({"Content-Type": "text/plain"}, 415),
        ({"Content-Type": "application/x-www-form-urlencoded"}, 415),
        ({"Host": "evil.example"}, 403),
        ({"Origin": "http://evil.example"}, 403),
        ({"Sec-Fetch-Site": "cross-site"}, 403),
    ],
    ids=str,
)
def test_a_page_of_another_site_cannot_register_a_schema(registry, subject, headers, status):
    assert registry.call("POST", f"/subjects/{subject}/versions", labelled("any"), headers)[0] == status
    assert (subject in registry.get("/subjects")) == (status == 200)


def test_the_admin_port_serves_the_same_registry_and_needs_its_own_headers(node, registry, subject):
    admin = Registry.of_admin_port(node)
    schema_id = admin.register(subject, labelled(subject))
    assert label_of(registry.get(f"/schemas/ids/{schema_id}")) == subject

    assert admin.call("DELETE", f"/subjects/{subject}", headers={"X-Ouzel-Console": "0"})[0] == 403
    assert admin.get(f"/subjects/{subject}/versions") == [1]


def test_the_registry_costs_nothing_until_it_is_used(testbed, node):
    unused = testbed.ouzel()
    assert "http" in thread_names(node) - thread_names(unused), "only the listener has a thread of its own"

    unused.run("topic", "create", "orders")
    # This value looks like the wire format, so the console asks the registry for its schema.
    unused.run("produce", "orders", lines="\0\0\0\0\1plain\n")
    assert unused.get("/api/v1/topics/orders/partitions/0/records?from=earliest")[0] == 200
    registry = Registry.of_admin_port(unused)
    assert registry.get("/subjects") == []

    def costs():
        with wire.Client(unused.bootstrap) as client:
            has_topic = (TOPIC, 0) in client.partitions()
        has_metrics = "ouzel_registry_" in unused.get("/metrics")[1]
        return {"child": bool(children(unused)), "topic": has_topic, "metrics": has_metrics}

    assert not any(costs().values()), costs()
    registry.register("orders-value", labelled("first"))
    assert all(costs().values()), costs()
    assert [unused.metric(f"ouzel_registry_{name}", "") for name in ("schemas", "subjects")] == [1, 1]


def files_with(node, text):
    found = []
    for path in pathlib.Path(node.data).rglob("*"):
        with contextlib.suppress(FileNotFoundError):
            if path.is_file() and text in path.read_bytes():
                found.append(path.name)
    return found


def topic_text(node):
    with wire.Client(node.bootstrap) as client:
        end = client.high_watermarks([(TOPIC, 0)])[TOPIC, 0]
        offset, text = 0, ""
        while offset < end and (batches := list(wire.batches(client.fetch(TOPIC, 0, offset)[2]))):
            text += "".join(data.decode(errors="replace") for _, _, data in batches)
            offset = batches[-1][1]
    return text
