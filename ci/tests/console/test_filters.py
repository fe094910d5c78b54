"""Searches and filters in the admin API's records. The tables of cases are in the unit tests of broker/admin."""

import gzip
import json
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import urlencode

import pytest

from harness import wire
from harness.registry import Registry, avro, record

pytestmark = pytest.mark.xdist_group("filters")

MIB = 1 << 20
# The limits of one request in broker/admin/src/limits.rs: a decompressed batch, what it reads, and its response.
RESPONSE_BYTES_MAX = MIB
REQUEST_BYTES_MAX = 16 * MIB + MIB + RESPONSE_BYTES_MAX


@pytest.fixture
def console():
    """Replaces the package's fixture, because these tests need no browser."""


@pytest.fixture
def screenshots():
    """Keeps the screenshots of the other tests."""


@pytest.fixture(scope="module")
def node(module_testbed):
    return module_testbed.ouzel()


def test_a_search_finds_json_however_it_was_written(node):
    order = {"name": "Zoë", "city": "Osaka"}
    compact = json.dumps(order, separators=(",", ":"), ensure_ascii=False)
    values = [text.encode() for text in (json.dumps(order), json.dumps(order, indent=2), compact)]
    produce(node, "written", *values, (values[0], b"only the key"), b'{"name": "Zoe", "city": "Oslo"}')

    for search in ("Zoë", '"city":"Osaka"', '"city": "Osaka"'):
        rows = page(node, "written", search=search)["records"]
        assert [row["offset"] for row in rows] == [0, 1, 2, 3], search
        assert not any("matches" in row for row in rows)


def test_a_search_finds_json_inside_of_json_strings(node):
    once = json.dumps({"name": "Zoë", "city": "Osaka"})
    twice = json.dumps({"body": once})
    other = json.dumps({"body": json.dumps({"name": "Zoe", "city": "Oslo"})})
    produce(node, "wrapped", *(text.encode() for text in (twice, other, json.dumps({"log": twice}))))

    for search in ("Zoë", '"city":"Osaka"'):
        assert [row["offset"] for row in page(node, "wrapped", search=search)["records"]] == [0, 2], search


def test_a_filter_points_at_its_matches_and_combines_with_a_search(node):
    orders = [
        {"id": 2**53, "name": "Zoë", "items": [{"sku": "A1"}]},
        {"id": 2**53 + 1, "name": "Zoë", "items": [{"sku": "B2"}, {"sku": "A1"}]},
        {"id": 2**53 + 2, "name": "Ann", "items": [{"sku": "A1"}]},
    ]
    produce(node, "orders", *(json.dumps(order).encode() for order in orders), b"plain text", None)

    [row] = page(node, "orders", filter=f"id > {2**53} and items.sku = A1", search="zoë")["records"]
    assert row["matches"] == ["/id", "/items/1/sku"]
    assert row["value"]["text"] == json.dumps(orders[1]), "the value is shown as it was written"


def test_a_filter_reads_avro_and_reports_a_value_that_it_cannot_decode(node):
    schema = record({"name": "city", "type": ["null", "string"]}, {"name": "total", "type": "long"})
    schema_id = Registry.of_admin_port(node).when_ready().register("bills-value", avro(schema))

    def bill(city, total):
        return b"\0" + schema_id.to_bytes(4, "big") + wire.varint(1) + wire.sized(city) + wire.varint(total)

    produce(node, "bills", bill(b"Osaka", 99), bill(b"Osaka", 101), bill(b"Oslo", 101), bill(b"x" * 300_000, 101))

    found, oversized = page(node, "bills", filter="city = Osaka and total > 100")["records"]
    assert (found["offset"], found["matches"]) == (1, ["/city", "/total"])
    assert oversized["offset"] == 3 and "larger than 256 KiB" in oversized["unreadable"]
    assert [row["offset"] for row in page(node, "bills", search='"city": "Oslo"')["records"]] == [2]


def test_a_malformed_filter_is_rejected_with_an_example_that_works(node):
    produce(node, "example", b'{"customer": {"city": "Osaka"}, "total": 101}')
    status, body = node.get("/api/v1/topics/example/partitions/0/records?filter=total")

    why = json.loads(body)["why"]
    assert status == 400 and why.startswith("expected an operator")
    assert len(page(node, "example", filter=why.split("`")[-2])["records"]) == 1


