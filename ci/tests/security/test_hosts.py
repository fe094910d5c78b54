"""The three lines of the quick start on three hosts, a capture of their network, strange nodes, and a new token.

The scenario runs in network and mount namespaces of its own. Each host has another network namespace and a directory.
"""

import json
import os
import secrets
import shutil
import subprocess

import pytest

from harness import kafka, logins, namespaces, network, wire
from harness.program import Program
from harness.results import until
from harness.security.load import Load
from programs.nemesis import machines
from tests.security.capture import Capture

pytestmark = pytest.mark.full

CREATE_TOKEN = "ouzel token create > token"
SERVE = "ouzel serve --advertise {name} --node-id {id} --join a.lan,b.lan,c.lan"
WITH_TOKEN = "--token-file token"
EXPORT = "ouzel profile export --for librdkafka"
NAMES = ["a.lan", "b.lan", "c.lan", "d.lan"]
BOOTSTRAP = f"a.lan:{machines.KAFKA_PORT}"
# Each shard has a port after the first one.
LISTENERS = {
    "Kafka": range(9092, 9093),
    "admin": range(9191, 9192),
    "native": range(9192, 9492),
    "peer": range(9492, 9792),
}
TOPIC, USER = "topic-of-secrets", "shop"
WITHIN_S = 60


def test_three_hosts_show_no_secret_refuse_strangers_and_rotate_their_token(testbed):
    # The namespaces have no way to a registry.
    testbed.installed.jars()
    namespaces.isolated(check_hosts, testbed.binary, testbed.directory)


def check_hosts(binary, directory):
    hosts = prepare(binary, directory)
    *members, stranger = hosts
    try:
        check_control(members)
        with Capture() as capture:
            hidden = check_quick_start(members)
            check_strangers(members, stranger)
        check_capture(capture, hidden)
        check_rotation(members)
    finally:
        for host in hosts:
            host.node.kill()


def prepare(binary, directory):
    """Creates the network, and puts `ouzel` on the path. Returns the hosts."""
    os.chdir(directory)
    memory = machines.isolate(directory)
    os.symlink(binary, os.path.join(memory, "ouzel"))
    os.environ["PATH"] = f"{memory}:{os.environ['PATH']}"
    for name in [name for name in os.environ if name.startswith(("OUZEL_", "XDG_"))]:
        del os.environ[name]
    hosts = [Host(number, directory, memory) for number in range(len(NAMES))]
    names = "127.0.0.1 localhost\n" + "".join(f"{host.interface.ip} {host.name}\n" for host in hosts)
    network.run("mount", "--bind", logins.write_secret(os.path.join(memory, "hosts"), names), "/etc/hosts")
    return hosts


class Host:
    """A machine with a shell, and with at most one node."""

    def __init__(self, number, directory, memory):
        self.id, self.name, self.interface = number, NAMES[number], network.Interface(number + 1, memory)
        self.directory = os.path.join(directory, self.name)
        os.mkdir(self.directory)
        self.node = Program([], self.path("node.log"))

    def path(self, name):
        return os.path.join(self.directory, name)

    def shell(self, line):
        return [
            *self.interface.enter,
            "setpriv",
            "--pdeathsig",
            "KILL",
            "env",
            f"--chdir={self.directory}",
            f"HOME={self.directory}",
            "sh",
            "-c",
            f"exec {line}",
        ]

    def attempt(self, line):
        return subprocess.run(
            self.shell(line), stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=2 * WITHIN_S
        )

    def run(self, line):
        done = self.attempt(line)
        if done.returncode:
            raise RuntimeError(
                f"`{line}` on {self.name} ended with {done.returncode}: {done.stdout.strip()} {done.stderr.strip()}"
            )
        return done.stdout

    def serve(self, flags):
        self.node = Program(self.shell(f"{SERVE.format(name=self.name, id=self.id)} {flags}"), self.node.log)
        open(self.node.log, "w").close()
        self.node.start()

    def says(self, words):
        """Waits for a line of the log. Returns it, or None."""

        def found():
            return next((line for line in logins.text_of(self.node.log).splitlines() if words in line), None)

        until(True, lambda: bool(found()) or not self.node.runs(), WITHIN_S)
        return found()

    def wipe(self):
        self.node.kill()
        shutil.rmtree(self.path("ouzel-data"), ignore_errors=True)


