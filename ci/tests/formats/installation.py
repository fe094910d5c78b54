"""The nodes, the bucket and the token of a fixture, and the archive that holds their files."""

import json
import random
import shlex
import ssl
import time
from pathlib import Path

from harness import brokers, connections, logins, nodes, ports
from harness.program import execute
from harness.transactions.client import Client

FIXTURES = Path(__file__).parent / "fixtures"
NODE_COUNTS = {"single": 1, "cluster": 3}
SHARDS = 2
PEER_PORTS = range(7400, 7600, SHARDS)
SETTINGS = {
    # Clients need neither TLS nor a login, but the links between nodes and the users in a backup are encrypted.
    "security.mode": "permissive",
    "journal.bytes.max": "16MiB",
    "balance.enable": "false",
    "group.initial.rebalance.delay.ms": 0,
    "log.retention.check.interval.ms": 100,
    "backup.interval.ms": 0,
    "remote.storage.chunk.bytes": "64KiB",
    "remote.storage.upload.interval.ms": 100,
}
# These files have no format. The link would contain a path of the host that wrote the fixture.
EXCLUDED = ("broker.log", "reserve", "token.link")
# OpenSSL's X509_V_FLAG_NO_CHECK_TIME. The nodes issue their certificates by their own clock.
IGNORE_VALIDITY = 0x200000


class Installation:
    """A single node or a cluster. All of its files are below `root`."""

    def __init__(self, testbed, binary, node_count):
        self.testbed, self.binary, self.root = testbed, str(binary), Path(testbed.mkdir("installation"))
        self.token, self.bucket_url = str(self.root / "token"), f"file://{self.root}/bucket"
        self.settings = SETTINGS | {"token.file": self.token, "remote.storage.url": self.bucket_url}
        directory = self.root if node_count > 1 else self.root / "node"
        self.broker = nodes.ouzel(self.binary, directory, node_count, shards=SHARDS, settings=self.settings)
        self.nodes = nodes.nodes_of(self.broker)
        testbed.callback(self.broker.kill)

    def create(self):
        """Starts a new installation."""
        logins.create_token(self.binary, self.token)
        (self.root / "ca.pem").write_text(self.run_offline("token", "authority", self.token))
        if len(self.nodes) > 1:
            # Whenever the fixture is started, its nodes dial these ports until they have found each other's new ones.
            # So they must not come from the harness's pool, where they could belong to another test.
            free = [port for port in PEER_PORTS if all(ports.is_free(port + shard) for shard in range(SHARDS))]
            self.join([f"127.0.0.1:{port}" for port in random.sample(free, len(self.nodes))])
        self.broker.start()

    def resume(self):
        """Starts the nodes on unpacked data directories. Without --moved, they would take them for a restored backup."""
        if len(self.nodes) > 1:
            self.join([node.peer for node in self.nodes])
        flags = [node.extra for node in self.nodes]
        for node in self.nodes:
            node.extra = [*node.extra, "--moved"]
        self.broker.start()
        for node, usual in zip(self.nodes, flags):
            node.extra = usual

    def join(self, peers):
        for node, peer in zip(self.nodes, peers):
            node.peer = peer
        for node in self.nodes:
            node.join(self.nodes)

    def client(self):
        """Returns a new client, once the leaders have stopped moving."""
        if len(self.nodes) > 1:
            self.broker.wait_for_preferred_leaders()
        client = Client(self.broker.bootstrap)
        self.testbed.callback(client.close)
        return client

    def log_in(self, user=logins.ADMIN, password=None):
        """Returns a connection to the first node. Like a client, it trusts only the CA from when the token was new."""
        tls = ssl.create_default_context(cafile=self.root / "ca.pem")
        tls.verify_flags |= IGNORE_VALIDITY
        password = password or logins.derived_password(logins.tokens_of(self.token)[0], user)
        return self.testbed.enter_context(connections.Kafka(self.nodes[0].bootstrap, tls)).scram(user, password)

    def run(self, *words, lines=None):
        """Runs a command against the running nodes. Returns its output."""
        return self.broker.run(*words, "--token-file", self.token, lines=lines)

    def run_offline(self, *words):
        """Runs a command that needs no running node. Returns its output."""
        return execute(self.binary, *words, timeout=brokers.COMMAND_WITHIN_S)


class Fixture:
    """An archive and its description. `path` has no suffix, and its last part is one of NODE_COUNTS."""

    def __init__(self, path):
        self.archive, self.description_file = path.with_suffix(".tar.xz"), path.with_suffix(".json")
        self.name, self.node_count = f"{path.parent.name}-{path.name}", NODE_COUNTS[path.name]

    @classmethod
    def all(cls):
        return [cls(version / kind) for version in sorted(FIXTURES.glob("*")) for kind in NODE_COUNTS]

    def description(self):
        return json.loads(self.description_file.read_text())

    def save(self, installation, description):
        """Stores the files of an installation whose nodes do not run."""
        self.archive.parent.mkdir(parents=True, exist_ok=True)
        execute(
            "tar",
            "--create",
            "--xz",
            "--sparse",
            "--file",
            self.archive,
            "--owner=0",
            "--group=0",
            "--numeric-owner",
            "--sort=name",
            *(f"--exclude={name}" for name in EXCLUDED),
            "--directory",
            installation.root,
            ".",
        )
        self.description_file.write_text(formatted(description | {"written_at_s": int(time.time())}) + "\n")

    def unpack(self, testbed, node_count=None):
        """Returns an installation with the files of the fixture, whose nodes have not been started.

        Open transactions, transactional ids and idempotent producers expire within days, whatever the settings say. So
        the installation gets a clock that continues a minute after the fixture was written, as in a real upgrade.
        """
        binary = with_clock(testbed, self.description()["written_at_s"] + 60)
        installation = Installation(testbed, binary, node_count or self.node_count)
        execute(
            "tar", "--extract", "--file", self.archive, "--no-same-owner", "--touch", "--directory", installation.root
        )
        return installation


def with_clock(testbed, start_s):
    """Returns a script that runs the binary under test with a wall clock that shows `start_s` now."""
    directory = Path(testbed.mkdir("clock"))
    library, script = directory / "clock.so", directory / "ouzel"
    execute(
        "cc",
        "-std=gnu23",
        "-shared",
        "-fPIC",
        f"-DSHIFT_S={start_s - int(time.time())}",
        "-o",
        library,
        Path(__file__).with_name("clock.c"),
    )
    script.write_text(f'#!/bin/sh\nLD_PRELOAD={shlex.quote(str(library))} exec {shlex.quote(testbed.binary)} "$@"\n')
    script.chmod(0o755)
    return script


def formatted(value, indent=""):
    """Returns JSON in which each short value, such as a record, has one line."""
    line, inner = json.dumps(value, sort_keys=True), indent + " "
    if len(line) <= 140 or not isinstance(value, (dict, list)):
        return line
    if isinstance(value, list):
        return "[\n" + ",\n".join(inner + formatted(element, inner) for element in value) + f"\n{indent}]"
    return (
        "{\n"
        + ",\n".join(f"{inner}{json.dumps(key)}: {formatted(value[key], inner)}" for key in sorted(value))
        + f"\n{indent}}}"
    )