def test_huge_and_deep_values_are_matched_within_the_memory_of_a_request(testbed):
    node = testbed.ouzel(settings={"memory.bytes.max": "128MiB"})
    count, end = 400_000, rb', "name": "Zo\u00eb"}'
    wide, deep = b"[" + b"[]," * (count // 2) + b"1]", b"[" * count + b"1" + b"]" * count
    produce(node, "hostile", b'{"a": ' + wide + end, b'{"a": ' + deep + end)
    scan(node, "hostile")
    before = node.memory_bytes("VmHWM")

    assert [row["offset"] for row in scan(node, "hostile", search="Zoë", filter="name = Zoë")] == [0, 1]
    found, too_deep = scan(node, "hostile", filter="a = 1")
    assert found["matches"] == [f"/a/{count // 2}"] and "nested more than 64 levels" in too_deep["unreadable"]
    assert node.memory_bytes("VmHWM") - before < 8 * MIB


@pytest.mark.slow
def test_headers_count_toward_the_bytes_that_a_request_decompresses(node):
    body = b"\0\0\0" + wire.sized(None) * 2 + wire.varint(1) + wire.sized(b"h") + wire.sized(b"abc" * 4 * MIB)
    batch = wire.with_header(gzip.compress(wire.sized(body), 1), 1, 0, (-1, -1, -1), attributes=1)
    produce(node, "headers")
    with wire.Client(node.bootstrap) as client:
        for _ in range(6):
            client.send(wire.produce_request("headers", batch))

    assert page(node, "headers", offset=0)["scanned"] <= 3, "no batch is opened after 32 MiB"
    assert len(scan(node, "headers")) == 6


@pytest.mark.full
def test_a_filter_over_a_million_records_stays_within_the_memory_of_its_requests(testbed):
    node = testbed.ouzel(settings={"memory.bytes.max": "64MiB"})
    orders = [
        {"id": index, "customer": {"name": "Zoë", "city": "Oslo" if index else "Osaka"}, "note": "x" * 60, "total": 120}
        for index in range(1000)
    ]
    request = wire.produce_request("million", wire.batch(*(json.dumps(order).encode() for order in orders)))
    node.run("topic", "create", "million", "--partitions", 1)
    with wire.Client(node.bootstrap) as client:
        for _ in range(1000):
            client.send(request)
    assert 1000 * len(request) > 3 * 2 * REQUEST_BYTES_MAX, "a scan that kept its records would exceed the limit"

    # After a restart, the scans can't hide in memory that producing has left behind.
    node.restart()
    page(node, "million")
    before = node.memory_bytes()
    with ThreadPoolExecutor() as pool:
        rare = pool.submit(scan, node, "million", filter="customer.city = Osaka and total > 100", search="Zoë")
        assert scan(node, "million", filter="total > 120") == []
    assert [row["offset"] for row in rare.result()] == list(range(0, 1_000_000, 1000))

    growth = node.memory_bytes("VmHWM") - before
    print(f"two concurrent scans took {growth / MIB:.1f} MiB, on top of {before / MIB:.1f} MiB")
    assert growth < 2 * REQUEST_BYTES_MAX


def produce(node, topic, *values):
    """Creates a topic with one batch for each value."""
    node.run("topic", "create", topic, "--partitions", 1)
    with wire.Client(node.bootstrap) as client:
        for value in values:
            client.produce(topic, value)


def page(node, topic, **query):
    status, body = node.get(f"/api/v1/topics/{topic}/partitions/0/records?{urlencode(query)}")
    assert status == 200 and len(body) < RESPONSE_BYTES_MAX, body[:1000]
    return json.loads(body)


def scan(node, topic, **query):
    """Returns the rows of a whole partition, and checks that the responses count every record once as progress."""
    rows, offset = [], 0
    while True:
        part = page(node, topic, offset=offset, **query)
        assert part["scanned"] == part["next_offset"] - offset > 0
        rows += part["records"]
        offset = part["next_offset"]
        if offset == part["end_offset"]:
            return rows
