"""The broker under test: ouzel, Apache Kafka as the reference, or a broker that runs already. It is started, killed and
started again.
"""

import base64
import os
import re
import select
import shutil
import subprocess
import time
import urllib.error
import urllib.request
import uuid

from harness import logins, wire
from harness.ports import free_ports
from harness.program import Child

READY_WITHIN_S = STOPPED_WITHIN_S = COMMAND_WITHIN_S = 120
# The headers without which the HTTP API refuses a change.
CHANGE_HEADERS = {"Content-Type": "application/json", "X-Ouzel-Console": "1"}


def responds_as_kafka(port):
    """Returns whether the port responds to an ApiVersions request. A port may listen before the broker is ready."""
    try:
        wire.Client(f"127.0.0.1:{port}", 2).apis()
        return True
    except OSError:
        return False


class Broker(Child):
    """A broker process with loopback ports of its own, and with its data and log below `directory`."""

    stopped_within_s = STOPPED_WITHIN_S
    # Whether the broker prints a line to its standard output when it is ready.
    says_ready = False

    def __init__(self, directory, cpus=None, port=None):
        self.directory, self.cpus = directory, cpus
        self.port = port or free_ports()
        self.log, self.data = os.path.join(directory, "broker.log"), os.path.join(directory, "data")
        os.makedirs(directory, exist_ok=True)

    @property
    def bootstrap(self):
        return f"127.0.0.1:{self.port}"

    def start(self):
        """Starts the broker. Returns the seconds until it is ready."""
        started = time.monotonic()
        self.spawn()
        self.wait_until_ready()
        return time.monotonic() - started

    def spawn(self):
        command = (["taskset", "-c", str(self.cpus)] if self.cpus is not None else []) + self.command()
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(
                list(map(str, command)),
                stdout=subprocess.PIPE if self.says_ready else log,
                stderr=log,
                stdin=subprocess.PIPE,
                cwd=self.directory,
            )

    def wait_until_ready(self):
        started = time.monotonic()
        while not self.is_ready():
            if self.process.poll() is not None:
                raise RuntimeError(
                    f"the broker ended with {self.process.returncode} before it was ready; its log: {self.log}"
                )
            if time.monotonic() - started > READY_WITHIN_S:
                self.kill()
                raise RuntimeError(f"the broker is not ready after {READY_WITHIN_S} s; its log: {self.log}")

    def is_ready(self):
        time.sleep(0.01)
        return responds_as_kafka(self.port)

    def restart(self):
        self.kill()
        return self.start()

    def device_bytes(self):
        """Returns the bytes that the process has read from disks, and the bytes that it has written to them."""
        with open(f"/proc/{self.process.pid}/io") as file:
            counts = dict(line.split(":") for line in file)
        return int(counts["read_bytes"]), int(counts["write_bytes"])


class Ouzel(Broker):
    """An ouzel, with `settings` in place of its defaults. Without `shards`, it has one for each core. It ends with its
    standard input, so it never outlives the suite. With `has_http`, it serves the schema registry at `http_listener`.
    """

    name, says_ready = "ouzel", True

    def __init__(self, binary, directory, shards=1, settings=None, extra=(), has_http=False, **rest):
        super().__init__(directory, **rest)
        self.binary, self.shards, self.settings, self.extra = os.path.abspath(binary), shards, settings or {}, extra
        # The ports stay the same after a restart. Each shard listens on one of the ports after the first.
        first = free_ports(2 + (shards or os.cpu_count()))
        self.admin, self.native = f"127.0.0.1:{first}", f"127.0.0.1:{first + 1}"
        self.http_listener = f"127.0.0.1:{free_ports()}" if has_http else None

    def command(self):
        settings = [word for name, value in self.settings.items() for word in ("--set", f"{name}={value}")]
        return [
            self.binary,
            "serve",
            "--data-dir",
            self.data,
            "--kafka",
            self.bootstrap,
            "--native",
            self.native,
            "--admin",
            self.admin,
            *(["--http", self.http_listener] if self.http_listener else []),
            *(["--shards", self.shards] if self.shards else []),
            *settings,
            *self.extra,
            "--stop-with-stdin",
        ]

    def is_ready(self):
        can_read, _, _ = select.select([self.process.stdout], [], [], 1)
        line = self.process.stdout.readline() if can_read else b""
        if can_read and not line:
            # The broker ends: it closed its output.
            self.process.wait(STOPPED_WITHIN_S)
        return line.startswith(b"ouzel ready")

    def run(self, *words, lines=None):
        """Runs an ouzel command against this broker. Returns its output."""
        done = subprocess.run(
            [self.binary, *map(str, words), "--bootstrap", self.native],
            input=lines,
            capture_output=True,
            text=True,
            timeout=COMMAND_WITHIN_S,
        )
        if done.returncode:
            raise RuntimeError(f"ouzel {' '.join(map(str, words))} ended with {done.returncode}: {done.stderr.strip()}")
        return done.stdout

    def metric(self, name, labels='{shard="0"}'):
        """Returns one series of a metric, by default that of the only shard."""
        found = re.search(rf"^{re.escape(name + labels)} (.+)$", self.get("/metrics")[1], re.MULTILINE)
        if not found:
            raise RuntimeError(f"there is no metric {name}")
        return float(found[1])

    def get(self, path, within_s=30):
        """Requests a path from the admin port. Returns the status and the body of the response."""
        login = logins.current()
        request = urllib.request.Request(
            f"{'https' if login else 'http'}://{self.admin}{path}",
            headers={"Authorization": login.basic()} if login else {},
        )
        try:
            with urllib.request.urlopen(request, timeout=within_s, context=login and login.tls_context()) as response:
                return response.status, response.read().decode()
        except urllib.error.HTTPError as error:
            return error.code, error.read().decode()


