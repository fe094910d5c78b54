"""The produce calls on a node without security."""

import base64
import json
import select
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import connections, wire
from harness.brokers import CHANGE_HEADERS
from harness.nodes import nodes_of
from harness.registry import Registry
from harness.results import WITHIN_S, until
from harness.runbook import Section
from harness.sender import BINARY, JSON, Sender

from .helpers import response_on, stored, unfinished_request

pytestmark = pytest.mark.xdist_group("http-produce")

MIB = 1 << 20


@pytest.fixture(scope="module")
def node(module_testbed):
    return module_testbed.ouzel(has_http=True, settings={"memory.bytes.max": "64MiB"})


@pytest.fixture
def sender(node):
    return Sender(node)


@pytest.fixture
def topic(node):
    name = f"topic-{uuid.uuid4().hex[:12]}"
    node.run("topic", "create", name, "--partitions", 3)
    return name


def test_a_plain_post_stores_its_body_with_the_key_and_the_chosen_headers(node, sender, topic):
    headers = {"Content-Type": "image/png", "X-Event": "push", "X-Other": "dropped"}
    response = sender.record(topic, b"\x00\xff", "?key=a+b%2B&header=X-Event&header=x-event&theirs=1", headers)

    [record] = stored(node, topic)
    assert response.places == [(record["partition"], 0)]
    assert (record["key"], record["value_hex"]) == ("a b+", "00ff")
    assert record["headers"] == [{"name": "content-type", "value": "image/png"}, {"name": "x-event", "value": "push"}]


def test_an_empty_body_is_an_empty_value_and_a_chunked_one_is_joined(node, sender, topic):
    assert sender.record(topic, b"", "?key=k").status == 200
    assert sender.record(topic, iter([b"a" * 20_000, b"b"]), "?key=k").status == 200
    assert [record["value"] for record in stored(node, topic)] == ["", "a" * 20_000 + "b"]


def test_json_is_stored_as_it_was_sent_and_binary_is_decoded(node, sender, topic):
    value = '{"id": 12345678901234567890123, "total": 1.10}'
    body = f'{{"records": [{{"key": "k", "value": {value}}}, {{"key": 1, "value": null}}]}}'
    headers = {"Content-Type": f"{JSON}; charset=utf-8"}
    assert sender.call("POST", f"/topics/{topic}/partitions/2", body, headers).places == [(2, 0), (2, 1)]
    binary = {"value": base64.b64encode(b"tea").decode(), "partition": 2}
    assert sender.records(topic, binary, content_type=BINARY).places == [(2, 2)]

    assert [(one["key"], one["value"]) for one in stored(node, topic)] == [('"k"', value), ("1", None), (None, "tea")]


def test_keys_follow_the_partitions_of_a_topic_that_grows_or_is_recreated(node, sender, topic):
    def expect_the_partitions_of_other_producers():
        keys = [str(number) for number in range(50)]
        node.run("produce", topic, "--format", "json", lines="".join(f'{{"key":"{key}","value":""}}\n' for key in keys))
        expected = {record["key"]: record["partition"] for record in stored(node, topic) if record["value"] == ""}
        # Naming the last partition makes the node look at the latest metadata.
        last = len(sender.call("GET", f"/topics/{topic}").body["partitions"]) - 1
        assert sender.records(topic, {"value": 0, "partition": last}).status == 200
        places = sender.records(topic, *({"key": int(key), "value": 1} for key in keys)).places
        assert [partition for partition, _ in places] == [expected[key] for key in keys]

    def wait_for_partitions(count):
        assert until(count, lambda: len(sender.call("GET", f"/topics/{topic}").body.get("partitions", []))) == count

    expect_the_partitions_of_other_producers()
    node.run("topic", "alter", topic, "--partitions", 7)
    assert sender.records(topic, {"value": 0, "partition": 6}).places == [(6, 0)]
    node.run("topic", "delete", topic, "--yes")
    assert sender.record(topic, b"lost").status == 404

    node.run("topic", "create", topic, "--partitions", 2)
    wait_for_partitions(2)
    expect_the_partitions_of_other_producers()


GOOD = {"value": "Z29vZA=="}


