"""The alerts of docs/grafana/alerts.yml that nodes and clients cause. test_disks.py and test_capacity.py fire the
others.
"""

import contextlib
import os
import urllib.request

import confluent_kafka
import pytest

from harness import logins, wire
from harness.program import execute
from harness.queues import DELAY_MS, REJECT, Queue
from harness.results import until
from harness.runbook import Section
from harness.security.ca import CA
from harness.security.deployment import Deployment, basic
from harness.transactions import records
from harness.transactions.client import Client
from tests.runbooks import faults
from tests.runbooks.cluster import expect_text
from tests.runbooks.prometheus import SCRAPE_S, Prometheus, program

pytestmark = pytest.mark.full

STUCK = "guides/stuck-operations.md"
TROUBLESHOOTING = "guides/troubleshooting.md"


class AuthenticatedClient(Client):
    def connect(self, address):
        connection = super().connect(address)
        connection.secure(address.rpartition(":")[0], logins.current())
        return connection


# On a busy host, the alert for slow flushes is right to fire.
@pytest.mark.timed
def test_a_healthy_cluster_fires_no_alert(testbed, new_cluster):
    new_cluster.put_on_disk(testbed, *new_cluster.nodes)
    prometheus = Prometheus(testbed, new_cluster.open())
    scrape_count = max(rule["duration"] for rule in prometheus.rules()) // SCRAPE_S + 4
    assert until(
        True,
        lambda: bool(prometheus.query(f"min(sum_over_time(up[1h])) >= {scrape_count}")),
        (scrape_count + 20) * SCRAPE_S,
        1,
    )

    assert prometheus.query('count_over_time(ALERTS{alertstate="firing"}[1h])') == []
    assert {rule["health"] for rule in prometheus.rules()} == {"ok"}
    for series in 'ouzel_thread_cpu_seconds_total{thread="shard-0"}', 'ouzel_shard_stall_seconds_total{shard="0"}':
        assert prometheus.query(series), "real nodes have the series of synthetic.yml"


def test_synthetic_series_fire_the_alerts_without_a_real_fault():
    execute(program("promtool"), "test", "rules", os.path.join(os.path.dirname(__file__), "synthetic.yml"))


def test_an_outage_fires_until_the_nodes_return(testbed, cluster):
    first, second, third, *lost = cluster.nodes
    cluster.place("orders", [3, 4, 5])
    prometheus = Prometheus(testbed, cluster)

    with prometheus.fires(
        "OuzelNodeDown",
        "OuzelUnhealthy",
        "OuzelUnderReplicated",
        "OuzelPartitionsLeaderless",
        "OuzelReplicaSetLeaderless",
        "OuzelReassignmentsBlocked",
        at=first,
    ):
        with prometheus.fires("OuzelDown", at=lost[0]):
            for node in lost:
                node.end()
        with wire.Client(first.bootstrap) as client:
            client.reassign("orders", [[1, 2, 3]])

        with prometheus.fires("OuzelNotReady", at=third):
            third.restart()

    with Section(STUCK, "A reassignment") as steps:
        cluster.expect_status(steps.quote("blocked because"))
        assert steps.quote("the partition has no leader") in steps.run_quoted(second, "ouzel cluster moves")

    with Section(TROUBLESHOOTING, "The ISR shrinks") as steps:
        assert "down" in steps.run_quoted(second, "ouzel cluster status", status=1)
        cluster.start()
    prometheus.expect_resolved()


def test_a_frozen_shard_fires(testbed, cluster):
    node = cluster.node(5)
    prometheus = Prometheus(testbed, cluster)

    for shard in "shard-1", "shard-0":
        with contextlib.ExitStack() as fault, prometheus.fires("OuzelShardSilent", at=node):
            fault.enter_context(faults.frozen(node, shard))
        prometheus.expect_resolved()


