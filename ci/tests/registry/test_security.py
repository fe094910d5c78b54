"""Logins, ACLs and the shares of users, on a node with a token."""

import itertools

import pytest

from harness.registry import TOPIC, Registry, avro, label_of, labelled, record, reference
from harness.security.deployment import ADMIN, Deployment, basic, password_of

pytestmark = pytest.mark.xdist_group("registry-security")

FORBIDDEN, FULL = 40301, 50701
# Each of these users may do only that on the topics whose names begin with `shop`.
OPERATIONS = ("describe", "write", "alter-configs", "delete")
# Write and Delete imply Describe.
READERS = {"describe", "write", "delete"}
NOBODY, OPERATOR = "nobody", "operator"


@pytest.fixture(scope="module")
def deployment(module_testbed):
    testbed = module_testbed
    return testbed.enter_context(Deployment(testbed.binary, testbed.directory, testbed.installed))


@pytest.fixture(scope="module")
def node(deployment):
    node = deployment.node(has_http=True)
    for user in (*OPERATIONS, NOBODY, OPERATOR):
        deployment.create_user(node, user)
    for user in OPERATIONS:
        node.run("acl", "add", "--user", user, "--operation", user, "--topic-prefix", "shop")
    node.run("acl", "add", "--user", OPERATOR, "--operation", "alter", "--cluster")
    return node


@pytest.fixture(scope="module")
def users(node):
    """Name -> a client that logs in as that user."""
    return {user: client_of(node, user) for user in (*OPERATIONS, NOBODY, OPERATOR)}


@pytest.fixture(scope="module")
def admin(node):
    return client_of(node, ADMIN)


def client_of(node, user):
    password = node.deployment.admin_password if user == ADMIN else password_of(user)
    return Registry.of(node, headers=basic(user, password), tls=node.deployment.tls())


def test_a_request_needs_tls_and_a_valid_password(node, admin, subject):
    schema_id = admin.register(subject, labelled(subject))
    for headers in {}, basic("describe", "wrong"), basic("absent", "wrong"):
        stranger = Registry(node.http_listener, headers=headers, tls=node.deployment.tls())
        assert stranger.call("GET", f"/schemas/ids/{schema_id}")[0] == 401
        assert stranger.call("POST", f"/subjects/{subject}/versions", labelled("stranger"))[0] == 401

    try:
        status, _ = Registry(node.http_listener, headers=admin.headers).call("GET", f"/schemas/ids/{schema_id}")
    except OSError:
        status = None
    assert status in (None, 426), "a request without TLS is refused"


@pytest.mark.parametrize(
    ("method", "path", "body", "allowed"),
    [
        ("GET", "/subjects/{subject}/versions", None, READERS),
        ("GET", "/subjects/{subject}/versions/1", None, READERS),
        ("GET", "/schemas/ids/{id}", None, READERS),
        ("GET", "/schemas/ids/{id}/schema", None, READERS),
        ("POST", "/compatibility/subjects/{subject}/versions", labelled("new"), READERS),
        ("POST", "/subjects/{subject}/versions", labelled("new"), {"write"}),
        ("PUT", "/config/{subject}", {"compatibility": "NONE"}, {"alter-configs"}),
        ("PUT", "/mode/{subject}", {"mode": "READONLY"}, {"alter-configs"}),
        ("DELETE", "/subjects/{subject}/versions/1", None, {"delete"}),
        ("DELETE", "/subjects/{subject}", None, {"delete"}),
        ("PUT", "/config", {"compatibility": "BACKWARD"}, {OPERATOR}),
        ("PUT", "/mode", {"mode": "READWRITE"}, {OPERATOR}),
    ],
)
def test_a_request_needs_its_permission(admin, users, subject, method, path, body, allowed):
    subject = f"shop-{subject}-value"
    path = path.format(subject=subject, id=admin.register(subject, labelled(subject)))
    codes = {user: client.code(method, path, body) for user, client in users.items()}
    assert codes == {user: 200 if user in allowed else FORBIDDEN for user in users}


def test_only_an_operator_may_import(admin, users, subject):
    subject = f"shop-{subject}"
    assert users["alter-configs"].code("PUT", f"/mode/{subject}", {"mode": "IMPORT"}) == FORBIDDEN
    admin.ok("PUT", f"/mode/{subject}", {"mode": "IMPORT"})
    assert users["write"].register_code(subject, labelled(subject, id=2_000_000_000, version=1)) == FORBIDDEN


