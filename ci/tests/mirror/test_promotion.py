"""`ouzel mirror promote`, and the way back with `--adopt`."""

import concurrent.futures
import time

import pytest

from harness.mirror_sides import WITHIN_S, eventually
from harness.transactions import errors, records
from harness.transactions.producer import Producer


@pytest.fixture(autouse=True)
def topics(source):
    """Two topics with three records, of which the group `billing` has read one."""
    for topic in ("orders", "payments"):
        source.create(name=topic)
        source.write(topic, "a", "b", "c")
        source.commit("billing", topic, 1)


def test_a_promoted_topic_is_writable_immediately_while_the_others_keep_following(mirror, source, target):
    mirror.run()
    mirror.expect_position("billing", "orders", 1)

    mirror.promote("ord*")

    first = target.produce_once("orders", "ours")
    assert (first["ErrorCode"], first["BaseOffset"]) == (errors.NONE, 3)
    assert mirror.states() == {"orders": "promoted", "payments": "following"}
    assert target.produce_once("payments", "stray")["ErrorCode"] != errors.NONE
    mirror.promote("ord*")

    # An application that was forgotten keeps using the source, and the copier is still running.
    for topic in ("orders", "payments"):
        source.write(topic, "late", "late")
        source.commit("billing", topic, 3)
    mirror.expect_equal("payments")
    mirror.expect_position("billing", "payments", 3)
    assert target.position("billing", "orders") == 1
    assert target.values("orders") == ["a", "b", "c", "ours"]


def test_a_promotion_that_accepts_loss_needs_no_source(mirror, source, target):
    mirror.copy("orders", "payments")
    source.write("orders", "never copied")
    source.broker.kill()

    mirror.promote("*", "--accept-loss", "--dry-run")
    assert set(mirror.states().values()) == {"following"}
    output = mirror.promote("*", "--accept-loss")

    assert "missing" in output
    assert set(mirror.states().values()) == {"promoted"}
    assert target.append("orders", "ours") == 3


def test_an_open_transaction_or_a_member_at_the_source_blocks_the_promotion(mirror, source):
    mirror.copy("orders", "payments")
    Producer(source, 2).init().send("orders", "open")
    source.commit("audit", "payments", 1)
    source.join("audit", "payments")

    output = mirror.refusal("*", "--wait", "1s")

    assert "transaction" in output
    assert "audit" in output


def test_the_old_cluster_adopts_a_promoted_topic_and_takes_over_again(mirror, source, target):
    mirror.copy("orders", "payments")
    # No copier is running, so the promotion itself has to copy these.
    source.write("orders", "d")
    source.commit("billing", "orders", 2)
    mirror.promote("*")
    assert (target.values("orders"), target.position("billing", "orders")) == (list("abcd"), 2)
    target.write("orders", "e", "f")
    target.commit("billing", "orders", 5)
    old_id, back = source.topic_ids["orders"], mirror.reversed()

    back.run("--adopt")

    back.expect_equal("orders")
    back.expect_position("billing", "orders", 5)
    assert source.produce_once("orders", "stray")["ErrorCode"] != errors.NONE
    source.look_up("orders")
    assert source.topic_ids["orders"] == old_id, "the topic was not copied again"

    back.promote("*")
    assert source.append("orders", "g") == 6

    mirror.run("--adopt")
    mirror.expect_equal("orders")
    assert target.values("orders") == list("abcdefg")


@pytest.mark.slow
def test_a_topic_with_records_that_the_standby_never_got_is_not_adopted(mirror, source, target):
    mirror.copy("orders", "payments")
    source.write("orders", "never copied")
    mirror.promote("*", "--accept-loss")
    for topic in ("orders", "payments"):
        target.write(topic, "x", "y")
    back = mirror.reversed()

    back.run("--adopt")

    back.expect_equal("payments")
    assert eventually(True, lambda: back.status()["payments"]["reported_ms"] > 0)
    assert source.values("orders") == ["a", "b", "c", "never copied"]


@pytest.mark.slow
def test_a_forgotten_copier_does_not_adopt_a_topic_after_the_switch_back(mirror, source, target):
    mirror.copy("orders", "payments")
    mirror.promote("*")
    back = mirror.reversed()
    copier = back.run("--adopt")
    following = {"orders": "following", "payments": "following"}
    assert eventually(following, back.states) == following
    back.promote("orders")

    copier.kill()
    target.write("payments", "d")
    target.commit("billing", "payments", 4)
    copier.start()

    back.expect_position("billing", "payments", 4)
    assert back.states() == {"orders": "promoted", "payments": "following"}
    assert source.append("orders", "d") == 3


@pytest.mark.slow
def test_a_producer_at_the_source_blocks_the_promotion(mirror, source):
    mirror.copy("orders")

    with concurrent.futures.ThreadPoolExecutor() as pool:
        refusal = pool.submit(mirror.refusal, "orders", "--wait", "5s")
        while not concurrent.futures.wait([refusal], 0.1).done:
            source.write("orders", "busy")

    assert "orders" in refusal.result()


@pytest.mark.slow
def test_the_status_warns_if_the_source_grows_after_a_promotion(mirror, source):
    mirror.run()
    mirror.expect_equal("orders")
    mirror.promote("orders")

    source.write("orders", "stranded")

    mirror.expect_problem("orders", "source-grew")


@pytest.mark.slow
def test_a_promotion_catches_up_with_a_busy_source_while_the_copier_is_running(mirror, source):
    # The copier wins most imports, so with this many partitions the promotion is always proving one of them again.
    partition_count = 24
    source.grow("orders", partition_count)
    mirror.run()
    mirror.expect_equal("orders", "payments")
    busy = source.produce_fields("orders", dict.fromkeys(range(partition_count), records.build(["busy"])))

    with concurrent.futures.ThreadPoolExecutor() as pool:
        refusal = pool.submit(mirror.refusal, "*", "--wait", "3s")
        deadline = time.monotonic() + WITHIN_S
        while not refusal.done():
            assert time.monotonic() < deadline, "the promotion never catches up"
            source.must(source.any_node, "Produce", 11, **busy)

    assert "orders is still getting records" in refusal.result()


def test_a_group_that_started_here_without_its_offsets_blocks_the_promotion(mirror, source, target):
    copier = mirror.run("--skip-group", "billing")
    mirror.expect_equal("orders", "payments")
    copier.kill()
    target.join("billing", "orders")

    assert "--skip-group billing" in mirror.refusal("*")
    mirror.promote("*", "--skip-group", "billing")


def test_a_loss_that_the_plan_did_not_show_blocks_the_promotion_once(mirror, source):
    mirror.copy("orders", "payments")
    source.write("orders", "d", "e")
    source.delete_records("orders", 4)

    assert "deleted offsets 3 to 3" in mirror.refusal("orders")
    mirror.promote("orders")
    mirror.expect_equal("orders")
