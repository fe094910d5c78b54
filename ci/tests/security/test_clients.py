"""Each client library produces and consumes with TLS and each mechanism that it has, with the ACLs of the presets."""

import dataclasses
import json

import pytest

from harness import hosts, logins
from harness.security.ca import AUDIENCE, CA, ISSUER, SigningKey
from harness.security.deployment import password_of
from tests.security import log

pytestmark = pytest.mark.full

WRITER, READER, TOPIC_PREFIX, GROUP_PREFIX = "writer", "reader", "topic-", "group-"
CERTIFICATE, NATIVE = "certificate", "ouzel"
MECHANISMS = [logins.SCRAM_256, logins.SCRAM_512, logins.PLAIN, logins.BEARER, CERTIFICATE]
LIBRARIES = ["confluent-kafka", "kafka-python", "aiokafka", "kafka-clients", "kafkajs", "kafka-go", "kcat"]
# kafka-go has no OAUTHBEARER, and kcat makes only unsigned tokens.
LACKING = {("kafka-go", logins.BEARER), ("kcat", logins.BEARER)}
WITHIN_S = 60


@pytest.fixture(scope="module")
def deployment(module_deployment):
    return module_deployment


@pytest.fixture(scope="module")
def ca(deployment):
    return CA(deployment, "clients")


@pytest.fixture(scope="module")
def key(deployment):
    return SigningKey(deployment, "provider")


@pytest.fixture(scope="module")
def node(deployment, ca, key):
    node = deployment.node(
        settings={
            "tls.client.ca.file": ca.file,
            "ssl.principal.mapping.rules": "RULE:^CN=(.*)$/$1/",
            "sasl.oauthbearer.jwks.endpoint.url": f"file://{deployment.write('keys.json', json.dumps({'keys': [key.public()]}))}",
            "sasl.oauthbearer.expected.issuer": ISSUER,
            "sasl.oauthbearer.expected.audience": AUDIENCE,
            "group.initial.rebalance.delay.ms": 0,
            "auto.create.topics.enable": "false",
        }
    )
    for user in (WRITER, READER):
        deployment.create_user(node, user)
    node.run("acl", "add", "--user", WRITER, "--preset", "producer", "--topic-prefix", TOPIC_PREFIX)
    node.run(
        "acl",
        "add",
        "--user",
        READER,
        "--preset",
        "consumer",
        "--topic-prefix",
        TOPIC_PREFIX,
        "--group-prefix",
        GROUP_PREFIX,
    )
    return node


@pytest.fixture
def client(deployment, node, name):
    client = CommandLine(deployment, node) if name == NATIVE else Library(deployment, node, name)
    yield client

    client.end()
    # The failures of this library must not delay the logins of the next one.
    node.run("user", "password", WRITER, "--new-password-file", deployment.write("password", password_of(WRITER)))


@pytest.mark.parametrize("name", [*LIBRARIES, NATIVE])
def test_a_client_authenticates_with_each_mechanism_and_reports_a_wrong_password(
    deployment, ca, key, node, client, name
):
    for mechanism in MECHANISMS:
        if (name, mechanism) not in LACKING:
            writer, reader = (login_of(deployment, ca, key, user, mechanism) for user in (WRITER, READER))
            check_round_trip(node, name, client, mechanism, writer, reader)

    check_wrong_password(node, name, client, login_of(deployment, ca, key, WRITER, logins.SCRAM_256))


def login_of(deployment, ca, key, user, mechanism):
    if mechanism == CERTIFICATE:
        both = ca.issue(user)
        return logins.Login(deployment.ca_file, user, mechanism="", certificate=both, key=both)
    if mechanism == logins.BEARER:
        return logins.Login(
            deployment.ca_file,
            user,
            mechanism=mechanism,
            bearer=deployment.write(f"{user}.jwt", key.token(user, lifetime_s=3600)),
        )
    return logins.Login(deployment.ca_file, user, password_of(user), mechanism)


def check_round_trip(node, name, client, mechanism, writer, reader):
    """Produces a record, and reads it in a group."""
    topic, value = f"{TOPIC_PREFIX}{name}-{mechanism}", f"from {name} with {mechanism}"
    node.run("topic", "create", topic, "--partitions", 1)

    assert "ok" in client.send_as(writer, topic, value), mechanism
    assert client.read_as(reader, topic, f"{GROUP_PREFIX}{name}-{mechanism}") == {"ok": value}


def check_wrong_password(node, name, client, login):
    logged, topic = len(node.logged()), f"{TOPIC_PREFIX}{name}-{login.mechanism}"
    response = client.send_as(dataclasses.replace(login, password="a-wrong-password"), topic, "never stored")
    assert "error" in response and client.explains(response["error"]["text"]), (
        f"{name} fails with a wrong password, and says so"
    )
    assert log.lines_with(node.log, ['"event":"login"', '"result":"failed"'], logged), "the audit log has that login"


class Library:
    """The host program of a library."""

    def __init__(self, deployment, node, name):
        kind, words, environment = hosts.kinds(deployment.installed)[name]()
        self.host = deployment.own(kind(name, words, deployment.directory, node.bootstrap, environment))
        self.fields = logins.Login.java if name == "kafka-clients" else dataclasses.asdict
        self.host.start()

    def send_as(self, login, topic, value):
        self.host.again()
        return self.host.call("send_as", WITHIN_S, login=self.fields(login), topic=topic, value=value)

    def read_as(self, login, topic, group):
        return self.host.call("read_as", WITHIN_S, login=self.fields(login), topic=topic, group=group)

    def explains(self, error):
        """Returns whether the user learns of a wrong password. kafka-python and aiokafka say it only in their logs."""
        return "wrong user, password" in error + logins.text_of(self.host.log)

    def end(self):
        self.host.kill()


class CommandLine:
    """`ouzel produce` and `ouzel consume`, which use the Rust client, with the responses of a host program."""

    def __init__(self, deployment, node):
        self.deployment, self.node = deployment, node

    def send_as(self, login, topic, value):
        return self.call(login, "produce", topic, lines=f"{value}\n")

    def read_as(self, login, topic, group):
        return self.call(
            login, "consume", topic, "--group", group, "--from", "earliest", "--count", 1, "--timeout-ms", 30_000
        )

    def call(self, login, *words, **rest):
        if login.certificate:
            flags = ["--cert-file", login.certificate, "--key-file", login.key]
        elif login.bearer:
            flags = ["--bearer-file", login.bearer]
        else:
            flags = [
                "--user",
                login.user,
                "--password-file",
                self.deployment.write("password", login.password),
                "--mechanism",
                login.mechanism,
            ]
        done = self.node.command_line(*words, "--ca-file", login.ca, *flags, login={}, **rest)
        return {"error": {"text": done.stderr.strip()}} if done.returncode else {"ok": done.stdout.strip()}

    def explains(self, error):
        return "password is wrong" in error

    def end(self):
        pass
