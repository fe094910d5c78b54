"""A worker of Kafka Connect in distributed mode."""

import json
import os
import urllib.error
import urllib.request

from harness import brokers
from harness.program import Jvm
from harness.results import WITHIN_S, until

from . import packages

INTERNAL = {"config": "connect-configs", "offset": "connect-offsets", "status": "connect-status"}

SERVICES = (
    ("org.apache.kafka.connect.source.SourceConnector", "FileLines$Source"),
    ("org.apache.kafka.connect.sink.SinkConnector", "FileLines$Sink"),
)


class Worker:
    """A worker of a Connect cluster, and its REST interface."""

    def __init__(self, kafka, testbed, plugins=(), name="connect", settings=None):
        self.rest = f"http://127.0.0.1:{brokers.free_ports()}"
        classes = testbed.installed.classes(
            "ecosystem/file-lines", packages.path("FileLines.java"), *packages.KAFKA, services=SERVICES
        )
        config = os.path.join(testbed.directory, f"{name}.properties")
        with open(config, "w") as file:
            file.writelines(
                f"{setting}={value}\n"
                for setting, value in {
                    "bootstrap.servers": kafka.bootstrap,
                    "group.id": "connect",
                    "listeners": self.rest,
                    "plugin.path": ",".join([os.path.dirname(classes), *plugins]),
                    # Scanning all classes takes 10 s.
                    "plugin.discovery": "service_load",
                    "key.converter": "org.apache.kafka.connect.storage.StringConverter",
                    "value.converter": "org.apache.kafka.connect.storage.StringConverter",
                    **{f"{kind}.storage.topic": topic for kind, topic in INTERNAL.items()},
                    **{f"{kind}.storage.replication.factor": kafka.replicas for kind in INTERNAL},
                    "offset.flush.interval.ms": 500,
                    # A killed worker and the consumers of its sinks leave their groups soon.
                    "session.timeout.ms": 6000,
                    "consumer.session.timeout.ms": 6000,
                    # Another worker takes over its tasks at once.
                    "scheduled.rebalance.max.delay.ms": 0,
                    **(settings or {}),
                }.items()
            )
        self.program = Jvm(
            "org.apache.kafka.connect.cli.ConnectDistributed",
            os.path.join(testbed.installed.jars(*packages.KAFKA), "*"),
            os.path.join(testbed.directory, f"{name}.log"),
            [config],
        )
        testbed.callback(self.program.kill)

    def start(self):
        self.program.start()

    def ask(self, path, method="GET", body=None):
        """Returns the response of the REST interface; None after an error."""
        request = urllib.request.Request(
            self.rest + path,
            method=method,
            data=None if body is None else json.dumps(body).encode(),
            headers={"Content-Type": "application/json"},
        )
        try:
            with urllib.request.urlopen(request, timeout=WITHIN_S) as response:
                return json.loads(response.read() or "{}")
        except urllib.error.URLError, ConnectionError, TimeoutError:
            return None

    def ready(self):
        return until(True, lambda: self.ask("/connectors") is not None)

    def configure(self, name, **config):
        """Returns whether the worker accepts the configuration."""
        return until(True, lambda: self.ask(f"/connectors/{name}/config", "PUT", config) is not None, 30)

    def states(self):
        """Returns the states of each connector and its tasks."""
        found = {name: connector["status"] for name, connector in (self.ask("/connectors?expand=status") or {}).items()}
        return {
            name: {status["connector"]["state"], *([task["state"] for task in status["tasks"]] or ["no task"])}
            for name, status in found.items()
        }

    def change(self, name, change, method="PUT"):
        """Returns whether the worker accepts the change. It refuses all changes during a rebalance."""
        return until(True, lambda: self.ask(f"/connectors/{name}/{change}", method) is not None, 30)

    def stop(self, name):
        """Returns whether the connector has no task any more."""
        stopped = {"STOPPED", "no task"}
        return self.change(name, "stop") and until(stopped, lambda: self.states().get(name)) == stopped

    def offsets(self, name):
        return [offset["offset"] for offset in (self.ask(f"/connectors/{name}/offsets") or {}).get("offsets", [])]
