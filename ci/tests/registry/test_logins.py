"""The credentials that the `http` listener and the admin port accept, and what the audit log says about their users."""

import ssl

import pytest

from harness.brokers import CHANGE_HEADERS
from harness.registry import Registry, labelled
from harness.results import until
from harness.security import audit
from harness.security.ca import CA, Provider, SigningKey, showing
from harness.security.deployment import ADMIN, Deployment, basic

pytestmark = pytest.mark.xdist_group("registry-logins")

FORBIDDEN = 40301
# This user may write to the topics whose names begin with `shop`. It has no password.
USER = "shop"

each_port = pytest.mark.parametrize("port", [Registry.of, Registry.of_admin_port], ids=["http", "admin"])


@pytest.fixture(scope="module")
def deployment(module_testbed):
    testbed = module_testbed
    return testbed.enter_context(Deployment(testbed.binary, testbed.directory, testbed.installed))


@pytest.fixture(scope="module")
def ca(deployment):
    return CA(deployment, "clients")


@pytest.fixture(scope="module")
def key(deployment):
    return SigningKey(deployment, "provider")


@pytest.fixture(scope="module")
def node(deployment, ca, key):
    certificates = {"tls.client.ca.file": ca.file, "ssl.principal.mapping.rules": "RULE:^CN=(.+)$/$1/"}
    node = deployment.node(has_http=True, settings=deployment.own(Provider(key)).settings() | certificates)
    node.run("acl", "add", "--user", USER, "--operation", "write", "--topic-prefix", "shop")

    # The node fetches the provider's keys in the background.
    client = Registry(node.http_listener, headers=bearer(key.token(USER)), tls=deployment.tls())
    assert until(200, lambda: status_of(client)) == 200
    return node


def bearer(token):
    return {"Authorization": f"Bearer {token}"}


def status_of(client, headers=None):
    return client.call("GET", "/subjects", headers=headers)[0]


def check_acls(client, subject):
    codes = [client.register_code(f"{prefix}-{subject}", labelled(subject)) for prefix in ("shop", "payroll")]
    assert codes == [200, FORBIDDEN]


@each_port
def test_a_bearer_token_has_the_acls_of_its_user(deployment, node, key, port, subject):
    check_acls(port(node, headers=bearer(key.token(USER)), tls=deployment.tls()), subject)


@each_port
def test_a_forged_or_expired_token_is_refused_even_after_a_valid_one(deployment, node, key, port):
    client = port(node, headers=bearer(key.token(USER)), tls=deployment.tls())
    forged = key.token(USER).rpartition(".")[0] + "." + key.token("other").rpartition(".")[2]
    for token in forged, key.token(USER, lifetime_s=-60):
        assert (status_of(client), status_of(client, bearer(token))) == (200, 401)


def test_a_client_certificate_only_logs_in_on_the_http_listener(deployment, node, ca, subject):
    tls = showing(deployment, ca.issue(USER))
    check_acls(Registry.of(node, tls=tls), subject)
    assert status_of(Registry.of_admin_port(node, tls=tls)) == 401


def test_a_certificate_from_an_unknown_ca_fails_the_handshake(deployment, node):
    tls = showing(deployment, CA(deployment, "foreign").issue("impostor", f"/CN={USER}"))
    with pytest.raises((ssl.SSLError, ConnectionError)):
        status_of(Registry(node.http_listener, tls=tls))


def test_a_console_cookie_only_logs_in_on_the_admin_port(deployment, node):
    _, _, headers = node.http("POST", "/api/v1/session", CHANGE_HEADERS | basic(ADMIN, deployment.admin_password))
    options = {"headers": {"Cookie": headers["Set-Cookie"].partition(";")[0]}, "tls": deployment.tls()}
    assert status_of(Registry.of_admin_port(node, **options)) == 200
    assert status_of(Registry.of(node, **options)) == 401


@each_port
@pytest.mark.parametrize("change", ["password", "delete"])
def test_a_changed_password_or_a_deleted_user_is_refused_on_an_open_connection(deployment, node, port, change):
    user = f"{change}-{port.__name__}"
    client = port(node, headers=basic(user, deployment.create_user(node, user)), tls=deployment.tls())
    assert status_of(client) == 200

    flags = ["--new-password-file", deployment.write("new", "a-new-password")] if change == "password" else []
    node.run("user", change, user, *flags)
    assert client.connection.sock, "the connection is kept alive"
    # Unlike `call`, this does not reconnect if the node has closed the connection.
    assert client.exchange(("GET", f"{client.prefix}/subjects", None, client.headers))[0] == 401


def test_a_registration_is_audited_with_its_version_and_id(deployment, node, key, subject):
    client, subject = Registry.of(node, headers=bearer(key.token(USER)), tls=deployment.tls()), f"shop-{subject}"
    for version in 1, 2:
        schema_id = client.register(subject, labelled(f"{subject} {version}"))
        operation = f"register a schema in subject {subject} (version {version}, id {schema_id})"
        assert audit.awaited(node, event="change", result="done", principal=f"User:{USER}", operation=operation)


def test_a_denied_lookup_by_id_names_the_topic_only_in_the_audit_log(deployment, node, key, subject):
    owner, spy = (Registry.of(node, headers=bearer(key.token(user)), tls=deployment.tls()) for user in (USER, "spy"))
    topic = f"shop-{subject}"
    status, response = spy.call("GET", f"/schemas/ids/{owner.register(f'{topic}-value', labelled(subject))}")
    assert status == 403 and topic not in str(response)
    assert audit.awaited(node, event="access", result="denied", principal="User:spy", resource=f"topic {topic}")
