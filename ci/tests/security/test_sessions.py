"""The life of a login: bearer tokens and their expiry, client certificates, changed passwords, and certificates that
are replaced while clients are connected.
"""

import hmac
import ssl
import time

import confluent_kafka
import pytest

from harness import schemas, wire
from harness.connections import AUTHENTICATION_FAILED, Kafka, Native, acl, connect, log_in, refusal
from harness.results import until
from harness.security.ca import CA, Provider, SigningKey, contents, encoded, openssl, showing, trusting_all
from harness.security.deployment import ADMIN, TOKEN_USER, basic, output_of, password_of
from tests.security.log import check_explained, lines_with

pytestmark = [pytest.mark.full, pytest.mark.timed]

TOPIC = "sessions"
# librdkafka renews a session after nine tenths of its lifetime. The last tenth must suffice on a busy machine.
LIFETIME_S, EXPIRY_COUNT = 10, 3
RULES = "RULE:^CN=([^,]+),OU=services$/$1/L"


@pytest.fixture(scope="module")
def deployment(module_deployment):
    return module_deployment


@pytest.fixture(scope="module")
def ca(deployment):
    return CA(deployment, "clients")


@pytest.fixture(scope="module")
def provider(deployment):
    return deployment.own(Provider(SigningKey(deployment, "first")))


@pytest.fixture
def key(provider):
    """The key that the provider publishes at present."""
    return provider.keys[0]


@pytest.fixture(scope="module")
def node(deployment, ca, provider):
    node = deployment.node(
        shards=2, settings={**provider.settings(), "tls.client.ca.file": ca.file, "ssl.principal.mapping.rules": RULES}
    )
    admin = log_in(node)
    admin.create_topic(TOPIC)
    admin.grant(acl("alice", "All", "Topic", TOPIC))
    until(None, lambda: refusal(lambda: connect(node).bearer(provider.keys[0].token("alice"))), 20)
    return node


def may_read(connection):
    return not schemas.errors(connection.read(TOPIC))


def test_bearer_tokens_follow_the_keys_of_the_provider(deployment, node, provider, key):
    found = [may_read(connect(node).bearer(key.token(user))) for user in ("alice", "bob")]
    assert found == [True, False], "a bearer token has the permissions of its subject"
    assert connect(node, Native).bearer(key.token("alice")).is_served(), "it logs a native client in too"

    new = SigningKey(deployment, "second")
    provider.publish(new)
    assert refusal(lambda: connect(node).bearer(new.token("alice"))) is None, (
        "a token of the provider's new key works at once"
    )
    assert refusal(lambda: connect(node).bearer(key.token("alice"))) == AUTHENTICATION_FAILED, (
        "and one of its withdrawn key fails"
    )


def test_a_bad_bearer_token_is_refused_and_explained(deployment, node, provider, key):
    foreign, before = SigningKey(deployment, "foreign"), provider.request_count
    public = openssl("rsa", "-in", key.file, "-pubout")
    header, _, signature = key.token("bob").split(".")
    rows = [
        ("an unsigned token", key.token("alice", header={"alg": "none"}, sign=lambda _: b""), "not a signed JWT"),
        ("an empty signature", key.token("alice", sign=lambda _: b""), "no valid signature"),
        (
            "the signature of another token",
            f"{header}.{key.token('alice').split('.')[1]}.{signature}",
            "no valid signature",
        ),
        (
            "the public key as a shared secret",
            key.token("alice", header={"alg": "HS256"}, sign=lambda message: hmac.digest(public, message, "sha256")),
            "no valid signature",
        ),
        ("a foreign key under a known name", foreign.token("alice", header={"kid": key.name}), "no valid signature"),
        (
            "a token that brings its own key",
            foreign.token("alice", header={"jwk": foreign.public()}),
            "not in the key set",
        ),
        ("an expired token", key.token("alice", -2), "has expired"),
        ("a token without an expiry", key.token("alice", exp=None), "missing one of the claims"),
        ("a token of the future", key.token("alice", nbf=int(time.time()) + 300), "not valid yet"),
        ("a token of another issuer", key.token("alice", iss="https://other.example"), "issuer that does not match"),
        ("a token for another audience", key.token("alice", aud="other"), "audience that does not match"),
        ("a token without an audience", key.token("alice", aud=None), "missing one of the claims"),
        ("a token that is no JWT", encoded(b"nonsense"), "not a signed JWT"),
        *((f"a token for the user {user}", key.token(user), "reserved") for user in (ADMIN, TOKEN_USER, "*")),
    ]
    for title, token, words in rows:
        check_explained(node, title, lambda: refusal(lambda: connect(node).bearer(token)), words)
    check_explained(
        node,
        "a token on behalf of another user",
        lambda: refusal(lambda: connect(node).bearer(key.token("bob"), "alice")),
        "another user",
    )
    assert provider.request_count - before <= 1, "unknown keys cause no flood of requests to the provider"
    assert connect(node).bearer(key.token("alice", exp=(1 << 63) - 1)).is_served(), (
        "an expiry at the end of time does no harm"
    )
    assert signature not in node.logged(), "no token is in the log"
    assert (
        refusal(lambda: connect(node).bearer(key.token("bob")).bearer(key.token("alice"))) == AUTHENTICATION_FAILED
    ), "a session cannot be renewed as another user"


