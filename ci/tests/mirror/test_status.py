"""Whatever the copier leaves out or waits for, an operator hears about it, along with what to do."""

import pytest

from harness import install
from harness.mirror_sides import eventually
from harness.transactions import compaction
from harness.transactions.producer import Producer


@pytest.fixture(autouse=True)
def orders(source):
    source.create(2, name="orders")
    source.write("orders", "a", "b", "c")


def expect_in_log(copier, text):
    assert eventually(True, lambda: text in install.contents(copier.log)), install.contents(copier.log)
    return install.contents(copier.log)


def test_the_status_fails_until_every_topic_has_a_mirror(mirror, source, target):
    for side in (source, target):
        side.create(name="taken")

    mirror.run()

    mirror.expect_problem("orders", "unmirrored")
    status = mirror.execute("status")
    assert status.returncode == 1
    assert "topic taken is not mirrored" in status.stdout
    mirror.promote("orders", "--dry-run")

    target.delete("taken")
    assert eventually(0, lambda: mirror.execute("status").returncode) == 0


def test_a_mistyped_topic_or_a_dead_source_gets_advice(mirror, source):
    copier = mirror.run("--topic", "orders", "--topic", "paymnets")

    assert "--topic orders" not in expect_in_log(copier, "--topic paymnets matches no topic")
    assert mirror.execute("status", "--topic", "orders", "--topic", "paymnets").returncode == 1
    assert "paymnets" in mirror.refusal("orders", "--topic", "paymnets")

    source.broker.kill()
    assert "--accept-loss" in mirror.refusal("orders")


@pytest.mark.slow
def test_a_rehearsal_does_not_make_a_forgotten_copier_adopt_the_primary(mirror, source):
    mirror.copy("orders")
    forgotten = mirror.reversed().run("--adopt")
    expect_in_log(forgotten, "was not promoted from it")

    mirror.promote("orders", "--accept-loss")

    expect_in_log(forgotten, "after this copier started")
    assert source.append("orders", "d") == 3


@pytest.mark.slow
def test_a_refused_adoption_names_the_first_difference_of_each_partition(mirror, source, target):
    source.write("orders", "a", partition=1)
    mirror.copy("orders")
    source.write("orders", *["never copied"] * 100)
    source.write("orders", *["never copied"] * 20, partition=1)
    mirror.promote("orders", "--accept-loss")
    target.write("orders", *["new"] * 120)
    target.write("orders", *["new"] * 10, partition=1)

    log = expect_in_log(mirror.reversed().run("--adopt"), "cannot be adopted")

    for partition, offset in enumerate((3, 1)):
        assert f"partition {partition}: the clusters have different records at offset {offset}" in log


@pytest.mark.slow
def test_compaction_does_not_hide_a_key_that_the_standby_never_got(mirror, source, target):
    for topic in ("intact", "diverged"):
        source.create(config=compaction.COMPACTED, name=topic)
        source.write(topic, ("a", "1"), ("b", "1"))
    mirror.copy("intact", "diverged")
    source.write("diverged", ("never copied", "1"))
    mirror.promote("*", "--accept-loss")
    # Compaction removes the standby's own record at offset 2, which would have given the difference away.
    for topic, key in (("intact", "b"), ("diverged", "c")):
        target.write(topic, (key, "2"), (key, "3"))
        compaction.compact(target, topic)
    back = mirror.reversed()

    expect_in_log(back.run("--adopt"), "only this cluster has the key of the record at offset 2")

    assert eventually(True, lambda: back.states().get("intact") == "following")
    assert "diverged" not in back.states()


@pytest.mark.slow
def test_the_status_says_which_transaction_holds_up_the_groups(mirror, source):
    producer = Producer(source, 2).init()
    producer.send("orders", "open")

    mirror.run()

    mirror.expect_problem("orders", "group")
    assert "partition 0 ends its open transaction" in mirror.execute("status").stdout
    producer.commit()
    assert eventually(set(), lambda: mirror.problems("orders")) == set()


