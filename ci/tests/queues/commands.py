"""Runs `ouzel queue` for the tests."""

import json
import pathlib
import subprocess

from harness.transactions.client import WITHIN_S, eventually, fresh


class Commands:
    """The commands for one queue, which does not exist at first."""

    def __init__(self, testbed, node):
        self.testbed, self.node, self.name = testbed, node, fresh("jobs")
        self.letters = f"dlq.{self.name}"
        self.directory = pathlib.Path(testbed.mkdir("worker"))

    def words(self, action, *words):
        return [self.node.binary, "queue", action, self.name, "--bootstrap", self.node.native, *map(str, words)]

    def run(self, action, *words, status=0):
        done = subprocess.run(
            self.words(action, *words), capture_output=True, text=True, cwd=self.directory, timeout=2 * WITHIN_S
        )
        assert done.returncode == status, done.stderr
        return done

    def json(self, action, *words, status=0):
        return json.loads(self.run(action, "--json", *words, status=status).stdout)

    def work(self, script, *flags):
        """Runs a worker to its end. Returns the outcome of each job."""
        return [
            json.loads(line)
            for line in self.run("work", "--json", *flags, "--", "sh", "-c", script).stdout.splitlines()
        ]

    def start(self, script, *flags):
        worker = subprocess.Popen(
            self.words("work", *flags, "--", "sh", "-c", script), cwd=self.directory, stderr=subprocess.PIPE, text=True
        )
        self.testbed.enter_context(worker)
        self.testbed.callback(worker.kill)
        return worker

    def add(self, *values, flags=()):
        self.node.run("produce", self.name, *flags, lines="".join(f"{value}\n" for value in values))

    def kill(self, *values, flags=()):
        """Adds jobs and turns them into dead letters."""
        expected = self.json("describe")["dead_letters"] + len(values)
        self.add(*values, flags=flags)
        self.work("exit 65", "--count", len(values))
        assert eventually(expected, lambda: self.json("describe")["dead_letters"]) == expected

    def take(self, count):
        return self.run("work", "--count", count).stdout.split()

    def records(self, topic):
        return [json.loads(line) for line in self.node.run("consume", topic, "-e", "--format", "json").splitlines()]

    def topics(self):
        return {row["topic"] for row in json.loads(self.node.run("topic", "list", "--json"))["topics"]} & {
            self.name,
            self.letters,
        }

    def own_settings(self):
        settings = json.loads(self.node.run("group", "settings", self.name, "--json"))["settings"]
        return {key: setting["value"] for key, setting in settings.items() if not setting["default"]}

    def expect_files(self, pattern, count):
        assert eventually(count, lambda: len(list(self.directory.glob(pattern)))) == count

    def expect_jobs(self, **expected):
        def counts():
            rows = [
                row
                for row in json.loads(self.node.run("queue", "list", "--json"))["groups"]
                if row["group"] == self.name
            ]
            return {name: row["jobs"][name] for row in rows for name in expected}

        assert eventually(expected, counts) == expected