def test_a_subject_uses_the_acls_of_its_topic(node):
    node.deployment.create_user(node, "billing")
    node.run("acl", "add", "--user", "billing", "--preset", "producer", "--topic", "invoices")
    billing = client_of(node, "billing")

    allowed, denied = ["invoices", "invoices-key", "invoices-value"], ["invoices-other", "invoices-value-value"]
    codes = [billing.register_code(name, labelled("invoice")) for name in allowed + denied]
    assert codes == [200] * len(allowed) + [FORBIDDEN] * len(denied)


def test_lists_only_name_the_subjects_that_a_user_may_describe(admin, users, subject):
    visible, secret = f"shop-{subject}", f"payroll-{subject}"
    [schema_id] = {admin.register(name, labelled(subject)) for name in (visible, secret)}

    for path in "/subjects", "/schemas", f"/schemas/ids/{schema_id}/subjects", f"/schemas/ids/{schema_id}/versions":
        shown = str(users["describe"].get(path))
        assert visible in shown and secret not in shown, path
    assert users[NOBODY].get("/subjects") == users[NOBODY].get("/schemas") == []


def test_a_reader_may_follow_references_but_a_writer_cannot_use_them_to_spy(admin, users, subject):
    common = f"common-{subject}"
    for default in "referenced", "unreferenced":
        admin.register(common, avro(record({"name": "label", "type": "string", "default": default}, name="Part")))

    def whole(version):
        return avro(record({"name": "part", "type": "Part"}), references=[reference("Part", common, version)])

    assert users["describe"].code("GET", f"/subjects/{common}/versions/1") == FORBIDDEN
    admin.register(f"shop-{subject}", whole(1))
    assert label_of(users["describe"].get(f"/subjects/{common}/versions/1")) == "referenced"
    assert users["describe"].code("GET", f"/subjects/{common}/versions/2") == FORBIDDEN
    assert users[NOBODY].code("GET", f"/subjects/{common}/versions/1") == FORBIDDEN
    assert users["write"].register_code(f"shop-{subject}-spy", whole(2)) == FORBIDDEN
    assert users["write"].code("POST", f"/compatibility/subjects/shop-{subject}/versions", whole(2)) == FORBIDDEN


def test_the_admin_port_applies_the_same_acls(node, admin, subject):
    admin.register(f"shop-{subject}", labelled(subject))
    reader = Registry.of_admin_port(node, basic("describe", password_of("describe")), tls=node.deployment.tls())
    assert reader.get(f"/subjects/shop-{subject}/versions") == [1]
    assert reader.code("DELETE", f"/subjects/shop-{subject}") == FORBIDDEN


def test_an_acl_for_all_topics_does_not_open_the_topic_of_the_registry(node, admin, subject):
    admin.register(subject, labelled(subject))
    node.deployment.create_user(node, "reader")
    node.run("acl", "add", "--user", "reader", "--operation", "read", "--topic", "*")

    def status():
        path = f"/api/v1/topics/{TOPIC}/partitions/0/records"
        headers = basic("reader", password_of("reader"))
        return Registry(node.admin, headers=headers, tls=node.deployment.tls()).call("GET", path)[0]

    assert status() == 403
    node.run("acl", "add", "--user", "reader", "--operation", "alter", "--cluster")
    assert status() == 200


def test_one_user_cannot_fill_the_registry_for_another(deployment):
    node = deployment.node("small", has_http=True, settings={"memory.bytes.max": "32MiB"})
    for user in "greedy", "modest":
        deployment.create_user(node, user)
        node.run("acl", "add", "--user", user, "--operation", "all", "--topic-prefix", user)
    greedy, modest = client_of(node, "greedy"), client_of(node, "modest")

    def large(label):
        return labelled(f"{label} {'x' * 100_000}")

    # Twice the node's memory ends the loop if there is no limit.
    codes = (greedy.register_code(f"greedy-{number}", large(number)) for number in range(640))
    assert next(itertools.dropwhile(lambda code: code == 200, codes), 200) == FULL
    for number in range(3):
        modest.register(f"modest-{number}", large(f"modest {number}"))

    assert greedy.register_code("greedy-last", large("last")) == FULL
    for number in range(6):
        greedy.purge(f"/subjects/greedy-{number}")
    greedy.register("greedy-last", large("last"))
    node.kill()