@pytest.mark.slow
def test_a_promotion_warns_about_a_group_that_was_deleted_at_the_source(mirror, source, target):
    for group in ("deleted", "moved", "working"):
        source.commit(group, "orders", 2)
    mirror.run()
    for group in ("deleted", "moved", "working"):
        mirror.expect_position(group, "orders", 2)
    target.commit("moved", "orders", 3)
    for group in ("deleted", "moved"):
        source.broker.run("group", "delete", group, "--yes")

    output = mirror.promote("orders")

    assert "group deleted keeps its last copied offset" in output
    assert "group moved" not in output
    assert "group working" not in output


@pytest.mark.slow
def test_a_topic_that_appears_during_a_promotion_blocks_it(mirror, source):
    mirror.copy("orders")
    source.commit("billing", "orders", 1)
    member = source.join("billing", "orders")
    promotion = mirror.start("promote", "--topic", "*", "--yes", *mirror.source_flags)
    expect_in_log(promotion, "waiting for the source to become idle")

    source.create(name="late")
    source.leave("billing", member)

    expect_in_log(promotion, "topic late is new on the source")
    assert mirror.states() == {"orders": "following"}


@pytest.mark.slow
def test_an_adopted_topic_that_has_deleted_what_its_source_still_has_is_not_promoted(mirror, source, target):
    mirror.copy("orders")
    mirror.promote("orders")
    source.delete_records("orders", 2)
    back = mirror.reversed()

    back.run("--adopt")

    back.expect_problem("orders", "deleted")
    assert "the source still has offsets 0 to 1" in back.refusal("orders")
    target.delete_records("orders", 2)
    back.promote("orders")


def test_compaction_that_was_turned_on_at_the_mirror_is_reported_as_a_loss(mirror, target):
    copier = mirror.run()
    assert eventually(True, lambda: mirror.status().get("orders", {}).get("reported_ms", 0) > 0)
    copier.kill()
    target.configure("orders", "cleanup.policy", "compact")

    copier.start()

    mirror.expect_problem("orders", "lost")
    assert eventually("delete", lambda: target.setting("orders", "cleanup.policy")) == "delete"


@pytest.mark.slow
def test_a_tombstone_that_was_never_copied_blocks_even_a_quick_promotion(mirror, source):
    source.create(config=compaction.COMPACTED, name="prices")
    source.write("prices", ("deleted", "1"), *((f"kept {number}", "1") for number in range(20)))
    mirror.copy("prices")
    source.write("prices", ("deleted", None))
    compaction.compact(source, "prices", lambda: "deleted" not in dict(compaction.table(source, "prices")))

    assert "tombstone expired" in mirror.refusal("prices", "--tail-only")


@pytest.mark.slow
def test_a_second_loss_in_a_partition_blocks_the_promotion_again(mirror, source):
    mirror.copy("orders")
    for start in (4, 6):
        source.write("orders", "lost", "kept")
        source.delete_records("orders", start)
        assert f"deleted offsets {start - 1} to {start - 1}" in mirror.refusal("orders")

    mirror.promote("orders")


@pytest.mark.slow
def test_a_promoted_topic_that_is_deleted_does_not_come_back_as_a_mirror(mirror, source, target):
    copier = mirror.run()
    mirror.expect_equal("orders")
    mirror.promote("orders")
    source.write("orders", "stranded")
    mirror.expect_problem("orders", "source-grew")

    target.delete("orders")

    expect_in_log(copier, "was deleted after its promotion")
    source.create(name="later")
    assert eventually({"later": "following"}, mirror.states) == {"later": "following"}


def test_a_topic_from_an_earlier_promotion_that_is_out_of_date_does_not_count_as_promoted(mirror, source):
    mirror.copy("orders")
    mirror.promote("orders", "--accept-loss")
    assert "already promoted" in mirror.promote("*")

    source.write("orders", "only on the source", partition=1)

    assert "--adopt" in mirror.refusal("*")
