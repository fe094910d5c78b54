"""The transactions of ouzel's own client: through the example `transactor`, `ouzel produce` and `ouzel consume`."""

import json
import os
import signal

from harness.program import Program
from harness.results import WITHIN_S, until

from .driven import TIMEOUT_MS, DrivenClient, Failed


class Piped:
    """A producer with compression: each transaction is a run of `ouzel produce --transactional-id`."""

    def __init__(self, native, id, codec):
        self.native, self.options = native, ["--transactional-id", id, "--compression", codec]

    def begin(self):
        pass

    def send(self, topic, values):
        broker = self.native.broker
        self.program = self.native.started(
            [self.native.binary, "produce", topic, *self.options, "--bootstrap", broker.native]
        )
        print(*values, sep="\n", file=self.program.process.stdin, flush=True)
        arrived = lambda: (
            values[-1] in broker.run("consume", topic, "--from", "earliest", "-e", "--isolation", "read_uncommitted")
        )
        if not until(True, arrived, WITHIN_S, 0.05):
            raise Failed(f"the records do not arrive; the log: {self.program.log}")

    def commit(self):
        self.program.process.stdin.close()
        if self.program.process.wait(WITHIN_S):
            raise Failed(f"ouzel produce ended with {self.program.process.returncode}; its log: {self.program.log}")

    def abort(self):
        self.program.process.send_signal(signal.SIGINT)
        self.program.process.wait(WITHIN_S)

    def kill(self):
        pass


class Native(DrivenClient):
    """ouzel's own client, with the commands of a host program that `SharedPartition` needs."""

    name = "ouzel"

    def __init__(self, broker, transactor, logs):
        super().__init__(self.name, [transactor], logs, broker.native, mode="drive")
        self.broker, self.binary, self.transactor = broker, os.path.abspath(broker.binary), transactor
        self.log = os.path.join(logs, "native.log")

    def started(self, command):
        self.programs.append(Program(command, self.log))
        self.programs[-1].start()
        return self.programs[-1]

    def init(self, name, id, codec="none", timeout_ms=TIMEOUT_MS):
        if codec != "none":
            self.producers[name] = Piped(self, id, codec)
            return
        self.producers[name] = self.take_process()
        self.producers[name].ask(f"init {id} {timeout_ms}")

    def close(self, name):
        self.producers.pop(name).kill()

    def values(self, topic, isolation, last):
        def read():
            printed = self.broker.run(
                "consume", topic, "--from", "earliest", "-e", "--isolation", isolation, "--format", "json"
            )
            return [[record["offset"], record["value"]] for record in map(json.loads, printed.splitlines())]

        until(True, lambda: last in (value for _, value in read()), WITHIN_S)
        return read()
