"""The command line suggests the right command to people who come from other tools, and its errors hide the protocol."""

import json
import os
import re
import shlex
import subprocess

import pytest

from harness import brokers, logins

# What people type, and the line that they get to paste. The directory has the files of the `run` fixture.
CORRECTED = {
    "start": "ouzel serve",
    "up --data-dir 'my data'": "ouzel serve --data-dir 'my data'",
    "server run": "ouzel serve",
    "start --port 9093": "ouzel serve --kafka 127.0.0.1:9093",
    "serve --port=9093 --shards 2": "ouzel serve --kafka 127.0.0.1:9093 --shards 2",
    "run -p 19092:9092": "ouzel serve --kafka 127.0.0.1:19092",
    "serve -p9093 --host 0.0.0.0": "ouzel serve --kafka 0.0.0.0:9093",
    "serve --host a.lan --port 9093": "ouzel serve --kafka a.lan:9093",
    "serve --listen PLAINTEXT://:9093": "ouzel serve --kafka 127.0.0.1:9093",
    "serve server.properties": "ouzel serve --config server.properties",
    "demo": "ouzel cluster try --demo",
    "container start": "ouzel cluster try",
    "status": "ouzel cluster status",
    "-b a.lan status": "ouzel cluster status -b a.lan",
    "cluster info --brokers a.lan:9092": "ouzel cluster status --bootstrap a.lan:9092",
    "status --server nats://bob:hunter2@a.lan:9092": "ouzel cluster status --bootstrap a.lan:9092",
    "server ls": "ouzel cluster status",
    "list brokers": "ouzel cluster status",
    "ls": "ouzel topic list",
    "topics": "ouzel topic list",
    "topics -b a.lan": "ouzel topic list -b a.lan",
    "get topics": "ouzel topic list",
    "topic ls --host a.lan --port 9093": "ouzel topic list --bootstrap a.lan:9093",
    "create topic orders --replicas 3": "ouzel topic create orders --replication-factor 3",
    "create orders": "ouzel topic create orders",
    "topic --topic orders --create --partitions 3": "ouzel topic create orders --partitions 3",
    "stream rm orders": "ouzel topic delete orders",
    "consumer info billing": "ouzel group describe billing",
    "registry subject list": "ouzel schema list",
    "security user create alice": "ouzel user create alice",
    "topic produce orders -k alice": "ouzel produce orders -k alice",
    "produce orders hello": "echo hello | ouzel produce orders",
    "produce -t orders hello": "echo hello | ouzel produce orders",
    "produce hello hello": "echo hello | ouzel produce hello",
    "pub orders hello world -k a": "echo 'hello world' | ouzel produce orders -k a",
    "produce orders orders.txt": "ouzel produce orders < orders.txt",
    "sub orders --from-beginning --max-messages=5": "ouzel consume orders --from earliest --count 5",
    "-b a.lan -t orders -C -e": "ouzel consume -t orders -b a.lan -e",
    "-L -b a.lan": "ouzel topic list -b a.lan",
    "mirror run --source a --topic orders.txt orders.zip": "ouzel mirror run --source a --topic 'orders.*'",
    "mirror status --topic bad.avsc orders.txt orders.zip -b a": "ouzel mirror status --topic '*' -b a",
}
# What people type, and a part of the advice that they get because there is nothing to paste.
ADVISED = {
    "stop": "systemctl stop ouzel",
    "logs -f": "journalctl -u ouzel",
    "ui": "http://127.0.0.1:9191/",
    "start -d": "use `ouzel serve`; a broker runs in the foreground",
    "pub": "use `ouzel produce`",
    "serve --port": "see `ouzel serve --help`",
    "serve --port 99999": "see `ouzel serve --help`",
    "consume orders --max-messages": "use --count",
    "topic list -X brokers=a": "use --bootstrap",
    "topics --password hunter2": "use --password-file",
    "mirror status --topic bad.avsc orders.txt": "found; see",
    "group delete billing --dry-run": "found; see",
    "doctor --port 1": "found; see `ouzel doctor --help`",
}
# The names of requests, HTTP statuses and paths, and error codes.
PLUMBING = re.compile(r"refused by|\b([A-Z][a-z]+){2,}\b|\b[345]\d\d [A-Z]|HTTP \d|/api/|\(error \d|hello request")


@pytest.fixture
def run(binary, tmp_path):
    """Runs a line in a shell, in a directory with three files, and with profiles of its own."""
    directory = tmp_path / "work"
    directory.mkdir()
    for name in ("bad.avsc", "orders.txt", "orders.zip"):
        (directory / name).write_text("{")
    environment = {**os.environ, "XDG_CONFIG_HOME": str(tmp_path)}

    def run_line(line):
        script = f'ouzel() {{ {shlex.quote(binary)} "$@"; }}; {line}'
        return subprocess.run(
            ["sh", "-c", script], cwd=directory, env=environment, input="", capture_output=True, text=True, timeout=60
        )

    return run_line


def error_of(done, code=1):
    line = done.stderr.splitlines()[-1]
    assert done.returncode == code and line.startswith("error: "), done
    return line


def suggestion_of(done, code=2):
    found = re.search(r"did you mean `(.*)`\?$", error_of(done, code))
    assert found, done.stderr
    return found[1]


