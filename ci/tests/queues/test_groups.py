"""The members, start offsets and settings of share groups."""

import collections
import json

import pytest

from harness import schemas
from harness.nodes import nodes_of
from harness.queues import (
    ACCEPT,
    ATTEMPTS,
    BACKOFF_MS,
    DELAY_MS,
    ISOLATION,
    LOCK_MS,
    LOCKS,
    ORDER,
    START,
    Member,
    Queue,
    values,
)
from harness.transactions import errors, records
from harness.transactions.client import error_of, eventually, fresh

from .marks import shares_the_broker

pytestmark = shares_the_broker

HOUR_MS = 3_600_000
CONSUMER = {"MemberId": "member", "RebalanceTimeoutMs": 60_000, "SubscribedTopicNames": ["any"], "TopicPartitions": []}
BAD_SETTINGS = {
    START: ["none", "by_duration:", "by_duration:1h", "by_duration:-PT1H"],
    LOCK_MS: [999, 12 * HOUR_MS + 1, "x"],
    ATTEMPTS: [0, 101],
    LOCKS: [99, 4001],
    ISOLATION: ["serializable"],
    BACKOFF_MS: [-1],
    DELAY_MS: [-1],
    ORDER: ["value"],
    "unknown": [1],
}


def test_a_bad_heartbeat_gets_its_error_and_the_member_stays(queue):
    member = queue.join()
    assert error_of(member.heartbeat(MemberId="stranger")) == errors.UNKNOWN_MEMBER_ID
    assert error_of(member.heartbeat(MemberEpoch=member.epoch + 1)) == errors.FENCED_MEMBER_EPOCH
    for changes in [
        {"MemberId": ""},
        {"MemberEpoch": -2},
        {"RackId": ""},
        {"SubscribedTopicNames": None},
        {"SubscribedTopicNames": []},
    ]:
        assert error_of(Member(queue).heartbeat(**changes)) == errors.INVALID_REQUEST, changes

    assert member.partitions() == [0]
    assert schemas.values(queue.describe(), "MemberId") == [member.id]


def test_a_share_group_refuses_the_requests_of_consumer_groups(queue):
    joined = queue.ask(
        "JoinGroup",
        5,
        SessionTimeoutMs=30_000,
        RebalanceTimeoutMs=30_000,
        ProtocolType="consumer",
        Protocols=[{"Name": "range"}],
    )
    assert error_of(joined) == errors.INCONSISTENT_GROUP_PROTOCOL
    for version in (8, 9):
        assert (
            error_of(queue.ask("OffsetCommit", version, Topics=[{"Name": queue.topic, "Partitions": [{}]}]))
            == errors.GROUP_ID_NOT_FOUND
        )
    assert error_of(queue.ask("ConsumerGroupHeartbeat", 1, **CONSUMER)) == errors.GROUP_ID_NOT_FOUND
    assert error_of(queue.ask("ConsumerGroupDescribe", 1, GroupIds=[queue.group])) == errors.GROUP_ID_NOT_FOUND
    assert queue.progress() == (0, 0)


def test_a_consumer_group_refuses_the_requests_of_share_groups(client):
    queue = Queue(client, client.create())
    client.commit(queue.group, queue.topic, 7)

    found = [
        error_of(Member(queue).heartbeat()),
        error_of(queue.describe()),
        queue.try_reset(0),
        queue.try_delete_offsets(),
    ]
    assert found == [errors.GROUP_ID_NOT_FOUND] * 4
    assert client.committed(queue.group, queue.topic) == (errors.NONE, 7)


def test_a_group_is_listed_with_its_type_and_its_state(queue):
    def listed(kind):
        rows = queue.ask("ListGroups", 5, TypesFilter=[kind])["Groups"]
        return [
            (row["GroupType"], row["ProtocolType"], row["GroupState"]) for row in rows if row["GroupId"] == queue.group
        ]

    assert listed("share") == [("share", "share", "Empty")]

    queue.join()
    assert (listed("Share"), listed("consumer")) == ([("share", "share", "Stable")], [])


@pytest.mark.parametrize(("partition_count", "member_count"), [(6, 3), (2, 6)])
def test_every_member_gets_every_partition(client, new_queue, partition_count, member_count):
    queue = new_queue(topic=client.create(partition_count))
    members = [queue.join() for _ in range(member_count)]

    expected = [[*range(partition_count)]] * member_count
    assert eventually(expected, lambda: [member.partitions() for member in members]) == expected


def test_the_members_of_a_wide_topic_get_windows_that_cover_it_evenly(client, new_queue):
    def loads():
        assignments = [member.partitions() for member in members]
        return [len(one) for one in assignments], list(collections.Counter(sum(assignments, [])).values())

    queue = new_queue(topic=client.create(96))
    members = [queue.join() for _ in range(3)]

    expected = ([64] * 3, [2] * 96)
    assert eventually(expected, loads) == expected


