"""The life of a login: bearer tokens and their expiry, client certificates, changed passwords, and certificates that are
replaced while clients are connected.
"""
import hmac
import ssl
import time

import confluent_kafka

from harness import schemas, wire
from harness.connections import AUTHENTICATION_FAILED, Kafka, Native, acl, connect, log_in, refusal
from harness.results import until
from harness.security.authority import Authority, Provider, SigningKey, contents, encoded, openssl, showing, trusting_all
from harness.security.stage import ADMIN, TOKEN_USER, basic, output_of, password_of
from suites.security.log import check_explained, lines_with

TOPIC = "sessions"
# librdkafka renews a session after nine tenths of its lifetime. The last tenth must suffice on a busy machine.
LIFETIME_S, EXPIRY_COUNT = 10, 3
RULES = "RULE:^CN=([^,]+),OU=services$/$1/L"


def run(results, stage):
    key, authority = SigningKey(stage, "first"), Authority(stage, "clients")
    provider = stage.own(Provider(key))
    node = stage.node(shards=2, settings={**provider.settings(), "tls.client.ca.file": authority.file, "ssl.principal.mapping.rules": RULES})
    admin = log_in(node)
    admin.create_topic(TOPIC)
    admin.grant(acl("alice", "All", "Topic", TOPIC))
    until(None, lambda: refusal(lambda: connect(node).bearer(key.token("alice"))), 20)
    key = key_rotation(results, stage, node, provider, key)
    bad_tokens(results, stage, node, provider, key)
    expiries(results, stage, node, key)
    client_certificates(results, stage, node, authority)
    passwords(results, node, admin)
    node.kill()
    replaced_certificate(results, stage)


def may_read(connection):
    return not schemas.errors(connection.read(TOPIC))


def key_rotation(results, stage, node, provider, old):
    found = [may_read(connect(node).bearer(old.token(user))) for user in ("alice", "bob")]
    results.equal("a bearer token has the permissions of its subject", found, [True, False])
    results.check(connect(node, Native).bearer(old.token("alice")).is_served(), "it logs a native client in too")
    new = SigningKey(stage, "second")
    provider.publish(new)
    results.equal("a token of the provider's new key works at once", refusal(lambda: connect(node).bearer(new.token("alice"))), None)
    results.equal("and one of its withdrawn key fails", refusal(lambda: connect(node).bearer(old.token("alice"))), AUTHENTICATION_FAILED)
    return new


def bad_tokens(results, stage, node, provider, key):
    foreign, before = SigningKey(stage, "foreign"), provider.request_count
    public = openssl("rsa", "-in", key.file, "-pubout")
    header, _, signature = key.token("bob").split(".")
    rows = [("an unsigned token", key.token("alice", header={"alg": "none"}, sign=lambda _: b""), "no signed JWT"),
            ("an empty signature", key.token("alice", sign=lambda _: b""), "no valid signature"),
            ("the signature of another token", f"{header}.{key.token('alice').split('.')[1]}.{signature}", "no valid signature"),
            ("the public key as a shared secret", key.token("alice", header={"alg": "HS256"}, sign=lambda message: hmac.digest(public, message, "sha256")),
             "no valid signature"),
            ("a foreign key under a known name", foreign.token("alice", header={"kid": key.name}), "no valid signature"),
            ("a token that brings its own key", foreign.token("alice", header={"jwk": foreign.public()}), "key set lacks"),
            ("an expired token", key.token("alice", -2), "has expired"),
            ("a token without an expiry", key.token("alice", exp=None), "lacks one of the claims"),
            ("a token of the future", key.token("alice", nbf=int(time.time()) + 300), "not valid yet"),
            ("a token of another issuer", key.token("alice", iss="https://other.example"), "another issuer"),
            ("a token for another audience", key.token("alice", aud="other"), "another audience"),
            ("a token without an audience", key.token("alice", aud=None), "lacks one of the claims"),
            ("a token that is no JWT", encoded(b"nonsense"), "no signed JWT"),
            *((f"a token for the user {user}", key.token(user), "reserved") for user in (ADMIN, TOKEN_USER, "*"))]
    for title, token, words in rows:
        check_explained(results, node, title, lambda: refusal(lambda: connect(node).bearer(token)), words)
    check_explained(results, node, "a token on behalf of another user", lambda: refusal(lambda: connect(node).bearer(key.token("bob"), "alice")),
                    "another user")
    results.check(provider.request_count - before <= 1, "unknown keys cause no flood of requests to the provider")
    results.check(connect(node).bearer(key.token("alice", exp=(1 << 63) - 1)).is_served(), "an expiry at the end of time does no harm")
    results.check(signature not in node.logged(), "no token is in the log")
    results.equal("a session cannot be renewed as another user",
                  refusal(lambda: connect(node).bearer(key.token("bob")).bearer(key.token("alice"))), AUTHENTICATION_FAILED)


