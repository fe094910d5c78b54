"""Kafka's tools manage ACLs, users and quotas, and MirrorMaker 2 copies from a secured Kafka."""

import os
import re
import subprocess

import pytest

from harness import brokers, hosts, install, kafka, logins, mirror
from harness.results import until

pytestmark = pytest.mark.full

USER, PASSWORD, TOPIC = "alice", "the-password-of-alice", "payments"
KAFKA_LOGIN = f'{logins.JAVA_PACKAGE}.plain.PlainLoginModule required username="mirror" password="mirror-secret"'


@pytest.fixture
def node(deployment):
    return deployment.node(settings=mirror.BROKER_SETTINGS)


@pytest.fixture
def exported(node):
    return node.run("profile", "export", "--for", "java")


def test_the_tools_of_kafka_manage_users_acls_and_quotas(deployment, node, exported):
    tools = Tools(deployment, node, deployment.write("admin.properties", exported))
    node.run("topic", "create", TOPIC)
    check_users(deployment, node, tools)
    check_acls(deployment, node, tools)
    check_quotas(node, tools)
    tools.configs("--alter", "--user", USER, "--delete-config", "SCRAM-SHA-256,SCRAM-SHA-512")
    assert USER not in node.run("user", "list"), "kafka-configs deletes the user"
    assert node.command_line("topic", "list", login=deployment.login(USER, PASSWORD)).returncode, (
        "the deleted user cannot log in"
    )


class Tools:
    """kafka-acls and kafka-configs with a file of settings. One JVM runs them all."""

    def __init__(self, deployment, node, settings):
        kind, words, environment = hosts.kinds(deployment.installed)["kafka-clients"]()
        self.host, self.settings = (
            deployment.own(kind("kafka-tools", words, deployment.directory, node.bootstrap, environment)),
            settings,
        )
        self.host.start()

    def acls(self, *words, **rest):
        return self.run("AclCommand", *words, **rest)

    def configs(self, *words):
        return self.run("ConfigCommand", *words)

    def run(self, name, *words, settings=None, may_fail=False):
        arguments = ["--bootstrap-server", "BOOTSTRAP", "--command-config", settings or self.settings, *words]
        response = self.host.call("tool", **{"class": f"org.apache.kafka.tools.{name}", "arguments": arguments})
        if not may_fail and ("ok" not in response or response["ok"]["status"]):
            raise RuntimeError(f"{name} {' '.join(words)}: {str(response)[:1000]}")
        return response["ok"]["printed"] if "ok" in response else response["error"]["text"]


def check_users(deployment, node, tools):
    for credential in (f"SCRAM-SHA-256=[iterations=8192,password={PASSWORD}]", f"SCRAM-SHA-512=[password={PASSWORD}]"):
        tools.configs("--alter", "--user", USER, "--add-config", credential)
    described = re.findall(r"(SCRAM-SHA-\d+)=iterations=(\d+)", tools.configs("--describe", "--user", USER))
    assert sorted(described) == [("SCRAM-SHA-256", "8192"), ("SCRAM-SHA-512", "4096")], (
        "kafka-configs creates and describes a user"
    )
    assert USER in node.run("user", "list"), "`ouzel user list` shows that user"

    deployment.create_user(node, "bob")
    assert "'bob'" in tools.configs("--describe", "--entity-type", "users"), (
        "kafka-configs lists a user of `ouzel user create`"
    )


def check_acls(deployment, node, tools):
    def produces():
        return (
            node.command_line("produce", TOPIC, lines="record\n", login=deployment.login(USER, PASSWORD)).returncode
            == 0
        )

    def listed(*words):
        return sorted(
            re.findall(
                r"principal=User:(\w+), host=\S+, operation=(\w+), permissionType=(\w+)", tools.acls("--list", *words)
            )
        )

    producer = ["--allow-principal", f"User:{USER}", "--producer", "--topic", TOPIC]
    denial = [
        "--deny-principal",
        f"User:{USER}",
        "--operation",
        "Write",
        "--topic",
        TOPIC[:3],
        "--resource-pattern-type",
        "prefixed",
    ]
    assert not produces(), "the user cannot produce without an ACL"

    tools.acls("--add", *producer)
    allowed = [(USER, operation, "ALLOW") for operation in ("CREATE", "DESCRIBE", "WRITE")]
    assert listed("--topic", TOPIC) == allowed, "kafka-acls adds and lists the ACLs of a producer"
    assert produces(), "the user produces, with the password that kafka-configs has set"
    assert TOPIC in node.run("acl", "list"), "`ouzel acl list` shows those ACLs"

    tools.acls("--add", *denial)
    assert not produces(), "a denial for a prefix wins"
    assert listed("--topic", TOPIC, "--resource-pattern-type", "match") == [*allowed, (USER, "WRITE", "DENY")], (
        "kafka-acls finds all ACLs that match the topic"
    )

    own = node.run(
        "profile", "export", "--for", "java", "--as", USER, "--as-password-file", deployment.write("password", PASSWORD)
    )
    printed = tools.acls(
        "--remove", "--force", *denial, settings=deployment.write("user.properties", own), may_fail=True
    )
    assert "ClusterAuthorizationException" in printed, "the user may not remove that denial"

    tools.acls("--remove", "--force", *denial)
    tools.acls("--remove", "--force", *producer)
    assert listed() == [], "kafka-acls removes the ACLs"

    node.run("acl", "add", "--user", "bob", "--preset", "consumer", "--topic", TOPIC, "--group", "billing")
    assert ("bob", "READ", "ALLOW") in listed("--group", "billing"), "kafka-acls lists an ACL of `ouzel acl add`"