def start(hosts, flags):
    for host in hosts:
        host.serve(flags)
    for host in hosts:
        if not host.says("ouzel ready"):
            raise RuntimeError(f"the node on {host.name} is not ready; its log: {host.node.log}")
    hosts[0].run(f"ouzel cluster status --wait {WITHIN_S}")


def copy_token(hosts):
    for host in hosts[1:]:
        shutil.copy(hosts[0].path("token"), host.path("token"))


def kcat(*words, lines=None):
    done = subprocess.run(["kcat", *words], input=lines, stdout=subprocess.PIPE, text=True, timeout=WITHIN_S)
    return done.stdout


def passes_through_kcat(record, *settings):
    kcat(*settings, "-P", "-t", TOPIC, lines=f"{record}\n")
    return record in kcat(*settings, "-C", "-t", TOPIC, "-e", "-q").splitlines()


def listeners_with(capture, wanted=b""):
    ports = capture.ports_with(wanted)
    return [name for name, own in LISTENERS.items() if ports.intersection(own)]


def check_control(hosts):
    """Shows that the capture would find a record if it were sent in the clear."""
    record = f"plain-record-{secrets.token_hex(8)}"
    with Capture() as capture:
        start(hosts, "--insecure")
        assert passes_through_kcat(record, "-b", BOOTSTRAP), "control: kcat uses a cluster with --insecure"
        hosts[0].run(f"ouzel consume {TOPIC} -e --bootstrap b.lan:{machines.NATIVE_PORT}")
        hosts[1].run(f"ouzel consume {TOPIC} -e --bootstrap a.lan:{machines.NATIVE_PORT}")
    assert listeners_with(capture, record.encode()) == ["Kafka", "native", "peer"], (
        "control: the capture finds its record"
    )

    for host in hosts:
        host.wipe()


def check_quick_start(hosts):
    """Returns name -> bytes that must not appear on the network."""
    first, record, password = hosts[0], f"secret-record-{secrets.token_hex(8)}", secrets.token_hex(12)
    first.run(CREATE_TOKEN)
    copy_token(hosts)
    start(hosts, WITH_TOKEN)
    exported = logins.write_secret(os.path.abspath("client.conf"), first.run(EXPORT))
    assert passes_through_kcat(record, "-F", exported), (
        "after the three lines, kcat produces and consumes with the exported settings"
    )

    logins.write_secret(first.path("password"), password)
    first.run(f"ouzel user create {USER} --new-password-file password")
    first.run(f"ouzel acl add --user {USER} --preset producer --topic {TOPIC}")
    admin = logins.admin_of("ouzel", first.path("token"))
    # PLAIN and HTTP send the password itself.
    settings = logins.Login(admin.ca, admin.user, admin.password, logins.PLAIN).librdkafka()
    words = [word for name, value in settings.items() for word in ("-X", f"{name}={value}")]
    assert passes_through_kcat(f"{record}-2", "-b", BOOTSTRAP, *words), "kcat does the same with PLAIN"

    for host, other in zip(hosts, hosts[1:]):
        read = host.run(f"ouzel consume {TOPIC} -e --bootstrap {other.name}:{machines.NATIVE_PORT} {WITH_TOKEN}")
        assert record in read.splitlines(), f"`ouzel consume` on {host.name} reads the record with the token"
    first.run(f"ouzel cluster status --admin b.lan:{machines.ADMIN_PORT} {WITH_TOKEN}")
    [token] = logins.tokens_of(first.path("token"))
    texts = {
        "record": record,
        "name of the topic": TOPIC,
        "password of a user": password,
        "password of admin": admin.password,
        "password of the token": logins.derived_password(token, "ouzel-node"),
        "header of a login": "Basic ",
        "token": token,
    }
    return {name: text.encode() for name, text in texts.items()} | {"bytes of the token": logins.token_bytes(token)}