def expiries(results, stage, node, key):
    lazy = [connect(node, kind).bearer(key.token("alice", LIFETIME_S)) for kind in (Kafka, Native, Kafka)]
    lazy[-1].is_slow = True
    results.check(all(0 < one.lifetime_ms <= LIFETIME_S * 1000 for one in lazy), "a session ends with its token")
    stalling, waiting = (connect(node).bearer(key.token("alice", LIFETIME_S)) for _ in range(2))
    stalling.handshake("OAUTHBEARER")
    waiting.post("Fetch", 12, MaxWaitMs=600_000, MinBytes=1, Topics=[{"Topic": TOPIC, "Partitions": [{"PartitionMaxBytes": 1000}]}])
    tokens = []

    def next_token(_):
        expiry = int(time.time()) + LIFETIME_S
        tokens.append(key.token("alice", exp=expiry))
        return tokens[-1], expiry
    log_in(node).create_topic("renewals")
    log_in(node).grant(acl("alice", "Write", "Topic", "renewals"))
    producer = Producer("renewals", {"bootstrap.servers": node.bootstrap, "security.protocol": "SASL_SSL", "ssl.ca.location": stage.authority_file,
                                     "sasl.mechanism": "OAUTHBEARER", "oauth_cb": next_token})
    producer.produce_for(LIFETIME_S * EXPIRY_COUNT + 1)
    results.equal(f"librdkafka produces across {EXPIRY_COUNT} expiries without a failure", (producer.end(), len(tokens) > EXPIRY_COUNT), ([], True))
    results.equal("a client that has not renewed its session is closed, also amid a renewal", [one.is_served() for one in [*lazy, stalling]], [False] * 4)
    log_in(node).append(TOPIC, wire.batch(b"too late", timestamp=-1))
    late = []
    refusal(lambda: late.append(waiting.next_message()))
    results.check(b"too late" not in b"".join(late), "a waiting fetch gets no record that is produced long after the expiry")


class Producer:
    """A producer of librdkafka that notes each failure, also a lost connection."""

    def __init__(self, topic, settings):
        self.topic, self.faults = topic, []
        self.producer = confluent_kafka.Producer({**settings, "log_level": 2, "error_cb": self.faults.append})

    def produce_for(self, seconds):
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            self.producer.produce(self.topic, b"record", on_delivery=lambda error, _: error and self.faults.append(error))
            self.producer.poll(0)
            time.sleep(0.02)

    def end(self):
        """Returns the failures."""
        unsent = self.producer.flush(30)
        self.producer = None
        return [str(fault) for fault in self.faults[:3]] + [f"{unsent} records are not sent"] * bool(unsent)


def client_certificates(results, stage, node, authority):
    def holder(subject, kind=Kafka):
        return connect(node, kind, tls=showing(stage, authority.issue("holder", subject)))
    found = [may_read(holder(f"/OU=services/CN={name}")) for name in ("Alice", "bob")]
    results.equal("a client certificate has the permissions of the user that the rules name", found, [True, False])
    results.check(holder("/OU=services/CN=alice", Native).is_served(), "it logs a native client in too")
    rows = [("a subject that no rule matches", "/OU=guests/CN=alice", "no rule"), ("a subject with a further part", "/O=x/OU=services/CN=alice", "no rule"),
            ("a name that imitates two parts", "/CN=alice,OU=services", "no rule"), (f"a certificate for {ADMIN}", f"/OU=services/CN={ADMIN}", "reserved")]
    for title, subject, words in rows:
        check_explained(results, node, title, lambda: not holder(subject).is_served(), words)
    identity = authority.issue("alice", "/OU=services/CN=alice")
    producer = Producer(TOPIC, {"bootstrap.servers": node.bootstrap, "security.protocol": "SSL", "ssl.ca.location": stage.authority_file,
                                "ssl.certificate.location": identity, "ssl.key.location": identity})
    producer.produce_for(0.1)
    results.equal("librdkafka produces with a certificate and no password", producer.end(), [])