def check_quotas(node, tools):
    entities = {
        "a user": ["--user", USER],
        "each user": ["--user-defaults"],
        "a client id": ["--client", "importer"],
        "a client id of a user": ["--user", USER, "--client", "importer"],
    }
    for number, (name, entity) in enumerate(entities.items(), 1):
        quotas = {"consumer_byte_rate": 2_000_000.0 * number, "producer_byte_rate": 1_000_000.0 * number}
        tools.configs(
            "--alter", *entity, "--add-config", ",".join(f"{key}={value:.0f}" for key, value in quotas.items())
        )
        assert rates(tools.configs("--describe", *entity)) == quotas, (
            f"kafka-configs sets and describes the quotas of {name}"
        )
    assert "importer" in node.run("quota", "list"), "`ouzel quota list` shows those quotas"

    for entity in entities.values():
        tools.configs("--alter", *entity, "--delete-config", "producer_byte_rate,consumer_byte_rate")
    assert [rates(tools.configs("--describe", *entity)) for entity in entities.values()] == [{}] * len(entities), (
        "kafka-configs deletes the quotas"
    )


def rates(printed):
    return {key: float(value) for key, value in re.findall(r"(\w+_byte_rate)=([\d.E]+)", printed)}


def test_mirror_maker_copies_from_a_kafka_with_sasl(deployment, node, exported):
    """Runs the steps of docs/guides/migration.md with a login at both clusters."""
    apache = deployment.own(
        brokers.Kafka(
            deployment.installed.jars(),
            deployment.path("kafka"),
            heap="512M",
            settings={
                "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:SASL_PLAINTEXT",
                "inter.broker.listener.name": "PLAINTEXT",
                "sasl.enabled.mechanisms": "PLAIN",
                "sasl.mechanism.inter.broker.protocol": "PLAIN",
                "listener.name.plaintext.plain.sasl.jaas.config": f'{KAFKA_LOGIN} user_mirror="mirror-secret";',
                "offsets.topic.num.partitions": 1,
                "group.initial.rebalance.delay.ms": 0,
            },
        )
    )
    apache.start()
    login = {
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": "PLAIN",
        "sasl.username": "mirror",
        "sasl.password": "mirror-secret",
    }
    source, target = (
        mirror.Cluster("kafka", kafka.Client(apache.bootstrap, login=login), 3),
        kafka.Client(node.bootstrap, login=deployment.librdkafka(node)),
    )
    assert source.produce() == [], "a Kafka with SASL acknowledges records"

    source.kafka.read_as(mirror.GROUP, mirror.TOPIC)
    text = install.contents(os.path.join(mirror.SHIPPED, "mirror.properties")).replace(
        "kafka.example:9092", apache.bootstrap
    )
    text += f"kafka.security.protocol = SASL_PLAINTEXT\nkafka.sasl.mechanism = PLAIN\nkafka.sasl.jaas.config = {KAFKA_LOGIN};\n"
    text += subprocess.run(mirror.PREFIX, input=exported, stdout=subprocess.PIPE, text=True, check=True).stdout
    maker = mirror.MirrorMaker(text, deployment.installed.jars(*mirror.JARS), deployment.directory)
    deployment.own(maker.program).start()
    is_copied = until(
        True,
        lambda: mirror.TOPIC in target.topics() and target.read_partitions(mirror.TOPIC) == source.records,
        every_s=1,
    )
    assert is_copied, "MirrorMaker copies the records into the secured ouzel"
    assert until(0, lambda: target.lag(mirror.GROUP, [mirror.TOPIC]), every_s=1) == 0, (
        "MirrorMaker copies the offsets of the group"
    )
    assert maker.errors() == [], "MirrorMaker logs no error"