def check_strangers(members, stranger):
    refused = stranger.attempt(SERVE.format(name=stranger.name, id=stranger.id))
    assert refused.returncode and "--token-file" in refused.stderr and "--insecure" in refused.stderr, (
        "a node with neither a token nor --insecure refuses to start, and names both"
    )

    stranger.run(CREATE_TOKEN)
    for name, flags, remedy in (
        ("without a token", "--insecure", "token, start this node with --token-file"),
        ("with another token", WITH_TOKEN, "the same token"),
    ):
        stranger.serve(flags)
        assert stranger.says(remedy), f"a node {name} says why it cannot join"
        with wire.Client(BOOTSTRAP) as client:
            client.secure(NAMES[0], logins.admin_of("ouzel", members[0].path("token")))
            assert len(client.request("Metadata", 1)["Brokers"]) == len(members), "the cluster still has three nodes"
        stranger.wipe()


def check_capture(capture, hidden):
    assert (capture.dropped, listeners_with(capture)) == (0, list(LISTENERS)), (
        "the capture has lost no packet, and has those of all listeners"
    )

    for name, wanted in hidden.items():
        assert capture.ports_with(wanted) == set(), f"no connection has carried the {name}"


def check_rotation(hosts):
    first = hosts[0]
    shutil.copy(first.path("token"), first.path("old-token"))
    old = logins.admin_of("ouzel", first.path("old-token"))
    first.run("ouzel token rotate token")
    both = logins.write_secret(first.path("both.pem"), first.run("ouzel token ca token"))
    user = logins.Login(both, USER, logins.text_of(first.path("password")))
    with Load("rotation", TOPIC, {"bootstrap.servers": ",".join(NAMES[: len(hosts)]), **user.librdkafka()}) as load:
        assert load.goes_on(), "a client with both CAs produces while one node has two tokens"
        spread_token(hosts, 2)
        assert load.goes_on(), "the client goes on"
        first.run("ouzel token rotate token --finish")
        assert load.goes_on(), "the client goes on while one node has only the new token"
        spread_token(hosts, 1)
        hosts[-1].node.stop()
        start(hosts[-1:], WITH_TOKEN)
        assert load.goes_on(), "the client goes on after a node has joined again with only the new token"
        first.run("ouzel security replace-ca token --wait 6")
        copy_token(hosts)
        has_old_ca = until(False, lambda: json.loads(first.run("ouzel security status --json"))["has_old_ca"], WITHIN_S)
        assert not has_old_ca and load.goes_on(), "the client goes on with the new CA"
    reader = kafka.Client(BOOTSTRAP, login=logins.admin_of("ouzel", first.path("token")).librdkafka())
    assert load.faults(reader) == [], "each record is acknowledged, and stored once"

    refused = first.attempt(f"ouzel topic list --bootstrap {BOOTSTRAP} --token-file old-token")
    assert refused.returncode, f"the old token fails: {refused.stderr.strip()[:200]}"
    assert not logs_in(logins.Login(both, old.user, old.password)), "the old password of admin fails"

    hosts[-1].node.stop()
    shutil.copy(first.path("old-token"), hosts[-1].path("token"))
    hosts[-1].serve(WITH_TOKEN)
    assert hosts[-1].says("the same token"), "a member with the old token gets no link, and says why"


def spread_token(hosts, count):
    """Copies the token file of the first host, and waits until each node has read it."""

    def counts():
        shown = json.loads(hosts[0].attempt("ouzel security status --json").stdout or "{}")
        return [len(node["tokens"]) for node in shown.get("nodes", [])]

    copy_token(hosts)
    assert until([count] * len(hosts), counts, WITHIN_S) == [count] * len(hosts), (
        f"each node has {count} token(s), without a restart"
    )


def logs_in(login):
    with wire.Client(BOOTSTRAP) as client:
        try:
            client.secure(NAMES[0], login)
            return True
        except PermissionError:
            return False
