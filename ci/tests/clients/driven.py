"""Runs the commands of transactions.py on a transactor, for the libraries that have one."""

import os
import re

from harness import hosts, install
from harness.hosts import transactors

TIMEOUT_MS = 60_000
RESPONSE_S_MAX = 150
PRODUCER_FENCED = 90


class Failed(Exception):
    """The response or the exit code of a program that has failed."""

    def response(self):
        """Returns the failure in the form of a host program. `result` is the transactor's first word."""
        result, _, reason = str(self).partition(" ")
        code = PRODUCER_FENCED if result == "fenced" else None
        if found := re.match(r"code=(-?\d+)", reason):
            code = int(found[1])
        return {"error": {"code": code, "result": result, "text": reason if result == "error" else str(self)}}


class Driven(hosts.Client):
    """A process of a transactor, which holds one producer at a time. Values must not contain spaces."""

    def ask(self, *commands):
        """Sends all commands together, so that records can share a batch. Returns the last response without its `ok`."""
        try:
            self.process.stdin.write("".join(f"{command}\n" for command in commands).encode())
            self.process.stdin.flush()
            responses = [self.line(RESPONSE_S_MAX).decode() for _ in commands]
        except OSError as error:
            self.kill()
            raise Failed(f"no response to {commands[-1]}: {error!r}; its log: {self.log}") from error

        for response in responses:
            if response.partition(" ")[0] != "ok":
                raise Failed(response)
        return responses[-1].removeprefix("ok")

    def begin(self):
        self.ask("begin")

    def send(self, topic, values):
        self.ask(*(f"send {topic} 0 key {value}" for value in values), "flush")

    def offset(self, group, input, offset):
        self.ask(f"offset {group} {input} {offset}")

    def commit(self):
        self.ask("commit")

    def abort(self):
        self.ask("abort")


class DrivenClient:
    """A library with the transaction commands of a host program. Each open producer has a process of its own."""

    def __init__(self, name, command, logs, bootstrap, mode="check"):
        self.name, self.command, self.logs, self.bootstrap = name, [*command, bootstrap, mode], logs, bootstrap
        self.producers, self.programs = {}, []
        # Processes without a producer are used again, because a JVM is slow to start.
        self.idle = []

    def call(self, verb, name=None, **arguments):
        try:
            if verb == "values":
                return {"ok": self.values(**arguments)}
            if verb in ("transaction_init", "transaction_close"):
                return {"ok": getattr(self, verb.removeprefix("transaction_"))(name, **arguments)}
            return {"ok": getattr(self.producers[name], verb.removeprefix("transaction_"))(**arguments)}
        except Failed as error:
            return error.response()

    def init(self, name, id, codec="none", timeout_ms=TIMEOUT_MS, group="", input=""):
        self.producers[name] = self.take_process()
        self.producers[name].ask(f"init {id} {timeout_ms} {codec} {group} {input}".strip())

    def close(self, name):
        process = self.producers.pop(name)
        process.ask("close")
        self.idle.append(process)

    def values(self, topic, isolation, last):
        process = self.take_process()
        records = [word.split("=", 1) for word in process.ask(f"values {topic} {isolation} {last}").split()]
        self.idle.append(process)
        return [[int(offset), value] for offset, value in records]

    def take_process(self):
        if self.idle:
            return self.idle.pop()
        process = Driven(self.name, self.command, self.logs, None, transactors.environment())
        self.programs.append(process)
        process.launch()
        return process

    def kill(self):
        for program in self.programs:
            program.kill()


def go_version(library):
    """Returns the version of a Go library to which the transactor is pinned."""
    return re.search(rf"/{library} v(\S+)", install.contents(os.path.join(install.HOSTS, "go_transactor", "go.mod")))[1]
