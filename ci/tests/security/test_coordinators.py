"""One user's groups and transactional ids leave room for those of others, and an operator can delete them."""

import contextlib
import json

import pytest

from harness import logins, wire
from harness.brokers import CHANGE_HEADERS
from harness.results import until
from harness.security.deployment import basic, password_of

TOPIC, PARTITIONS = "orders", 20
COORDINATOR_NOT_AVAILABLE, POLICY_VIOLATION = 15, 44
SETTINGS = {"memory.bytes.max": 32 << 20}
WITHIN_S = 30


def create_users(deployment, node, *users):
    node.run("topic", "create", TOPIC, "--partitions", PARTITIONS)
    for user in users:
        deployment.create_user(node, user)
        node.run("acl", "add", "--user", user, "--preset", "consumer", "--topic", TOPIC, "--group-prefix", user)
        node.run(
            "acl", "add", "--user", user, "--preset", "producer", "--topic", TOPIC, "--transactional-id-prefix", user
        )


@contextlib.contextmanager
def logged_in(deployment, nodes, user):
    """Yields a connection to each node."""
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(wire.Client(node.bootstrap)) for node in nodes]
        for client in clients:
            client.secure("127.0.0.1", logins.Login(deployment.ca_file, user, password_of(user)))
        yield clients


def commit(client, name):
    """Creates a large group. Returns the error."""
    return client.commit(name, TOPIC, 1, "x" * 4096, PARTITIONS)


def init(client, name):
    """Creates a long transactional id. Returns the error."""
    return client.init_producers([name.ljust(30_000, "x")])[0]["ErrorCode"]


def is_admitted(clients, create, name):
    return until(True, lambda: any(create(client, name) == 0 for client in clients), WITHIN_S)


def purge(node, user, *flags):
    """Returns the numbers of the user's idle groups and ids."""
    found = json.loads(node.run("user", "purge", user, "--json", *flags))
    return [found[kind]["idle"] for kind in ("groups", "transactional_ids")]


@pytest.mark.slow
def test_new_coordinators_know_the_holders_and_a_purge_lasts(deployment):
    cluster = deployment.cluster(shards=1, settings=SETTINGS)
    first, second, third = cluster.nodes
    create_users(deployment, first, "tenant", "shop")
    with logged_in(deployment, cluster.nodes, "tenant") as clients:
        for create, refusal in (commit, POLICY_VIOLATION), (init, COORDINATOR_NOT_AVAILABLE):
            assert all(is_admitted(clients, create, f"tenant-first-{number}") for number in range(10))
            for client in clients:
                assert any(create(client, f"tenant-{number}") == refusal for number in range(2_000))
    held = purge(first, "tenant")
    assert min(held) > 50
    first.run("user", "delete", "tenant")

    third.end()
    cluster.wait_for_successors(third)
    with logged_in(deployment, [first, second], "shop") as clients:
        assert all(is_admitted(clients, create, f"shop-{number}") for create in (commit, init) for number in range(4))
    assert purge(second, "tenant") == held
    purge(second, "tenant", "--execute")

    cluster.kill()
    cluster.start()
    cluster.wait_for_preferred_leaders()
    assert [purge(third, user) for user in ("tenant", "shop")] == [[0, 0], [4, 4]]


def test_a_reset_over_http_is_charged_to_its_user_who_may_not_purge(deployment):
    node = deployment.node(shards=2)
    create_users(deployment, node, "tenant")
    headers = {**basic("tenant", password_of("tenant")), **CHANGE_HEADERS}
    reset = json.dumps({"topic": TOPIC, "to": "earliest", "dry_run": False})
    assert node.http("POST", "/api/v1/groups/tenant-1/reset", headers, reset)[0] == 200

    assert (
        "is not authorized for"
        in node.command_line("user", "purge", "tenant", "--execute", login=deployment.login("tenant")).stderr
    )
    assert "tenant-1" in node.run("user", "purge", "tenant", "--execute")
    assert purge(node, "tenant") == [0, 0]
    assert "delete the idle groups and transactional ids of User:tenant" in node.logged()
