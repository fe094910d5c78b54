"""Attacks of clients that have not logged in, and of users who want more than they have. Each kind is a fault that
another broker has had. The tests share one node. The last test stops it, and searches all its output.
"""

import base64
import concurrent.futures
import contextlib
import os
import random
import resource
import shutil
import socket
import ssl
import struct
import subprocess
import time
import types

import pytest

from harness import brokers, connections, nodes, schemas, wire
from harness.connections import AUTHENTICATION_FAILED, Kafka, Native, Refused, acl, connect, log_in, refusal
from harness.results import until
from harness.security.ca import CA, contents, showing
from harness.security.deployment import (
    ADMIN,
    TOKEN_PREFIX,
    TOKEN_USER,
    Node,
    basic,
    derived_password,
    output_of,
    password_of,
)
from tests.security.links import PROOF_BYTES, Impostor, relayed
from tests.security.log import check_explained, lines_with

pytestmark = [pytest.mark.full, pytest.mark.timed]

TOPIC, RECORD = "vault", b"a confidential record"
BEFORE_LOGIN = {"ApiVersions", "SaslHandshake", "SaslAuthenticate"}
# Each step of a login may take 10 s, or a minute on the Kafka port, and the node looks at its connections every 5 s.
CLOSED_WITHIN_S, KAFKA_CLOSED_WITHIN_S = 18, 68
# An idler that keeps sending uses up its ten requests before either of those times.
REPEAT_EVERY_S = 1
FLOOD_COUNT, DAMAGE_COUNT = 1200, 400
GROWTH_BYTES_MAX = 64 << 20
WRONG_PASSWORD = "a-wrong-password-is-a-secret-too"
SECURITY_SETTINGS = [
    "token.file",
    "security.mode",
    "super.users",
    "tls.cert.file",
    "tls.key.file",
    "tls.client.ca.file",
    "tls.names",
    "ssl.principal.mapping.rules",
    "sasl.oauthbearer.jwks.endpoint.url",
    "sasl.oauthbearer.expected.issuer",
    "connections.max.reauth.ms",
    "listener.name.sasl_ssl.ssl.keystore.location",
]


@pytest.fixture(scope="module")
def deployment(module_deployment):
    return module_deployment


@pytest.fixture(scope="module")
def ca(deployment):
    return CA(deployment, "clients")


@pytest.fixture(scope="module", autouse=True)
def expired(ca):
    """A certificate that expires while the node starts."""
    return ca.issue("expired", days=0)


@pytest.fixture(scope="module")
def node(deployment, ca):
    cluster = deployment.cluster(1, start=False, shards=2, settings={"tls.client.ca.file": ca.file})
    [node] = cluster.nodes
    node.extra += ["--log-level", "trace"]
    cluster.start()

    admin = log_in(node)
    deployment.create_user(node, "alice")
    admin.add_users("mallory")
    admin.create_topic(TOPIC)
    until([], lambda: schemas.errors(admin.append(TOPIC, wire.batch(RECORD, timestamp=-1))))
    return node


@pytest.fixture
def admin(node):
    return log_in(node)


@pytest.fixture(scope="module", autouse=True)
def idlers_closed(node):
    """The future result of `closes` for each idler. The idlers wait during the first tests."""
    with concurrent.futures.ThreadPoolExecutor(16) as pool:
        yield {name: pool.submit(closes, *how) for name, how in idlers(node).items()}


def idlers(node):
    """Returns connections that never log in, each with the bytes that it keeps sending and its time limit."""

    def raw(address, first=b""):
        connection = Kafka(address)
        connection.socket.sendall(first)
        return connection

    begun, native, secured = connect(node), connect(node, Native), connect(node)
    begun.handshake("SCRAM-SHA-256")
    versions = schemas.request("ApiVersions", 0, {})
    ports = {"Kafka": node.bootstrap, "native": node.native, "admin": node.admin, "peer": node.peer}
    limits = dict.fromkeys(ports, CLOSED_WITHIN_S) | {"Kafka": KAFKA_CLOSED_WITHIN_S}
    return {
        **{f"silence on the {name} port": (raw(address), b"", limits[name]) for name, address in ports.items()},
        **{
            f"a slow handshake on the {name} port": (raw(address, b"\x16\3\1\x10\0"), b"\1", limits[name])
            for name, address in ports.items()
        },
        "silence after TLS": (connect(node), b"", KAFKA_CLOSED_WITHIN_S),
        "silence after SaslHandshake": (begun, b"", KAFKA_CLOSED_WITHIN_S),
        "endless ApiVersions": (secured, secured.frame(versions), CLOSED_WITHIN_S),
        "endless native ApiVersions": (native, native.frame(versions), CLOSED_WITHIN_S),
    }


