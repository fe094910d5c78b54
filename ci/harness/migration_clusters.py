"""The two sides of a migration: Apache Kafka with TLS, SCRAM and ACLs, three secured nodes, and the check between them."""

import json
import shlex

from confluent_kafka import TopicPartition, admin

from harness import brokers, kafka, logins
from harness.security.ca import CA
from harness.security.deployment import output_of, password_of

# The superuser with which MirrorMaker and the check log in at Kafka.
MIRROR = "mirror"


class Migration:
    """`source` and `target` are clients with all rights. `settings` has those of Kafka and those of ouzel."""

    def __init__(self, deployment, settings):
        self.deployment, self.ca = deployment, CA(deployment, "kafka-ca")
        self.secure_port = f"127.0.0.1:{brokers.free_ports()}"
        self.apache = self.start_kafka(settings[0])
        self.source = kafka.Client(self.apache.bootstrap)
        self.cluster = deployment.cluster(settings=settings[1])
        self.target = kafka.Client(self.cluster.bootstrap, 3, deployment.librdkafka(self.cluster))
        self.add_user(MIRROR)
        self.skipped_topics = []

    def start_kafka(self, settings):
        """Starts Kafka. Its plain port is for the suite, and its secure port for MirrorMaker and the check."""
        apache = self.deployment.own(
            brokers.Kafka(self.deployment.installed.jars(), self.deployment.path("kafka"), heap="512M")
        )
        ports = f"PLAINTEXT://{apache.bootstrap},SASL_SSL://{self.secure_port}"
        secured = {
            "listeners": f"{ports},CONTROLLER://127.0.0.1:{apache.controller}",
            "advertised.listeners": ports,
            "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL",
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": self.ca.issue("kafka"),
            "sasl.enabled.mechanisms": logins.SCRAM_512,
            "listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config": f"{logins.JAVA_PACKAGE}.scram.ScramLoginModule required;",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": f"User:ANONYMOUS;User:{MIRROR}",
            "offsets.topic.num.partitions": 2,
            "transaction.state.log.num.partitions": 1,
            "share.coordinator.state.topic.num.partitions": 1,
            "group.initial.rebalance.delay.ms": 0,
            "log.cleaner.backoff.ms": 200,
        }
        with open(apache.config, "a") as config:
            config.writelines(f"{name}={value}\n" for name, value in (secured | settings).items())
        apache.start()
        return apache

    def add_user(self, user):
        """Creates a user at Kafka, and a profile of that name."""
        kind = admin.ScramCredentialInfo(admin.ScramMechanism.SCRAM_SHA_512, 4096)
        kafka.only(
            self.source.admin.alter_user_scram_credentials(
                [admin.UserScramCredentialUpsertion(user, kind, password_of(user).encode())]
            )
        )
        output_of(
            self.deployment.ouzel(
                "profile",
                "set",
                user,
                "-b",
                self.secure_port,
                "--user",
                user,
                "--mechanism",
                logins.SCRAM_512,
                "--password-file",
                self.deployment.write(f"{user}.pass", password_of(user)),
                "--ca-file",
                self.ca.file,
            )
        )
        # Kafka learns of a user a moment later, and its first handshake is slow.
        kafka.Client(self.secure_port, login=self.login(user).librdkafka()).topics()

    def login(self, user):
        return logins.Login(self.ca.file, user, password_of(user), logins.SCRAM_512)

    def mirror_login(self):
        """Returns the lines that MirrorMaker needs for Kafka."""
        return "".join(f"kafka.{name} = {value}\n" for name, value in self.login(MIRROR).java().items())

    def ouzel(self, *words):
        """Runs an ouzel command with the token. Returns the completed process."""
        return self.deployment.ouzel(
            *words,
            environment={"OUZEL_BOOTSTRAP": self.cluster.bootstrap, "OUZEL_TOKEN_FILE": self.deployment.token_file},
        )

    def run_check(self, *words, user=MIRROR, watch="0s"):
        skips = [word for topic in self.skipped_topics for word in ("--skip-topic", topic)]
        return self.ouzel(
            "migration", "check", "--source-profile", user, "--skip-user", MIRROR, "--watch", watch, *skips, *words
        )

    def check(self, *words, **rest):
        """Runs the check. Returns its exit code and its report."""
        done = self.run_check("--json", *words, **rest)
        if not done.stdout:
            raise RuntimeError(f"the check ended with {done.returncode} and no report: {done.stderr.strip()}")
        return done.returncode, json.loads(done.stdout)

    def verdict(self, *words, **rest):
        """Runs the check. Returns its exit code, and the kind and the text of each finding that forbids the switch."""
        status, report = self.check(*words, **rest)
        return status, [
            f"{finding['kind']}: {finding['text']}" for finding in report["findings"] if finding["is_blocking"]
        ]

    def mend(self):
        """Runs the commands that the check prints."""
        for finding in self.check()[1]["findings"]:
            if finding["command"]:
                output_of(self.ouzel(*shlex.split(finding["command"])[1:]))


def add_acl(client, user, operation, resource, name, permission="ALLOW", pattern="LITERAL"):
    acl = admin.AclBinding(resource, name, pattern, f"User:{user}", "*", operation, permission)
    kafka.only(client.admin.create_acls([acl]))


def delete_acls(client, user):
    kafka.only(
        client.admin.delete_acls([admin.AclBindingFilter("ANY", None, "ANY", f"User:{user}", None, "ANY", "ANY")])
    )


def delete_records(client, topic, before):
    kafka.only(client.admin.delete_records([TopicPartition(topic, 0, before)]))
