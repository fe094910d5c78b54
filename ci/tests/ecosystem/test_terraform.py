"""Terraform's Kafka provider reads back exactly what it has declared, even while the cluster grows. The configuration
is the example in docs/reference/clients.md, which has a replication factor of 2, plus the topics below.
"""

import json
import os
import pathlib
import re
import shutil
import subprocess

import pytest

from harness import command, install, logins
from harness.kafka import Client
from harness.options import only_if
from harness.results import WITHIN_S, until

from . import packages

pytestmark = [pytest.mark.full, only_if(lambda options: options.broker == "ouzel")]

PAGE = install.contents(os.path.join(command.ROOT, "docs", "reference/clients.md"))
EXAMPLE = re.search(r"^```hcl\n(.*?)^```", PAGE, re.MULTILINE | re.DOTALL)[1]

TOPICS = {
    "clicks": {"partitions": 4, "factor": 1, "config": {}},
    "accounts": {"partitions": 4, "factor": 3, "config": {"cleanup.policy": "compact", "min.insync.replicas": "2"}},
}
# The new partitions of `clicks` must get its new factor, or the provider can no longer read the topic.
CHANGED_TOPICS = {
    "clicks": {"partitions": 6, "factor": 2, "config": {}},
    "accounts": {"partitions": 4, "factor": 3, "config": {"cleanup.policy": "compact,delete", "segment.ms": "3600000"}},
}
TOPIC_NAMES = {"orders", *TOPICS}
# A throttled move still gets its first fetch immediately, so each partition must be larger than that.
RECORDS = [{"key": b"%d" % number, "value": bytes(10_000)} for number in range(1200)]


def test_a_second_run_changes_nothing_even_while_a_node_joins(testbed):
    logins.secure(testbed.binary, testbed.directory)
    cluster = testbed.cluster()
    kafka, terraform = Client(cluster.bootstrap), Terraform(testbed, cluster)

    terraform.apply(TOPICS)
    for topic in TOPIC_NAMES:
        assert kafka.produce(topic, RECORDS) == []
    terraform.expect_no_changes()

    add_node(cluster, terraform)
    terraform.expect_no_changes()

    terraform.apply(CHANGED_TOPICS)
    terraform.expect_no_changes()
    for topic in TOPIC_NAMES:
        assert len(kafka.read(topic)) == len(RECORDS), f"{topic} still has its records"

    terraform.run("destroy", "-auto-approve")
    assert kafka.topics() & TOPIC_NAMES == set()
    assert [kind for kind in ("user", "acl", "quota") if "shop" in cluster.run(kind, "list")] == []


def add_node(cluster, terraform):
    """Adds a node, and runs one plan after another until the balancer has moved replicas of every topic to it."""

    def copying():
        moves = cluster.nodes[0].api("cluster/moves")["moves"]
        return {
            (move["topic"], move["partition"]) for move in moves if node.id in move["to"] and move["phase"] == "copying"
        }

    def plan_during_moves():
        """Returns the topics with a partition that was being copied throughout the plan."""
        before = copying()
        terraform.expect_no_changes()
        return {topic for topic, _ in before & copying()}

    def plan_until_balanced():
        terraform.expect_no_changes()
        return cluster.moving()

    # The throttle keeps the moves from finishing before a plan has seen them.
    cluster.order("config", "balance.bytes.per.second=1KiB")
    node = cluster.add()
    cluster.start()
    assert until(TOPIC_NAMES, plan_during_moves) == TOPIC_NAMES, "a plan runs while every topic is moving"

    cluster.order("config", "balance.bytes.per.second=5MiB")
    assert until(None, plan_until_balanced) is None
    for topic in TOPIC_NAMES:
        assert any(node.id in replicas for replicas in cluster.replicas_of(topic)), (
            f"the new node has a replica of {topic}"
        )


class Terraform:
    """A working directory of OpenTofu, which logs in as `admin` and needs no network besides the cluster."""

    def __init__(self, testbed, cluster):
        self.program = os.path.join(testbed.installed.conda(*packages.OPENTOFU), "tofu")
        self.directory = pathlib.Path(testbed.mkdir("terraform"))
        login = logins.current()
        (self.directory / "main.tf").write_text(EXAMPLE.replace("a.lan:9092", cluster.nodes[0].bootstrap))
        shutil.copy(packages.path("topics.tf"), self.directory)
        shutil.copy(login.ca, self.directory / "ouzel-ca.pem")

        # With an override, the provider needs neither `init` nor a registry.
        provider = testbed.installed.go_program(*packages.TERRAFORM_PROVIDER)
        settings = self.directory / "tofurc"
        settings.write_text(
            f'provider_installation {{\n  dev_overrides {{\n    "Mongey/kafka" = "{provider}"\n  }}\n}}\n'
        )
        self.environment = {
            "TF_CLI_CONFIG_FILE": str(settings),
            "CHECKPOINT_DISABLE": "1",
            "HOME": str(self.directory),
            "KAFKA_SASL_PASSWORD": login.password,
            "TF_VAR_shop_password": "the-password-of-shop",
        }

    def apply(self, topics):
        (self.directory / "terraform.tfvars.json").write_text(json.dumps({"topics": topics}))
        self.run("apply", "-auto-approve")

    def expect_no_changes(self):
        # The exit code is 2 if the plan has changes.
        self.run("plan", "-detailed-exitcode")

    def run(self, *words):
        done = subprocess.run(
            [self.program, *words, "-input=false", "-no-color"],
            cwd=self.directory,
            env=self.environment,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=WITHIN_S,
        )
        if done.returncode:
            pytest.fail(f"tofu {words[0]} ended with {done.returncode}:\n{done.stdout}")
