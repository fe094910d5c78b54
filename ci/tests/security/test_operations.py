"""The life of a secure cluster: it grows, shrinks, loses a disk, and is recovered from one node. Its users and ACLs
last.
"""

import shutil

import pytest

from harness import kafka
from harness.connections import log_in, refusal
from harness.results import until
from harness.security.deployment import output_of
from harness.security.load import Load

pytestmark = pytest.mark.full

TOPIC, USER, FORMER_USER = "orders", "shop", "former"
WITHIN_S = 60


def test_users_and_acls_outlast_each_change_of_a_cluster(deployment):
    cluster = deployment.cluster()
    first = cluster.nodes[0]
    first.run("topic", "create", TOPIC, "--partitions", 6)
    for user in (USER, FORMER_USER):
        deployment.create_user(first, user)
    first.run("user", "delete", FORMER_USER)
    first.run("acl", "add", "--user", USER, "--preset", "producer", "--topic", TOPIC)
    acls = first.run("acl", "list")

    with Load("changes", TOPIC, deployment.librdkafka(cluster, USER)) as load:
        for change in (grow, replace_disk, shrink):
            change(cluster)
            assert load.goes_on(), f"{change.__name__}: the client goes on"
            check_access(change.__name__, cluster, acls)

    cluster.order("verify")
    recover(deployment, cluster)
    check_access("recover", cluster, acls)
    reader = kafka.Client(cluster.bootstrap, login=deployment.librdkafka(cluster))
    assert load.faults(reader) == [], "each record is acknowledged, and stored once"


def grow(cluster):
    cluster.rest["shards"] = 16
    cluster.add()
    cluster.start()
    cluster.order("balance")


def replace_disk(cluster):
    node = cluster.nodes[1]
    node.end()
    shutil.rmtree(node.data)
    cluster.start()


def shrink(cluster):
    node = cluster.nodes[2]
    cluster.let_leave(node)
    assert "ouzel token rotate" in cluster.order("remove", node.id)
    cluster.wait_until_whole()


def recover(deployment, cluster):
    survivor, *lost = cluster.nodes
    cluster.stop()
    output_of(deployment.ouzel("cluster", "recover", "--data-dir", survivor.data, "--accept-loss"))
    for node in lost:
        shutil.rmtree(node.data)
        node.join([survivor])
    cluster.start()


def check_access(change, cluster, acls):
    enforcing = ["enforcing"] * len(cluster.nodes)
    assert until(enforcing, cluster.nodes[0].security_modes, WITHIN_S) == enforcing, f"{change}: all nodes enforce"

    found = {
        node.id: (
            [not refusal(lambda: log_in(node, user)) for user in (USER, FORMER_USER)],
            node.run("acl", "list") == acls,
        )
        for node in cluster.nodes
    }
    assert found == {node.id: ([True, False], True) for node in cluster.nodes}, (
        f"{change}: each node has the same users and ACLs"
    )