def closes(connection, repeated, within_s):
    due = time.monotonic()
    end = due + within_s
    connection.socket.settimeout(1)
    while time.monotonic() < end:
        try:
            if time.monotonic() >= due:
                due += REPEAT_EVERY_S
                connection.socket.sendall(repeated)
            if not connection.socket.recv(1 << 16):
                return True
        except TimeoutError:
            continue
        except OSError:
            return True
    return False


def test_a_bad_login_is_refused_and_explained(node):
    password = password_of("alice")

    def explained(title, login, *words):
        check_explained(node, title, lambda: refusal(login), *words)

    explained("a Kafka client without TLS", lambda: Kafka(node.bootstrap).scram("alice", password), "TLS")
    check_explained(node, "a native client without TLS", lambda: Native(node.native).hello(), "TLS")
    check_explained(node, "a client without a login", lambda: not connect(node).is_served(), "log")
    explained(
        "a wrong password", lambda: connect(node).scram("alice", WRONG_PASSWORD), "the password is wrong", "alice"
    )
    explained(
        "a wrong password by PLAIN",
        lambda: connect(node, Native).plain("alice", WRONG_PASSWORD),
        "the password is wrong",
    )
    explained("an empty password", lambda: connect(node).plain(ADMIN, ""), "the password is wrong")
    explained("an unknown user", lambda: connect(node).scram("absent", password), "no such user")
    explained("an unknown mechanism", lambda: connect(node).handshake("GSSAPI"), "mechanism")
    explained("a bearer token without a provider", lambda: connect(node).bearer("e30.e30."), "mechanism")
    for mechanism in (Kafka.plain, Kafka.scram):
        explained(
            f"a {mechanism.__name__} login on behalf of another user",
            lambda: mechanism(connect(node), "alice", password, ADMIN),
            "another user",
        )
        assert mechanism(connect(node), "alice", password, version=0).is_served(), (
            f"a {mechanism.__name__} login works after handshake v0"
        )
        assert refusal(lambda: mechanism(connect(node), "alice", "x", version=0)) == "closed", (
            "and a wrong password closes the connection"
        )
    overheard = connect(node).scram("alice", password, nonce="same")
    assert (
        refusal(lambda: connect(node).scram("alice", "x", nonce="same", last=overheard.proof)) == AUTHENTICATION_FAILED
    ), "a replayed SCRAM login fails"

    known, unknown = (seen_by_a_guesser(node, user) for user in ("alice", "absent"))
    assert unknown == known, "an unknown user looks like a wrong password"

    forged = '{"audit":"forged"}'
    liar = connect(node)
    liar.client_id = f"x\n{forged}"
    refusal(lambda: liar.plain(f"x\n{forged}", "x"))
    assert f"\n{forged}" not in node.logged(), "a name cannot forge a line of the log"


def seen_by_a_guesser(node, user):
    """Returns the errors of two attempts, whether their salts are equal, and the form of the challenge."""
    errors, attempts = [], [connect(node), connect(node)]
    for attempt in attempts:
        try:
            attempt.scram(user, WRONG_PASSWORD)
        except Refused as refused:
            errors.append(refused.args)
    first, second = (attempt.challenge for attempt in attempts)
    return errors, first["s"] == second["s"], len(first["s"]), first["i"]


