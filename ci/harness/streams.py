"""The clients of ci/tests/cluster and ci/nemesis. Each runs one stream (stream_ledger.py) through all faults."""

import os
import time

from harness.nodes import LOOK_S
from harness.results import until
from harness.stream_ledger import Ledger

TURN_MS = 40
# Time limit for a client to go on after a fault. Only a failed run reaches it.
WITHIN_S = 30
# Time limit for the start of a client. A JVM is slow to start beside several runs of ci/nemesis.
STARTED_WITHIN_S = 120


class Stream:
    """A host program with its ledger. Its topic has the name of the client."""

    def __init__(self, host, partitions, directory, turn_ms=TURN_MS):
        self.host, self.name, self.partitions, self.turn_ms = host, host.name, partitions, turn_ms
        self.ledger, self.path, self.position = Ledger(partitions), os.path.join(directory, f"{host.name}.ledger"), 0

    def start(self, timeout_ms, **settings):
        """Starts the load. If `timeout_ms` is None, the client keeps its own timeouts. librdkafka and Java take more
        settings in the dictionaries `producer` and `consumer`. With `has_defaults`, librdkafka keeps its back-offs.
        """
        self.host.start()
        self.call(
            "stream",
            STARTED_WITHIN_S,
            topic=self.name,
            partitions=self.partitions,
            turn_ms=self.turn_ms,
            ledger=self.path,
            timeout_ms=timeout_ms,
            **settings,
        )

    def call(self, verb, within_s=WITHIN_S, **arguments):
        response = self.host.call(verb, within_s, **arguments)
        if "ok" not in response:
            raise RuntimeError(f"{self.name}, {verb}: {response}")
        return response["ok"]

    def current(self):
        """Returns the ledger with all lines that the host has written."""
        with open(self.path, errors="replace") as file:
            file.seek(self.position)
            self.ledger.add(file.read())
            self.position = file.tell()
        return self.ledger

    def wait_for(self, kind, since):
        """Waits until each partition has an event of this kind after a time."""
        if silent := until([], lambda: self.current().silent(kind, since), WITHIN_S, LOOK_S):
            raise RuntimeError(
                f"{self.name}: no record of the partitions {silent} was {kind} for {time.monotonic() - since:.0f} s; "
                f"failures: {self.ledger.failed[:1]}; its log: {self.host.log}"
            )

    def end(self):
        self.turns = self.call("stream_end")

    def faults(self, kafka):
        """Reads the topic of an ended stream with a new consumer. Returns rule -> violations."""
        found = kafka.messages(self.name)
        logs = [
            [(int(message.value()), message.offset()) for message in found[partition]]
            for partition in range(self.partitions)
        ]
        until(
            True, lambda: all(len(read) >= len(log) for read, log in zip(self.current().read, logs)), WITHIN_S, LOOK_S
        )
        return self.ledger.faults(logs, self.turns)
