"""The brokers, clients and queues of the tests of share groups."""

import pytest

from harness import nodes
from harness.fixtures import testbed_of
from harness.queues import TAKES_DEAD_LETTERS, Queue
from harness.transactions import launch
from harness.transactions.client import Client, fresh


@pytest.fixture(scope="package")
def shared_broker(request):
    with testbed_of(request) as testbed:
        broker = testbed.broker(launch.SHARDS, {**launch.SETTINGS, "log.retention.check.interval.ms": 200})
        if isinstance(broker, nodes.Cluster):
            broker.wait_for_preferred_leaders()
        yield broker


@pytest.fixture
def broker(request, testbed):
    """The shared broker. With an indirect parameter, which `own_broker` sets, an ouzel for this test alone."""
    if not hasattr(request, "param"):
        return request.getfixturevalue("shared_broker")

    arguments = {"count": 1, "shards": launch.SHARDS, **request.param}
    return testbed.enter_context(launch.started(testbed.binary, testbed.mkdir("broker"), **arguments))


@pytest.fixture
def client(testbed, broker):
    """A client that sends single requests."""
    client = Client(broker.bootstrap)
    client.reconnects = True
    testbed.callback(client.close)
    return client


@pytest.fixture
def new_queue(testbed, client):
    """A function that returns a started queue with some settings, by default of a new topic."""

    def start(settings=None, topic=None):
        queue = Queue(client, topic or client.create())
        testbed.callback(queue.close)
        return queue.start(settings)

    return start


@pytest.fixture
def dead_letters(client):
    """A topic that accepts dead letters."""
    return client.create(name=fresh("dlq.jobs"), config={TAKES_DEAD_LETTERS: "true"})


@pytest.fixture
def queue(new_queue):
    return new_queue()