def test_a_bad_certificate_is_refused_and_explained(deployment, node, ca, expired):
    def is_refused(tls):
        with contextlib.suppress(OSError):
            return not connect(node, tls=tls).is_served()
        return True

    assert not is_refused(showing(deployment, ca.issue("good"))), "a client certificate of the CA logs in"

    rows = [
        ("a certificate of another CA", CA(deployment, "others").issue("foreign"), "tls.client.ca.file"),
        ("an expired certificate", expired, "has expired"),
        ("a certificate of version 1", ca.issue("ancient", is_version_1=True), "version 1"),
    ]
    for title, identity, words in rows:
        check_explained(node, title, lambda: is_refused(showing(deployment, identity)), words)
    check_explained(
        node, "a client that lacks the CA", lambda: is_refused(ssl.create_default_context()), "profile export"
    )


def test_a_bad_file_stops_the_start_and_is_explained(deployment, ca):
    store = deployment.path("store.jks")
    subprocess.run(
        [
            "keytool",
            "-importcert",
            "-noprompt",
            "-storetype",
            "JKS",
            "-storepass",
            "changeit",
            "-keystore",
            store,
            "-file",
            ca.file,
        ],
        check=True,
        capture_output=True,
    )
    damaged = shutil.copy(store, deployment.path("damaged.jks"))
    os.truncate(damaged, 100)
    good, ancient, token = (
        ca.issue("broker"),
        ca.issue("ancient-broker", is_version_1=True),
        {"token.file": deployment.token_file},
    )
    rows = [
        (
            "a truststore in place of a keystore",
            {**token, "tls.cert.file": store, "tls.key.file": store},
            "no alias with a private key",
        ),
        ("a damaged truststore", {**token, "tls.client.ca.file": damaged}, "damaged JKS file"),
        ("a certificate of version 1", {**token, "tls.cert.file": ancient, "tls.key.file": ancient}, "version 1"),
        (
            "the key of another certificate",
            {**token, "tls.cert.file": good, "tls.key.file": ca.key},
            "does not match the first certificate",
        ),
        ("a file without a token", {"token.file": good}, "ouzel token create"),
        ("a token in place of its file", {"token.file": deployment.token}, "file"),
    ]
    for number, (title, settings, words) in enumerate(rows):
        done = deployment.ouzel(
            *brokers.Ouzel(deployment.binary, deployment.path(f"refused-{number}"), settings=settings).command()[1:]
        )
        said = done.stdout + done.stderr
        assert done.returncode != 0 and words in said and deployment.token not in said, f"{title}: {said[-400:]}"


def test_no_node_joins_without_the_token(deployment, node):
    other_token = deployment.write("other-token", output_of(deployment.ouzel("token", "create")))
    rows = [("no token", {}, "--token-file"), ("another token", {"token.file": other_token}, "same token file")]
    for title, settings, words in rows:
        start = len(node.logged())
        stranger = deployment.own(
            nodes.Node(deployment.binary, deployment.path(title.replace(" ", "-")), [node], settings=settings)
        )
        stranger.spawn()
        assert lines_with(node.log, ['"result":"failed"', words], start), (
            f"a node with {title} is refused, with the words `{words}`"
        )
        assert lines_with(stranger.log, ["WARN", "cluster token"]), "and its own log names the token as the cause"
        stranger.kill()
    identity = CA(deployment, "attacker").issue("middle")
    for title, respond in [
        ("a relay that ends TLS", lambda offer: relayed(node, offer)),
        ("a mirror", lambda offer: offer[:PROOF_BYTES]),
    ]:
        with Impostor(identity, respond) as impostor:
            dialer = deployment.own(
                Node(
                    deployment.binary,
                    deployment.path(title.replace(" ", "-")),
                    [types.SimpleNamespace(id=node.id, peer=impostor.address)],
                    deployment=deployment,
                )
            )
            dialer.spawn()
            until(True, lambda: len(impostor.seen) >= 2, 20, 0.05)
            dialer.kill()
            assert impostor.seen[:2] == [(b"", b"")] * 2, f"{title} gets no frame from either node"
    assert [one["id"] for one in node.api("cluster/moves")["nodes"]] == [node.id], "none of them has become a member"


def test_a_kafka_client_may_pause_during_its_login(node):
    connection = connect(node)
    # This is what a Java consumer does while its application handles the records from other nodes.
    assert not connection.is_closed(CLOSED_WITHIN_S)
    assert connection.scram(ADMIN, node.deployment.admin_password).is_served()


