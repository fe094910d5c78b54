"""Every command finds a node of its profile that responds."""

import re
import signal
import subprocess
from pathlib import Path

import pytest

from harness import brokers, logins

pytestmark = pytest.mark.full

# Each command with its arguments, in an order in which it finds its subject. A third item is a part of its error.
COMMANDS = [
    ("cluster status", "", "2 of 3 nodes are up"),
    ("topic create", "new -r 1 -p 1"),
    ("topic alter", "orders --config retention.ms=1d"),
    ("topic list", ""),
    ("topic describe", "orders"),
    ("topic reassign", "new -p 0 --nodes 3"),
    ("topic delete", "new"),
    ("produce", "orders --transactional-id shop"),
    ("consume", "orders --from earliest --count 1 --group billing"),
    ("transaction list", ""),
    ("transaction describe", "shop"),
    ("transaction abort", "shop"),
    ("group list", ""),
    ("group describe", "billing"),
    ("group reset-offsets", "billing --to-earliest"),
    ("group remove-members", "billing --all"),
    ("group alter", "mail -c share.auto.offset.reset=earliest"),
    ("group settings", "mail"),
    ("consume", "orders --count 1 --queue mail"),
    ("queue create", "jobs -r 1 -p 1"),
    ("queue list", ""),
    ("queue describe", "jobs"),
    ("queue work", "jobs --idle-timeout 100"),
    ("queue redrive", "jobs"),
    ("queue delete", "jobs"),
    ("group delete-offsets", "mail --topic orders"),
    ("group delete", "billing"),
    ("topic delete-records", "orders --all"),
    ("user create", "alice"),
    ("user password", "alice"),
    ("user list", ""),
    ("user purge", "alice"),
    ("user delete", "alice"),
    ("acl add", "--user bob --preset producer --topic orders"),
    ("acl list", ""),
    ("acl delete", "--user bob"),
    ("quota set", "--client-id slow --produce 1MiB"),
    ("quota list", ""),
    ("quota delete", "--client-id slow"),
    ("cluster lag", ""),
    *((f"backup {action}", "", "remote.storage.url") for action in ("create", "list", "verify")),
    ("backup restore", "--topic lost", "remote.storage.url"),
    ("backup delete", "1 --yes", "remote.storage.url"),
    ("cluster config", "num.partitions=2"),
    ("cluster usage", ""),
    ("cluster moves", ""),
    ("cluster upgrade", ""),
    ("cluster rescue", ""),
    ("cluster log-level", "--node 2,3"),
    ("cluster verify", "orders", "not compared"),
    ("cluster balance", "--dry-run", "node 1 is down"),
    ("cluster maintenance", "1"),
    ("cluster drain", "1 --cancel"),
    ("cluster remove", "1 --cancel"),
    ("cluster shrink", "--from-id 4"),
    ("security status", ""),
    ("security enforce", ""),
    ("security replace-ca", "rotated --token-file token", "node 1 is down"),
    ("health", ""),
    ("top", "--once --interval-ms 100"),
    ("debug bundle", ""),
    ("profile export", "--for cli"),
    ("migration check", "--source-profile all", "same cluster"),
    ("mirror run", "--source-profile all", "same cluster"),
    ("mirror status", ""),
    ("mirror promote", "--source-profile all --topic orders", "same cluster"),
    ("schema register", "orders-value order.avsc"),
    ("schema list", ""),
    ("schema get", "orders-value"),
    ("schema check", "orders-value order.avsc"),
    ("schema config", "orders-value"),
    ("schema copy", "--from http://127.0.0.1:1", "127.0.0.1:1"),
    ("schema delete", "orders-value --yes"),
    ("bench", "fixed-rate --profile all --rate=100 --rounds=1 --warmup=0 --seconds=0.1"),
    ("bench hold", "--kind idle --connections 1 --seconds 0.1"),
    ("bench produce", "--records 100"),
    ("bench consume", "--records 100"),
    ("bench e2e", "--records 100"),
]


def test_the_table_has_every_command_that_takes_a_profile(ouzel):
    def with_profile(name):
        text = ouzel(f"{name} --help").stdout
        below = re.findall(r"^  (?!help)(\S+)", text.partition("\nCommands:\n")[2].partition("\n\n")[0], re.MULTILINE)
        if not below:
            return {name.strip()} if "--profile <" in text else set()
        return set().union(*(with_profile(f"{name} {word}") for word in below))

    # `ouzel bench` also runs without a subcommand.
    assert with_profile("") | {"bench"} == {name for name, *_ in COMMANDS}


@pytest.mark.parametrize("fault", [signal.SIGKILL, signal.SIGSTOP], ids=["dead", "frozen"])
def test_every_command_passes_over_the_first_node(testbed, cluster, ouzel, fault):
    logins.create_token(testbed.binary, testbed.path("rotated"))
    ouzel("token rotate rotated")
    ouzel("token rotate rotated --finish")
    ouzel("topic create orders -p 3")
    Path(testbed.path("order.avsc")).write_text('"string"')
    cluster.nodes[0].process.send_signal(fault)
    cluster.wait_for_successors(cluster.nodes[0])

    failures = []
    for name, arguments, *refusal in COMMANDS:
        done = ouzel(f"{name} {arguments}", status=None)
        output = done.stdout + done.stderr
        if done.returncode != len(refusal) or not all(part in output for part in refusal):
            failures.append(f"{name} ends with {done.returncode}: {output[-400:]}")
    assert not failures, "\n".join(failures)


def test_a_wait_begins_before_the_token_exists(testbed, ouzel):
    token = testbed.path("token")
    node = brokers.Ouzel(testbed.binary, testbed.mkdir("node"), extra=["--token-file", token])
    waiting = subprocess.Popen(
        [testbed.binary, "cluster", "status", "--wait", "60", "--admin", node.admin, "--token-file", token]
    )
    testbed.callback(waiting.kill)
    ouzel(f"health --wait 1 --admin {node.admin}", status=1)

    logins.create_token(testbed.binary, token)
    testbed.start(node)
    assert waiting.wait() == 0
