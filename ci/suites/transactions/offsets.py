"""Offsets of groups in transactions (KIP-447)."""
from suites.security import schemas
from suites.transactions import errors
from suites.transactions.client import OF_GROUP, error_of, eventually, fresh, only
from suites.transactions.errors import ILLEGAL_GENERATION, NONE, UNKNOWN_MEMBER_ID, UNSTABLE_OFFSET_COMMIT
from suites.transactions.scene import BOTH, Cases

CASES = Cases()
OFFSET_METADATA_TOO_LARGE = 12


def complete(producer, commit=True):
    producer.end(commit)
    producer.wait_for("CompleteCommit" if commit else "CompleteAbort")


@CASES(BOTH)
def a_pending_offset_is_unstable(scene):
    client = scene.client
    topic, group, producer = client.create(3), fresh("group"), scene.producer()
    client.commit(group, topic, 1), client.commit(group, topic, 2, partition=1)
    for commit in (False, True):
        producer.send_offset(group, topic, 4), producer.send_offset(group, topic, 5, metadata="note")
        producer.send_offset(group, topic, 6, partition=2)
        for version in (7, 8, 9, 10):
            found = [client.committed(group, topic, partition, version=version) for partition in range(3)]
            expected = [(UNSTABLE_OFFSET_COMMIT, -1), (NONE, 2), (UNSTABLE_OFFSET_COMMIT, -1)]
            scene.expect(f"stable offsets in version {version}", found, expected)
        found = [client.committed(group, topic, partition, stable=False) for partition in range(3)]
        scene.expect("offsets without the flag", found, [(NONE, 1), (NONE, 2), (NONE, -1)])
        scene.expect("the errors of all offsets", schemas.errors(all_offsets(client, group)), [UNSTABLE_OFFSET_COMMIT])
        producer.end(commit)
        found = [client.stable_offset(group, topic, partition) for partition in range(3)]
        scene.expect("the offsets after the end", found, [5, 2, 6] if commit else [1, 2, -1])
    scene.expect("the metadata", "note" in schemas.values(all_offsets(client, group), "Metadata"), True)


def all_offsets(client, group):
    return client.ask(
        client.coordinator(group, OF_GROUP), "OffsetFetch", 7, GroupId=group, Topics=None, RequireStable=True
    )


@CASES(BOTH)
def the_offset_that_was_written_last_wins(scene):
    client = scene.client
    topic, group, one, two = client.create(), fresh("group"), scene.producer(), scene.producer()
    one.send_offset(group, topic, 7)
    client.commit(group, topic, 3)
    complete(one)
    scene.expect("a plain commit after a pending offset", client.stable_offset(group, topic), 3)
    one.send_offset(group, topic, 20), two.send_offset(group, topic, 10)
    complete(two)
    scene.expect(
        "an earlier offset that is still pending", client.committed(group, topic), (UNSTABLE_OFFSET_COMMIT, -1)
    )
    complete(one)
    scene.expect("commits in the reverse order", client.stable_offset(group, topic), 10)
    one.send_offset(group, topic, 30), two.send_offset(group, topic, 40)
    complete(two, False), complete(one)
    scene.expect("a later offset that aborts", client.stable_offset(group, topic), 30)
    one.send_offset(group, topic, 50), two.send_offset(group, topic, 60), one.send_offset(group, topic, 70)
    complete(one), complete(two)
    scene.expect("an offset that is written again", client.stable_offset(group, topic), 70)


@CASES(BOTH)
def a_deletion_wins_over_a_pending_offset(scene):
    client = scene.client
    topic, producer = client.create(), scene.producer()
    for api, version in [("OffsetDelete", 0), ("DeleteGroups", 2)]:
        group = fresh("group")
        client.commit(group, topic, 1)
        producer.send_offset(group, topic, 2)
        client.must(client.coordinator(group, OF_GROUP), api, version, GroupId=group, GroupsNames=[group],
                    Topics=[{"Name": topic, "Partitions": [{}]}])
        complete(producer)
        scene.expect(f"the offset after {api}", client.stable_offset(group, topic), -1)