@pytest.mark.parametrize(
    ("path", "content_type", "body", "code", "words"),
    [
        ("/topics/absent/record", JSON, "x", 40401, "ouzel topic create"),
        ("/topics/__ouzel_schemas/record", JSON, "x", 40401, "no topic"),
        ("/topics/{topic}/partitions/3", JSON, [GOOD], 40402, "has 3 partitions"),
        ("/topics/{topic}/partitions/x", JSON, [GOOD], 400, "is invalid"),
        ("/topics/{topic}", JSON, [GOOD, {"partition": 3}], 40402, "no partition 3"),
        ("/topics/{topic}", JSON, [GOOD, {"partition": -1}], 422, "record 1 has a partition"),
        ("/topics/{topic}", JSON, [GOOD, {"id": 1}], 422, "record 1 has the field `id`"),
        ("/topics/{topic}", JSON, [GOOD, "text"], 422, "record 1 is not an object"),
        ("/topics/{topic}", JSON, [], 422, "is empty"),
        ("/topics/{topic}", JSON, '{"value": 1}', 422, "expected a body like"),
        ("/topics/{topic}", JSON, "{" + '"": 0, ' * 16 + '"records": [{"value": 1}]}', 422, "expected a body like"),
        ("/topics/{topic}", JSON, '{"records": [{"value": 1}]', 400, "not valid JSON"),
        ("/topics/{topic}", JSON, b'{"records": [{"value": "\xff"}]}', 400, "not valid JSON"),
        ("/topics/{topic}", BINARY, [GOOD, {"value": "?"}], 422, "base64"),
        ("/topics/{topic}", "application/json", [GOOD], 415, "/topics/TOPIC/record"),
        ("/topics/{topic}", JSON, [GOOD] * 10_001, 413, "at most 10000 records"),
        ("/topics/{topic}", JSON, [GOOD, {"value": "x" * 2 * MIB}], 413, "max.message.bytes"),
        ("/topics/{topic}/record", JSON, "x" * (4 * MIB + 1), 413, "at most 4194304 bytes"),
        ("/topics/{topic}/record?header=Authorization", JSON, "x", 400, "credentials"),
        ("/topics/{topic}/record?partition=3", JSON, "x", 40402, "no partition 3"),
        ("/topics/{topic}/record?headers=X-Event", JSON, "x", 400, "typo"),
        ("/topic/{topic}/record", JSON, "x", 404, "/topics/TOPIC/record"),
        ("/topics/{topic}/records", JSON, "x", 404, "/topics/TOPIC/record"),
        ("/topics", JSON, "x", 405, "/topics/TOPIC/record"),
    ],
    ids=lambda value: str(value)[:30],
)
def test_a_bad_request_is_explained_and_stores_nothing(node, sender, topic, path, content_type, body, code, words):
    body = json.dumps({"records": body}) if isinstance(body, list) else body
    response = sender.call("POST", path.format(topic=topic), body, {"Content-Type": content_type})

    assert (response.status, response.body["error_code"]) == (int(str(code)[:3]), code)
    assert words in response.body["message"]
    assert stored(node, topic) == []
    assert "absent" not in sender.call("GET", "/topics").body


def test_a_page_of_another_site_cannot_produce(node, sender, topic):
    assert sender.record(topic, b"forged", headers={"Origin": "https://evil.example"}).status == 403
    assert stored(node, topic) == []


def test_the_largest_request_fits_the_smallest_budget_and_keeps_its_order(sender, topic):
    places = sender.records(topic, *[{"value": "x" * 400}] * 10_000).places
    assert places == [(places[0][0], offset) for offset in range(10_000)]


def test_a_bad_record_does_not_fail_the_requests_that_would_share_its_batch(node):
    node.run("topic", "create", "strict", "--config", "cleanup.policy=compact", "--config", "max.message.bytes=1000")
    # The last body only exceeds the limit once it has the header of a batch.
    requests = [("?key=k", 300, 200), ("", 300, 400), ("?key=k", 2000, 413), ("?key=k", 980, 413)]

    def statuses(request):
        query, size, _ = request
        sender = Sender(node)
        return {sender.record("strict", b"x" * size, query).status for _ in range(20)}

    with ThreadPoolExecutor(16) as pool:
        assert list(pool.map(statuses, requests * 4)) == [{status} for *_, status in requests * 4]


def test_a_request_cannot_hold_up_a_partition_with_thousands_of_small_batches(node, sender):
    node.run("topic", "create", "small", "--config", "max.message.bytes=1000")
    response = sender.records("small", *[{"value": "x" * 300}] * 10_000)
    assert response.status == 413 and "split it" in response.body["message"]

    assert sender.records("small", {"value": 1}, {"value": "x" * 980}).status == 413
    assert stored(node, "small") == []
    assert sender.records("small", *[{"value": "x" * 300}] * 20).status == 200