def test_a_connection_that_does_not_authenticate_is_closed(idlers_closed):
    assert [name for name, closed in idlers_closed.items() if not closed.result()] == []


def test_no_request_is_handled_before_authentication(node, admin):
    def begun(kind):
        connection = connect(node, kind)
        connection.handshake("SCRAM-SHA-256")
        connection.step(f"n,,n={ADMIN},r=nonce")
        return connection

    def is_handled(connection, api, version):
        with connection:
            return refusal(lambda: connection.request(api, version)) is None

    def in_pieces(kind):
        connection = connect(node, kind)
        connection.is_slow = True
        return connection

    offered = {api: versions for api, versions in admin.versions().items() if api not in BEFORE_LOGIN}
    states = {
        "without TLS": lambda: Kafka(node.bootstrap),
        "before a login": lambda: connect(node),
        "amid a login": lambda: begun(Kafka),
        "in a Control frame before a login": lambda: connect(node, Native),
        "in a Control frame amid a login": lambda: begun(Native),
        "in pieces before a login": lambda: in_pieces(Kafka),
        "in pieces of a Control frame before a login": lambda: in_pieces(Native),
    }
    for state, connection in states.items():
        assert [api for api, all_ in offered.items() if is_handled(connection(), api, all_[-1])] == [], (
            f"none of {len(offered)} APIs is handled {state}"
        )
    long_named = connect(node)
    long_named.client_id = "x" * 32_000
    assert not is_handled(long_named, "Metadata", 12), "nor is a request that fills several records of TLS"

    bodies = {
        connections.METADATA: b"\0",
        connections.PRODUCE: b"\1" + bytes(9),
        connections.FETCH: bytes(16),
        connections.DESCRIBE_TOPIC: connections.native_text(TOPIC),
        connections.HEALTH: b"\0",
    }
    assert [
        api for api, body in bodies.items() if refusal(lambda: connect(node, Native).native(api, body)) != "closed"
    ] == [], "each native request closes the connection before a login"

    for kind in (Kafka, Native):
        connection = connect(node, kind)
        connection.handshake("PLAIN")
        creation = {"Topics": [{"Name": "smuggled", "NumPartitions": 1, "ReplicationFactor": -1}]}
        requests = [
            ("SaslAuthenticate", 2, {"AuthBytes": f"\0{ADMIN}\0x"}),
            ("CreateTopics", 7, creation),
            ("SaslHandshake", 1, {"Mechanism": "PLAIN"}),
        ]
        connection.socket.sendall(b"".join(connection.frame(schemas.request(*request)) for request in requests))
        refusal(connection.next_message)
        assert connection.is_closed(), f"{kind.__name__}: requests that follow a failed login are not handled"
    assert "smuggled" not in str(admin.request("Metadata", 12, Topics=None)), "and they change nothing"


def test_a_user_gets_no_more_than_its_acls_grant(node, admin):
    admin.grant(acl("mallory", "All", "Cluster"))
    mallory = log_in(node, "mallory")
    until([], lambda: schemas.errors(mallory.request("DescribeLogDirs", 4)))
    rows = [{"Topic": TOPIC, "Name": TOPIC, "Partitions": [{"PartitionMaxBytes": 1000}]}]
    found = [
        schemas.errors(mallory.request(api, version, ReplicaId=replica, Topics=rows))
        for api, version in [("Fetch", 12), ("ListOffsets", 7), ("OffsetForLeaderEpoch", 4)]
        for replica in (1, 2, -2)
    ]
    assert found == [[29]] * len(found), "a replica id grants nothing, not even with ClusterAction"

    session = admin.expect("Fetch", 12, **connections.fetch_fields(TOPIC, 1, SessionEpoch=0))["SessionId"]
    admin.append(TOPIC, wire.batch(RECORD, timestamp=-1))
    assert not any(schemas.values(mallory.request("Fetch", 12, SessionId=session, SessionEpoch=1), "Records")), (
        "the fetch session of another user gives no record"
    )
    assert schemas.errors(
        mallory.request(
            "AlterUserScramCredentials",
            0,
            Upsertions=[
                {"Name": TOKEN_USER, "Mechanism": 1, "Iterations": 4096, "Salt": bytes(16), "SaltedPassword": bytes(32)}
            ],
        )
    ), f"nobody can set a password for {TOKEN_USER}"

    changed = [
        (api, name, target)
        for api in ("AlterConfigs", "IncrementalAlterConfigs")
        for name in SECURITY_SETTINGS
        for target in ("", str(node.id))
        if not schemas.errors(
            admin.request(
                api,
                1,
                Resources=[
                    {"ResourceType": 4, "ResourceName": target, "Configs": [{"Name": name, "Value": "/etc/passwd"}]}
                ],
            )
        )
    ]
    assert changed == [], "not even a superuser can change a security setting by a request"
    admin.revoke("mallory")


