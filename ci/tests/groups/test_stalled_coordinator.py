"""A KIP-848 member of librdkafka whose coordinator stalls during a rebalance.

librdkafka gives up on a heartbeat after one interval. Its next heartbeats only contain what has changed, so they do not
tell the coordinator that a response was lost.
"""

import signal
import time

import pytest

from harness.options import only_if
from harness.transactions.client import OF_GROUP, Client

from .clients import with_clients

pytestmark = [
    only_if(lambda options: options.broker == "ouzel" and options.nodes == 1 and not options.bootstrap),
    with_clients(["confluent-kafka+consumer"]),
]

# Longer than two heartbeat intervals plus the second between librdkafka's checks for timeouts.
STALL_S = 2.5
# The members do not commit, because a commit in flight would keep their heartbeat from reaching the coordinator.
NEVER_MS = 600_000


class ScriptedMember:
    """A member that only sends a heartbeat when the test tells it to."""

    def __init__(self, requests, group):
        self.requests, self.group, self.epoch = requests, group, 0

    def join(self, topics):
        return self.heartbeat(SubscribedTopicNames=topics, RebalanceTimeoutMs=60_000, TopicPartitions=[])

    def heartbeat(self, **fields):
        coordinator = self.requests.coordinator(self.group, OF_GROUP)
        fields = {"GroupId": self.group, "MemberId": "scripted", "MemberEpoch": self.epoch, **fields}
        response = self.requests.must(coordinator, "ConsumerGroupHeartbeat", 1, **fields)
        self.epoch = response["MemberEpoch"]
        return response


@pytest.fixture
def requests(testbed, broker):
    """A client that sends single requests."""
    client = Client(broker.bootstrap)
    testbed.callback(client.close)
    return client


def stall(broker):
    broker.process.send_signal(signal.SIGSTOP)
    try:
        time.sleep(STALL_S)
    finally:
        broker.process.send_signal(signal.SIGCONT)


def test_a_member_that_misses_a_new_epoch_keeps_its_partitions(new_group, broker, requests):
    group = new_group({"t": 2})
    member = group.start("a", commit_ms=NEVER_MS)
    group.until_shared(2)
    group.progressed()

    ScriptedMember(requests, group.name).join(["absent"])
    stall(broker)

    group.progressed(100)
    assert all(event["at"] for event in member.said("owns"))


def test_a_member_that_misses_a_new_partition_gets_it_again(new_group, broker, requests):
    """The member gets the only partition of one topic at once, and waits for one of the three of another topic."""
    group = new_group({"free": 1, "taken": 3})
    _, taken = group.topics
    # Starting the member's process could take longer than the owner's session.
    host = group.client.common()
    owner = ScriptedMember(requests, group.name)
    owner.join([taken])
    member = group.start("a", host, commit_ms=NEVER_MS)
    group.until(lambda: owner.heartbeat() and member.said("read"), "the member reads the free partition")

    owner.heartbeat(TopicPartitions=owner.heartbeat()["Assignment"]["TopicPartitions"])
    stall(broker)

    # The owner stays in the group, because a rebalance would also send the assignment again.
    group.until(lambda: owner.heartbeat() and len(member.owned()) == 2, "the member has the revoked partition")