@CASES(BOTH)
def one_transaction_spans_many_groups(scene):
    client = scene.client
    # Some of these groups share a partition of `__consumer_offsets`.
    topic, groups, producer = client.create(), [fresh("group") for _ in range(30)], scene.producer()
    for commit, first in [(True, 0), (False, 100)]:
        for number, group in enumerate(groups):
            producer.send_offset(group, topic, first + number)
        producer.end(commit)
    scene.expect("the offsets", [client.stable_offset(group, topic) for group in groups], list(range(30)))


@CASES(BOTH)
def a_bad_offset_spoils_no_other(scene):
    client = scene.client
    topic, group, producer = client.create(2), fresh("group"), scene.producer()
    producer.send_offset(group, topic, 1)
    scene.expect("an unknown topic", producer.try_offset(group, fresh("absent"), 2), errors.UNKNOWN_TOPIC_OR_PARTITION)
    scene.expect(
        "an unknown partition", producer.try_offset(group, topic, 2, partition=2), errors.UNKNOWN_TOPIC_OR_PARTITION
    )
    error = producer.try_offset(group, topic, 2, partition=1, metadata="x" * 5000)
    scene.expect("long metadata", error, OFFSET_METADATA_TOO_LARGE)
    if scene.protocol == 2:
        client.topic_ids["absent"] = b"an unknown topic"
        scene.expect(
            "an unknown topic id",
            producer.but(TxnOffsetCommit=6).try_offset(group, "absent", 2),
            errors.UNKNOWN_TOPIC_ID,
        )
    producer.commit()
    scene.expect("the offsets", [client.stable_offset(group, topic, partition) for partition in (0, 1)], [1, -1])


@CASES(BOTH)
def the_generation_fences_offsets(scene):
    client = scene.client
    topic, group, producer = client.create(), fresh("group"), scene.producer()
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
        scene.expect(
            subject, producer.try_offset(group, topic, 9 if error else 2, member=name, generation=generation), error
        )
    scene.expect(
        "a last refusal", producer.try_offset(group, topic, 9, member=member, generation=old), ILLEGAL_GENERATION
    )
    client.must(route, "LeaveGroup", 2, GroupId=group, MemberId=member)
    producer.commit()
    scene.expect("the offset, although the member has left", client.stable_offset(group, topic), 2)


@CASES(BOTH)
def a_heartbeat_may_overtake_an_offset(scene):
    """KIP-1251: an older member epoch is valid for a partition that the member has owned since that epoch."""
    client = scene.client
    first, second, group, producer = client.create(), client.create(), fresh("group"), scene.producer()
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
        scene.expect(
            "the topics of the member", eventually(len(topics), lambda: owned_after_heartbeat(topics)), len(topics)
        )
        return member["MemberEpoch"]
    old, new = subscribe(first), subscribe(first, second)
    producer.send_offset(group, second, 1, member="member", generation=new)
    for subject, topic, name, epoch, error in [
        ("an old epoch for an old partition", first, "member", old, NONE),
        ("an old epoch for a new partition", second, "member", old, ILLEGAL_GENERATION),
        ("a future epoch", first, "member", new + 1, ILLEGAL_GENERATION),
        ("an unknown member", first, "stranger", new, UNKNOWN_MEMBER_ID),
    ]:
        scene.expect(
            subject, producer.try_offset(group, topic, 9 if error else 2, member=name, generation=epoch), error
        )
    producer.commit()
    scene.expect("the offsets", [client.stable_offset(group, topic) for topic in (first, second)], [2, 1])


@CASES(BOTH)
def a_transaction_may_add_a_group_and_no_offset(scene):
    client = scene.client
    topic, group, producer = client.create(), fresh("group"), scene.producer()
    scene.expect("AddOffsetsToTxn, twice", [producer.try_add_group(group) for _ in range(2)], [NONE] * 2)
    scene.expect(
        "the state and the offset", (producer.state(), client.committed(group, topic)), ("Ongoing", (NONE, -1))
    )
    complete(producer)
    scene.expect("the error of all offsets", error_of(all_offsets(client, group)), NONE)