def test_a_session_ends_with_its_token_unless_it_is_renewed(deployment, node, key):
    lazy = [connect(node, kind).bearer(key.token("alice", LIFETIME_S)) for kind in (Kafka, Native, Kafka)]
    lazy[-1].is_slow = True
    assert all(0 < one.lifetime_ms <= LIFETIME_S * 1000 for one in lazy), "a session ends with its token"

    stalling, waiting = (connect(node).bearer(key.token("alice", LIFETIME_S)) for _ in range(2))
    stalling.handshake("OAUTHBEARER")
    waiting.post(
        "Fetch",
        12,
        MaxWaitMs=600_000,
        MinBytes=1,
        Topics=[{"Topic": TOPIC, "Partitions": [{"PartitionMaxBytes": 1000}]}],
    )
    tokens = []

    def next_token(_):
        expiry = int(time.time()) + LIFETIME_S
        tokens.append(key.token("alice", exp=expiry))
        return tokens[-1], expiry

    log_in(node).create_topic("renewals")
    log_in(node).grant(acl("alice", "Write", "Topic", "renewals"))
    producer = Producer(
        "renewals",
        {
            "bootstrap.servers": node.bootstrap,
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": deployment.ca_file,
            "sasl.mechanism": "OAUTHBEARER",
            "oauth_cb": next_token,
        },
    )
    producer.produce_for(LIFETIME_S * EXPIRY_COUNT + 1)
    assert (producer.end(), len(tokens) > EXPIRY_COUNT) == ([], True), (
        f"librdkafka produces across {EXPIRY_COUNT} expiries without a failure"
    )
    assert [one.is_served() for one in [*lazy, stalling]] == [False] * 4, (
        "a client that has not renewed its session is closed, also amid a renewal"
    )

    log_in(node).append(TOPIC, wire.batch(b"too late", timestamp=-1))
    late = []
    refusal(lambda: late.append(waiting.next_message()))
    assert b"too late" not in b"".join(late), "a waiting fetch gets no record that is produced long after the expiry"


class Producer:
    """A producer of librdkafka that notes each failure, also a lost connection."""

    def __init__(self, topic, settings):
        self.topic, self.faults = topic, []
        self.producer = confluent_kafka.Producer({**settings, "log_level": 2, "error_cb": self.faults.append})

    def produce_for(self, seconds):
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            self.producer.produce(
                self.topic, b"record", on_delivery=lambda error, _: error and self.faults.append(error)
            )
            self.producer.poll(0)
            time.sleep(0.02)

    def end(self):
        """Returns the failures."""
        unsent = self.producer.flush(30)
        self.producer = None
        return [str(fault) for fault in self.faults[:3]] + ([f"{unsent} records are not sent"] if unsent else [])


def test_the_rules_map_a_client_certificate_to_its_user(deployment, node, ca):
    def holder(subject, kind=Kafka):
        return connect(node, kind, tls=showing(deployment, ca.issue("holder", subject)))

    found = [may_read(holder(f"/OU=services/CN={name}")) for name in ("Alice", "bob")]
    assert found == [True, False], "a client certificate has the permissions of the user that the rules name"
    assert holder("/OU=services/CN=alice", Native).is_served(), "it logs a native client in too"

    rows = [
        ("a subject that no rule matches", "/OU=guests/CN=alice", "no rule"),
        ("a subject with a further part", "/O=x/OU=services/CN=alice", "no rule"),
        ("a name that imitates two parts", "/CN=alice,OU=services", "no rule"),
        (f"a certificate for {ADMIN}", f"/OU=services/CN={ADMIN}", "reserved"),
    ]
    for title, subject, words in rows:
        check_explained(node, title, lambda: not holder(subject).is_served(), words)
    identity = ca.issue("alice", "/OU=services/CN=alice")
    producer = Producer(
        TOPIC,
        {
            "bootstrap.servers": node.bootstrap,
            "security.protocol": "SSL",
            "ssl.ca.location": deployment.ca_file,
            "ssl.certificate.location": identity,
            "ssl.key.location": identity,
        },
    )
    producer.produce_for(0.1)
    assert producer.end() == [], "librdkafka produces with a certificate and no password"


