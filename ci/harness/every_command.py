"""A call of every command that connects to a cluster. ci/tests/outage/test_profiles.py checks that none is missing."""

import os
import subprocess
from pathlib import Path

from harness import brokers, logins

# Each command with its arguments, in an order in which it finds its subject.
COMMANDS = [
    ("cluster status", ""),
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
    ("backup create", ""),
    ("backup list", ""),
    ("backup verify", ""),
    ("backup restore", "--topic lost"),
    ("backup delete", "1 --yes"),
    ("cluster config", "num.partitions=2"),
    ("cluster usage", ""),
    ("cluster moves", ""),
    ("cluster upgrade", ""),
    ("cluster rescue", ""),
    ("cluster log-level", "--node 2,3"),
    ("cluster verify", "orders"),
    ("cluster balance", "--dry-run"),
    ("cluster maintenance", "1"),
    ("cluster drain", "1 --cancel"),
    ("cluster remove", "1 --cancel"),
    ("cluster shrink", "--from-id 4"),
    ("security status", ""),
    ("security enforce", ""),
    ("security replace-ca", "rotated --token-file token"),
    ("health", ""),
    ("top", "--once --interval-ms 100"),
    ("debug bundle", ""),
    ("profile export", "--for cli"),
    ("migration check", "--source-profile all"),
    ("mirror run", "--source-profile all"),
    ("mirror status", ""),
    ("mirror promote", "--source-profile all --topic orders"),
    ("schema register", "orders-value order.avsc"),
    ("schema list", ""),
    ("schema get", "orders-value"),
    ("schema check", "orders-value order.avsc"),
    ("schema config", "orders-value"),
    ("schema copy", "--from http://127.0.0.1:1"),
    ("schema delete", "orders-value --yes"),
    ("bench", "fixed-rate --profile all --rate=100 --rounds=1 --warmup=0 --seconds=0.1"),
    ("bench hold", "--kind idle --connections 1 --seconds 0.1"),
    ("bench produce", "--records 100"),
    ("bench consume", "--records 100"),
    ("bench e2e", "--records 100"),
]
# These fail because the table names no second cluster.
WITHOUT_SOURCE = {
    **dict.fromkeys(["migration check", "mirror run", "mirror promote"], "same cluster"),
    "schema copy": "127.0.0.1:1",
}


def failures(ouzel, refusals, commands=COMMANDS):
    """Runs all commands with the function `ouzel`, and describes those that end unexpectedly. A command must succeed,
    unless `refusals` has a part of its error.
    """
    found = []
    for name, arguments in commands:
        done = ouzel(f"{name} {arguments}", status=None)
        output = done.stdout + done.stderr
        if done.returncode != int(name in refusals) or refusals.get(name, "") not in output:
            found.append(f"{name} ends with {done.returncode}: {output[-400:]}")
    return found


def prepare(testbed, ouzel):
    """Creates the topic and the files that the commands name."""
    logins.create_token(testbed.binary, testbed.path("rotated"))
    ouzel("token rotate rotated")
    ouzel("token rotate rotated --finish")
    ouzel("topic create orders -p 3")
    Path(testbed.path("order.avsc")).write_text('"string"')


def command_line(testbed, binary):
    """Returns a function that runs a command with the test's profiles. It checks the exit code unless `status` is None."""
    os.environ["XDG_CONFIG_HOME"] = testbed.directory

    def run(line, status=0, text="x\n"):
        done = subprocess.run(
            [binary, *line.split()],
            input=text,
            capture_output=True,
            text=True,
            cwd=testbed.directory,
            timeout=brokers.COMMAND_WITHIN_S,
        )
        assert status in (None, done.returncode), f"ouzel {line}: {done.stdout}{done.stderr}"
        return done

    return run


def use_profile(ouzel, node):
    """Saves the profile that a node exports as `all`, and makes it the active one."""
    ouzel("profile set all --import -", text=ouzel(f"profile export --for cli -b {node.bootstrap}").stdout)
    ouzel("profile use all")
