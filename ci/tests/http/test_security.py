"""Logins, ACLs and quotas of the produce calls, on a node with a token."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from harness.brokers import CHANGE_HEADERS
from harness.registry import Registry, labelled
from harness.results import until
from harness.security.deployment import Deployment, basic, output_of, password_of
from harness.sender import Sender

from .helpers import response_on, stored

pytestmark = pytest.mark.xdist_group("http-security")


@pytest.fixture(scope="module")
def deployment(module_testbed):
    testbed = module_testbed
    return testbed.enter_context(Deployment(testbed.binary, testbed.directory, testbed.installed))


@pytest.fixture(scope="module")
def node(deployment):
    return deployment.node(has_http=True)


def writer(node, user):
    """Creates a user and a topic of the same name, and returns a sender that may only write to it."""
    node.deployment.create_user(node, user)
    node.run("topic", "create", user)
    node.run("acl", "add", "--user", user, "--operation", "write", "--topic", user)
    return Sender(node, basic(user, password_of(user)), node.deployment.tls())


def test_a_record_needs_a_login_and_write_on_its_topic(node):
    shop, payroll = writer(node, "shop"), writer(node, "payroll")
    assert payroll.record("payroll", b"own").status == 200

    for headers in {}, basic("payroll", "wrong"):
        assert Sender(node, headers, node.deployment.tls()).record("payroll", b"stranger").status == 401
    # A topic that doesn't exist must look the same.
    for topic in "payroll", "absent":
        responses = shop.record(topic, b"x"), shop.records(topic, {"value": 1}), shop.call("GET", f"/topics/{topic}")
        assert [response.body["error_code"] for response in responses] == [40301] * 3
    assert shop.call("GET", "/topics").body == ["shop"]
    assert shop.call("GET", "/topics/shop").body["configs"] == {}

    node.run("acl", "delete", "--user", "payroll", "--operation", "write", "--topic", "payroll", "--yes")
    assert payroll.record("payroll", b"too late").status == 403
    assert [record["value"] for record in stored(node, "payroll")] == ["own"]


def test_a_user_without_rights_cannot_reserve_memory_for_a_body(node):
    nobody, uploader = writer(node, "nobody"), writer(node, "uploader")
    announced = {"Content-Length": 4 << 20, "Expect": "100-continue"}
    for address, path, status in [
        (node.http_listener, "/topics/uploader/record", 403),
        (node.http_listener, "/topics/%75ploader", 403),
        (node.http_listener, "/subjects/uploader-value/versions", 403),
        (node.http_listener, "/compatibility/subjects/uploader-value/versions/1", 403),
        (node.http_listener, "/config", 413),
        (node.admin, "/api/v1/registry/subjects/uploader-value", 403),
    ]:
        # The response must come without the body, for which the node would have to wait until status 408.
        connection = Registry(address, tls=node.deployment.tls()).connection
        connection.request("POST", path, headers=nobody.headers | CHANGE_HEADERS | announced)
        assert response_on(connection.sock).status == status, path
        connection.close()

    large = "x" * 100_000
    assert uploader.record("%75ploader", large).status == 200
    for port in Registry.of, Registry.of_admin_port:
        registry = port(node, headers=uploader.headers, tls=node.deployment.tls())
        for path in "/subjects/{}/versions/", "/subjects/{}", "/compatibility/subjects/{}/versions/latest":
            registry.ok("POST", path.format("uploader-value"), labelled(large))


def test_not_even_a_superuser_writes_to_an_internal_topic(node):
    admin = Sender(node, basic("admin", node.deployment.admin_password), node.deployment.tls())
    node.run("schema", "config", "--compatibility", "FULL")
    response = admin.record("__ouzel_schemas", b"forged", "?key=k")
    assert response.status == 400 and "internal" in response.body["message"]


def test_a_user_who_exceeds_the_default_quota_holds_up_nobody_else(node):
    greedy, modest = writer(node, "greedy"), writer(node, "modest")
    node.run("quota", "set", "--each-user", "--produce", "10KiB")
    try:
        # This uses up the next 97 s, also for the shared producer if quotas applied to it.
        assert greedy.record("greedy", b"x" * 1_000_000).status == 200
        assert modest.record("modest", b"modest").status == 200
        rejected = greedy.record("greedy", b"rejected")
    finally:
        node.run("quota", "delete", "--each-user")

    assert rejected.status == 429 and "quota" in rejected.body["message"]
    assert int(rejected.headers["Retry-After"]) > 5
    assert len(stored(node, "greedy")) == 1
    assert node.metric("ouzel_quota_throttled_seconds_total", "") >= 5


def test_a_topic_that_is_deleted_during_a_request_works_again_once_it_is_recreated(node):
    sender = writer(node, "recreated")
    node.run("quota", "set", "--user", "recreated", "--produce", "10KiB")
    assert sender.record("recreated", b"x" * 50_000).status == 200
    node.run("topic", "alter", "recreated", "--partitions", 20)

    # This request waits for its quota, and then makes the producer look for a partition that it doesn't know.
    with ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(sender.record, "recreated", b"late", "?partition=19")
        node.run("topic", "delete", "recreated", "--yes")
        waiting.result()
    node.run("quota", "delete", "--user", "recreated")
    node.run("topic", "create", "recreated")
    assert sender.record("recreated", b"again", "?partition=0").status == 200


def test_the_shared_producer_follows_a_token_rotation(testbed):
    deployment = testbed.enter_context(Deployment(testbed.binary, testbed.directory, testbed.installed))
    node = deployment.node(has_http=True)
    assert writer(node, "shop").record("shop", b"before").status == 200

    for count, flags in enumerate(([], ["--finish"]), start=1):
        output_of(deployment.ouzel("token", "rotate", deployment.token_file, *flags))
        assert until(True, lambda count=count: node.logged().count("reloaded the token") >= count)
        assert Sender(node, basic("shop", password_of("shop")), deployment.tls()).record("shop", b"after").status == 200
