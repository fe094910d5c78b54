"""The fixtures of the tests of consumer groups."""

import functools
import re

import pytest

from harness import kafka
from harness.group_host import SESSION_MS

from .clients import MIXED, NATIVE, GroupClient, Library
from .group import Group

SETTINGS = {
    "group.initial.rebalance.delay.ms": "0",
    "group.consumer.session.timeout.ms": SESSION_MS,
    "group.consumer.heartbeat.interval.ms": "500",
}
KAFKA_SETTINGS = {
    **SETTINGS,
    "group.consumer.min.session.timeout.ms": SESSION_MS,
    "group.consumer.min.heartbeat.interval.ms": "500",
}


@pytest.fixture(scope="module")
def broker(module_testbed, options):
    """The broker of a module. It has two shards, so that a coordinator and its topics can be on different shards."""
    started = module_testbed.broker(shards=2, settings=SETTINGS, kafka_settings=KAFKA_SETTINGS)
    yield started
    if options.nodes > 1:
        started.wait_until_whole()


@pytest.fixture
def admin(broker, options):
    """A client that looks at the groups from outside."""
    return kafka.Client(broker.bootstrap, options.nodes)


@pytest.fixture(scope="module")
def library(module_testbed, broker):
    """A function that returns the library with a name."""
    return functools.cache(lambda name: Library(name, module_testbed, broker))


@pytest.fixture
def new_client(library, testbed):
    """A function that returns the client with a name."""

    def new(name):
        parts = [NATIVE, "confluent-kafka+consumer"] if name == MIXED else [name]
        return GroupClient(name, [library(part) for part in parts], testbed)

    return new


@pytest.fixture
def client(request, new_client):
    """The client that `with_clients` names."""
    return new_client(request.param)


@pytest.fixture
def prefix(request, client):
    """The beginning of the names of a test's groups and topics."""
    return re.sub(r"[_+]", "-", client.name + request.node.originalname.removeprefix("test"))


@pytest.fixture
def new_group(client, admin, prefix, testbed):
    """A function that returns a group without members. Its first argument is topic -> number of partitions."""

    def new(topics, name="group", **settings):
        group = Group(
            client,
            admin,
            f"{prefix}-{name}",
            {f"{prefix}-{topic}": count for topic, count in topics.items()},
            **settings,
        )
        testbed.callback(group.end)
        if can_reset_twice(client, settings):
            admin.commit_zeros(group.name, group.topics)
        return group

    return new


def can_reset_twice(client, settings):
    """Returns whether members of librdkafka keep partitions through a rebalance.

    If a rebalance overtakes the ListOffsets request of `auto.offset.reset`, `rd_kafka_toppar_handle_Offset` starts a
    timer of 500 ms, which a later response does not stop. The member then reads the partition from its start again.
    A committed offset avoids the reset.
    """
    is_cooperative = client.name == "confluent-kafka" and settings.get("assignor") == "cooperative"
    return is_cooperative or client.name in ("confluent-kafka+consumer", MIXED)
