"""Certificates that expire or sign themselves, names with a final dot, and passwords in URLs."""

import contextlib
import socket

import pytest

from harness.connections import Kafka, Native, connect, log_in
from harness.results import until
from harness.security import audit
from harness.security.ca import CA, NEW_KEY, Provider, SigningKey, contents, openssl, showing
from harness.security.deployment import ADMIN, basic, output_of

DAY_S = 24 * 3600
KEY_SET_URL = "sasl.oauthbearer.jwks.endpoint.url"


def logs_in(node, identity):
    with contextlib.suppress(OSError):
        return connect(node, tls=showing(node.deployment, identity)).is_served()
    return False


@pytest.mark.slow
def test_an_expired_certificate_is_logged_and_unhealthy_after_a_warning(deployment):
    ca = CA(deployment, "operator")
    cluster = deployment.cluster(2)
    asked, node = cluster.nodes
    node.end(is_clean=True)
    node.settings["tls.cert.file"] = ca.issue_for("node", DAY_S)
    # The harness asks the node whether it is ready.
    deployment.write("ca.pem", contents(deployment.ca_file) + contents(ca.file))
    node.start()

    def status(words):
        code, output = asked.ask("status", within_s=30)
        return code, f"a certificate on node {node.id} {words}" in output

    assert until((0, True), lambda: status("expires within 14 days")) == (0, True)
    assert "tls.cert.file expires within 14 days" in node.logged()
    ca.issue_for("node", 3)
    assert until((1, True), lambda: status("has expired"), every_s=1) == (1, True)
    assert until(1, lambda: node.logged().count("tls.cert.file has expired")) == 1
    ca.issue_for("node", 30 * DAY_S)
    assert until((0, False), lambda: status("")) == (0, False)


@pytest.mark.slow
def test_a_session_ends_with_its_certificate(deployment):
    ca = CA(deployment, "clients")
    node = deployment.node(settings={"tls.client.ca.file": ca.file})
    lasting = connect(node, tls=showing(deployment, ca.issue("lasting", days=2_000_000)))
    tls = showing(deployment, ca.issue_for("brief", 5))
    idle, *busy = (connect(node, kind, tls=tls) for kind in (Kafka, Kafka, Native))
    assert all(one.is_served() for one in [idle, *busy])
    assert not until(False, lambda: any(one.is_served() for one in busy), 10)
    assert idle.is_closed(15) and lasting.is_served()
    assert "the client's certificate has expired" in node.logged()


def test_a_trusted_self_signed_certificate_logs_in_only_its_own_user(deployment):
    marked, own = CA(deployment, "marked"), CA(deployment, "own")
    openssl(
        "req",
        "-x509",
        *NEW_KEY,
        "-subj",
        "/CN=own",
        "-addext",
        "basicConstraints=CA:FALSE",
        "-set_serial",
        "0xABCD",
        "-keyout",
        own.key,
        "-out",
        own.file,
    )
    node = deployment.node(
        settings={"tls.client.ca.file": deployment.write("all.pem", contents(marked.file) + contents(own.file))}
    )
    assert logs_in(node, deployment.write("identity", contents(own.file) + contents(own.key)))
    assert audit.lines(node, result="done", principal="User:CN=own", operation="TLS", credential="certificate ABCD")
    assert logs_in(node, marked.issue("issued"))
    for identity, words in [
        (own.issue("forged"), "not from a CA"),
        (deployment.write("identity", contents(marked.file) + contents(marked.key)), "basicConstraints=CA:FALSE"),
    ]:
        assert not logs_in(node, identity)
        assert until(True, lambda: words in str(audit.lines(node, result="failed")))


def test_a_name_with_a_final_dot_works_in_both_forms(deployment):
    node = deployment.node(settings={"tls.names": "a.example.", "admin.hosts": "a.example."})
    for name in ("a.example.", "a.example"):
        with socket.create_connection(tuple(node.bootstrap.split(":"))) as plain:
            deployment.tls().wrap_socket(plain, server_hostname=name).close()
        assert node.http("GET", "/api/v1/topics", {"Host": name, **basic(ADMIN, deployment.admin_password)})[0] == 200


def test_a_password_in_a_url_is_sent_to_its_server_and_shown_nowhere(deployment):
    key = SigningKey(deployment, "provider")
    provider = deployment.own(Provider(key))
    url = provider.settings()[KEY_SET_URL].replace("127.0.0.1", "me:hunter2%21@127.0.0.1") + "?key=hunter2"
    node = deployment.node(settings={**provider.settings(), KEY_SET_URL: url}, extra=["--log-level", "debug"])
    assert connect(node).bearer(key.token("alice")).is_served()
    assert provider.authorization == basic("me", "hunter2!")["Authorization"]

    flags = [f"--set={name}={value}" for name, value in node.settings.items()]
    outputs = [output_of(deployment.ouzel("config", *flags, *form)) for form in ([], ["--json"], ["--explain"])]
    outputs.append(node.get("/api/v1/configuration")[1])
    assert all("http://(hidden)@127.0.0.1" in output for output in outputs)
    broker = {"ResourceType": 4, "ResourceName": str(log_in(node).request("DescribeCluster", 0)["ControllerId"])}
    outputs.append(str(log_in(node).expect("DescribeConfigs", 4, Resources=[{**broker, "ConfigurationKeys": None}])))
    for words in (
        ["config", f"--set=schema.registry.url={url}"],
        ["config", "--join", url],
        ["config", url],
        ["cluster", "status", "--admin", url],
        ["topic", "list", "--bootstrap", url],
    ):
        done = deployment.ouzel(*words)
        assert done.returncode != 0
        outputs.append(done.stdout + done.stderr)
    assert [output for output in [*outputs, node.logged()] if "hunter2" in output] == []
