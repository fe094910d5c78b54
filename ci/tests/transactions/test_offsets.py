"""Offsets of groups in transactions (KIP-447)."""

from harness import schemas
from harness.transactions import errors
from harness.transactions.client import OF_GROUP, error_of, eventually, fresh, only
from harness.transactions.errors import ILLEGAL_GENERATION, NONE, UNKNOWN_MEMBER_ID, UNSTABLE_OFFSET_COMMIT

from .marks import both_protocols, shares_the_broker

pytestmark = shares_the_broker

OFFSET_METADATA_TOO_LARGE = 12


def complete(producer, commit=True):
    producer.end(commit)
    producer.wait_for("CompleteCommit" if commit else "CompleteAbort")


@both_protocols
def test_a_negative_offset_is_committed_as_it_was_sent(client, new_producer):
    topic, group, producer = client.create(), fresh("group"), new_producer()
    producer.send_offset(group, topic, -2)
    producer.commit()
    assert client.stable_offset(group, topic, 0) == -2


@both_protocols
def test_a_pending_offset_is_unstable(client, new_producer):
    topic, group, producer = client.create(3), fresh("group"), new_producer()
    client.commit(group, topic, 1)
    client.commit(group, topic, 2, partition=1)
    for commit in (False, True):
        producer.send_offset(group, topic, 4)
        producer.send_offset(group, topic, 5, metadata="note")
        producer.send_offset(group, topic, 6, partition=2)
        for version in (7, 8, 9, 10):
            found = [client.committed(group, topic, partition, version=version) for partition in range(3)]
            expected = [(UNSTABLE_OFFSET_COMMIT, -1), (NONE, 2), (UNSTABLE_OFFSET_COMMIT, -1)]
            assert found == expected, f"stable offsets in version {version}"
        found = [client.committed(group, topic, partition, stable=False) for partition in range(3)]
        assert found == [(NONE, 1), (NONE, 2), (NONE, -1)], "offsets without the flag"
        assert schemas.errors(all_offsets(client, group)) == [UNSTABLE_OFFSET_COMMIT], "the errors of all offsets"
        producer.end(commit)
        found = [client.stable_offset(group, topic, partition) for partition in range(3)]
        assert found == ([5, 2, 6] if commit else [1, 2, -1]), "the offsets after the end"
    assert "note" in schemas.values(all_offsets(client, group), "Metadata"), "the metadata"


def all_offsets(client, group):
    return client.ask(
        client.coordinator(group, OF_GROUP), "OffsetFetch", 7, GroupId=group, Topics=None, RequireStable=True
    )


@both_protocols
def test_the_offset_that_was_written_last_wins(client, new_producer):
    topic, group, one, two = client.create(), fresh("group"), new_producer(), new_producer()
    one.send_offset(group, topic, 7)
    client.commit(group, topic, 3)
    complete(one)
    assert client.stable_offset(group, topic) == 3, "a plain commit after a pending offset"
    one.send_offset(group, topic, 20)
    two.send_offset(group, topic, 10)
    complete(two)
    assert client.committed(group, topic) == (UNSTABLE_OFFSET_COMMIT, -1), "an earlier offset that is still pending"
    complete(one)
    assert client.stable_offset(group, topic) == 10, "commits in the reverse order"
    one.send_offset(group, topic, 30)
    two.send_offset(group, topic, 40)
    complete(two, False)
    complete(one)
    assert client.stable_offset(group, topic) == 30, "a later offset that aborts"
    one.send_offset(group, topic, 50)
    two.send_offset(group, topic, 60)
    one.send_offset(group, topic, 70)
    complete(one)
    complete(two)
    assert client.stable_offset(group, topic) == 70, "an offset that is written again"


@both_protocols
def test_a_deletion_wins_over_a_pending_offset(client, new_producer):
    topic, producer = client.create(), new_producer()
    for api, version in [("OffsetDelete", 0), ("DeleteGroups", 2)]:
        group = fresh("group")
        client.commit(group, topic, 1)
        producer.send_offset(group, topic, 2)
        client.must(
            client.coordinator(group, OF_GROUP),
            api,
            version,
            GroupId=group,
            GroupsNames=[group],
            Topics=[{"Name": topic, "Partitions": [{}]}],
        )
        complete(producer)
        assert client.stable_offset(group, topic) == -1, f"the offset after {api}"


@both_protocols
def test_one_transaction_spans_many_groups(client, new_producer):
    # Some of these groups share a partition of `__consumer_offsets`.
    topic, groups, producer = client.create(), [fresh("group") for _ in range(30)], new_producer()
    for commit, first in [(True, 0), (False, 100)]:
        for number, group in enumerate(groups):
            producer.send_offset(group, topic, first + number)
        producer.end(commit)
    assert [client.stable_offset(group, topic) for group in groups] == list(range(30))


