"""Tests of mounts, addresses and logins. A node runs in a root directory of its own, with the settings of the image."""

import functools
import os
import shutil
import socket
import ssl
import tempfile
from pathlib import Path

import confluent_kafka
import pytest

from harness import command, namespaces, network
from harness.program import Program, execute

pytestmark = pytest.mark.full

MODULE = "org.apache.kafka.common.security.plain.PlainLoginModule required"
SASL = f"""
listeners=PLAINTEXT://:9092,OUT_SIDE://:9093,INSIDE://:9094
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,OUT_SIDE:SASL_PLAINTEXT,INSIDE:SASL_PLAINTEXT
sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512
listener.name.out_side.plain.sasl.jaas.config={MODULE} user_alice="alice-secret" user_admin="admin-secret";
listener.name.inside.plain.sasl.jaas.config={MODULE} user_bob="bob-secret";
log.dirs=/records
"""
AUTHORIZER = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
JAAS_OPTION = "-Djava.security.auth.login.config="
USER_LISTS = {"KAFKA_CLIENT_USERS": "bob,alice", "KAFKA_CLIENT_PASSWORDS": "bob-secret,alice-secret"}
STORES = Path(command.ROOT, "security/testdata")
DENIED, NO_LOGIN = "TOPIC_AUTHORIZATION_FAILED", "_AUTHENTICATION"


def isolated(test):
    @functools.wraps(test)
    def inside(**fixtures):
        namespaces.isolated(lambda: (network.run("ip", "link", "set", "lo", "up"), test(**fixtures)))

    return inside


@pytest.mark.parametrize(
    ("point", "inside"), [("/bitnami/kafka/data", "."), ("/kafka", "data"), ("/tmp/kafka-logs", "."), ("/data", None)]
)
@isolated
def test_a_volume_gets_the_records_or_a_warning(testbed, binary, point, inside):
    volume = directory(testbed)
    log = Node(testbed, binary, {point: volume, "/other": directory(testbed)}).ready().output()
    assert inside is None or (volume / inside / "node-state").exists()
    assert [f"the volume at {path} is not used for records" in log for path in (point, "/other")] == [
        inside is None
    ] * 2


@isolated
def test_no_port_is_open_at_an_address_that_kafkas_listeners_leave_out(testbed, binary):
    hosts = ["10.0.0.5", "10.0.1.5"]
    for host in hosts:
        network.run("ip", "address", "add", f"{host}/32", "dev", "lo")
    properties = (
        f"listeners=PLAINTEXT://{hosts[0]}:9092,OTHER://{hosts[1]}:9093\n"
        "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,OTHER:PLAINTEXT\nlog.dirs=/records\n"
    )
    node = Node(testbed, binary, {"/mnt/shared/config": directory(testbed, properties)}).ready()

    listening = [
        line.split()[3] for line in execute("ss", "--no-header", "--listening", "--tcp", "--numeric").splitlines()
    ]
    assert {address.rpartition(":")[0] for address in listening} == {*hosts, "127.0.0.1"}
    assert "orders" in node.run("topic", "list")
    for address in f"{hosts[0]}:9092", f"{hosts[1]}:9093", "127.0.0.1:9192":
        execute(binary, "consume", "orders", "-e", "-b", address)
        execute(binary, "cluster", "status", "-b", address)


@pytest.mark.parametrize("point", ["/mnt/shared/config", "/bitnami/kafka/config"])
@isolated
def test_each_listener_of_a_mounted_file_admits_its_clients(testbed, binary, point):
    node = Node(testbed, binary, {point: directory(testbed, SASL)}).ready()
    assert [produce(9092), produce(9093, "alice"), produce(9093, "alice", "SCRAM-SHA-512"), produce(9094, "bob")] == [
        None
    ] * 4
    assert [
        produce(9093, "alice", password="wrong"),
        produce(9093, "bob"),
        produce(9093, "alice", "SCRAM-SHA-256"),
    ] == [NO_LOGIN] * 3

    assert "orders" in execute(binary, "topic", "list", "-b", "127.0.0.1:9092")
    for port in (9093, 9192):
        assert "authentication" in execute(binary, "topic", "list", "-b", f"127.0.0.1:{port}", status=1)
    assert node.run("security", "status").splitlines()[-1].startswith("not secure")
    assert "not secure" in node.output() and "-secret" not in node.output()


@isolated
def test_a_user_of_a_listener_on_loopback_is_unknown_on_the_open_ports(testbed, binary):
    node = Node(
        testbed, binary, {"/mnt/shared/config": directory(testbed, SASL.replace("INSIDE://", "INSIDE://localhost"))}
    ).ready()
    assert produce(9094, "bob") is None

    files = directory(testbed, node.run("token", "authority", "/records/token"), "ca.pem")
    for user, status in ("alice", 0), ("bob", 1):
        (files / user).write_text(f"{user}-secret")
        login = ("--ca-file", files / "ca.pem", "--user", user, "--password-file", files / user)
        execute(binary, "topic", "list", "-b", "localhost:9192", *login, status=status)
        execute(binary, "cluster", "usage", "--admin", "localhost:9191", *login, status=status)


