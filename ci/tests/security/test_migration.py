"""A running cluster becomes secure without downtime: open, then permissive, then enforcing."""

import shutil

import pytest

from harness import brokers, kafka, logins, nodes, wire
from harness.results import until
from harness.security import deployment as stages
from harness.security import peer_port
from harness.security.load import Load

TOPIC, USER, OLD_CLIENT = "orders", "shop", "old-client"
WITHIN_S = 30


class Node(stages.Node):
    """A node that is asked over plain HTTP as long as it has no token."""

    def get(self, *words, **rest):
        return (stages.Node if self.settings else brokers.Ouzel).get(self, *words, **rest)


class Cluster(nodes.Cluster):
    node_kind = Node


@pytest.fixture
def cluster(testbed, deployment):
    """Three running nodes without a token."""
    cluster = Cluster(deployment.binary, deployment.path("cluster"), 3, deployment=deployment)
    for node in cluster.nodes:
        node.settings = {}
    return testbed.start(cluster)


@pytest.mark.slow
def test_a_cluster_under_load_becomes_secure_and_loses_no_record(cluster, deployment):
    first = cluster.nodes[0]
    first.run("topic", "create", TOPIC, "--partitions", 3, login={})
    plant_password(cluster, "intruder")

    with Load(OLD_CLIENT, TOPIC, {"bootstrap.servers": cluster.bootstrap}) as old:
        assert old.goes_on()
        for node in cluster.nodes:
            assert open_peer_ports(cluster) == [1, 2, 3]
            restart(cluster, node, {"token.file": deployment.token_file, "security.mode": "permissive"})
            assert old.goes_on(), f"after node {node.id} has got the token"
        assert until([], lambda: open_peer_ports(cluster), WITHIN_S) == []
        check_permissive(first)
        assert old.goes_on()

    deployment.create_user(first, USER)
    first.run("acl", "add", "--user", USER, "--preset", "producer", "--topic", TOPIC)
    cluster.wait_until_whole()
    # A node that lags behind would count the first requests of the user as violations.
    for node in cluster.nodes:
        assert until(True, lambda: USER in node.run("acl", "list"), WITHIN_S)

    with Load("new-client", TOPIC, deployment.librdkafka(cluster, USER)) as new:
        assert new.goes_on()
        assert new.name not in [one["client_id"] for one in first.security_status()["violations"]]
        assert first.security_status()["early_users"] == ["intruder"]
        assert "passwords of intruder" in first.command_line("security", "enforce", "--force").stderr
        first.run("user", "delete", "intruder")
        # The nodes still remember the plain client.
        first.run("security", "enforce", "--force")
        assert until(["enforcing"] * 3, first.security_modes, WITHIN_S) == ["enforcing"] * 3
        assert new.goes_on()
        check_enforcing(cluster, deployment)
        for node in cluster.nodes:
            restart(cluster, node, {"token.file": deployment.token_file})
        assert new.goes_on()

    admin = logins.Login(deployment.ca_file, logins.ADMIN, deployment.admin_password)
    reader = kafka.Client(cluster.bootstrap, login=admin.librdkafka())
    assert old.faults(reader) == []
    assert new.faults(reader) == []


@pytest.mark.slow
def test_the_peer_ports_of_a_permissive_cluster_never_open_again(cluster, deployment):
    permissive = {"token.file": deployment.token_file, "security.mode": "permissive"}
    first, second, third = cluster.nodes
    for node in (first, second):
        restart(cluster, node, permissive)
    deployment.create_user(first, USER)
    while leader_of(cluster) is third:
        restart(cluster, third, {})
    assert b"from peers that use the cluster token" in plant_password(cluster, logins.ADMIN)
    restart(cluster, third, permissive)
    assert until([], lambda: open_peer_ports(cluster), WITHIN_S) == []

    second.end()
    shutil.rmtree(second.data)
    cluster.start()
    cluster.add().settings = permissive
    cluster.start()
    assert open_peer_ports(cluster) == [], "with a wiped node and a new one"

    cluster.stop()
    check_needs_token(third)
    third.settings = permissive
    third.spawn()
    assert until(False, lambda: peer_port.is_open(third), WITHIN_S) is False, "alone after a restart"
    cluster.start()
    assert open_peer_ports(cluster) == []
    assert second.security_status()["early_users"] == [USER]
    follower = cluster.others(leader_of(cluster))[0]
    follower.run("security", "enforce", "--force", "--keep-passwords")


def open_peer_ports(cluster):
    return [node.id for node in cluster.nodes if peer_port.is_open(node)]


def leader_of(cluster):
    return cluster.node(cluster.nodes[0].replica_sets()[nodes.METADATA_SET]["leader"])


def plant_password(cluster, user):
    """Returns the leader's first response. The leader may end the stranger's link before it responds."""
    leader = leader_of(cluster)
    responses = (peer_port.set_password(leader, cluster.others(leader)[0], user) for _ in range(10))
    return next(filter(None, responses), None)


def check_permissive(node):
    assert until(["permissive"] * 3, node.security_modes, WITHIN_S) == ["permissive"] * 3
    assert until(True, lambda: OLD_CLIENT in node.command_line("security", "status").stdout, WITHIN_S)

    for words in (["security", "enforce", "--force"], ["user", "password", logins.ADMIN]):
        stranger = node.command_line(*words, login={})
        assert stranger.returncode != 0
        assert "ANONYMOUS" in stranger.stderr

    unforced = node.command_line("security", "enforce")
    assert unforced.returncode != 0
    assert "--force" in unforced.stdout + unforced.stderr


def check_enforcing(cluster, deployment):
    assert [node.id for node in cluster.nodes if serves_plain_client(node)] == []

    node = cluster.nodes[-1]
    node.end(is_clean=True)
    check_needs_token(node)
    restart(cluster, node, {"token.file": deployment.token_file, "security.mode": "permissive"})
    assert not serves_plain_client(node), "the setting `permissive` opens a node again"


def check_needs_token(node):
    node.settings, logged = {}, len(node.logged())
    node.spawn()
    assert until(True, node.has_failed, WITHIN_S), "a node starts without a token"
    assert "--token-file" in node.logged()[logged:]
    node.process = None


def restart(cluster, node, settings):
    node.end(is_clean=True)
    node.settings = settings
    cluster.start()


def serves_plain_client(node):
    try:
        with wire.Client(node.bootstrap, WITHIN_S) as client:
            return bool(client.leaders(TOPIC))
    except ConnectionError:
        return False
