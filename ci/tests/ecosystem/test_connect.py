"""Kafka Connect in distributed mode: lines go from a file to a topic and to another file."""
import collections
import json
import os
import urllib.error
import urllib.request

from harness import brokers
from harness.program import Jvm
from harness.results import WITHIN_S, until
from suites.ecosystem import packages

LINES = 20_000
TOPIC = "lines"
INTERNAL = {"config": "connect-configs", "offset": "connect-offsets", "status": "connect-status"}

SERVICES = (("org.apache.kafka.connect.source.SourceConnector", "FileLines$Source"),
            ("org.apache.kafka.connect.sink.SinkConnector", "FileLines$Sink"))


class Worker:
    """A worker of a Connect cluster, and its REST interface."""

    def __init__(self, kafka, found, directory, plugins=(), name="connect", settings=None):
        self.rest = f"http://127.0.0.1:{brokers.free_ports()}"
        classes = found.classes("ecosystem/file-lines", packages.path("FileLines.java"), *packages.KAFKA, services=SERVICES)
        config = os.path.join(directory, f"{name}.properties")
        with open(config, "w") as file:
            file.writelines(f"{setting}={value}\n" for setting, value in {
                "bootstrap.servers": kafka.bootstrap, "group.id": "connect", "listeners": self.rest, "plugin.path": ",".join([os.path.dirname(classes), *plugins]),
                # Scanning all classes takes 10 s.
                "plugin.discovery": "service_load",
                "key.converter": "org.apache.kafka.connect.storage.StringConverter",
                "value.converter": "org.apache.kafka.connect.storage.StringConverter",
                **{f"{kind}.storage.topic": topic for kind, topic in INTERNAL.items()},
                **{f"{kind}.storage.replication.factor": kafka.replicas for kind in INTERNAL},
                "offset.flush.interval.ms": 500,
                # A killed worker and the consumers of its sinks leave their groups soon.
                "session.timeout.ms": 6000, "consumer.session.timeout.ms": 6000,
                # Another worker takes over its tasks at once.
                "scheduled.rebalance.max.delay.ms": 0, **(settings or {})}.items())
        self.program = Jvm("org.apache.kafka.connect.cli.ConnectDistributed", os.path.join(found.jars(*packages.KAFKA), "*"),
                                   os.path.join(directory, f"{name}.log"), [config])

    def start(self):
        self.program.start()

    def ask(self, path, method="GET", body=None):
        """Returns the response of the REST interface; None after an error."""
        request = urllib.request.Request(self.rest + path, method=method, data=None if body is None else json.dumps(body).encode(),
                                         headers={"Content-Type": "application/json"})
        try:
            with urllib.request.urlopen(request, timeout=WITHIN_S) as response:
                return json.loads(response.read() or "{}")
        except (urllib.error.URLError, ConnectionError, TimeoutError):
            return None

    def ready(self):
        return until(True, lambda: self.ask("/connectors") is not None)

    def configure(self, name, **config):
        """Returns whether the worker accepts the configuration."""
        return until(True, lambda: self.ask(f"/connectors/{name}/config", "PUT", config) is not None, 30)

    def states(self):
        """Returns the states of each connector and its tasks."""
        found = {name: connector["status"] for name, connector in (self.ask("/connectors?expand=status") or {}).items()}
        return {name: {status["connector"]["state"], *([task["state"] for task in status["tasks"]] or ["no task"])}
                for name, status in found.items()}

    def change(self, name, change, method="PUT"):
        """Returns whether the worker accepts the change. It refuses all changes during a rebalance."""
        return until(True, lambda: self.ask(f"/connectors/{name}/{change}", method) is not None, 30)

    def stop(self, name):
        """Returns whether the connector has no task any more."""
        stopped = {"STOPPED", "no task"}
        return self.change(name, "stop") and until(stopped, lambda: self.states().get(name)) == stopped

    def offsets(self, name):
        return [offset["offset"] for offset in (self.ask(f"/connectors/{name}/offsets") or {}).get("offsets", [])]


class Files:
    def __init__(self, directory):
        self.source, self.sink, self.lines = os.path.join(directory, "source.txt"), os.path.join(directory, "sink.txt"), 0

    def append(self, count):
        with open(self.source, "a") as file:
            file.writelines(f"line {number}\n" for number in range(self.lines, self.lines + count))
        self.lines += count

    def received(self):
        """Returns how often each line is in the sink's file."""
        if not os.path.exists(self.sink):
            return collections.Counter()
        with open(self.sink) as file:
            return collections.Counter(file.read().split("\n"))

    def missing(self):
        received = self.received()
        return sum(f"line {number}" not in received for number in range(self.lines))

    def repeated(self):
        return sum(count - 1 for line, count in self.received().items() if line)


def run(kafka, found, checks, directory):
    worker, other = (Worker(kafka, found, directory, name=name) for name in ("connect-1", "connect-2"))
    files = Files(directory)
    running = {"source": {"RUNNING"}, "sink": {"RUNNING"}}
    files.append(LINES)
    worker.start()
    try:
        if not checks.equal("a worker starts", worker.ready(), True):
            return
        policies = {kafka.config(topic, "cleanup.policy") for topic in INTERNAL.values()}
        checks.equal("Connect's internal topics are compacted", policies, {"compact"})
        checks.equal("a source is configured", worker.configure("source", **{
            "connector.class": "FileLines$Source", "file": files.source, "topic": TOPIC,
            "topic.creation.default.partitions": "3", "topic.creation.default.replication.factor": "1"}), True)
        checks.equal("a sink is configured", worker.configure("sink", **{
            "connector.class": "FileLines$Sink", "file": files.sink, "topics": TOPIC, "tasks.max": "2"}), True)
        checks.equal("all lines go through the topic to the other file", until(0, files.missing), 0)
        checks.equal("the source's offset is stored", until([{"lines": LINES}], lambda: worker.offsets("source")), [{"lines": LINES}])
        checks.equal("the sink's offsets are committed", until(0, lambda: kafka.lag("connect-sink", [TOPIC])), 0)

        worker.program.kill()
        files.append(LINES)
        worker.start()
        checks.equal("after kill -9, the connectors run without being configured again", until(running, worker.states), running)
        checks.equal("the connectors go on with the next line", until(0, files.missing), 0)
        checks.equal("no line arrives twice", files.repeated(), 0)

        worker.program.kill()
        files.append(LINES)
        worker.start()
        other.start()
        moving = until(True, lambda: files.missing() < LINES)
        worker.program.kill()
        checks.equal("with two workers, one of them is killed while lines are on their way", moving, True)
        checks.equal("the other worker takes over, and no line is lost", until(0, files.missing), 0)

        checks.equal("the source is stopped", other.stop("source"), True)
        files.append(LINES)
        other.change("source", "resume")
        kafka.broker.restart()
        checks.equal("no line is lost when the broker is killed with -9", until(0, files.missing), 0)

        checks.equal("the sink is stopped", other.stop("sink"), True)
        os.remove(files.sink)
        checks.equal("the sink's offsets are reset", other.change("sink", "offsets", "DELETE"), True)
        other.change("sink", "resume")
        checks.equal("the sink goes on at the beginning of the topic", until(0, files.missing), 0)
    finally:
        worker.program.stop()
        other.program.stop()