@pytest.mark.parametrize("allows", [True, False])
@isolated
def test_the_first_acl_closes_a_resource_that_was_open_to_everyone(testbed, binary, allows):
    file = f"{SASL}authorizer.class.name={AUTHORIZER}\nallow.everyone.if.no.acl.found={allows}"
    node = Node(testbed, binary, {"/mnt/shared/config": directory(testbed, file)}).ready()
    assert [produce(9093, "alice"), produce(9093, "admin"), produce(9092)] == [None if allows else DENIED] * 3
    node.run("acl", "add", "--user", "alice", "--operation", "write", "--topic-prefix", "ord")
    assert [produce(9093, "alice"), produce(9093, "admin"), produce(9092)] == [None, DENIED, DENIED]


@pytest.mark.parametrize(
    "users",
    [
        {"KAFKA_OPTS": f"-Xmx1g {JAAS_OPTION}/secrets/jaas.conf"},
        USER_LISTS,
        {
            **USER_LISTS,
            "KAFKA_OPTS": f"{JAAS_OPTION}/opt/bitnami/kafka/config/kafka_jaas.conf",
            "KAFKA_CLIENT_SASL_MECHANISMS": "PLAIN",
        },
    ],
    ids=["JAAS", "lists", "generated JAAS"],
)
@isolated
def test_variables_declare_users(testbed, binary, users):
    secrets = directory(testbed, f'KafkaServer {{ {MODULE} user_alice="alice-secret"; }};', "jaas.conf")
    Node(testbed, binary, {"/secrets": secrets}, KAFKA_LISTENERS="SASL_PLAINTEXT://:9092", **users).ready()
    assert [produce(9092, "alice"), produce(9092, "alice", password="bob-secret")] == [None, NO_LOGIN]


@pytest.mark.parametrize(
    ("point", "files", "variables"),
    [
        (
            "/etc/kafka/secrets",
            {"keys": "broker.jks", "trust": "trust.p12"},
            {
                "KAFKA_LISTENERS": "SSL://:9092",
                "KAFKA_SSL_CLIENT_AUTH": "required",
                "KAFKA_SSL_KEYSTORE_FILENAME": "keys",
                "KAFKA_SSL_TRUSTSTORE_FILENAME": "trust",
                "KAFKA_SSL_KEYSTORE_CREDENTIALS": "store.pass",
                "KAFKA_SSL_KEY_CREDENTIALS": "key.pass",
                "KAFKA_SSL_TRUSTSTORE_CREDENTIALS": "trust.pass",
            },
        ),
        (
            "/bitnami/kafka/config/certs",
            {"kafka.keystore.jks": "keytool.p12", "kafka.truststore.jks": "trust.jks"},
            {
                "KAFKA_CFG_LISTENERS": "SSL://:9092",
                "KAFKA_CERTIFICATE_PASSWORD": "store-secret",
                "KAFKA_CFG_SSL_TRUSTSTORE_PASSWORD": "trust-secret",
            },
        ),
    ],
    ids=["confluent", "bitnami"],
)
@isolated
def test_the_stores_of_an_image_admit_only_clients_with_a_certificate(testbed, binary, point, files, variables):
    secrets = directory(testbed)
    for name, store in files.items():
        shutil.copy(STORES / store, secrets / name)
    for name, password in {"store": "store-secret", "key": "key-sécret", "trust": "trust-secret"}.items():
        (secrets / f"{name}.pass").write_text(f"{password}\n", encoding="utf-8")
    node = Node(testbed, binary, {point: secrets}, **variables).ready()

    client = directory(testbed) / "client.pem"
    execute("openssl", "pkcs12", "-in", STORES / "client.p12", "-passin", "pass:store-secret", "-nodes", "-out", client)
    assert (
        produce(
            9092,
            settings={
                "security.protocol": "SSL",
                "ssl.ca.location": str(client),
                "ssl.certificate.location": str(client),
                "ssl.key.location": str(client),
            },
        )
        is None
    )
    tls = ssl.create_default_context(cafile=client)
    with (
        pytest.raises(ssl.SSLError, match="(?i)certificate.required"),
        socket.create_connection(("127.0.0.1", 9092), 10) as plain,
    ):
        tls.wrap_socket(plain, server_hostname="localhost").recv(1)
    assert "-secret" not in node.output() + node.run("config")


