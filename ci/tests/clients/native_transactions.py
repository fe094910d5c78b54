"""The transactions of ouzel's own client: through the example `transactor`, `ouzel produce` and `ouzel consume`."""
import json
import os
import signal

from harness.program import Program
from harness.results import WITHIN_S, until

TIMEOUT_MS = 60_000


class Failed(Exception):
    """The response or the exit code of a program that has failed."""


class Driven:
    """A producer in a process of `transactor`."""

    def __init__(self, native, id, timeout_ms):
        self.program = native.started([native.transactor, native.broker.native, "drive"], responds=True)
        self.ask(f"init {id} {timeout_ms}")

    def ask(self, line):
        print(line, file=self.program.process.stdin, flush=True)
        if (response := self.program.process.stdout.readline().strip()) != "ok":
            raise Failed(response or f"the program has ended; its log: {self.program.log}")

    def begin(self):
        self.ask("begin")

    def send(self, topic, values):
        for value in values:
            self.ask(f"send {topic} 0 key {value}")
        self.ask("flush")

    def commit(self):
        self.ask("commit")

    def abort(self):
        self.ask("abort")

    def close(self):
        self.program.kill()


class Piped:
    """A producer with compression: each transaction is a run of `ouzel produce --transactional-id`."""

    def __init__(self, native, id, codec):
        self.native, self.options = native, ["--transactional-id", id, "--compression", codec]

    def begin(self):
        pass

    def send(self, topic, values):
        broker = self.native.broker
        self.program = self.native.started([self.native.binary, "produce", topic, *self.options, "--bootstrap", broker.native])
        print(*values, sep="\n", file=self.program.process.stdin, flush=True)
        arrived = lambda: values[-1] in broker.run("consume", topic, "--from", "earliest", "-e", "--isolation", "read_uncommitted")
        if not until(True, arrived, WITHIN_S, 0.05):
            raise Failed(f"the records do not arrive; the log: {self.program.log}")

    def commit(self):
        self.program.process.stdin.close()
        if self.program.process.wait(WITHIN_S):
            raise Failed(f"ouzel produce ended with {self.program.process.returncode}; its log: {self.program.log}")

    def abort(self):
        self.program.process.send_signal(signal.SIGINT)
        self.program.process.wait(WITHIN_S)

    def close(self):
        pass


class Native:
    """ouzel's own client, with the commands of a host program that `SharedPartition` needs."""

    name = "ouzel"

    def __init__(self, broker, transactor, logs):
        self.broker, self.binary, self.transactor = broker, os.path.abspath(broker.binary), transactor
        self.log, self.producers, self.programs = os.path.join(logs, "native.log"), {}, []

    def started(self, command, responds=False):
        self.programs.append(Program(command, self.log, responds))
        self.programs[-1].start()
        return self.programs[-1]

    def stop(self):
        for program in self.programs:
            program.kill()

    def call(self, verb, name=None, **arguments):
        try:
            if verb == "values":
                return {"ok": self.values(**arguments)}
            if verb == "transaction_init":
                return {"ok": self.init(name, **arguments)}
            return {"ok": getattr(self.producers[name], verb.removeprefix("transaction_"))(**arguments)}
        except Failed as error:
            return {"error": {"code": None, "text": str(error)}}

    def init(self, name, id, codec="none", timeout_ms=TIMEOUT_MS):
        self.producers[name] = Driven(self, id, timeout_ms) if codec == "none" else Piped(self, id, codec)

    def values(self, topic, isolation, last):
        def read():
            printed = self.broker.run("consume", topic, "--from", "earliest", "-e", "--isolation", isolation, "--format", "json")
            return [[record["offset"], record["value"]] for record in map(json.loads, printed.splitlines())]
        until(True, lambda: last in (value for _, value in read()), WITHIN_S)
        return read()
