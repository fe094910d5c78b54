"""A source cluster of one node, with a topic and a group, and the copier that mirrors them for the whole run."""

import contextlib
import itertools
import os
import urllib.request

from harness import brokers, logins, mirror_sides, network
from harness.ports import free_ports
from harness.program import Program
from harness.results import until
from programs.nemesis import load
from programs.nemesis.run import CLIENTS_WITHIN_S, LOOK_S
from programs.nemesis.soak import checker, threads

TOPIC, GROUP = "mirrored", "mirrored"
# The mirror keeps all its segments on disk, so they must not end by their age.
TOPIC_SETTINGS = load.COMMON | {"segment.ms": 7 * 86_400_000}
SOURCE_SETTINGS = {"memory.bytes.max": "64MiB", "journal.bytes.max": "8MiB"}
TURN_S, VALUE_BYTES = 0.5, 200


class Mirror:
    def __init__(self, run):
        self.run, self.cluster, self.numbers = run, run.cluster, itertools.count()
        self.directory = os.path.join(run.directory, "mirror")
        self.broker = brokers.Ouzel(self.cluster.binary, self.directory, settings=SOURCE_SETTINGS)
        self.token_file = os.environ["OUZEL_TOKEN_FILE"]
        self.source = mirror_sides.Side(self.broker, logins.admin_of(self.cluster.binary, self.token_file))

        # The commands must not see the developer's profiles.
        self.ouzel = ["env", "-u", "XDG_CONFIG_HOME", f"HOME={self.directory}", self.cluster.binary]
        self.metrics_address = f"127.0.0.1:{free_ports()}"
        flags = ["--source-profile", "source", "--bootstrap", self.cluster.bootstrap, "--metrics", self.metrics_address]
        self.copier = Program(
            ["setpriv", "--pdeathsig", "KILL", *self.ouzel, "mirror", "run", *flags],
            os.path.join(self.directory, "copier.log"),
        )

    @contextlib.contextmanager
    def under_load(self):
        with contextlib.ExitStack() as stack:
            stack.callback(self.broker.kill)
            stack.callback(self.copier.kill)
            self.start()
            with threads.repeating(self.run.history, TURN_S, self.write):
                yield
            with self.run.judging_anyway():
                self.judge()

    def start(self):
        self.broker.start()
        self.source.create(load.PARTITIONS, TOPIC_SETTINGS, TOPIC)
        network.run(
            *self.ouzel, "profile", "set", "source", "-b", self.broker.bootstrap, "--token-file", self.token_file
        )
        self.copier.start()
        if not until(True, lambda: bool(self.cluster.veterans[0].api("mirrors")["mirrors"])):
            raise RuntimeError(f"the copier creates no mirror; its log: {self.copier.log}")

    def write(self):
        number = next(self.numbers)
        offset, partition = divmod(number, load.PARTITIONS)
        self.source.write(TOPIC, str(number).ljust(VALUE_BYTES, "."), partition=partition)
        self.source.commit(GROUP, TOPIC, offset, partition)

    def metrics(self):
        with urllib.request.urlopen(f"http://{self.metrics_address}/metrics", timeout=10) as response:
            return response.read().decode()

    def judge(self):
        if not self.copier.runs():
            self.run.history.note("mirror", f"the copier ended with {self.copier.process.returncode}")

        with contextlib.closing(mirror_sides.Side(self.cluster)) as target:
            expected = progress_of(self.source)
            if (found := until(expected, lambda: progress_of(target), CLIENTS_WITHIN_S, LOOK_S)) != expected:
                status = self.cluster.veterans[0].api("mirrors")
                self.run.history.note("mirror", f"the mirror stays at {found}, and not {expected}: {status}")
            self.run.note(("mirror", text) for text in checker.mirror_faults(log_of(self.source), log_of(target)))
        print(f"mirror: {found}")


def progress_of(side):
    committed = {partition: side.committed(GROUP, TOPIC, partition)[1] for partition in range(load.PARTITIONS)}
    return {"ends": side.ends(TOPIC), "committed": committed}


def log_of(side):
    return {
        partition: [(record.offset, record.value) for record in side.read(TOPIC, partition)]
        for partition in range(load.PARTITIONS)
    }
