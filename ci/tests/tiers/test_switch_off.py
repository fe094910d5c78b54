"""Tiered storage is switched off long after a follower's disk was full, which made it drop its tiered segments."""

import os

import pytest

from harness import full_disk
from harness.options import only_if
from harness.tiered_topic import EARLIEST, LATEST_TIERED, MIB, RECORDS_PER_MIB, TieredTopic, eventually, quick_settings

pytestmark = pytest.mark.slow

SWITCH_OFF = [
    "topic",
    "alter",
    "t",
    "--config",
    "remote.storage.enable=false",
    "--config",
    "remote.log.delete.on.disable=true",
]


@pytest.fixture
def cluster(testbed):
    disks = [testbed.volume(200 * MIB) for _ in range(3)]
    # Backups would upload the records again right after the switch.
    return testbed.cluster(
        disks=disks, settings={**quick_settings(testbed), "journal.bytes.max": "32MiB", "backup.interval.ms": 0}
    )


@pytest.fixture
def topic(cluster):
    """A topic whose replicas should keep all records on disk. One follower has dropped some of them."""
    topic = TieredTopic(
        cluster, {"remote.storage.enable": "true", "segment.bytes": MIB}, replicas=3, batch_record_count=50
    )
    cluster.wait_for_preferred_leaders()
    topic.produce(4)
    assert eventually(lambda: topic.offset(LATEST_TIERED) >= 3 * RECORDS_PER_MIB)

    follower = cluster.node(cluster.replicas_of("t")[0][1])
    filler = os.path.join(follower.disk.mount, "filler")

    def has_dropped_segments():
        # A node notices a full disk only while it writes.
        full_disk.fill(filler)
        topic.produce(0.25)
        return "old segments deleted" in open(follower.log).read()

    assert eventually(has_dropped_segments)
    full_disk.free(filler)
    cluster.wait_until_whole()
    return topic


def test_the_switch_is_refused_until_the_operator_gives_the_records_up(cluster, topic):
    cluster.order("verify", "t")
    with pytest.raises(RuntimeError, match="needs the bucket") as refusal:
        cluster.run(*SWITCH_OFF)
    topic.check()

    remedy = printed_command(str(refusal.value))
    cluster.run(*remedy)
    cluster.run(*SWITCH_OFF)
    cluster.order("verify", "t")
    topic.check(int(remedy[-1]))


@only_if(lambda options: options.profile == "dev")
def test_verify_reports_a_log_start_that_no_tier_covers(cluster, topic):
    for node in cluster.nodes:
        node.extra += ["--mutation", "discard_without_verification"]
    cluster.restart_in_turn()
    cluster.run(*SWITCH_OFF)

    status, output = cluster.nodes[0].ask("verify", "t", within_s=60)
    assert status == 1 and "is missing offsets 0 to" in output, output

    remedy = printed_command(output)
    cluster.run(*remedy)
    cluster.order("verify", "t")
    assert topic.offset(EARLIEST) == int(remedy[-1])


def printed_command(text):
    """Returns the arguments of the `ouzel topic delete-records` that a message recommends."""
    return next(part for part in text.split("`") if part.startswith("ouzel topic delete-records")).split()[1:]
