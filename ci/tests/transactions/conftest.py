"""The brokers, clients and producers of the tests of transactions."""

import pytest

from harness import nodes
from harness.fixtures import testbed_of
from harness.transactions import launch
from harness.transactions.client import Client
from harness.transactions.producer import Producer

KAFKA_SETTINGS = {
    "log.cleaner.backoff.ms": 200,
    "log.retention.check.interval.ms": 500,
    "log.initial.task.delay.ms": 0,
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": 500,
    "group.initial.rebalance.delay.ms": 0,
    "group.consumer.assignment.interval.ms": 0,
    "offsets.topic.num.partitions": 3,
    "transaction.state.log.num.partitions": 3,
}


@pytest.fixture(scope="session")
def is_ouzel(options):
    return options.broker == "ouzel"


@pytest.fixture(scope="session")
def shards(options):
    return options.shards or launch.SHARDS


@pytest.fixture
def protocol():
    """The transaction protocol of a test without the marker `both_protocols`."""
    return 2


@pytest.fixture(scope="package")
def shared_broker(request, shards):
    with testbed_of(request) as testbed:
        broker = testbed.broker(shards, launch.SETTINGS, KAFKA_SETTINGS)
        if isinstance(broker, nodes.Cluster):
            broker.wait_for_preferred_leaders()
        yield broker


@pytest.fixture
def broker(request, options, testbed, shards, clients):
    """The shared broker. With an indirect parameter, which `own_broker` sets, an ouzel for this test alone."""
    if hasattr(request, "param"):
        arguments = {"count": options.nodes, "shards": shards, **request.param}
        yield testbed.enter_context(launch.started(testbed.binary, testbed.mkdir("broker"), **arguments))
        return

    shared = request.getfixturevalue("shared_broker")
    before = terms(shared)
    yield shared

    assert all(node.runs() for node in nodes.nodes_of(shared)), "the shared broker has ended"
    if any(client.closings for client in clients):
        assert terms(shared) != before, "a connection was closed, although no leader has changed"


@pytest.fixture
def clients():
    """All clients that the test has made."""
    return []


@pytest.fixture
def new_client(testbed, broker, clients):
    """A function that returns a client with connections of its own."""

    def connect():
        client = Client(broker.bootstrap)
        # Under rule X8, a new coordinator closes the connections that are older than its election.
        client.reconnects = isinstance(broker, nodes.Cluster)
        clients.append(client)
        testbed.callback(client.close)
        return client

    return connect


@pytest.fixture
def client(new_client):
    """A client that sends single requests."""
    return new_client()


@pytest.fixture
def new_producer(client, protocol):
    """A function that returns a producer with a new transactional id, after its InitProducerId."""
    return lambda protocol=protocol, **rest: Producer(client, protocol, **rest).init()


def terms(broker):
    """Returns the term of each replica set of a cluster."""
    return [one["term"] for node in getattr(broker, "nodes", []) for one in node.replica_sets()]