def test_large_frames_take_no_memory_before_authentication(node):
    def after(step, kind=Kafka):
        connection = connect(node, kind)
        step(connection)
        return connection

    before, left_open = node.memory_bytes(), []
    for size in (100_000, 50 << 20, (1 << 31) - 1):
        length = struct.pack(">i", size)
        rows = [
            *(
                (api, connect(node), length + schemas.request(api, 1, {}))
                for api in ("Produce", "ApiVersions", "SaslAuthenticate")
            ),
            ("without TLS", Kafka(node.bootstrap), length + schemas.request("Produce", 9, {})),
            ("after handshake v0", after(lambda one: one.handshake("PLAIN", 0)), length + bytes(100)),
            (
                "Hello",
                Native(node.native, node.deployment.tls()),
                connections.native_frame(connections.HELLO, connections.HELLO_BODY, size),
            ),
            *(
                (f"native {api}", connect(node, Native), connections.native_frame(api, bytes(100), size))
                for api in (connections.PRODUCE, connections.CONTROL)
            ),
        ]
        for name, connection, first in rows:
            connection.socket.sendall(first)
            left_open += [] if connection.is_closed(3) else [f"{name}, {size} bytes"]
    assert left_open == [], "before a login, the length of a large frame closes the connection"

    for kind in (Kafka, Native):
        connection = connect(node, kind, within_s=1)
        requests = connection.frame(schemas.request("ApiVersions", 0, {})) * 10_000
        with connection, contextlib.suppress(OSError):
            for _ in range(20):
                connection.socket.sendall(requests)
            time.sleep(1)
    assert node.memory_bytes() - before < GROWTH_BYTES_MAX, (
        "neither these frames nor requests whose responses nobody reads take memory"
    )