@pytest.mark.parametrize(("typed", "meant"), CORRECTED.items())
def test_a_habit_leads_to_a_command_that_parses(run, typed, meant):
    assert suggestion_of(run(f"ouzel {typed}")) == meant
    # An invalid log level fails right after the command line has been parsed, so that nothing is started.
    assert "log level" in error_of(run(f"{meant} --log-level a=b=c"))


@pytest.mark.parametrize(("typed", "advice"), ADVISED.items())
def test_a_habit_without_an_equivalent_gets_advice(run, typed, advice):
    error = error_of(run(f"ouzel {typed}"), 2)
    assert advice in error and "did you mean" not in error and "hunter2" not in error


def test_a_suggestion_is_part_of_the_error_in_json(run):
    assert "`ouzel cluster status --json`" in json.loads(run("ouzel status --json").stderr)["error"]


def test_pasted_suggestions_do_what_was_meant(run, testbed):
    at = f"-b PLAINTEXT://{testbed.ouzel().bootstrap}"
    values = ["it's $HOME", '{"text":"a\\nb"}', "left over"]
    for typed in ["create topic orders", *(f"produce orders {shlex.quote(value)}" for value in values)]:
        assert run(suggestion_of(run(f"ouzel {typed} {at}"))).returncode == 0

    counted = suggestion_of(run(f"ouzel consume orders 2 --from earliest {at}"), code=1)
    assert run(counted).stdout.splitlines() == values[:2]


def test_a_profile_in_place_of_an_address_gets_its_flag(run, testbed):
    node = testbed.ouzel()
    assert run(f"ouzel profile set east.invalid -b {node.bootstrap}").returncode == 0
    at = f"-b {node.bootstrap}"
    for typed, meant in [
        (f"mirror run --source east.invalid {at}", f"mirror run --source-profile east.invalid {at}"),
        (f"migration check --source=east.invalid {at}", f"migration check --source-profile east.invalid {at}"),
        ("topic list -b east.invalid", "topic list --profile east.invalid"),
    ]:
        assert suggestion_of(run(f"ouzel {typed}"), code=1) == f"ouzel {meant}"


def test_errors_say_what_happened_without_the_protocol(run, testbed, tmp_path):
    node = testbed.ouzel(has_http=True)
    token, password, authority = (tmp_path / name for name in ("token", "password", "ca.pem"))
    logins.create_token(testbed.binary, token)
    secure = testbed.ouzel(extra=("--token-file", token))
    password.write_text(secure.run("user", "create", "bob", "--token-file", token))
    authority.write_text(run(f"ouzel token ca {token}").stdout)
    at = f"-b {node.bootstrap}"
    as_bob = f"-b {secure.bootstrap} --login-user bob --password-file {password} --ca-file {authority}"

    expected = {
        f"topic describe absent {at}": "does not exist",
        f"group describe absent {at}": "no such group",
        f"queue describe absent {at}": "does not exist",
        f"transaction describe absent {at}": "does not exist",
        f"schema get absent {at}": "does not exist",
        f"schema register orders bad.avsc {at}": "not valid JSON",
        f"schema list --registry http://{node.admin}/wrong": "has no schema registry",
        f"user list {at}": "start the broker with --secure",
        f"acl list {at}": "start the broker with --secure",
        f"acl add --user bob --preset producer --topic orders {at}": "start the broker with --secure",
        f"cluster config absent=1 {at}": "unknown key",
        f"cluster drain 7 {at}": "node 7 is not a member",
        f"cluster maintenance 7 {at}": "not part of a cluster",
        f"backup create {at}": "remote.storage.url",
        f"backup list {at}": "remote.storage.url",
        f"user delete absent -b {secure.bootstrap} --token-file {token}": "absent",
        f"topic list -b {secure.bootstrap}": "requires TLS",
        f"topic list -b {node.admin}": "check the port",
        f"cluster status --admin {node.bootstrap}": "check that it is the admin port",
        f"cluster status --admin {node.http_listener}": "not an admin port",
        "topic list -b a:b": "such as 127.0.0.1:9092",
        f"mirror run --source SASL_SSL://a.lan:9093 {at}": "leave out SASL_SSL://",
    }
    for denied in ("topic create orders", "consume orders", "group describe billing", "user list", "acl list"):
        expected[f"{denied} {as_bob}"] = "not authorized"
    for denied in ("quota list", "cluster status", "cluster config", "schema get orders", "backup create"):
        expected[f"{denied} {as_bob}"] = "not authorized"

    errors = {line: error_of(run(f"ouzel {line}")) for line in expected}
    assert {line: error for line, error in errors.items() if expected[line] not in error} == {}
    assert {line: error for line, error in errors.items() if PLUMBING.search(error)} == {}


@pytest.mark.full
def test_a_command_that_is_pointed_at_kafka_says_so(run, testbed):
    address = testbed.start(brokers.Kafka(testbed.installed.jars(), testbed.mkdir("kafka"), heap="512M")).bootstrap
    commands = ("topic list", "consume orders", "produce orders", "cluster status", "top", "health", "schema list")
    for line in [*(f"{command} -b {address}" for command in commands), f"cluster status --admin {address}"]:
        error = error_of(run(f"ouzel {line}"))
        assert error.startswith(f"error: {address} is Apache Kafka or another Kafka-compatible broker, not ouzel")

    [check] = re.findall(r"`(ouzel migration check .*?)`", error)
    assert "compared 0 topics" in run(f"{check} -b {testbed.ouzel().bootstrap}").stdout
