"""What `ouzel mirror run` copies, and how a mirror differs from an ordinary topic."""

import time
import urllib.request

import pytest

from harness.mirror_sides import Mirror, eventually
from harness.ports import free_ports
from harness.registry import Registry
from harness.transactions import compaction, errors
from harness.transactions.producer import Producer


def test_only_committed_records_are_copied_and_they_keep_their_offsets(mirror, source, target):
    source.create(2, name="payments")
    first, second = Producer(source, 2).init(), Producer(source, 1).init()
    first.send("payments", "a", "b")
    second.send("payments", "aborted")
    first.send("payments", "c", partition=1)
    source.write("payments", "plain")
    first.commit()
    second.abort()
    source.settle("payments")
    source.settle("payments", 1)
    first.send("payments", "open")

    mirror.run()
    mirror.expect_equal("payments")
    assert [record.offset for record in target.log("payments")[0]] == [0, 1, 3]
    assert target.values("payments", isolation=0) == ["a", "b", "plain"], "read_uncommitted sees nothing more"

    first.commit()
    source.settle("payments")
    mirror.expect_equal("payments")
    assert target.values("payments")[-1] == "open"


def test_a_compacted_topic_keeps_its_gaps(mirror, source, target):
    source.create(config=compaction.COMPACTED, name="prices")
    source.append("prices", ("a", "1"), ("b", "1"), ("c", "1"))
    source.write("prices", ("a", "2"), ("c", None))
    compaction.compact(source, "prices")
    # From here on neither side compacts, so that they can be compared record by record.
    source.configure("prices", "cleanup.policy", "delete")

    mirror.copy("prices")

    assert [(record.offset, record.key) for record in target.log("prices")[0][:2]] == [(1, b"b"), (3, b"a")]


def test_a_mirror_rejects_producers_with_an_explanation(mirror, source, target):
    source.create(name="orders")
    source.write("orders", "a")
    mirror.copy("orders")

    response = target.produce_once("orders", "stray")

    assert response["ErrorCode"] not in {errors.NONE, *errors.PASSING}
    assert "mirror" in response["ErrorMessage"]
    assert target.values("orders") == ["a"]


def test_retention_pauses_until_the_promotion(mirror, source, target):
    source.create(name="orders")
    source.write("orders", "a", "b")
    mirror.copy("orders")

    target.configure("orders", "retention.ms", 1)
    # An ordinary topic shows that retention has run. The second pass began after the mirror's records had expired.
    target.create(config={"retention.ms": 1}, name="ordinary")
    for end in (1, 2):
        target.write("ordinary", "expires")
        assert eventually({0: end}, lambda: target.starts("ordinary")) == {0: end}
    assert target.starts("orders") == {0: 0}

    mirror.promote("orders", "--accept-loss")
    assert eventually({0: 2}, lambda: target.starts("orders")) == {0: 2}


def test_a_running_copier_follows_topics_partitions_and_log_starts(mirror, source, target):
    source.create(name="orders")
    for topic in ("idle", "deleted", "private"):
        source.create(name=topic)
        source.write(topic, "a", "b", "c")
    mirror.run("--skip-topic", "priv*")
    mirror.expect_equal("orders", "idle", "deleted")

    source.create(3, {"cleanup.policy": "compact"}, "new")
    source.write("new", ("key", "value"), partition=2)
    source.grow("orders", 2)
    source.write("orders", "a", partition=1)
    source.delete_records("idle", 2)
    source.delete("deleted")

    mirror.expect_equal("new", "orders")
    assert eventually("compact", lambda: target.setting("new", "cleanup.policy")) == "compact"
    assert eventually({0: 2}, lambda: target.starts("idle")) == {0: 2}
    mirror.expect_problem("deleted", "deleted")
    assert target.values("deleted") == ["a", "b", "c"], "a deletion is only reported"
    assert mirror.problems("idle") == set(), "the mirror had these records, so nothing was lost"
    assert target.partitions("private") == []


@pytest.mark.parametrize(
    "keeps_running", [False, pytest.param(True, marks=pytest.mark.slow)], ids=["new copier", "running copier"]
)
def test_settings_follow_the_source_unless_they_are_skipped(mirror, source, target, keeps_running):
    source.create(config={"retention.ms": 86_400_000, "max.message.bytes": 5000}, name="orders")
    source.write("orders", "a")
    copier = mirror.run("--skip-setting", "max.message.*")
    mirror.expect_equal("orders")
    assert target.setting("orders", "retention.ms") == "86400000"
    assert target.setting("orders", "max.message.bytes") != "5000"

    source.configure("orders", "retention.ms", 172_800_000)
    # A running copier only looks at the settings every 30 s.
    if not keeps_running:
        copier.kill()
        copier.start()

    assert eventually("172800000", lambda: target.setting("orders", "retention.ms")) == "172800000"


