"""The client libraries under test, and their running host programs."""

import functools
import os
import threading
import time

import pytest

from harness import hosts
from harness.hosts import transactors
from harness.options import only_if
from harness.results import until

from . import driven

CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
LIBRARIES = list(hosts.kinds(None))
# Only --long runs these libraries, because their first build takes a minute.
TRANSACTIONS_ONLY = [transactors.FRANZ, transactors.SARAMA]
JAVA = "kafka-clients"

only_long = only_if(lambda options: options.long)
# The group of the tests in which all clients read each other.
ALL_CLIENTS = pytest.mark.xdist_group("all-clients")


class ClientPool:
    """The clients of one broker, which tests share. Each client starts at its first use."""

    def __init__(self, testbed, broker):
        self.testbed = testbed
        self.broker = broker
        self.started, self.driven = {}, {}
        self.lock = threading.Lock()
        # The timestamp of the first record of each topic.
        self.base = int(time.time() * 1000) - 600_000

    def __getitem__(self, library):
        if library not in self.started:
            self.started[library] = self.start(library)
        self.started[library].again()
        return self.started[library]

    def for_transactions(self, library):
        """Returns the client that has the library's transaction commands: its transactor, or else its host program."""
        if library not in (JAVA, *TRANSACTIONS_ONLY):
            return self[library]

        with self.lock:
            if library not in self.driven:
                installed, one_node = self.testbed.installed, self.broker.bootstrap.rpartition(",")[2]
                command = transactors.java(installed) if library == JAVA else transactors.go(installed, library)
                self.driven[library] = driven.DrivenClient(
                    library, command, self.testbed.mkdir(f"{library}-transactor"), one_node
                )
                self.testbed.callback(self.driven[library].kill)
            return self.driven[library]

    def version(self, library):
        return driven.go_version(library) if library in TRANSACTIONS_ONLY else self[library].version

    @functools.cached_property
    def helper(self):
        return self.start_helper()

    def start_helper(self):
        """Starts another confluent-kafka. It creates topics and reads results, so that no client checks itself."""
        return self.start("confluent-kafka")

    def start(self, library):
        with self.lock:
            return self.testbed.client(library, self.broker)

    def topic(self, name):
        """Returns a name that differs from run to run, because the broker of --bootstrap keeps its topics."""
        return f"c{os.getpid()}-{name}"


def is_ouzel(options):
    """Returns whether the tests start an ouzel, whose command line they can then use."""
    return options.broker == "ouzel" and not options.bootstrap


def is_single_ouzel(options):
    return is_ouzel(options) and options.nodes == 1


def wait_until_open(helper, topic, partitions):
    """Waits until the topic responds. Kafka announces a topic before it opens it, and refuses records in between. A
    producer that is not idempotent could then reorder them when it retries.
    """

    def is_open():
        return all(
            "ok" in helper.call("offset", topic=topic, partition=index, at="latest") for index in range(partitions)
        )

    assert until(True, is_open, every_s=0.05), f"topic {topic} does not respond"
