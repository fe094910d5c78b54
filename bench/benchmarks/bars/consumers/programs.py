"""The stock consumers and the proxy, which run on the generator's core by default.

  BOOTSTRAP TOPIC RATE PARTITIONS...  Starts a consumer with default settings for each comma-separated list of
                                      partitions. They start 0.8 s apart, so that they do not fetch in lockstep. Each
                                      reads from the beginning, and handles RATE records per second (0 for no limit).
  PORT BROKER_PORT ROUND_TRIP_MS RATE Relays connections to a broker, and limits the responses of each to RATE bytes per
                                      second (0 for no limit).

For each line of its input, a program prints its counters as lines of `NAME VALUE`, followed by `end`. A consumer counts
the records of each partition under that partition's number. The proxy counts the connections that have sent a fetch as
`fetching`, and those of them that either side has ended as `closed`. kafka-go, which needs no proxy to be slow, counts
`closed` itself.
"""

import collections
import contextlib
import functools
import os
import tempfile

from benchmarks.measuring import BROKER_CORE, GENERATOR_CORE, Missing
from harness import command, install
from harness.ports import free_ports
from harness.program import Program
from harness.results import until

CLIENTS = JAVA, LIBRDKAFKA, KAFKA_GO, FRANZ_GO = "Java", "librdkafka", "kafka-go", "franz-go"
SOURCES = os.path.dirname(__file__)


@functools.cache
def commands():
    """Installs the programs, and returns the command of each."""
    command.prepared("install_programs", "javac:default-jdk-headless", "mvn:maven")
    installed = install.Installed()
    go = installed.go("paced-consumers", os.path.join(SOURCES, "go"))
    class_path = installed.compiled("paced-consumer", os.path.join(SOURCES, "PacedConsumer.java"))
    # The optimizing compiler would take much of the core for longer than a sample lasts.
    return {
        JAVA: ["java", "-Xms512M", "-Xmx512M", "-XX:TieredStopAtLevel=1", "-cp", class_path, "PacedConsumer"],
        LIBRDKAFKA: [installed.python(), os.path.join(SOURCES, "librdkafka.py")],
        **{name: [go, name] for name in (KAFKA_GO, FRANZ_GO, "proxy")},
    }


class Counting(Program):
    """One of the programs, which runs until the end of its `with` block."""

    def __init__(self, name, *arguments, on_broker_core=False):
        self.name, self.errors = name, tempfile.NamedTemporaryFile("r")
        # The idle policy keeps them from delaying the latency probe, which has the same core.
        placement = [BROKER_CORE] if on_broker_core else [GENERATOR_CORE, "chrt", "--idle", 0]
        words = ["taskset", "-c", *placement, *commands()[name], *arguments]
        super().__init__(list(map(str, words)), self.errors.name, responds=True)

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.kill()
        self.errors.close()

    def counts(self):
        lines = self.ask()
        if not self.runs():
            raise Missing(f"{self.name} exited with {self.process.returncode}: {self.errors.read()[-300:].strip()}")
        return collections.Counter({name: int(value) for name, value in map(str.split, lines)})

    def records(self, partitions):
        """Returns how many records have been handled from each of these partitions."""
        counts = self.counts()
        return [counts[str(partition)] for partition in partitions]


def consumers(client, bootstrap, topic, assignments, rate=0):
    return Counting(client, bootstrap, topic, rate, *(",".join(map(str, partitions)) for partitions in assignments))


@contextlib.contextmanager
def proxy(server, round_trip_ms=0, bytes_per_s=0, on_broker_core=False):
    """Yields a running proxy, which has a `bootstrap` address like a server."""
    port = free_ports()
    with Counting("proxy", port, server.port, round_trip_ms, bytes_per_s, on_broker_core=on_broker_core) as program:
        until(1, lambda: program.counts()["listening"], every_s=0.01)
        program.bootstrap = f"127.0.0.1:{port}"
        yield program
        if not program.counts()["fetching"]:
            raise Missing("no client fetched through the proxy")
