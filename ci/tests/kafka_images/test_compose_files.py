"""Each test runs in namespaces of its own. These are the host, which knows no names of containers."""

import concurrent.futures
import contextlib
import json
import os
import re
import socket
import socketserver
import subprocess
import sys
import threading
from pathlib import Path

import pytest

from harness import command, logins, namespaces, network
from harness.program import Program

from .files import FILES

pytestmark = pytest.mark.full

CLIENT = os.path.join(os.path.dirname(__file__), "client.py")
TOPIC, PARTITIONS = "orders", 6
# The additions to each file: small nodes, and a declared topic.
ADDED = {"OUZEL_SHARDS": 2, "OUZEL_JOURNAL_BYTES_MAX": "32MiB", "OUZEL_TOPICS": f"{TOPIC}:{PARTITIONS}"}
# $0 is the directory of the container, $1 its name, and $2 the file with the names of the network.
ENTER = 'echo "$1" > /proc/sys/kernel/hostname; mount --bind "$2" /etc/hosts; shift 2'
# The binary may be below /tmp, so it is mounted first.
AS_IMAGE = 'mount --bind "$1" "$0/lib/program"; mount --rbind "$0/lib" /var/lib; mount --bind "$0/tmp" /tmp; shift'


@pytest.mark.parametrize("file", FILES, ids=lambda file: file.title)
def test_each_advertised_listener_serves_a_client(testbed, binary, file):
    namespaces.isolated(check, testbed, binary, file)


def check(testbed, binary, file):
    network.create_bridge()
    interfaces = [network.Interface(number, testbed.directory) for number in range(1, 5)]
    project = Project(file, binary, Path(testbed.directory), interfaces)

    nodes = [testbed.start(node) for node in project.nodes]
    for address, node in zip(file.outside, nodes):
        testbed.enter_context(published(int(address.split(":")[1]), (node.interface.ip, file.published)))
    said = [node.run("health", "--cluster", "--wait", "60") for node in nodes]
    assert said == ["ready"] * len(nodes), "`ouzel health --cluster` passes in each container"

    def client(place, addresses, enter):
        settings = {"bootstrap.servers": addresses[0], "broker.address.family": "v4", **project.login}
        done = subprocess.run(
            [*enter, sys.executable, CLIENT, json.dumps(settings), TOPIC, place],
            capture_output=True,
            text=True,
            timeout=150,
        )
        found = done.stderr if done.returncode else json.loads(done.stdout)
        # For an empty advertised host, the asked node names the address that the client has connected to.
        found = json.loads(json.dumps(found).replace(nodes[0].interface.ip, nodes[0].name))
        assert found == [list(addresses), PARTITIONS], (
            f"a client {place} gets {', '.join(addresses)}, and reads its records"
        )

    places = [("in a container", file.inside, project.enter_client), ("on the host", file.outside, [])]
    with concurrent.futures.ThreadPoolExecutor() as pool:
        list(pool.map(lambda place: client(*place), [place for place in places if place[1]]))

    for node in nodes:
        log = Path(node.log).read_text()
        counts = {name: len(re.findall(rf"\b{name}\b", log)) for name in file.services[node.name]}
        assert {name: count for name, count in counts.items() if count != 1} == {}, (
            f"the log of {node.name} names each variable once"
        )
        data_dir = "tmp/kraft-combined-logs" if "KAFKA_LOG_DIRS" in counts else "lib/ouzel"
        assert (node.directory / data_dir / "node-state").exists() and "a-secret" not in log, (
            f"its data are in {data_dir}"
        )


class Project:
    """The containers of a file, and one for clients."""

    def __init__(self, file, binary, directory, interfaces):
        self.file, self.binary, self.hosts = file, binary, directory / "hosts"
        self.hosts.write_text(
            "127.0.0.1 localhost\n" + "".join(f"{at.ip} {name}\n" for name, at in zip(file.services, interfaces))
        )
        self.token = Path(logins.create_token(binary, str(directory / "token"))) if file.is_secure else None
        self.login = logins.admin_of(binary, str(self.token)).librdkafka() if self.token else {}
        self.nodes = [
            Node(self, name, directory / name, interface) for name, interface in zip(file.services, interfaces)
        ]
        self.enter_client = self.enter("client", directory, interfaces[-1], ENTER)

    def enter(self, name, directory, interface, script):
        """Returns the words before a command that runs in a container."""
        return [
            *interface.enter,
            "unshare",
            "--mount",
            "--uts",
            "sh",
            "-ec",
            f'{script}; exec "$@"',
            directory,
            name,
            self.hosts,
        ]


class Node(Program):
    """A container with the settings of the image."""

    def __init__(self, project, name, directory, interface):
        self.name, self.directory, self.interface = name, directory, interface
        for part in ("lib", "tmp"):
            (directory / part).mkdir(parents=True)
        (directory / "lib/program").touch()
        (directory / "lib/ouzel.toml").write_text(Path(command.ROOT, "tools/container/ouzel.toml").read_text())
        variables = {"OUZEL_CONFIG": "/var/lib/ouzel.toml", **ADDED, **project.file.services[name]}
        if project.token:
            logins.write_secret(str(directory / "lib/token"), project.token.read_text())
            variables["OUZEL_TOKEN_FILE"] = "/var/lib/token"
        self.ouzel = [
            *project.enter(name, directory, interface, f"{ENTER}; {AS_IMAGE}"),
            project.binary,
            "setpriv",
            "--pdeathsig",
            "KILL",
            "env",
            "-i",
            *(f"{key}={value}" for key, value in variables.items()),
            "/var/lib/program",
        ]
        super().__init__([*self.ouzel, "serve"], directory / "log")

    def run(self, *words):
        return subprocess.run(
            [*self.ouzel, *words], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
        ).stdout.strip()


@contextlib.contextmanager
def published(port, target):
    """Forwards a port of the host to a container, as Docker's proxy does."""

    def copy(source, sink):
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                sink.sendall(data)
            sink.shutdown(socket.SHUT_WR)

    class Forward(socketserver.BaseRequestHandler):
        def handle(self):
            with socket.create_connection(target) as onward:
                threading.Thread(target=copy, args=(self.request, onward), daemon=True).start()
                copy(onward, self.request)

    class Server(socketserver.ThreadingTCPServer):
        allow_reuse_address = daemon_threads = True

    with Server(("127.0.0.1", port), Forward) as server:
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        try:
            yield
        finally:
            server.shutdown()