class Started(Broker):
    """A broker that BROKER_START starts, for brokers that this module does not know. {port} and {dir} are filled in."""

    name = "broker"

    def command(self):
        # With exec, the killed process is the broker and not a shell.
        return ["sh", "-c", "exec " + os.environ["BROKER_START"].format(port=self.port, dir=self.directory)]


class Kafka(Broker):
    """Apache Kafka with KRaft, as one node in both roles. It has its own defaults except for addresses, for replication
    factors (a single node needs 1), and for the given `settings`.
    """

    name = "Apache Kafka"

    def __init__(self, jars, directory, heap="1G", settings=None, node_id=1, cluster_id=None, disk=None, **rest):
        super().__init__(directory, **rest)
        self.jars, self.heap, self.controller = jars, heap, free_ports()
        if disk:
            self.data = os.path.join(disk.mount, "data")
        self.config = os.path.join(directory, "server.properties")
        if os.path.exists(self.config):
            return
        with open(self.config, "w") as config:
            config.write(f"""process.roles=broker,controller
node.id={node_id}
controller.quorum.voters={node_id}@127.0.0.1:{self.controller}
listeners=PLAINTEXT://127.0.0.1:{self.port},CONTROLLER://127.0.0.1:{self.controller}
advertised.listeners=PLAINTEXT://127.0.0.1:{self.port}
controller.listener.names=CONTROLLER
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT
log.dirs={self.data}
offsets.topic.replication.factor=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
share.coordinator.state.topic.replication.factor=1
share.coordinator.state.topic.min.isr=1
""")
            config.writelines(f"{name}={value}\n" for name, value in (settings or {}).items())
        subprocess.run(
            [
                *self.java("128M"),
                "kafka.tools.StorageTool",
                "format",
                "-t",
                cluster_id or kafka_uuid(),
                "-c",
                self.config,
            ],
            check=True,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )

    def java(self, heap):
        # The flags of Kafka's own start script.
        return [
            "java",
            f"-Xmx{heap}",
            f"-Xms{heap}",
            "-server",
            "-XX:+UseG1GC",
            "-XX:MaxGCPauseMillis=20",
            "-XX:InitiatingHeapOccupancyPercent=35",
            "-XX:+ExplicitGCInvokesConcurrent",
            "-Djava.awt.headless=true",
            "-cp",
            os.path.join(self.jars, "*"),
        ]

    def command(self):
        return [*self.java(self.heap), "kafka.Kafka", self.config]


def kafka_uuid():
    return base64.urlsafe_b64encode(uuid.uuid4().bytes).decode().rstrip("=").replace("-", "A").replace("_", "B")


class Running:
    """A broker that somebody else started. It is neither stopped nor killed."""

    name = "broker"

    def __init__(self, bootstrap):
        self.bootstrap, self.log = bootstrap, "unknown: it was running already"

    def start(self):
        return 0.0

    def stop(self):
        pass


def remove(directory):
    shutil.rmtree(directory, ignore_errors=True)
