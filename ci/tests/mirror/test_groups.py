"""The committed offsets of groups follow the source until a group is used on the target."""

import pytest

from harness.mirror_sides import eventually
from harness.queues import Queue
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