def passwords(results, node, admin):
    def status(password):
        return node.http("GET", "/api/v1/topics", basic("carol", password))[0]
    admin.add_users("carol", "dave")
    old, bystander = [log_in(node, "carol", kind) for kind in (Kafka, Native, Kafka, Native)], log_in(node, "dave")
    results.equal("a password works over HTTP", status(password_of("carol")), 200)
    results.equal("a renewal with the same password keeps the connection", old[0].scram("carol", password_of("carol")).is_served(), True)
    admin.set_passwords({"carol": "changed"})
    results.equal("a changed password closes the idle connections of its user", [one.is_closed() for one in old], [True] * len(old))
    results.check(bystander.is_served(), "and no others")
    results.equal("the old password fails", (refusal(lambda: log_in(node, "carol")), status(password_of("carol"))), (AUTHENTICATION_FAILED, 401))
    refused = connect(node)
    refusal(lambda: refused.plain("carol", "wrong"))
    results.equal("a refused client can read the cause before the connection ends", [refused.is_closed(0.05), refused.is_closed()], [False, True])
    new = connect(node).plain("carol", "changed")
    results.equal("the new password works", (new.is_served(), status("changed")), (True, 200))
    node.run("user", "delete", "carol")
    results.equal("a deleted user is closed out", (new.is_closed(), status("changed")), (True, 401))
    results.equal("a client that changes its own password gets the response", refusal(lambda: admin.set_passwords({ADMIN: "chosen"})), None)
    results.equal("a password for admin replaces that of the token", (admin.is_closed(), refusal(lambda: log_in(node))), (True, AUTHENTICATION_FAILED))
    results.check(TOPIC in node.run("topic", "list"), "and the token still logs the commands in")


def replaced_certificate(results, stage):
    def shown(address):
        with Kafka(address, trusting_all()) as connection:
            return ssl.DER_cert_to_PEM_cert(connection.socket.getpeercert(True)).encode()

    def all_show(identity):
        return all(shown(address) in contents(identity) for address in (node.bootstrap, node.native, node.admin))
    authority = Authority(stage, "operator")
    first, second = authority.issue("old"), authority.issue("new")
    current = stage.write("current.pem", contents(first))
    node = stage.node("own-certificate", settings={"tls.cert.file": current, "tls.key.file": current, "connections.max.reauth.ms": 2000})
    node.run("topic", "create", TOPIC)
    producer = Producer(TOPIC, {**stage.librdkafka(node), "ssl.ca.location": authority.file})
    producer.produce_for(1)
    results.check(all_show(first), "all listeners show the operator's certificate")
    results.check(connect(node, tls=trusting_all()).plain(ADMIN, stage.admin_password).lifetime_ms == 2000, "connections.max.reauth.ms limits a session")
    stage.write("current.pem", contents(second)[:200])
    producer.produce_for(1.5)
    results.check(lines_with(node.log, ["stay in use"]) and all_show(first), "a half-written file is reported, and the old certificate stays")
    stage.write("current.pem", contents(second))
    results.check(until(True, lambda: producer.produce_for(0.2) or all_show(second), 10, 0), "all listeners show a replaced certificate without a restart")
    producer.produce_for(1)
    results.equal("a producer continues meanwhile, and renews its login", producer.end(), [])
    stage.write("current.pem", "no certificate")
    old_password = stage.admin_password
    stage.write("token", output_of(stage.ouzel("token", "create")))
    found = until(AUTHENTICATION_FAILED, lambda: refusal(lambda: connect(node, tls=trusting_all()).plain(ADMIN, old_password)), 10)
    results.equal("a broken certificate keeps no replaced token valid", found, AUTHENTICATION_FAILED)
