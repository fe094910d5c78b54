"""The committed offsets of groups follow the source until a group is used on the target."""

import pytest

from harness import wire
from harness.mirror_sides import Mirror, eventually
from harness.queues import Queue
from harness.results import until
from harness.transactions import errors
from harness.transactions.client import OF_GROUP, only
from harness.transactions.producer import Producer


@pytest.fixture(autouse=True)
def orders(source):
    source.create(name="orders")
    source.append("orders", *"abcdefghij")


def test_groups_follow_forwards_and_backwards_until_they_are_used_here(mirror, source, target):
    groups = ("committed-here", "joined-here", "rewound", "working")
    for group in (*groups, "skipped"):
        source.commit(group, "orders", 5)
    mirror.run("--skip-group", "skip*")
    for group in groups:
        mirror.expect_position(group, "orders", 5)

    target.commit("committed-here", "orders", 6)
    target.join("joined-here", "orders")
    for group, offset in zip(groups, (9, 9, 2, 9)):
        source.commit(group, "orders", offset)

    mirror.expect_position("rewound", "orders", 2)
    mirror.expect_position("working", "orders", 9)
    assert [target.position(group, "orders") for group in ("committed-here", "joined-here", "skipped")] == [6, 5, -1]


@pytest.mark.slow
def test_a_group_that_has_moved_for_one_topic_still_follows_in_the_others(mirror, source, target):
    source.create(name="payments")
    source.append("payments", *"abcdefghij")
    for topic in ("orders", "payments"):
        source.commit("billing", topic, 5)
    mirror.run()
    for topic in ("orders", "payments"):
        mirror.expect_position("billing", topic, 5)

    target.commit("billing", "orders", 6)
    for topic in ("orders", "payments"):
        source.commit("billing", topic, 9)

    mirror.expect_position("billing", "payments", 9)
    assert target.position("billing", "orders") == 6


def test_a_copier_that_ignores_rewinds_is_noticed(mirror, source, target):
    for group in ("rewound", "working"):
        source.commit(group, "orders", 5)
    mirror.run("--mutation", "mirror_rewind_ignored")
    for group in ("rewound", "working"):
        mirror.expect_position(group, "orders", 5)

    source.commit("rewound", "orders", 2)
    source.commit("working", "orders", 9)

    mirror.expect_position("working", "orders", 9)
    assert target.position("rewound", "orders") == 5


def test_an_offset_keeps_its_metadata_but_not_its_leader_epoch(mirror, source, target):
    row = {"PartitionIndex": 0, "CommittedOffset": 4, "CommittedLeaderEpoch": 7, "CommittedMetadata": "stream time"}
    topics = [{"Name": "orders", "Partitions": [row]}]
    source.must(source.coordinator("counts", OF_GROUP), "OffsetCommit", 8, GroupId="counts", Topics=topics)

    mirror.run()

    mirror.expect_position("counts", "orders", 4)
    response = target.must(target.coordinator("counts", OF_GROUP), "OffsetFetch", 7, GroupId="counts", Topics=None)
    assert (only(response, "Metadata"), only(response, "CommittedLeaderEpoch")) == ("stream time", -1)


@pytest.mark.slow
def test_a_group_is_never_ahead_of_the_mirror(mirror, source, target):
    producer = Producer(source, 2).init()
    producer.send("orders", "open")
    source.write("orders", "after the open transaction")
    source.commit("uncommitted-reader", "orders", 12)

    mirror.run()

    mirror.expect_equal("orders")
    assert eventually(True, lambda: mirror.status()["orders"]["reported_ms"] > 0)
    assert target.position("uncommitted-reader", "orders") <= 10
    producer.commit()
    mirror.expect_position("uncommitted-reader", "orders", 12)


@pytest.mark.slow
def test_a_share_group_continues_at_its_start_offset(mirror, source, target):
    assert Queue(source, "orders", "workers").try_reset(7) == errors.NONE
    mirror.copy("orders")

    mirror.promote("orders")

    target.look_up("orders")
    assert Queue(target, "orders", "workers").progress()[0] == 7


def wait_until_in_sync(mirror, topic):
    assert eventually(True, lambda: mirror.status().get(topic, {}).get("synced_ms", 0) > 0)


def commit_all(side, group, partition_counts, offset):
    """Commits the same offset in every partition of some topics."""
    topics = [
        {"Name": name, "Partitions": [{"PartitionIndex": index, "CommittedOffset": offset} for index in range(count)]}
        for name, count in partition_counts.items()
    ]
    side.must(side.coordinator(group, OF_GROUP), "OffsetCommit", 8, GroupId=group, Topics=topics)


