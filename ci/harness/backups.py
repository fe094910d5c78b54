"""Backups of a broker or a cluster, and the nodes that are restored from them."""

import contextlib
import json
import os
import pathlib
import subprocess

from harness import brokers, nodes


class Backups:
    """A bucket in a directory. A broker with `settings` makes one backup at its start, and others only on demand."""

    def __init__(self, testbed):
        self.testbed, self.directory = testbed, pathlib.Path(testbed.mkdir("bucket"))
        self.url = f"file://{self.directory}"
        self.settings = {"remote.storage.url": self.url, "backup.interval.ms": 3_600_000}

    def objects(self, folder):
        """Returns the files of `packs`, `backups` or `chunks`."""
        return {path for path in self.directory.glob(f"*/{folder}/**/*") if path.is_file()}

    def create(self, broker, *flags):
        """Makes a backup through the last node. Returns the flags that name it."""
        node = nodes.nodes_of(broker)[-1]
        made = self.run("backup", "create", "--json", *flags, OUZEL_ADMIN=node.admin, OUZEL_BOOTSTRAP=node.native)
        made = json.loads(made)
        [path] = self.directory.glob(f"*/backups/{made['number']:020}-{made['time_ms']:020}-*")
        return [f"--cluster={path.parent.parent.name}", "--backup", str(made["number"])]

    def listed(self, *flags):
        """Returns the rows of `ouzel backup list`, oldest first."""
        return json.loads(self.run("backup", "list", "--json", "--from", self.url, *flags))["backups"]

    @contextlib.contextmanager
    def restored(self, backup, **arguments):
        """Yields a running node with a result of `create`. The other arguments are those of `brokers.Ouzel`."""
        settings = {**self.settings, "remote.storage.read.only": "true", "group.initial.rebalance.delay.ms": 0}
        node = brokers.Ouzel(self.testbed.binary, self.testbed.mkdir("restored"), settings=settings, **arguments)
        self.run("backup", "restore", "--from", self.url, *backup, "--data-dir", node.data)
        yield self.testbed.start(node)
        node.kill()
        brokers.remove(node.data)

    def run(self, *words, **environment):
        """Runs a command that must succeed. Returns its stdout."""
        return self.execute(words, 0, environment).stdout

    def report(self, *words, status=0, **environment):
        """Runs a command that must exit with `status`. Returns everything that it has printed."""
        done = self.execute(words, status, environment)
        return done.stdout + done.stderr

    def execute(self, words, status, environment):
        words = list(map(str, words))
        done = subprocess.run(
            [self.testbed.binary, *words],
            env=os.environ | environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=brokers.COMMAND_WITHIN_S,
        )
        if done.returncode != status:
            raise RuntimeError(f"ouzel {' '.join(words)} ended with {done.returncode}: {done.stdout}{done.stderr}")
        return done
