"""The procedures of docs/guides/security.md on three secure nodes, with a client that stays up. Each ends with a
rolling restart. test_migration.py secures a running cluster.
"""

import json
import os

import pytest

from harness import kafka, logins, wire
from harness.results import until
from harness.security.deployment import basic, output_of, password_of
from harness.security.load import Load

pytestmark = pytest.mark.slow

TOPIC, USER = "orders", "shop"
WITHIN_S, UNAUTHORIZED = 30, 401


@pytest.fixture
def cluster(deployment):
    """Three nodes, each with its own copy of the token file, and the user of an application."""
    cluster = deployment.cluster(start=False)
    for node in cluster.nodes:
        node.settings["token.file"] = copy_token(deployment, node)
    cluster.start()
    cluster.run("topic", "create", TOPIC, "--partitions", 3)
    deployment.create_user(cluster, USER)
    cluster.run("acl", "add", "--user", USER, "--preset", "producer", "--topic", TOPIC)
    return cluster


def test_a_new_token_needs_no_change_of_clients_and_a_new_ca_waits_for_them(cluster, deployment):
    first = cluster.nodes[0]
    stolen_token = deployment.write("stolen", logins.text_of(deployment.token_file))
    thief = logins.admin_of(deployment.binary, stolen_token)
    application = logins.Login(thief.ca, USER, password_of(USER))

    with Load("old-ca", TOPIC, exported(cluster, deployment)) as old:
        assert old.goes_on()
        with connected(first, thief) as session:
            for flags in ([], ["--finish"]):
                output_of(deployment.ouzel("token", "rotate", deployment.token_file, *flags))
                spread_token(cluster, deployment, old)
            assert not is_served(session)
        assert first.http("GET", "/api/v1/users", basic(thief.user, thief.password))[0] == UNAUTHORIZED
        assert first.command_line("user", "list", login={"OUZEL_TOKEN_FILE": stolen_token}).returncode != 0
        cluster.restart_in_turn()
        assert old.goes_on()
        assert "replace-ca" in first.run("security", "status")

        refused = first.command_line("security", "replace-ca", deployment.token_file, "--wait", 6, "--json")
        assert refused.returncode != 0
        assert json.loads(refused.stdout)["unready_clients"] == [
            {"host": "127.0.0.1", "client_id": old.name, "principal": f"User:{USER}", "has_refused": True}
        ]
        assert old.goes_on()

    with Load("both-cas", TOPIC, {**exported(cluster, deployment), "client.id": old.name}) as new:
        assert new.goes_on()
        first.run("security", "replace-ca", deployment.token_file, "--wait", 6)
        with connected(first, application) as forgotten:
            assert is_served(forgotten)
            spread_token(cluster, deployment, new)
            assert not is_served(forgotten), "a client without the new CA fails only later"
        deployment.write("ca.pem", cas_of(deployment))
        assert cas_of(deployment).count("BEGIN CERTIFICATE") == 1
        cluster.restart_in_turn()
        assert new.goes_on()

    assert first.security_status()["summary"].startswith("secure:")
    assert any('"audit"' in line and "replace the CA" in line for line in first.logged().splitlines())
    check_records(cluster, deployment, old, new)


def test_lost_secrets_are_replaced(cluster, deployment):
    first = cluster.nodes[0]
    settings = exported(cluster, deployment)
    deployment.write("token", output_of(deployment.ouzel("token", "create")))
    settings["ssl.ca.location"] = deployment.write(
        "ca.pem", logins.text_of(settings["ssl.ca.location"]) + cas_of(deployment)
    )

    with Load("survivor", TOPIC, settings) as load:
        for node in cluster.nodes:
            os.remove(node.settings["token.file"])
        assert load.goes_on()
        for node in cluster.nodes:
            node.end(is_clean=True)
            copy_token(deployment, node)
            node.spawn()
        for node in cluster.nodes:
            node.wait_until_ready()
        cluster.wait_until_whole()
        assert load.goes_on()

        os.remove(first.settings["token.file"])
        assert until(True, lambda: "still using the old" in first.run("security", "status"), WITHIN_S)
        copy_token(deployment, first)

        for _ in range(2):
            password = first.run("user", "password", logins.ADMIN).strip()
            first.run("user", "list", login=deployment.login(logins.ADMIN, password))
        first.run("user", "delete", logins.ADMIN)
        cluster.restart_in_turn()
        assert load.goes_on()
    check_records(cluster, deployment, load)


def exported(cluster, deployment):
    """Returns the settings that `ouzel profile export` gives to the application."""
    text = cluster.run(
        "profile",
        "export",
        "--for",
        "librdkafka",
        "--as",
        USER,
        "--as-password-file",
        deployment.path(f"password-{USER}"),
    )
    return dict(line.split("=", 1) for line in text.splitlines() if "=" in line and not line.startswith("#"))


def cas_of(deployment):
    return output_of(deployment.ouzel("token", "authority", deployment.token_file))


def copy_token(deployment, node):
    return deployment.write(f"token-{node.id}", logins.text_of(deployment.token_file))


def spread_token(cluster, deployment, load):
    """Gives the token file to one node after the other."""
    for node in cluster.nodes:
        logged = len(node.logged())
        copy_token(deployment, node)
        assert until(True, lambda: "reloaded the token" in node.logged()[logged:], WITHIN_S)
        assert load.goes_on(), f"after node {node.id} has got the file"


def connected(node, login):
    client = wire.Client(node.bootstrap, WITHIN_S)
    client.secure("127.0.0.1", login)
    return client


def is_served(client):
    try:
        return bool(client.leaders(TOPIC))
    except OSError:
        return False


def check_records(cluster, deployment, *loads):
    reader = kafka.Client(cluster.bootstrap, login=deployment.librdkafka(cluster))
    assert [fault for load in loads for fault in load.faults(reader)] == []
