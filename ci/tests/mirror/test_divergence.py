"""A mirror never differs from its source silently. Each scenario also runs against a copier that is missing its check,
to prove that nothing else would have noticed.
"""

import os
import shutil
import signal

import pytest

from harness.mirror_sides import eventually
from harness.program import execute
from harness.transactions.records import now_ms

# More records than the copier compares when it starts.
TAIL = ["same"] * 20


def outcome(mirror, topic):
    """Waits until the copier has either stopped a topic or copied it up to the source's end."""

    def look():
        if "diverged" in mirror.problems(topic):
            return "diverged"
        return "copied" if mirror.target.ends(topic) == mirror.source.ends(topic) else None

    eventually(True, lambda: look() is not None)
    return look()


def recreate(mirror, *flags):
    """Recreates `orders` with the same last records at the same offsets, so that only its id gives it away."""
    source, timestamp = mirror.source, now_ms()
    source.create(name="orders")
    source.write("orders", "old", *TAIL, timestamp=timestamp)
    mirror.copy("orders")

    source.delete("orders")
    source.create(name="orders")
    source.write("orders", "new", *TAIL, "more", timestamp=timestamp)
    mirror.run(*flags)


def test_a_recreated_topic_stops_until_its_mirror_is_deleted(mirror, target):
    recreate(mirror)

    assert outcome(mirror, "orders") == "diverged"
    assert target.values("orders") == ["old", *TAIL]
    mirror.refusal("orders", "--wait", "5s")

    target.delete("orders")
    mirror.copy("orders")


def test_a_copier_that_ignores_topic_ids_is_noticed(mirror, target):
    recreate(mirror, "--mutation", "mirror_topic_id_ignored")

    assert outcome(mirror, "orders") == "copied"
    assert target.values("orders") == ["old", *TAIL, "more"]


def back_up(side):
    node = side.broker
    node.stop()
    execute("cp", "--archive", "--sparse=always", node.data, f"{node.data}.old")
    node.start()


def roll_back(side):
    node = side.broker
    node.kill()
    shutil.rmtree(node.data)
    os.rename(f"{node.data}.old", node.data)
    node.start()


def truncate(mirror, *flags, keeps_running):
    """Restarts the source on an older copy of its directory. `overwritten` then grows past its old end before the
    copier can look, `shorter` stays below it, and `intact` has lost nothing.
    """
    source = mirror.source
    for topic in ("overwritten", "shorter", "intact"):
        source.create(name=topic)
        source.write(topic, "kept")
    back_up(source)
    for topic in ("overwritten", "shorter"):
        source.write(topic, "lost", "lost")
    copier = mirror.run(*flags)
    mirror.expect_equal("overwritten", "shorter", "intact")

    copier.process.send_signal(signal.SIGSTOP)
    roll_back(source)
    source.write("overwritten", "other", "other", "more")
    source.write("intact", "more")

    if keeps_running:
        copier.process.send_signal(signal.SIGCONT)
    else:
        copier.kill()
        copier.start()


@pytest.mark.parametrize("keeps_running", [True, False], ids=["running copier", "new copier"])
def test_truncated_partitions_stop_and_the_others_go_on(mirror, target, keeps_running):
    truncate(mirror, keeps_running=keeps_running)

    assert [outcome(mirror, topic) for topic in ("overwritten", "shorter")] == ["diverged"] * 2
    mirror.expect_equal("intact")
    assert "diverged" not in mirror.problems("intact")
    assert target.values("overwritten") == target.values("shorter") == ["kept", "lost", "lost"]

    mirror.refusal("overwritten", "--wait", "5s")
    mirror.promote("overwritten", "--accept-loss")
    assert target.append("overwritten", "ours") == 3


def test_a_copier_that_skips_the_proof_is_noticed(mirror, target):
    truncate(mirror, "--mutation", "mirror_proof_skipped", keeps_running=False)

    assert outcome(mirror, "overwritten") == "copied"
    assert target.values("overwritten") == ["kept", "lost", "lost", "more"]


@pytest.mark.slow
def test_a_promotion_finds_a_difference_before_an_equal_tail(mirror, source):
    timestamp = now_ms()
    source.create(name="orders")
    back_up(source)
    source.write("orders", "old", *TAIL, timestamp=timestamp)
    mirror.copy("orders")
    roll_back(source)
    source.write("orders", "new", *TAIL, timestamp=timestamp)

    assert "offset 0" in mirror.refusal("orders")
    mirror.promote("orders", "--tail-only")