@both_protocols
def test_a_bad_offset_spoils_no_other(client, new_producer, protocol):
    topic, group, producer = client.create(2), fresh("group"), new_producer()
    producer.send_offset(group, topic, 1)
    assert producer.try_offset(group, fresh("absent"), 2) == errors.UNKNOWN_TOPIC_OR_PARTITION, "an unknown topic"
    found = producer.try_offset(group, topic, 2, partition=2)
    assert found == errors.UNKNOWN_TOPIC_OR_PARTITION, "an unknown partition"
    error = producer.try_offset(group, topic, 2, partition=1, metadata="x" * 5000)
    assert error == OFFSET_METADATA_TOO_LARGE, "long metadata"
    if protocol == 2:
        client.topic_ids["absent"] = b"an unknown topic"
        found = producer.but(TxnOffsetCommit=6).try_offset(group, "absent", 2)
        assert found == errors.UNKNOWN_TOPIC_ID, "an unknown topic id"
    producer.commit()
    assert [client.stable_offset(group, topic, partition) for partition in (0, 1)] == [1, -1]


@both_protocols
def test_the_generation_fences_offsets(client, new_producer):
    topic, group, producer = client.create(), fresh("group"), new_producer()
    route = client.coordinator(group, OF_GROUP)

    def join(member, subscription):
        joined = client.must(
            route,
            "JoinGroup",
            3,
            GroupId=group,
            MemberId=member,
            SessionTimeoutMs=60_000,
            RebalanceTimeoutMs=60_000,
            ProtocolType="suites",
            Protocols=[{"Name": "a", "Metadata": subscription}],
        )
        return joined["MemberId"], joined["GenerationId"]

    member, old = join("", "first")
    client.must(
        route, "SyncGroup", 2, GroupId=group, MemberId=member, GenerationId=old, Assignments=[{"MemberId": member}]
    )
    producer.send_offset(group, topic, 1, member=member, generation=old)
    _, new = join(member, "second")
    for subject, name, generation, error in [
        ("an old generation", member, old, ILLEGAL_GENERATION),
        ("a future generation", member, new + 1, ILLEGAL_GENERATION),
        ("an unknown member", "stranger", new, UNKNOWN_MEMBER_ID),
        ("no member, as before KIP-447", "", -1, NONE),
        ("a member before its SyncGroup", member, new, NONE),
    ]:
        found = producer.try_offset(group, topic, 9 if error else 2, member=name, generation=generation)
        assert found == error, subject
    assert producer.try_offset(group, topic, 9, member=member, generation=old) == ILLEGAL_GENERATION, "a last refusal"
    client.must(route, "LeaveGroup", 2, GroupId=group, MemberId=member)
    producer.commit()
    assert client.stable_offset(group, topic) == 2, "the offset, although the member has left"


@both_protocols
def test_a_heartbeat_may_overtake_an_offset(client, new_producer):
    """KIP-1251: an older member epoch is valid for a partition that the member has owned since that epoch."""
    first, second, group, producer = client.create(), client.create(), fresh("group"), new_producer()
    member = {
        "GroupId": group,
        "MemberId": "member",
        "MemberEpoch": 0,
        "RebalanceTimeoutMs": 60_000,
        "TopicPartitions": [],
    }

    def owned_after_heartbeat(topics):
        response = client.must(
            client.coordinator(group, OF_GROUP), "ConsumerGroupHeartbeat", 1, SubscribedTopicNames=topics, **member
        )
        member["MemberEpoch"] = response["MemberEpoch"]
        if response["Assignment"]:
            member["TopicPartitions"] = only(response, "TopicPartitions")
        return len(member["TopicPartitions"])

    def subscribe(*topics):
        assert eventually(len(topics), lambda: owned_after_heartbeat(topics)) == len(topics), "the topics of the member"
        return member["MemberEpoch"]

    old, new = subscribe(first), subscribe(first, second)
    producer.send_offset(group, second, 1, member="member", generation=new)
    for subject, topic, name, epoch, error in [
        ("an old epoch for an old partition", first, "member", old, NONE),
        ("an old epoch for a new partition", second, "member", old, ILLEGAL_GENERATION),
        ("a future epoch", first, "member", new + 1, ILLEGAL_GENERATION),
        ("an unknown member", first, "stranger", new, UNKNOWN_MEMBER_ID),
    ]:
        assert producer.try_offset(group, topic, 9 if error else 2, member=name, generation=epoch) == error, subject
    producer.commit()
    assert [client.stable_offset(group, topic) for topic in (first, second)] == [2, 1]


@both_protocols
def test_a_transaction_may_add_a_group_and_no_offset(client, new_producer):
    topic, group, producer = client.create(), fresh("group"), new_producer()
    assert [producer.try_add_group(group) for _ in range(2)] == [NONE] * 2, "AddOffsetsToTxn, twice"
    assert (producer.state(), client.committed(group, topic)) == ("Ongoing", (NONE, -1)), "the state and the offset"
    complete(producer)
    assert error_of(all_offsets(client, group)) == NONE, "the error of all offsets"
