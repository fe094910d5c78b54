"""`ouzel cluster try --demo`: a cluster with a small shop running on it."""

import json
import re
import signal
import subprocess
from pathlib import Path

from harness.program import Child, execute
from harness.results import until

START_S_MAX = 120


def start_demo(testbed, binary, *flags):
    """Starts the demo, and returns it once the shop is running. The testbed ends it."""
    return testbed.start(Demo(binary, testbed.mkdir("demo"), flags))


class Demo(Child):
    """The demo. `console` is the URL of node 0's console, and `admin` and `kafka` are that node's addresses.

    Starting it again resumes the same cluster. The nodes end with the demo's process, even if that is killed.
    """

    def __init__(self, binary, directory, flags=()):
        self.binary, self.flags = binary, flags
        self.data, self.log = Path(directory, "data"), Path(directory, "output")

    def start(self):
        with self.log.open("w") as log:
            words = [self.binary, "cluster", "try", "--demo", "--data-dir", self.data, *self.flags]
            self.process = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        until(True, lambda: "Ctrl-C" in self.output() or not self.runs(), within_s=START_S_MAX)
        assert "Ctrl-C" in self.output(), self.output()

        self.console, self.admin = re.search(r"(https?://([\d.:]+))/#/overview", self.output()).groups()
        self.kafka = re.search(r"connect to ([\d.:]+\d)", self.output())[1]

    def ask_to_end(self):
        self.process.send_signal(signal.SIGINT)

    def output(self):
        """Returns all that the demo has printed, including any warnings."""
        return self.log.read_text()

    def run(self, *words, status=0):
        """Runs a command against the cluster, and returns its standard output."""
        token = self.data / "token"
        login = ["--token-file", token] if token.exists() else []
        return execute(self.binary, *words, "-b", self.kafka, *login, status=status, stderr=None)

    def json(self, *words, status=0):
        return json.loads(self.run(*words, "--json", status=status))
