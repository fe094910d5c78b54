"""The audit log shows the use of a leaked secret, and guessing gets slower."""

import concurrent.futures
import http.client
import json
import pathlib
import re
import subprocess
import time

import pytest

from harness import command, logins
from harness.brokers import CHANGE_HEADERS
from harness.connections import AUTHENTICATION_FAILED, Native, acl, connect, log_in, refusal
from harness.security import audit
from harness.security.ca import Provider, SigningKey
from harness.security.deployment import basic, output_of, password_of

USER, PRINCIPAL, THIEF = "shop", "User:shop", "127.0.0.66"
PASSWORD = password_of(USER)
GUIDE = pathlib.Path(command.ROOT, "docs", "guides/audit-log.md")
PAUSE_S_MAX = 1


def request(node, source, method, path, headers, body=None):
    """Sends an HTTP request from the address `source`. Returns the response."""
    connection = http.client.HTTPSConnection(node.admin, context=node.deployment.tls(), source_address=(source, 0))
    headers = {**CHANGE_HEADERS, **headers}
    connection.request(method, f"/api/v1/{path}", body and json.dumps(body), headers)
    return connection.getresponse()


def timed(action):
    """Returns the result of an action, and its seconds."""
    started = time.monotonic()
    return action(), time.monotonic() - started


def test_each_way_to_log_in_has_one_line_and_a_noisy_user_hides_nobody(deployment):
    key = SigningKey(deployment, "provider")
    node = deployment.node(settings=deployment.own(Provider(key)).settings())
    admin = log_in(node)
    admin.add_users(USER, "prowler")
    admin.create_topic("orders")
    admin.grant(acl(USER, "Write", "Topic", "orders"))
    log_in(node, USER).request("Metadata", 9, Topics=[{"Name": f"topic-{number}"} for number in range(300)])

    cookie = request(node, "127.0.0.1", "POST", "session", basic(USER, PASSWORD)).headers["Set-Cookie"].split(";")[0]
    for _ in range(3):
        connect(node, Native, source=THIEF).plain(USER, PASSWORD)
    connect(node, source=THIEF).bearer(key.token(USER))
    assert request(node, THIEF, "POST", "topics/orders/records", {"Cookie": cookie}, {"value": "x"}).status == 201
    logins = audit.lines(node, event="login", result="done", principal=PRINCIPAL)
    assert [(line["address"].partition(":")[0], line["resource"], line["operation"]) for line in logins] == [
        ("127.0.0.1", "kafka port", "SCRAM-SHA-256"),
        ("127.0.0.1", "admin port", "HTTP Basic"),
        (THIEF, "native port", "PLAIN"),
        (THIEF, "kafka port", "OAUTHBEARER"),
        (THIEF, "admin port", "HTTP session"),
    ]
    assert audit.lines(node, event="write", result="done", principal=PRINCIPAL, resource="topic orders")

    for user in (USER, "prowler"):
        log_in(node, user).request("DeleteTopics", 4, TopicNames=["orders"])
        assert audit.lines(node, result="denied", principal=f"User:{user}", resource="topic orders")
    assert len(audit.lines(node, result="denied")) < 100


@pytest.mark.slow
def test_the_commands_of_the_guide_find_a_thief_in_a_cluster(deployment):
    command.prepared("install_programs", "jq:jq")
    cluster = deployment.cluster(2)
    first, second = cluster.nodes
    log_in(first).add_users(USER)
    log_in(first, USER, source=THIEF).request("Metadata", 9, Topics=[{"Name": f"t{number}"} for number in range(300)])
    log_in(second, source=THIEF).create_topic("loot")
    [old] = [line["credential"] for line in audit.lines(first, event="token", operation="start")]
    for flags, operation in [([], "add"), (["--finish"], "remove")]:
        output_of(deployment.ouzel("token", "rotate", deployment.token_file, *flags))
        for node in cluster.nodes:
            [line] = audit.awaited(node, event="token", operation=operation)
            assert (line["credential"] == old) == (operation == "remove")
    assert all(audit.lines(node, resource="peer port", credential=old) for node in cluster.nodes)
    assert audit.awaited(first, event="access", result="omitted", principal=PRINCIPAL, address=THIEF)

    deployment.write("audit.json", "\n".join(json.dumps(line) for node in cluster.nodes for line in audit.lines(node)))
    scripts = re.findall(r"```sh\n(jq .*?)```", GUIDE.read_text().replace("10.0.0.66", THIEF), re.DOTALL)
    of_user, of_token, of_thief = (
        subprocess.check_output(["bash", "-o", "pipefail", "-c", script], cwd=deployment.directory, text=True)
        for script in scripts
    )
    assert re.fullmatch(f"{THIEF}\tkafka port\tSCRAM-SHA-256\tpassword .{{8}}\n", of_user)
    assert f"{THIEF}\tlogin\tUser:admin\t{old}\n" in of_token
    assert f"127.0.0.1\tjoin\tUser:ouzel-node\t{old}\n" in of_token
    assert "create topic loot" in of_thief