def test_a_flood_of_connections_keeps_nobody_out(node):
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    probe = b"GET /health HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n"
    rows = [
        ("idle connections on the Kafka port", node.bootstrap, b""),
        ("idle connections on the native port", node.native, b""),
        ("idle connections on the peer port", node.peer, b""),
        ("idle connections on the admin port", node.admin, b""),
        ("probes that stay connected", node.admin, probe),
        ("unfinished handshakes", node.bootstrap, b"\x16\3\1\x40\0" + bytes(16_000)),
    ]
    for title, address, first in rows:
        slow, before = connect(node), node.memory_bytes()
        with contextlib.ExitStack() as stack:
            for _ in range(min(FLOOD_COUNT, hard // 2)):
                idle = stack.enter_context(socket.socket())
                idle.setblocking(False)
                idle.bind(("127.0.0.2", 0))
                idle.connect_ex(("127.0.0.1", int(address.rpartition(":")[2])))
                with contextlib.suppress(OSError):
                    idle.send(first)
            time.sleep(0.5)
            started = time.monotonic()
            served = [
                refusal(login)
                for login in (
                    lambda: slow.plain("alice", password_of("alice")),
                    lambda: log_in(node),
                    lambda: log_in(node, kind=Native),
                    lambda: node.api("topics", 30),
                )
            ]
            found = served, time.monotonic() - started < 5, node.memory_bytes() - before < GROWTH_BYTES_MAX
            assert found == ([None] * 4, True, True), f"a flood of {title} keeps nobody out"


def test_damaged_logins_leave_the_node_serving(node, seed):
    dice = random.Random(seed)
    outgoing = ssl.MemoryBIO()
    with contextlib.suppress(ssl.SSLWantReadError):
        node.deployment.tls().wrap_bio(ssl.MemoryBIO(), outgoing, server_hostname="127.0.0.1").do_handshake()
    client_hello, tls = outgoing.read(), node.deployment.tls()
    messages = [
        schemas.request("ApiVersions", 3, {"ClientSoftwareName": "a", "ClientSoftwareVersion": "1"}),
        schemas.request("SaslHandshake", 1, {"Mechanism": "SCRAM-SHA-256"}),
        *(
            schemas.request("SaslAuthenticate", 2, {"AuthBytes": text})
            for text in ("n,a=alice,n=alice,r=x", "c=biws,r=x,p=AAAA")
        ),
    ]
    kafka = b"".join(struct.pack(">i", len(message)) + message for message in messages)
    native = connections.native_frame(connections.HELLO, connections.HELLO_BODY) + b"".join(
        connections.native_frame(connections.CONTROL, message) for message in messages
    )
    http = b"GET /api/v1/topics HTTP/1.1\r\nHost: 127.0.0.1\r\nAuthorization: Basic YTpi\r\nCookie: __Host-a=b\r\n\r\n"
    streams = [
        (node.bootstrap, tls, kafka),
        (node.native, tls, native),
        (node.bootstrap, None, kafka),
        (node.native, None, native),
        (node.admin, tls, http),
        (node.peer, tls, bytes(100)),
        *((address, None, client_hello) for address in (node.bootstrap, node.admin, node.peer)),
    ]

    def send(address, tls, data):
        with contextlib.suppress(OSError), Kafka(address, tls) as connection:
            connection.socket.settimeout(0.1)
            connection.socket.sendall(data)
            while connection.socket.recv(1 << 16):
                pass

    with concurrent.futures.ThreadPoolExecutor(16) as pool:
        for _ in range(DAMAGE_COUNT):
            address, settings, data = dice.choice(streams)
            data = bytearray(data)
            for _ in range(dice.randint(1, 3)):
                data[dice.randrange(len(data))] = dice.choice([0, 0x7F, 0x80, 0xFF, dice.randrange(256)])
            pool.submit(send, address, settings, data)
    assert node.runs() and log_in(node).is_served()


def test_no_output_has_a_secret(deployment, node):
    passwords = {
        ADMIN: deployment.admin_password,
        TOKEN_USER: derived_password(deployment.token, TOKEN_USER),
        "alice": password_of("alice"),
        "absent": WRONG_PASSWORD,
    }
    hidden = [
        deployment.token.removeprefix(TOKEN_PREFIX),
        *passwords.values(),
        *(base64.b64encode(f"{user}:{password}".encode()).decode() for user, password in passwords.items()),
    ]
    for user, password in passwords.items():
        refusal(lambda: connect(node).plain(user, password))
        node.http("GET", "/api/v1/topics", basic(user, password))
    admin, broker = log_in(node), [{"ResourceType": 4, "ResourceName": str(node.id), "ConfigurationKeys": None}]
    outputs = {
        path: node.get(path)[1]
        for path in [
            "/metrics",
            *(f"/api/v1/{name}" for name in ("configuration", "security", "users", "cluster/history", "connections")),
        ]
    }
    outputs["DescribeConfigs"] = str(admin.expect("DescribeConfigs", 4, Resources=broker, IncludeSynonyms=True))
    outputs["DescribeUserScramCredentials"] = str(admin.expect("DescribeUserScramCredentials", 0, Users=None))
    outputs["the arguments"] = str(contents(f"/proc/{node.process.pid}/cmdline"))
    assert node.stop(), "the node stops with status 0"

    outputs["the trace log"] = node.logged()
    inspected = deployment.ouzel("inspect", "--verify", node.data)
    outputs["ouzel inspect"] = inspected.stdout + inspected.stderr
    assert [name for name, output in outputs.items() if not output] == [], "each output has a content"
    assert [name for name, output in outputs.items() if any(secret in output for secret in hidden)] == [], (
        f"no secret is in {', '.join(outputs)}"
    )

    search = subprocess.run(
        ["grep", "-rlF", "-f", deployment.write("hidden", "\n".join(hidden)), node.data], capture_output=True, text=True
    )
    assert (search.returncode, search.stdout) == (1, ""), "nor in a file of the data directory"
