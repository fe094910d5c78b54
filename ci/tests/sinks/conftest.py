"""A topic for each test, on a broker that they share."""

import contextlib
import itertools
import json
import pathlib
import subprocess

import pytest

from harness.results import until

WITHIN_S = 60
NUMBERS = itertools.count()


class Topic:
    """A topic with two partitions, and a group with the same name. Commands run in `home`."""

    def __init__(self, node, home, cleanup):
        self.node, self.home, self.cleanup = node, home, cleanup
        self.name = f"orders-{next(NUMBERS)}"
        node.run("topic", "create", self.name, "--partitions", 2)
        node.run("group", "alter", self.name, "--config", "consumer.heartbeat.interval.ms=100")

    def add(self, values, partition=0):
        self.node.run("produce", self.name, "--partition", partition, lines="".join(f"{value}\n" for value in values))

    def consume(self, *flags, mode="--group", **options):
        return self.start("consume", self.name, mode, self.name, *flags, "--bootstrap", self.node.native, **options)

    def start(self, *words, **options):
        """Starts an ouzel command, which is killed after the test. Its stderr goes to the file `stderr`."""
        with open(self.home / "stderr", "a") as stderr:
            process = subprocess.Popen([self.node.binary, *map(str, words)], stderr=stderr, cwd=self.home, **options)
        self.cleanup.enter_context(process)
        self.cleanup.callback(process.kill)
        return process

    def read(self, name):
        """Returns the contents of a file, which are empty until it exists."""
        path = self.home / name
        return path.read_text() if path.exists() else ""

    def group(self):
        try:
            return json.loads(self.node.run("group", "describe", self.name, "--json"))
        except RuntimeError as error:
            if "no such group" not in str(error):
                raise
            return {"members": [], "offsets": []}

    def committed(self):
        """Returns the number of committed records."""
        return sum(row["committed_offset"] or 0 for row in self.group()["offsets"])

    def assignments(self):
        """Returns the number of partitions that each member has, in ascending order."""
        members = self.group()["members"]
        return sorted(sum(len(topic["partitions"]) for topic in member["assignment"]) for member in members)

    def rest(self):
        """Returns the values that the group's next run gets."""
        return self.node.run("consume", self.name, "--group", self.name, "-e").splitlines()


def expect(expected, look):
    assert until(expected, look, WITHIN_S, 0.02) == expected


@pytest.fixture(scope="module")
def node(module_testbed):
    return module_testbed.ouzel()


@pytest.fixture
def topic(node, testbed):
    cleanup = testbed.enter_context(contextlib.ExitStack())
    return Topic(node, pathlib.Path(testbed.directory), cleanup)
