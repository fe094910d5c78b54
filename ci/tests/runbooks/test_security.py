"""The procedures of the pages on security. ci/tests/security attacks them."""

import os

import pytest

from harness import command, kafka, logins
from harness.results import until
from harness.runbook import Section
from tests.runbooks import application
from tests.runbooks.cluster import expect_text

pytestmark = pytest.mark.full

PAGE = "guides/security.md"
AUDIT = "guides/audit-log.md"
MTLS = "guides/mtls.md"
TOKEN_VARIABLE = "OUZEL_TOKEN_FILE"


def test_an_application_gets_a_password_and_a_certificate_and_is_audited(testbed, new_cluster):
    assert command.prepared("install_programs", "jq:jq")
    first = new_cluster.node(1)
    with Section(PAGE, "Start the nodes") as steps:
        steps.run(first)
        steps.lines *= len(new_cluster.nodes)
        for node in new_cluster.nodes:
            steps.serve(node, new_cluster.nodes)
    use_token(testbed)
    cluster = new_cluster.open()

    with Section(PAGE, "Connect") as steps:
        assert "5 brokers" in steps.run_rest(first)[-1]
    with Section(PAGE, "Give each application a user") as steps:
        steps.run_rest(first)
    shop = logins.Login(logins.current().ca, "shop", logins.text_of(testbed.path("shop.password")).strip())
    assert shop.password in logins.text_of(testbed.path("shop.properties"))

    set_up_mtls(testbed, cluster)
    assert kafka.Client(cluster.bootstrap, login=shop.librdkafka()).read_as("billing", "orders") == {
        0: [(None, b"tea")]
    }

    for node in cluster.nodes:
        with Section(AUDIT, "The audit log") as steps:
            steps.run(node, replaced={"journalctl -u ouzel -o cat": f"cat {node.log}"})
    with Section(AUDIT, "Was a leaked secret used?") as steps:
        assert all("127.0.0.1" in output for output in steps.run_rest(first, replaced={"10.0.0.66": "127.0.0.1"}))


def set_up_mtls(testbed, cluster):
    first = cluster.node(1)
    with Section(MTLS, "Issue a client certificate") as steps:
        steps.run_rest(first)

    with Section(MTLS, "Let the brokers trust the CA") as steps:
        config = logins.write_secret(
            testbed.path("ouzel.toml"), steps.blocks("toml").replace("/etc/ouzel", testbed.directory)
        )
        for node in cluster.nodes:
            node.extra += ["--config", config]
        cluster.restart_in_turn()
        steps.run_rest(first)

    with Section(MTLS, "Configure the client") as steps:
        steps.prelude.append(f"unset {TOKEN_VARIABLE}")
        steps.run_rest(first, replaced={"a.lan:9092": first.bootstrap})


def test_a_running_cluster_becomes_secure(testbed, new_cluster):
    token = os.environ.pop(TOKEN_VARIABLE)
    del os.environ[logins.LOGIN_VARIABLE]
    cluster = new_cluster
    first = cluster.node(1)
    cluster.start()
    cluster.application.create_topic()
    cluster.application.start()

    with Section(PAGE, "Secure a running cluster") as steps:
        flags = steps.quote("--token-file token --set security.mode=permissive").replace(" token", f" {token}").split()
        for node in cluster.nodes:
            node.extra += flags
        cluster.restart_in_turn()
        cluster.application.expect_progress()
        steps.run(first)
        line = steps.lines.pop(0)
        assert until(5, lambda: steps.execute(first, line).count("permissive  refused")) == 5

        use_token(testbed)
        cluster.application.create_user()
        assert application.USER in steps.run(first), "the status names the plain client"
        cluster.application.restart()
        assert until([], lambda: first.api("security")["violations"], 120, 1) == []

        for line in "ouzel user list", "ouzel acl list", "ouzel quota list":
            steps.run_quoted(first, line)
        steps.run(first)

    for node in cluster.nodes:
        del node.extra[-2:]
    cluster.restart_in_turn()
    assert steps.execute(first, "ouzel security status").count("enforcing") == len(cluster.nodes)


def test_the_token_and_the_ca_are_replaced(testbed, new_cluster):
    first = new_cluster.node(1)
    spread_token(testbed, new_cluster)
    cluster = new_cluster.open()

    with Section(PAGE, "Replace the token") as steps:
        while steps.lines:
            steps.run(first)
            spread_token(testbed, cluster)
            steps.run_quoted(first, "ouzel security status")
            cluster.application.expect_progress()

    with Section(PAGE, "Replace the CA") as steps:
        assert steps.run_quoted(first, "ouzel token ca token").count("BEGIN") == 2
        use_token(testbed)
        cluster.application.restart()
        steps.run(first)
        spread_token(testbed, cluster)

        assert steps.run_quoted(first, "ouzel token ca token").count("BEGIN") == 1
        use_token(testbed)
        cluster.application.restart()


def test_a_lost_token_and_a_lost_password_are_replaced(testbed, new_cluster):
    spread_token(testbed, new_cluster)
    cluster = new_cluster.open()
    cluster.run("user", "create", "shop")
    old = logins.current()
    old_ca = logins.text_of(old.ca)

    with Section(PAGE, "If a secret is lost") as steps:
        new = logins.admin_of(testbed.binary, logins.create_token(testbed.binary, testbed.path("token")))
        logins.write_secret(new.ca, old_ca + logins.text_of(new.ca))
        cluster.application.restart()
        assert cluster.stop()
        spread_token(testbed, cluster)
        logins.use(new)
        cluster.start()

        password = steps.run_quoted(
            cluster.node(1), "ouzel user password NAME --token-file token", "2> /dev/null", replaced={"NAME": "shop"}
        )
    assert (
        kafka.Client(cluster.bootstrap, login=logins.Login(new.ca, "shop", password.strip()).librdkafka()).topics()
        == set()
    )


def use_token(testbed):
    """Gives the present token to the test's commands, and its CAs to new clients."""
    os.environ[TOKEN_VARIABLE] = testbed.path("token")
    logins.use(logins.admin_of(testbed.binary, testbed.path("token")))


def spread_token(testbed, cluster):
    """Copies the token file to one node after the other."""
    for node in cluster.nodes:
        logged = node.runs() and len(logins.text_of(node.log))
        node.settings["token.file"] = logins.write_secret(
            os.path.join(node.directory, "token"), logins.text_of(testbed.path("token"))
        )
        if node.runs():
            expect_text("reloaded the token", lambda: logins.text_of(node.log)[logged:])