@pytest.mark.slow
@pytest.mark.timed
def test_parallel_guesses_get_slower_on_every_port_and_lock_nobody_out(deployment):
    node = deployment.node(shards=2)
    log_in(node).add_users(USER, "other")
    running = log_in(node, USER, source=THIEF)
    ways = [
        lambda password: refusal(lambda: connect(node, source=THIEF).scram(USER, password)),
        lambda password: refusal(lambda: connect(node, Native, source=THIEF).plain(USER, password)),
        lambda password: request(node, THIEF, "GET", "topics", basic(USER, password)).status,
    ]
    assert [way(PASSWORD) for way in ways] == [None, None, 200]

    with concurrent.futures.ThreadPoolExecutor(45) as pool:
        verdicts, seconds = timed(lambda: set(pool.map(lambda way: way("wrong"), ways * 15)))
        assert verdicts == {AUTHENTICATION_FAILED, 401} and seconds >= 4
        verdicts, waits = zip(*pool.map(lambda way: timed(lambda: way(PASSWORD)), ways))
        assert verdicts == (None, None, 200) and min(waits) >= PAUSE_S_MAX

    for login in (
        lambda: log_in(node, USER),
        lambda: log_in(node, "other", source=THIEF),
        lambda: running.scram(USER, PASSWORD),
    ):
        assert timed(login)[1] < PAUSE_S_MAX


@pytest.mark.parametrize("log_format", ["text", "json"])
def test_no_name_or_value_that_a_client_chooses_starts_a_line_of_the_log_or_of_a_command(deployment, log_format):
    forged = '\n{"audit":"forged"}\r\x1b[2J\x9b\u2028'
    node = deployment.node(shards=1, extra=["--log-level", "debug", "--log-format", log_format], start=False)
    # The ready line is JSON too if the log is.
    node.is_ready = lambda: bool(node.process.stdout.readline())
    node.start()
    node.run("topic", "create", "orders", "-c", f"message.format.version=x{forged}x")
    with log_in(node) as client:
        # The node stores this value without a check, and logs that it has no effect.
        settings = [
            {"Name": "streams.assignor.name", "Value": forged},
            {"Name": "errors.deadletterqueue.topic.name", "Value": "dlq.absent"},
        ]
        for setting in settings:
            client.request(
                "IncrementalAlterConfigs",
                1,
                Resources=[{"ResourceType": 32, "ResourceName": forged, "Configs": [setting]}],
            )
        client.change(
            "OffsetCommit",
            7,
            GroupId=forged,
            GenerationIdOrMemberEpoch=-1,
            Topics=[{"Name": "orders", "Partitions": [{}]}],
        )

    properties = logins.Login(deployment.ca_file, "admin", deployment.admin_password).java()
    kafka = ["-b", node.bootstrap, *(f"--command-property={key}={value}" for key, value in properties.items())]
    commands = [
        ["group", "list"],
        ["group", "list", "--json"],
        ["group", "describe", forged],
        ["group", "settings", forged],
        ["cluster", "lag"],
        ["cluster", "status"],
        ["top", "--once"],
        ["group", "reset-offsets", forged, "--to-earliest", "--execute"],
        ["group", "delete-offsets", forged, "--topic", "orders"],
        ["group", "alter", forged, "-c", "share.delivery.count.limit=3"],
        ["kafka-tool", "kafka-configs", "--describe", "--entity-type", "groups", *kafka],
        ["kafka-tool", "kafka-topics", "--describe", *kafka],
        ["group", "delete", forged, "--yes"],
        ["queue", "describe", forged],
        ["queue", "redrive", forged],
        ["queue", "delete", forged, "--yes"],
    ]
    outputs = {" ".join(words[:2]): (done := node.command_line(*words)).stdout + done.stderr for words in commands}
    for source, text in {**outputs, "log": node.logged()}.items():
        assert not re.search('(?m)^{"audit":"forged"|[\x1b\x9b\u2028]', text), (source, text)
    assert "forged" in node.logged()
    assert "forged" in outputs["kafka-tool kafka-configs"] and "forged" in outputs["kafka-tool kafka-topics"]