# The last two tests replace the password of admin and the token, which the tests above need.
def test_a_changed_password_ends_the_sessions_of_its_user(node):
    def status(password):
        return node.http("GET", "/api/v1/topics", basic("carol", password))[0]

    admin = log_in(node)
    admin.add_users("carol", "dave")
    old, bystander = [log_in(node, "carol", kind) for kind in (Kafka, Native, Kafka, Native)], log_in(node, "dave")
    assert status(password_of("carol")) == 200, "a password works over HTTP"
    assert old[0].scram("carol", password_of("carol")).is_served() is True, (
        "a renewal with the same password keeps the connection"
    )

    admin.set_passwords({"carol": "changed"})
    assert [one.is_closed() for one in old] == [True] * len(old), (
        "a changed password closes the idle connections of its user"
    )
    assert bystander.is_served(), "and no others"
    assert (refusal(lambda: log_in(node, "carol")), status(password_of("carol"))) == (AUTHENTICATION_FAILED, 401), (
        "the old password fails"
    )

    refused = connect(node)
    refusal(lambda: refused.plain("carol", "wrong"))
    assert [refused.is_closed(0.05), refused.is_closed()] == [False, True], (
        "a refused client can read the cause before the connection ends"
    )

    new = connect(node).plain("carol", "changed")
    assert (new.is_served(), status("changed")) == (True, 200), "the new password works"

    node.run("user", "delete", "carol")
    assert (new.is_closed(), status("changed")) == (True, 401), "a deleted user is closed out"
    assert refusal(lambda: admin.set_passwords({ADMIN: "chosen"})) is None, (
        "a client that changes its own password gets the response"
    )
    assert (admin.is_closed(), refusal(lambda: log_in(node))) == (True, AUTHENTICATION_FAILED), (
        "a password for admin replaces that of the token"
    )
    assert TOPIC in node.run("topic", "list"), "and the token still logs the commands in"


def test_a_certificate_is_replaced_without_a_restart(deployment):
    def shown(address):
        with Kafka(address, trusting_all()) as connection:
            return ssl.DER_cert_to_PEM_cert(connection.socket.getpeercert(True)).encode()

    def all_show(identity):
        return all(shown(address) in contents(identity) for address in (node.bootstrap, node.native, node.admin))

    ca = CA(deployment, "operator")
    first, second = ca.issue("old"), ca.issue("new")
    current = deployment.write("current.pem", contents(first))
    node = deployment.node(
        "own-certificate",
        settings={"tls.cert.file": current, "tls.key.file": current, "connections.max.reauth.ms": 2000},
    )
    node.run("topic", "create", TOPIC)
    producer = Producer(TOPIC, {**deployment.librdkafka(node), "ssl.ca.location": ca.file})
    producer.produce_for(1)
    assert all_show(first), "all listeners show the operator's certificate"
    assert connect(node, tls=trusting_all()).plain(ADMIN, deployment.admin_password).lifetime_ms == 2000, (
        "connections.max.reauth.ms limits a session"
    )

    deployment.write("current.pem", contents(second)[:200])
    producer.produce_for(1.5)
    assert lines_with(node.log, ["still using the old"]) and all_show(first), (
        "a half-written file is reported, and the old certificate stays"
    )

    deployment.write("current.pem", contents(second))
    assert until(True, lambda: producer.produce_for(0.2) or all_show(second), 10, 0), (
        "all listeners show a replaced certificate without a restart"
    )

    producer.produce_for(1)
    assert producer.end() == [], "a producer continues meanwhile, and renews its login"

    deployment.write("current.pem", "no certificate")
    old_password = deployment.admin_password
    deployment.write("token", output_of(deployment.ouzel("token", "create")))
    found = until(
        AUTHENTICATION_FAILED, lambda: refusal(lambda: connect(node, tls=trusting_all()).plain(ADMIN, old_password)), 10
    )
    assert found == AUTHENTICATION_FAILED, "a broken certificate keeps no replaced token valid"