def test_consumers_that_fall_behind_or_wait_fire(testbed, cluster):
    client = cluster.client()
    # The coordinator has no replica of the topic.
    coordinator = cluster.coordinator("billing")
    cluster.place("orders", [node.id for node in cluster.others(coordinator)[:3]])
    client.commit("billing", "orders", 0, 0, "")
    prometheus = Prometheus(testbed, cluster)
    producer = confluent_kafka.Producer(
        {**client.settings, "transactional.id": "billing-0", "transaction.timeout.ms": 900_000}
    )
    producer.init_transactions(60)

    with faults.repeating(lambda: client.produce("orders", [{"value": b"tea"}] * 6000), every_s=2):
        with prometheus.fires("OuzelGroupFallsBehind", "OuzelTransactionHoldsBackConsumers"):
            producer.begin_transaction()
            producer.produce("orders", b"never committed")
            producer.flush(60)

    with Section(TROUBLESHOOTING, "Consumer lag") as steps:
        assert steps.quote("0 members") in steps.run(coordinator)
        assert steps.quote("stable") in steps.run_quoted(coordinator, "ouzel topic describe orders")

    with Section("guides/transactions.md", "If consumers wait") as steps:
        assert "billing-0" in steps.run(coordinator, replaced={"1m": "10s"})
        steps.run(coordinator)
    expect_text("CompleteAbort", lambda: cluster.run("transaction", "describe", "billing-0"))
    assert set(client.read_as("billing", "orders")[0]) == {(None, b"tea")}
    prometheus.expect_resolved()


def test_a_queue_fires_for_old_dead_and_expired_jobs(testbed, cluster):
    client = testbed.enter_context(contextlib.closing(AuthenticatedClient(cluster.bootstrap)))
    queue = testbed.enter_context(contextlib.closing(Queue(client, client.create()))).start()
    prometheus = Prometheus(testbed, cluster)

    with prometheus.fires("OuzelQueueJobIsOld", "OuzelQueueJobsDie", "OuzelQueueJobsExpire"):
        queue.add("dead", "expired", "old")
        session = queue.session()
        session.settle(session.take(), REJECT)
        client.delete_records(queue.topic, 2)

    session.settle(session.take())
    prometheus.expect_resolved()


def test_a_queue_that_a_future_timestamp_blocks_fires(testbed, cluster):
    client = testbed.enter_context(contextlib.closing(AuthenticatedClient(cluster.bootstrap)))
    queue = testbed.enter_context(contextlib.closing(Queue(client, client.create()))).start({DELAY_MS: 1000})
    prometheus = Prometheus(testbed, cluster)

    with prometheus.fires("OuzelQueueJobAgeUnknown"):
        client.append(queue.topic, "future", timestamp=records.now_ms() + 1_800_000)
        queue.add("blocked")

    queue.configure({DELAY_MS: 0})
    session = queue.session()
    session.settle(session.take(2))
    prometheus.expect_resolved()


def test_faulty_clients_and_risky_settings_fire(testbed, cluster):
    def guess():
        request = urllib.request.Request(f"https://{node.admin}/metrics", headers=basic("mallory", "a-wrong-password"))
        with pytest.raises(OSError):
            urllib.request.urlopen(request, timeout=30, context=logins.current().tls_context())

    def send_without_key():
        with wire.Client(node.bootstrap) as client, pytest.raises(wire.Refused):
            client.produce("table", b"tea")

    node = cluster.node(1)
    cluster.place("table", [1, 2, 3], **{"cleanup.policy": "compact"})
    prometheus = Prometheus(testbed, cluster)

    with contextlib.ExitStack() as fault:
        with prometheus.fires(
            "OuzelAuthenticationsFail", "OuzelBatchesRefused", "OuzelPartitionsWithOneReplica", at=node
        ):
            fault.enter_context(faults.repeating(send_without_key, *[guess] * 6))
            cluster.place("single", [2])

    cluster.run("topic", "alter", "single", "--replication-factor", 3)
    prometheus.expect_resolved()


def test_a_certificate_fires_until_it_is_replaced(testbed, cluster):
    node = cluster.node(5)
    prometheus = Prometheus(testbed, cluster)
    ca = CA(Deployment(testbed.binary, testbed.directory, testbed.installed), "company")
    for path in logins.current().ca, testbed.path("ouzel-ca.pem"):
        logins.write_secret(path, logins.text_of(path) + logins.text_of(ca.file))
    cluster.application.restart()

    with prometheus.fires("OuzelCertificateExpires", at=node):
        node.end(is_clean=True)
        node.settings["tls.cert.file"] = ca.issue("node", days=13)
        cluster.start()

    ca.issue("node", days=15)
    prometheus.expect_resolved()
