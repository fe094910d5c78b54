"""The clients of the scenarios, and the processes of their members."""

import functools
import itertools
import os

import pytest

from harness import hosts
from harness.group_host import GroupHost
from harness.options import only_if

NATIVE, MIXED = "native", "mixed"
CLASSIC = ["confluent-kafka", "kafka-python", "aiokafka", "kafka-clients", "kafkajs"]
CONSUMER = ["confluent-kafka+consumer", "kafka-clients+consumer", NATIVE]
EACH = [*CLASSIC, *CONSUMER]
ALL = [*EACH, MIXED]
JAVA = ["kafka-clients", "kafka-clients+consumer"]
# The clients that start at once.
FAST = ["confluent-kafka", "confluent-kafka+consumer", NATIVE]


def with_clients(names, long=()):
    """Returns the marker that runs a test with each of these clients. Those in `long` need --long."""

    def marks(name):
        if name not in FAST:
            yield pytest.mark.slow
        if name in long:
            yield only_if(lambda options: options.long)
        if name in (NATIVE, MIXED):
            yield only_if(has_native_port)
        if name in JAVA:
            yield pytest.mark.xdist_group(f"groups-{name}")

    return pytest.mark.parametrize(
        "client", [pytest.param(name, marks=list(marks(name))) for name in names], indirect=True
    )


def has_native_port(options):
    return options.broker == "ouzel" and not options.bootstrap


class Library:
    """A client library with one group protocol, and the process that its tests share."""

    def __init__(self, name, testbed, broker):
        self.name, self.testbed = name, testbed
        if name == NATIVE:
            self.command, self.environment = [testbed.example("ouzel-bench", "group_member"), broker.native], None
        else:
            _, words, self.environment = hosts.kinds(testbed.installed)[name.removesuffix("+consumer")]()
            self.command = [*words, broker.bootstrap]

    @functools.cached_property
    def shared_host(self):
        return self.start_host(self.testbed)

    def start_host(self, testbed):
        host = GroupHost(self.command, self.environment, os.path.join(testbed.mkdir(self.name), "members"))
        testbed.callback(host.kill)
        if self.name in JAVA:
            host.wait_until_ready()
            host.needs_warm_up = True
        return host


class GroupClient:
    """The client of one test. If it has several libraries, they take turns in starting members."""

    def __init__(self, name, libraries, testbed):
        self.name, self.testbed = name, testbed
        self.protocol = "classic" if name in CLASSIC else "consumer"
        self.own_turns, self.shared_turns = itertools.cycle(libraries), itertools.cycle(libraries)

    def host(self):
        """Starts a process that the test may kill."""
        return next(self.own_turns).start_host(self.testbed)

    def common(self):
        """Returns a process for members that the test does not kill."""
        return next(self.shared_turns).shared_host