@pytest.mark.slow
def test_the_first_copy_of_an_added_topic_only_holds_back_the_groups_that_read_it(mirror, source, target):
    copier = mirror.run()
    wait_until_in_sync(mirror, "orders")
    copier.kill()
    source.create(name="archive")
    source.write("archive", *["x" * 10_000] * 200)
    source.commit("billing", "orders", 5)
    for topic in ("orders", "archive"):
        source.commit("audit", topic, 7)

    # At this rate, the first copy takes more than three minutes.
    mirror.run("--rate", "10KiB")

    mirror.expect_position("billing", "orders", 5)
    source.commit("billing", "orders", 9)
    mirror.expect_position("billing", "orders", 9)
    for topic in ("orders", "archive"):
        mirror.expect_position("audit", topic, 0)
    assert eventually(True, lambda: "don't wait for its first copy" in mirror.problem_text("archive", "group"))
    assert mirror.status()["archive"]["synced_ms"] == 0


@pytest.mark.slow
@pytest.mark.parametrize("is_output_new", [False, True], ids=["output was in sync", "output is new"])
def test_groups_neither_get_ahead_of_a_lagging_output_nor_skip_their_backlog(mirror, source, target, is_output_new):
    for group in ("rewound", "working"):
        source.commit(group, "orders", 5)
    source.delete_records("orders", 2)
    if not is_output_new:
        source.create(name="output")
    mirror.run()
    mirror.expect_position("working", "orders", 5)
    wait_until_in_sync(mirror, "orders" if is_output_new else "output")
    if is_output_new:
        source.create(name="output")
    producer = Producer(source, 2, timeout_ms=600_000).init()
    producer.send("output", "open")
    assert eventually(True, lambda: "ends its open transaction" in mirror.problem_text("orders", "group"))

    for group, offset in (("working", 9), ("rewound", 3), ("new", 8)):
        source.commit(group, "orders", offset)
    assert Queue(source, "orders", "workers").try_reset(7) == errors.NONE

    mirror.expect_position("new", "orders", 2)
    mirror.expect_position("rewound", "orders", 3)
    target.look_up("orders")
    assert eventually(2, lambda: Queue(target, "orders", "workers").progress()[0]) == 2
    assert target.position("working", "orders") == 5
    producer.commit()
    mirror.expect_position("new", "orders", 8)
    mirror.expect_position("working", "orders", 9)


@pytest.mark.slow
def test_a_large_group_with_members_here_gets_all_of_its_copies_renewed(testbed, source, new_side):
    # Copies are renewed after half of the retention.
    target = new_side(settings={"offsets.retention.minutes": 1})
    mirror = Mirror(testbed, source, target)
    # The broker handles 2,048 offsets at a time, in the order of their topics.
    source.create(2048, name="many")
    commit_all(source, "billing", {"many": 2048, "orders": 1}, 0)
    mirror.run()
    mirror.expect_position("billing", "orders", 0)
    member = target.join("billing", "many")
    ends = target.ends("__consumer_offsets")
    log = max(ends, key=ends.get)
    route = target.coordinator("billing", OF_GROUP)
    epoch = only(target.must(route, "ConsumerGroupDescribe", 0, GroupIds=["billing"]), "MemberEpoch")

    def is_renewed():
        target.heartbeat("billing", member, epoch)
        fields = target.fetch_fields("__consumer_offsets", ends[log], log)
        response = target.ask(target.leader("__consumer_offsets", log), "Fetch", 12, **fields)
        return b"orders" in (only(response, "Records") or b"")

    assert eventually(True, is_renewed)


@pytest.mark.slow
def test_a_group_with_more_topics_than_fit_in_a_request_is_copied_and_taken_over(mirror, source, target):
    names = [f"topic-{index:04}" for index in range(1001)]
    rows = [{"Name": name, "NumPartitions": 1, "ReplicationFactor": -1} for name in names]
    source.must(source.any_node, "CreateTopics", 7, Topics=rows, timeoutMs=wire.WITHIN_MS)
    source.wait_for_partitions(names[-1], 1)
    source.write(names[-1], "a", "b")
    commit_all(source, "sink", dict.fromkeys(names, 1), 0)

    copier = mirror.run()

    mirror.expect_position("sink", names[-1], 0)
    copier.kill()
    mirror.promote("*", "--tail-only")
    target.commit("sink", names[-1], 2)
    back = mirror.reversed()
    back.run("--adopt")
    # Topics are adopted one at a time.
    assert until("following", lambda: back.states().get(names[-1]), 300, 1) == "following"
    back.expect_position("sink", names[-1], 2)
