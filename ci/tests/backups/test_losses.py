"""A restore brings back everything that is in the bucket, and reports exactly what is not."""

import contextlib
import json
import pathlib
import re
import subprocess

import pytest
from confluent_kafka import TopicPartition

from harness import kafka
from harness.results import until
from tests.backups.sites import SETTINGS, TOPIC, WITHIN_S, Site, add_prices, drill, missing, new_node, recover

READ_ONLY = {"remote.storage.read.only": "true"}


def corrupt(path):
    content = bytearray(path.read_bytes())
    content[len(content) // 2] ^= 1
    path.write_bytes(content)


with_each_harm = pytest.mark.parametrize(
    "harm", [pathlib.Path.unlink, pytest.param(corrupt, marks=pytest.mark.slow)], ids=["missing", "corrupt"]
)


def named(report, paths):
    """Returns the objects that a report names."""
    return [path for path in paths if path.name in report]


def offsets_of(chunk):
    return range(*map(int, chunk.name.split("-")[:2]))


def upload_all(site):
    """Moves all records into chunks, so that no upload can follow the next backup."""
    site.broker.run(
        "topic", "alter", TOPIC, "--config", "remote.storage.enable=true", "--config", "local.retention.ms=1"
    )
    site.wait_for_tier(103)


def numbers_at(site, offsets):
    """Reads a range of offsets, without needing the records before or after it."""
    consumer = site.client.consumer()
    try:
        consumer.assign([TopicPartition(TOPIC, 0, offsets.start)])
        return [int(message.key()) for message in consumer.consume(len(offsets), WITHIN_S)]
    finally:
        consumer.close()


@with_each_harm
def test_without_the_newest_backup_object_the_previous_backup_is_restored(backups, production, harm):
    *_, previous = production.back_up()
    production.produce(range(103, 105))
    *_, newest = production.back_up()
    production.broker.kill()
    harm(production.objects("backups")[-1])

    node = new_node(backups, **READ_ONLY)
    report = recover(backups, node)
    assert f"backup {previous} " in report
    assert bool(re.search(f"warning: .*backup {newest}\\b", report)) == (harm is corrupt)
    assert Site(backups, backups.testbed.start(node)).numbers() == list(range(103))
    # An operator who asks for a particular backup never gets another one.
    recover(backups, new_node(backups), "--backup", newest, status=1)


@with_each_harm
def test_a_lost_pack_costs_only_its_own_records(backups, production, harm):
    packs = add_prices(production)
    production.broker.kill()
    harm(packs[1])

    node = new_node(backups, **READ_ONLY)
    for report in recover(backups, node, status=1), recover(backups, node, "--accept-loss"):
        assert "partition 0 of prices: offsets 9 to 11" in report
        assert named(report, packs) == [packs[1]]
        assert TOPIC not in report
    site = Site(backups, backups.testbed.start(node))
    assert (site.numbers("prices"), site.numbers()) == ([*range(9), 12], list(range(103)))


@pytest.mark.parametrize(
    ("harm", "index", "flags"),
    [
        (pathlib.Path.unlink, -1, []),
        (corrupt, 2, ["--verify"]),
        pytest.param(pathlib.Path.unlink, 2, [], marks=pytest.mark.slow),
        pytest.param(corrupt, -1, ["--verify"], marks=pytest.mark.slow),
    ],
    ids=["newest-missing", "older-corrupt", "older-missing", "newest-corrupt"],
)
def test_a_lost_chunk_costs_only_its_own_records(backups, production, harm, index, flags):
    upload_all(production)
    production.back_up()
    production.broker.kill()
    chunks = production.objects("chunks")
    lost = chunks[index]
    harm(lost)

    node = new_node(backups, **READ_ONLY)
    report = recover(backups, node, *flags)
    assert f"partition 0 of {TOPIC}" in report
    assert named(report, chunks) == [lost]

    site = Site(backups, backups.testbed.start(node))
    site.produce(range(103, 110))
    for intact in range(offsets_of(lost).start), range(offsets_of(lost).stop, 110):
        assert numbers_at(site, intact) == list(intact)


@pytest.mark.slow
def test_the_status_does_not_advise_deleting_the_intact_records_before_a_lost_chunk(backups, production):
    upload_all(production)
    production.back_up()
    production.broker.kill()
    lost = production.objects("chunks")[-1]
    lost.unlink()

    node = new_node(backups)
    recover(backups, node)
    site = Site(backups, backups.testbed.start(node))
    assert until(True, lambda: site.warns(lost.name), WITHIN_S)
    assert not site.warns("delete-records")
    intact = range(offsets_of(lost).start)
    assert numbers_at(site, intact) == list(intact)


@with_each_harm
def test_a_restore_does_not_need_the_owner_object(backups, production, harm):
    production.back_up()
    production.broker.kill()
    harm(production.folder / "owner")

    node = new_node(backups, **READ_ONLY)
    assert "warning" not in recover(backups, node)
    assert Site(backups, backups.testbed.start(node)).numbers() == list(range(103))


@pytest.mark.slow
def test_a_repeated_restore_does_not_download_the_finished_packs_again(backups, production):
    packs = add_prices(production)
    production.broker.kill()
    node = new_node(backups, **READ_ONLY)
    with missing(packs[2]):
        recover(backups, node, status=1)
    with missing(packs[0]), missing(packs[1]):
        assert "warning" not in recover(backups, node)

    site = Site(backups, backups.testbed.start(node))
    assert (site.numbers("prices"), site.numbers()) == (list(range(13)), list(range(103)))


@pytest.mark.slow
def test_a_restore_that_is_killed_again_and_again_still_finishes_with_every_record(backups, production):
    production.client.create("large", **{"cleanup.policy": "compact"})
    for first in range(0, 20_000, 5_000):
        records = [{"key": b"%d" % number, "value": bytes(1_000)} for number in range(first, first + 5_000)]
        assert production.client.produce("large", records, **{"enable.idempotence": True}) == []
        production.back_up()
    production.broker.kill()

    node = new_node(backups, **READ_ONLY)
    command = [node.binary, "backup", "restore", "--from", backups.url, "--data-dir", node.data]
    for kill_count in range(200):
        with contextlib.suppress(subprocess.TimeoutExpired):
            done = subprocess.run(command, capture_output=True, text=True, timeout=0.02 * 1.2**kill_count)
            break
    # The last kill may have come between the end of the restore and that of its process.
    assert done.returncode == 0 or "already contains" in done.stderr, done.stderr
    assert kill_count > 0

    site = Site(backups, backups.testbed.start(node))
    assert (site.numbers("large"), site.numbers()) == (list(range(20_000)), list(range(103)))


@pytest.mark.slow
def test_an_excluded_topic_is_restored_empty_and_its_offsets_continue(backups, production):
    production.client.create("cache", **{"ouzel.backup.enable": "false"})
    assert production.client.produce("cache", [{"value": b"volatile" * 100}] * 20) == []
    production.produce(range(103, 150))
    production.wait_for_tier(130)
    backups.run("backup", "verify", "--from", backups.url, *production.back_up())
    assert not any(b"volatile" in path.read_bytes() for path in backups.objects("packs") | backups.objects("chunks"))

    site = drill(backups)
    assert (site.client.range("cache"), site.numbers()) == ((20, 20), list(range(150)))
    assert site.client.send("cache", [{"value": b"next"}]) == [20]


@pytest.mark.slow
def test_a_dead_partition_stops_no_backup_and_keeps_its_earlier_records(testbed, backups):
    cluster = testbed.cluster(settings=SETTINGS | backups.settings)
    site = Site(backups, cluster)
    site.client.create(TOPIC)
    # A compacted topic has no chunks, so its records only survive if the next backup carries their pieces over.
    kafka.Client(cluster.bootstrap).create("scratch", **{"cleanup.policy": "compact"})
    site.produce(range(10), "scratch")
    site.back_up()
    site.produce(range(10, 20), "scratch")
    site.client.commit("readers", "scratch", 0, 17, "")

    [[home]] = cluster.replicas_of("scratch")
    cluster.node(home).end()
    site.produce(range(50))
    survivors = cluster.others(cluster.node(home))
    access = {"OUZEL_ADMIN": survivors[0].admin, "OUZEL_BOOTSTRAP": survivors[0].native}
    for flags in [], ["--full"]:
        made = json.loads(backups.run("backup", "create", "--json", *flags, **access))
        assert (made["stale_partitions"], made["unpaused_coordinators"]) == (1, 0)
    assert "1 unavailable partition" in backups.report("cluster", "status", status=1, **access)
    assert any("ouzel_backup_stale_partitions 1\n" in node.get("/metrics")[1] for node in survivors)

    node = new_node(backups, **READ_ONLY)
    report = recover(backups, node)
    assert "partition 0 of scratch: it was unavailable, so any records from offset 10 on" in report
    restored = Site(backups, testbed.start(node))
    assert (restored.numbers("scratch"), restored.numbers()) == (list(range(10)), list(range(50)))

    # The group is ahead of the restored records, but must not skip any new ones.
    assert restored.client.send("scratch", [{"key": b"new"}]) == [17]
    assert "partition 0 of scratch: new records start at offset 17" in report

    cluster.start()
    site.back_up()
    assert backups.listed()[-1]["stale_partitions"] == 0
    assert drill(backups).numbers("scratch") == list(range(20))