@isolated
def test_an_ssl_listener_that_asks_for_no_certificate_admits_anonymous_clients(testbed, binary):
    secrets = directory(testbed)
    shutil.copy(STORES / "version-1.p12", secrets / "keys")
    node = Node(
        testbed,
        binary,
        {"/etc/kafka/secrets": secrets},
        KAFKA_LISTENERS="SSL://:9092,PLAINTEXT://:9094",
        KAFKA_SSL_KEYSTORE_FILENAME="keys",
        KAFKA_SSL_KEYSTORE_PASSWORD="store-secret",
    ).ready()

    ca = directory(testbed) / "ca.pem"
    execute(
        "openssl", "pkcs12", "-in", secrets / "keys", "-passin", "pass:store-secret", "-nokeys", "-cacerts", "-out", ca
    )
    with_tls = {"security.protocol": "SSL", "ssl.ca.location": str(ca), "ssl.endpoint.identification.algorithm": "none"}
    assert [produce(9092, settings=with_tls), produce(9094)] == [None, None]
    assert produce(9092) is not None
    assert "does not require authentication" in node.output()


@isolated
def test_a_mounted_file_never_loses_its_protection(testbed, binary):
    file = {"/bitnami/kafka/config": directory(testbed, "listeners=SASL_SSL://:9092")}
    assert "this asks for security" in Node(testbed, binary, file).run("config", status=1)
    assert "would override" in Node(testbed, binary, file, KAFKA_CFG_LISTENERS="PLAINTEXT://:9092").run(
        "config", status=1
    )
    assert "only one" in Node(testbed, binary, {**file, "/mnt/shared/config": directory(testbed, SASL)}).run(
        "config", status=1
    )


@pytest.mark.parametrize("host", ["", "localhost"])
@isolated
def test_all_ports_are_as_reachable_as_the_listeners(testbed, binary, host):
    network.run("ip", "address", "add", "fd77::1/128", "dev", "lo", "nodad")
    network.run("ip", "address", "add", "10.77.0.1/32", "dev", "lo")
    node = Node(testbed, binary, {}, KAFKA_LISTENERS=f"PLAINTEXT://{host}:9092").ready()
    for family, address in (socket.AF_INET, "10.77.0.1"), (socket.AF_INET6, "fd77::1"):
        for port in 9092, 9191, 9192, 9193:
            with socket.socket(family) as client:
                assert (client.connect_ex((address, port)) == 0) == (not host), f"{address}, {port}"
    node.run("topic", "create", "logged")
    assert "::ffff:" not in node.output()


class Node(Program):
    """A container. `mounts` maps its paths to directories of the host."""

    def __init__(self, testbed, binary, mounts, **variables):
        self.testbed, root = testbed, directory(testbed, "", ".dockerenv")
        (root / "etc/ouzel").mkdir(parents=True)
        (root / "etc/hosts").write_text("127.0.0.1 localhost\n")
        shutil.copy(Path(command.ROOT, "tools/container/ouzel.toml"), root / "etc/ouzel")
        system = {path: path for path in ("/lib", "/lib64", "/dev", "/proc") if os.path.exists(path)}
        script = ["set -e", f"mount --bind {root} {root}", f"touch {root}/ouzel", f"mount --bind {binary} {root}/ouzel"]
        script += [
            f"mkdir -p {root}{point}; mount --bind {source} {root}{point}"
            for point, source in {**system, **mounts}.items()
        ]
        variables |= {
            "OUZEL_CONFIG": "/etc/ouzel/ouzel.toml",
            "OUZEL_SHARDS": 1,
            "OUZEL_JOURNAL_BYTES_MAX": "32MiB",
            "OUZEL_TOPICS": "orders",
        }
        self.ouzel = [
            "unshare",
            "--mount",
            "sh",
            "-c",
            "; ".join([*script, 'exec "$@"']),
            "sh",
            "setpriv",
            "--pdeathsig",
            "KILL",
            "env",
            "-i",
            *(f"{name}={value}" for name, value in variables.items()),
            shutil.which("chroot"),
            root,
            "/ouzel",
        ]
        super().__init__([*self.ouzel, "serve"], root / "log")

    def ready(self):
        self.testbed.start(self)
        assert self.run("health", "--wait", "30", status=None).strip() == "ready", self.output()
        return self

    def run(self, *words, status=0):
        return execute(*self.ouzel, *words, status=status)

    def output(self):
        return self.log.read_text()


def directory(testbed, text=None, name="server.properties"):
    path = Path(tempfile.mkdtemp(dir=testbed.directory))
    if text is not None:
        (path / name).write_text(text)
    return path


def produce(port, user=None, mechanism="PLAIN", password=None, settings=None):
    """Writes a record. Returns the name of the first error, or None."""
    outcomes = []
    login = (
        {
            "security.protocol": "SASL_PLAINTEXT",
            "sasl.mechanism": mechanism,
            "sasl.username": user,
            "sasl.password": password or f"{user}-secret",
        }
        if user
        else {}
    )
    producer = confluent_kafka.Producer(
        {
            "bootstrap.servers": f"127.0.0.1:{port}",
            "message.timeout.ms": 20000,
            "error_cb": outcomes.append,
            **login,
            **(settings or {}),
        }
    )
    producer.produce("orders", b"record", on_delivery=lambda error, _: outcomes.append(error))
    while not outcomes:
        producer.poll(0.1)
    producer.purge()
    return None if outcomes[0] is None else outcomes[0].name()