@pytest.mark.slow
def test_the_source_cannot_lower_our_durability(mirror, source, target):
    source.create(config={"write.caching": "true", "ouzel.durability": "written"}, name="orders")
    source.write("orders", "a")

    mirror.run()

    # A mirror gets its settings before its first record.
    assert eventually({0: 1}, lambda: target.ends("orders")) == {0: 1}
    assert target.setting("orders", "ouzel.durability") == "disk"


def test_records_that_the_source_deleted_before_the_copy_are_reported_as_lost(mirror, source, target):
    for topic in ("orders", "trimmed"):
        source.create(name=topic)
        source.write(topic, "a", "b")
    source.delete_records("trimmed", 1)
    mirror.copy("orders", "trimmed")
    source.write("orders", "lost", "lost", "c")
    source.delete_records("orders", 4)

    mirror.run()

    mirror.expect_problem("orders", "lost")
    mirror.expect_equal("orders")
    assert eventually({0: 4}, lambda: target.starts("orders")) == {0: 4}
    assert mirror.problems("trimmed") == set(), "a first copy starts wherever the source does"


@pytest.mark.slow
def test_a_loss_is_also_reported_if_the_mirror_was_in_sync_while_it_was_empty(mirror, source, target):
    source.create(name="orders")
    copier = mirror.run()
    assert eventually(True, lambda: mirror.status().get("orders", {}).get("synced_ms", 0) > 0)
    copier.kill()
    source.write("orders", "lost", "lost", "c")
    source.delete_records("orders", 2)

    copier.start()

    assert eventually({0: 2}, lambda: target.starts("orders")) == {0: 2}
    assert "deleted offsets 0 to 1" in mirror.problem_text("orders", "lost")
    mirror.expect_equal("orders")


def test_two_copiers_that_are_killed_in_turn_copy_each_record_once(mirror, source, target):
    source.create(4, name="orders")
    copiers = [mirror.run(), mirror.run()]

    for turn in range(6):
        for number in range(40):
            source.write("orders", f"{turn}-{number}", partition=number % 4)
            if number == 20:
                victim = target.broker if turn == 3 else copiers[turn % 2]
                assert victim.runs()
                victim.kill()
                victim.start()
        mirror.expect_equal("orders")

    assert not mirror.problems("orders") & {"diverged", "lost"}
    assert all(copier.runs() for copier in copiers)


@pytest.mark.slow
def test_a_topic_that_already_exists_is_left_alone(mirror, source, target):
    for topic in ("orders", "payments"):
        source.create(name=topic)
        source.write(topic, "theirs", "theirs")
    target.create(name="orders")
    target.write("orders", "ours")

    mirror.run("--adopt")

    mirror.expect_equal("payments")
    assert eventually(True, lambda: mirror.status()["payments"]["reported_ms"] > 0)
    assert mirror.states() == {"payments": "following"}
    assert target.values("orders") == ["ours"]


@pytest.mark.slow
def test_the_copier_obeys_its_rate_limit(mirror, source):
    source.create(name="orders")
    source.write("orders", *["x" * 10_000] * 100)
    started = time.monotonic()

    mirror.run("--rate", "100KiB")

    mirror.expect_equal("orders")
    assert time.monotonic() - started > 5, "1 MB takes 10 s at this rate, less a first burst"


@pytest.mark.slow
def test_the_copier_exports_metrics(mirror, source):
    source.create(name="orders")
    source.write("orders", "a")
    address = f"127.0.0.1:{free_ports()}"

    mirror.run("--metrics", address)

    mirror.expect_equal("orders")
    with urllib.request.urlopen(f"http://{address}/metrics") as response:
        assert "ouzel_copier_bytes_total" in response.read().decode()


@pytest.mark.slow
def test_schemas_keep_their_ids_and_an_id_that_means_something_else_blocks_the_promotion(testbed, new_side):
    source, target, used = (new_side(has_http=True) for _ in range(3))
    registry = Registry.of(source.broker)
    schema_id = registry.register("orders-value", {"schema": '"string"'})
    assert Registry.of(used.broker).register("others-value", {"schema": '"long"'}) == schema_id
    source.create(name="orders")
    source.write("orders", "a")
    clean, conflicting = Mirror(testbed, source, target), Mirror(testbed, source, used)

    for mirror in (clean, conflicting):
        mirror.run("--schemas", registry.url)

    copy, path = Registry.of(target.broker), f"/schemas/ids/{schema_id}"
    assert eventually(200, lambda: copy.call("GET", path)[0]) == 200
    assert copy.get(path)["schema"] == '"string"'
    clean.promote("orders", "--schemas", registry.url)

    conflicting.expect_problem("orders", "schema")
    assert "schema" in conflicting.refusal("orders", "--schemas", registry.url, "--wait", "5s")
