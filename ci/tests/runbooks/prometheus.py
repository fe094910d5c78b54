"""A real Prometheus with the configuration of docs/guides/monitoring.md, and the shipped alerts on a faster clock."""

import contextlib
import json
import os
import pathlib
import re
import urllib.parse
import urllib.request

from harness import command, install
from harness.ports import free_ports
from harness.program import Program
from harness.results import until
from harness.runbook import Section

RULES = pathlib.Path(command.ROOT, "docs", "grafana", "alerts.yml")
# The length of a minute of the rules.
MINUTE_S = 2
# The interval is also the timeout of a scrape, which waits for a silent shard or peer.
SCRAPE_S = 4


class Prometheus(Program):
    def __init__(self, testbed, cluster):
        """Starts a Prometheus, and waits until it has scraped every node."""
        self.address = f"127.0.0.1:{free_ports()}"
        self.fired = []
        with Section("guides/monitoring.md", "Prometheus and Grafana") as steps:
            steps.run_rest(cluster.nodes[0])
        cluster.wait_until_healthy()

        config = re.sub(r"targets: \[.*?\]", f"targets: {[node.admin for node in cluster.nodes]}", steps.blocks("yaml"))
        config = config.replace(
            "scrape_interval: 15s, evaluation_interval: 15s", f"scrape_interval: {SCRAPE_S}s, evaluation_interval: 1s"
        )
        pathlib.Path(testbed.path("prometheus.yml")).write_text(config)
        pathlib.Path(testbed.path(RULES.name)).write_text(scaled(RULES.read_text()))

        super().__init__(
            [
                program("prometheus"),
                "--config.file",
                testbed.path("prometheus.yml"),
                "--web.listen-address",
                self.address,
                "--storage.tsdb.path",
                testbed.mkdir("prometheus"),
            ],
            testbed.path("prometheus.log"),
        )
        testbed.start(self)
        assert until(len(cluster.nodes), self.count_scraped) == len(cluster.nodes), self.get("targets")

    @contextlib.contextmanager
    def fires(self, *names, at=None):
        """Expects that these alerts do not fire before the `with` block, and waits for them at its end. With `at`, they
        must name that node.
        """
        assert not self.firing(at) & set(names)
        yield

        missing = set(names)
        until(set(), lambda: missing.difference_update(self.firing(at)) or missing, every_s=0.5)
        assert not missing, f"only these fire: {self.firing()}"
        self.fired.append((set(names), at))

    def expect_resolved(self):
        """Waits for the end of the alerts that the test has fired."""
        for names, node in self.fired:
            assert until(set(), lambda: self.firing(node) & names, every_s=0.5) == set()

    def firing(self, node=None):
        alerts = [alert for alert in self.get("alerts")["alerts"] if alert["state"] == "firing"]
        for alert in alerts:
            for text in alert["annotations"].values():
                assert not re.search(r"<no value>|<error|^ |  | $", text), "a template lacks a value"
        return {
            alert["labels"]["alertname"]
            for alert in alerts
            if not node or alert["labels"].get("instance") == node.admin
        }

    def rules(self):
        return [rule for group in self.get("rules")["groups"] for rule in group["rules"]]

    def count_scraped(self):
        with contextlib.suppress(OSError):
            return len(self.query("up == 1"))

    def query(self, expression):
        return self.get("query?query=" + urllib.parse.quote(expression))["result"]

    def get(self, path):
        with urllib.request.urlopen(f"http://{self.address}/api/v1/{path}", timeout=30) as response:
            return json.load(response)["data"]


def program(name):
    return os.path.join(install.Installed().unpacked(*install.PROMETHEUS), name)


def scaled(rules):
    """Shortens the waits, the ranges and the ages of the rules. An age is written as `N * 60`."""
    rules = re.sub(
        r"(for: |\[|:)(\d+)([mh])",
        lambda found: f"{found[1]}{int(found[2]) * {'m': 1, 'h': 60}[found[3]] * MINUTE_S}s",
        rules,
    )
    return re.sub(r"(> \d+) \* 60\b", rf"\1 * {MINUTE_S}", rules)
