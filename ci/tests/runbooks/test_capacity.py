"""The procedures of docs/guides/capacity.md, and their alerts."""

import contextlib
import dataclasses
import os
import resource
import time
from unittest import mock

import pytest

from harness import logins, wire
from harness.runbook import Section
from tests.runbooks import faults
from tests.runbooks.prometheus import Prometheus

pytestmark = pytest.mark.full

PAGE = "guides/capacity.md"
POLICY_VIOLATION = 44


def test_a_higher_limit_ends_a_lack_of_open_files(testbed, cluster):
    def connect():
        with contextlib.suppress(OSError), wire.Client(node.bootstrap) as client:
            return client.apis()

    node = cluster.node(5)
    pid = node.process.pid
    limits = resource.prlimit(pid, resource.RLIMIT_NOFILE)
    prometheus = Prometheus(testbed, cluster)
    for _ in range(300):
        testbed.enter_context(wire.Client(node.bootstrap))

    with faults.repeating(connect), prometheus.fires("OuzelOpenFilesNearlyUsedUp", "OuzelConnectionsRefused", at=node):
        resource.prlimit(pid, resource.RLIMIT_NOFILE, (len(os.listdir(f"/proc/{pid}/fd")) + 20, limits[1]))
    cluster.application.expect_progress()

    with Section(PAGE, "Too few open files") as steps:
        steps.run_quoted(node, "prlimit", f"--pid {pid} --nofile={limits[0]}:")
    prometheus.expect_resolved()
    assert connect()


def test_the_user_that_fills_a_table_is_found_and_removed(testbed, cluster):
    node = cluster.node(5)
    restart_with_memory(cluster, node, "32MiB")
    cluster.place("orders", [1, 2, 5])
    bob = dataclasses.replace(logins.current(), user="bob", password=cluster.run("user", "create", "bob").strip())
    cluster.run("acl", "add", "--user", "bob", "--operation", "all", "--topic", "jobs", "--group", "*")
    cluster.run("quota", "set", "--user", "bob", "--produce", "1MiB")
    prometheus = Prometheus(testbed, cluster)

    with prometheus.fires("OuzelTableNearlyFull", "OuzelTableRefuses", at=node), mock.patch.dict(os.environ):
        logins.use(bob)
        with wire.Client(node.bootstrap) as client:
            client.create_topics(["jobs"], 20, replicas=3)
            assert any(
                client.commit(f"job-{number}", "jobs", 0, "x" * 4000, 20) == POLICY_VIOLATION for number in range(5000)
            )

    # This comes second because it fills the table of producers, which fires OuzelTableNearlyFull too.
    with prometheus.fires("OuzelProducersForgotten", at=node), wire.Client(cluster.bootstrap) as client:
        for _ in range(80):
            write_as_new_producers(client, 100)
    cluster.application.expect_progress()

    with Section(PAGE, "A full table") as steps:
        assert "User:bob" in steps.run_quoted(cluster.node(1), "ouzel cluster status")
        assert "User:bob" in steps.run_quoted(cluster.node(1), "ouzel cluster usage")
        steps.run_quoted(node, "ouzel cluster config transactional.id.expiration.ms=3600000")
        steps.run_quoted(node, "ouzel transaction list --state Ongoing")

    with Section(PAGE, "No memory left for groups, members or topics") as steps:
        steps.run_quoted(node, "ouzel user purge NAME", replaced={"NAME": "bob"})
        assert "job-" in cluster.run("group", "list"), "a preview deletes nothing"

    remove_bob(cluster.node(1))
    restart_with_memory(cluster, node, "auto")
    prometheus.expect_resolved()


def remove_bob(node):
    with Section("guides/security.md", "Remove a user and its state") as steps:
        for line in "ouzel user delete bob", "ouzel acl delete --user bob", "ouzel quota delete --user bob":
            steps.run_quoted(node, line)
        steps.run_quoted(node, "ouzel user purge bob", steps.quote("--execute"))
        assert "job-" not in node.run("group", "list")

        assert "jobs" in steps.run_quoted(node, "ouzel cluster usage --topics")
        steps.run_quoted(node, "ouzel topic delete", "jobs")


def restart_with_memory(cluster, node, size):
    node.end(is_clean=True)
    node.settings["memory.bytes.max"] = size
    cluster.start()
    cluster.wait_for_preferred_leaders()


def write_as_new_producers(client, count):
    for producer in client.init_producers([None] * count):
        batch = wire.batch(b"tea", timestamp=int(time.time() * 1000), producer=(producer["ProducerId"], 0, 0))
        client.socket.sendall(wire.produce_request("orders", batch))
    for _ in range(count):
        client.produced()