@pytest.mark.parametrize(
    ("start", "first"), [("earliest", "old"), ("by_duration:PT1H", "recent"), ("latest", "after the assignment")]
)
def test_the_start_is_fixed_before_the_first_assignment(client, new_queue, start, first):
    topic = client.create()
    client.append(topic, "old", timestamp=records.now_ms() - 2 * HOUR_MS)
    client.append(topic, "recent")

    queue = new_queue({START: start}, topic)
    queue.add("after the assignment")
    assert values(queue.session().take()) == [first]


def test_an_added_partition_starts_at_its_beginning(client, new_queue):
    queue = new_queue({START: "latest"})
    client.must(
        client.any_node,
        "CreatePartitions",
        3,
        Topics=[{"Name": queue.topic, "Count": 2, "Assignments": None}],
        TimeoutMs=30_000,
    )
    client.wait_for_partitions(queue.topic, 2)
    client.produce(queue.topic, records.build("a"), 1)

    assert eventually([0, 1], queue.join().partitions) == [0, 1]
    assert queue.session(partition=1).take() == [(0, 1, "a")]


def test_the_jobs_of_an_added_partition_are_reported_without_a_worker(broker, client, new_queue):
    def reported(node):
        return [
            (row["partition"], row["lag"])
            for row in json.loads(node.run("group", "describe", queue.group, "--json"))["offsets"]
        ]

    queue = new_queue({START: "latest"})
    client.must(
        client.any_node,
        "CreatePartitions",
        3,
        Topics=[{"Name": queue.topic, "Count": 3, "Assignments": None}],
        TimeoutMs=30_000,
    )
    client.wait_for_partitions(queue.topic, 3)
    client.produce(queue.topic, records.build("abc"), 1)

    assert [queue.progress(index) for index in range(3)] == [(0, 0), (0, 3), (0, 0)]
    everything = queue.ask("DescribeShareGroupOffsets", 1, Groups=[{"GroupId": queue.group, "Topics": None}])
    assert schemas.values(everything, "Lag") == [0, 3, 0]
    for node in nodes_of(broker):
        assert reported(node) == [(0, 0), (1, 3), (2, 0)]

    lag = f'ouzel_consumergroup_lag_sum{{consumergroup="{queue.group}"}} 3\n'
    assert eventually(True, lambda: any(lag in node.get("/metrics")[1] for node in nodes_of(broker)))


def test_a_topic_that_is_created_under_a_member_starts_at_its_beginning(client):
    queue = Queue(client, fresh("later"))
    member = Member(queue)
    assert member.partitions() == []

    for job in ("created", "created again"):
        client.create(name=queue.topic)
        queue.add(job)
        assert eventually([0], member.partitions) == [0]
        assert queue.progress() == (0, 1), job
        client.delete(queue.topic)


def test_a_reset_below_the_log_starts_at_its_first_job(client, queue):
    queue.add(*"abc")
    client.delete_records(queue.topic, 2)
    assert (queue.try_reset(0), queue.progress()) == (errors.NONE, (2, 1))


def test_a_group_with_members_keeps_its_offsets(queue):
    queue.add("a")
    queue.join()
    assert [queue.try_reset(1), queue.try_delete_offsets(), queue.try_delete()] == [errors.NON_EMPTY_GROUP] * 3
    assert queue.progress() == (0, 1)


def test_a_reset_delivers_finished_jobs_again_and_fences_an_older_session(queue):
    queue.add(*"abc")
    older = queue.session()
    older.settle(older.take(3)[:2])

    assert queue.try_reset(1) == errors.NONE
    assert older.acknowledge((2, 2, ACCEPT)) != errors.NONE
    assert queue.progress() == (1, 2)
    assert queue.session().take(2) == [(1, 1, "b"), (2, 1, "c")]


def test_a_reset_creates_a_group(client):
    queue = Queue(client, client.create())
    queue.add(*"ab")
    assert queue.try_reset(1) == errors.NONE
    assert (queue.describe()["GroupState"], queue.progress()) == ("Empty", (1, 1))


@pytest.mark.parametrize("delete", [Queue.try_delete, Queue.try_delete_offsets])
def test_a_group_starts_anew_after_a_deletion(queue, delete):
    queue.add(*"ab")
    older = queue.session()
    older.settle(older.take())

    assert delete(queue) == errors.NONE
    assert queue.progress() == (-1, -1)
    assert queue.start().session().take() == [(0, 1, "a")]


def test_each_group_gets_each_job(queue, new_queue):
    queue.add("a")
    for session in (queue.session(), new_queue(topic=queue.topic).session()):
        assert session.settle(session.take()) == [(0, 1, "a")]


def test_a_bad_setting_is_refused_with_the_rest_of_its_request(queue):
    before = queue.settings()
    for name, candidates in BAD_SETTINGS.items():
        for value in candidates:
            assert queue.try_configure({ATTEMPTS: 7, name: value}) == errors.INVALID_CONFIG, f"{name}={value}"
    assert queue.settings() == before


def test_a_changed_setting_reaches_an_open_session(queue):
    session = queue.session()
    session.poll()
    queue.configure({LOCK_MS: 1000})
    assert eventually(1000, lambda: session.fetch()["AcquisitionLockTimeoutMs"]) == 1000

    queue.add("a")
    assert session.take(2) == [(0, 1, "a"), (0, 2, "a")]