def test_applications_and_the_console_share_one_producer(testbed):
    node = testbed.ouzel(has_http=True)
    node.run("topic", "create", "events", "--partitions", 1)
    console = Registry(node.admin, "/api/v1", CHANGE_HEADERS)
    for _ in range(20):
        assert Sender(node).record("events", b"application").status == 200
        assert console.call("POST", "/topics/events/records", {"value": "console"})[0] == 201

    assert node.metric("ouzel_idempotent_producers") == 1
    assert node.metric("ouzel_http_responses_total", '{api="topics",status="200"}') == 20


def test_uploads_that_fill_the_budget_do_not_hold_up_small_requests_from_the_same_address(node, sender, topic):
    uploads = [unfinished_request(node, topic, 4 * MIB) for _ in range(2)]
    large = b"x" * 100_000
    assert until(429, lambda: sender.record(topic, large).status) == 429
    assert sender.record(topic, large).headers["Retry-After"] == "1"
    assert sender.record(topic, b"small").status == 200

    for upload in uploads:
        upload.close()
    assert until(200, lambda: sender.record(topic, large).status) == 200


@pytest.mark.slow
def test_chunked_uploads_only_reserve_what_they_need(node, topic):
    all_arrived = threading.Barrier(20, timeout=WITHIN_S)

    def chunks():
        yield b"x" * 40_000
        all_arrived.wait()
        yield b"x" * 40_000

    with ThreadPoolExecutor(all_arrived.parties) as pool:
        responses = pool.map(lambda _: Sender(node).record(topic, chunks()), range(all_arrived.parties))
        assert {response.status for response in responses} == {200}


@pytest.mark.slow
def test_large_requests_to_many_partitions_do_not_add_up_to_more_than_the_smallest_node_accepts(testbed):
    node = testbed.ouzel(has_http=True, settings={"memory.bytes.max": "16MiB"})
    body = b"x" * 900_000
    for index in range(8):
        node.run("topic", "create", f"large-{index}")

    def statuses(index):
        sender = Sender(node)
        return {sender.record(f"large-{index}", body).status for _ in range(30)}

    with ThreadPoolExecutor(8) as pool:
        assert set().union(*pool.map(statuses, range(8))) == {200}


@pytest.mark.slow
@pytest.mark.parametrize("node_count", [1, 3])
def test_without_security_the_shared_producer_has_no_quota_but_a_client_that_takes_its_name_has(testbed, node_count):
    broker = testbed.cluster(has_http=True) if node_count > 1 else testbed.ouzel(has_http=True)
    first = nodes_of(broker)[0]
    broker.run("topic", "create", "events", "--partitions", 6)
    broker.run("quota", "set", "--each-client-id", "--produce", "10KiB")
    broker.run("quota", "set", "--client-id", "http", "--produce", "1GiB")

    # With the default quota, each of these would hold up the next one for its leader until that fails.
    sender = Sender(first)
    for partition in [*range(6)] * 2:
        assert sender.record("events", bytes(500_000), f"?partition={partition}").status == 200

    with connections.Kafka(first.bootstrap) as impostor:
        impostor.client_id = "ouzel-http"
        assert impostor.append("events", wire.batch(bytes(100_000)))["ThrottleTimeMs"] > 0
    listed = json.loads(first.get("/api/v1/connections")[1])["connections"]
    assert {one["client"] for one in listed if str(one["client"]).startswith("ouzel-http")} == {"ouzel-http"}


@pytest.mark.slow
def test_a_body_that_stalls_or_trickles_gets_status_408_and_is_not_stored(node, topic):
    stalled, trickling = (unfinished_request(node, topic, 1000, b"part") for _ in range(2))
    for _ in range(WITHIN_S):
        if select.select([trickling], [], [], 2)[0]:
            break
        trickling.sendall(b"x")

    for response in response_on(stalled), response_on(trickling):
        assert response.status == 408 and "must arrive within 30 s" in response.body["message"]
    assert stored(node, topic) == []


def test_the_commands_of_the_guide_print_what_it_shows(testbed):
    node = testbed.ouzel(has_http=True)
    for heading in "Send a record", "Send several records":
        with Section("guides/http.md", heading) as steps:
            printed = steps.run_rest(node, replaced={"localhost:8081": node.http_listener})
            for line in steps.blocks("text").splitlines():
                assert f"{line}\n" in "".join(printed)
