"""Restores, drills, the takeover of chunks, and deletion in the bucket (rules K9 to K14)."""

import json
import shutil

import pytest

from harness import nodes
from harness.program import execute
from harness.results import until
from tests.backups.sites import TOPIC, WITHIN_S, Site, add_prices, content, drill, missing, new_node, recover, restore


def test_a_drill_has_a_deleted_topic_with_its_groups_and_settings_and_writes_nothing(backups, production):
    production.client.commit("billing", TOPIC, 0, 42, "note")
    production.broker.run("topic", "delete-records", TOPIC, "--before", 7, "--yes")
    earlier = production.back_up()
    production.broker.run("topic", "delete", TOPIC, "--yes")
    production.back_up()
    assert TOPIC not in drill(backups).client.topics()

    site = drill(backups, *earlier)
    site.produce(range(103, 150))
    site.broker.restart()
    assert site.numbers() == list(range(7, 150))
    assert site.client.committed("billing") == {f"{TOPIC}/0": [42, "note"]}
    assert site.client.config(TOPIC, "retention.ms") == "-1"
    assert list(backups.directory.iterdir()) == [production.folder]


def test_a_restore_warns_of_expired_records_and_a_read_only_start_saves_them(backups, production):
    production.client.configure(TOPIC, "retention.ms", "10000")
    production.back_up()
    production.broker.kill()
    assert until(True, lambda: f"1 topic, such as {TOPIC}" in recover(backups, new_node(backups)), WITHIN_S, 2)

    node = new_node(backups, **{"remote.storage.read.only": "true"})
    recover(backups, node)
    site = Site(backups, backups.testbed.start(node))
    assert not until(True, lambda: site.client.range(TOPIC) != (0, 103), 1), "retention deletes nothing"

    site.client.configure(TOPIC, "retention.ms", "-1")
    del node.settings["remote.storage.read.only"]
    node.restart()
    assert site.numbers() == list(range(103))


def test_a_restore_prints_the_command_that_lets_a_single_node_create_topics(testbed, backups):
    Site(backups, testbed.cluster(settings=backups.settings | {"default.replication.factor": 3})).back_up()
    node = new_node(backups)
    remedy = recover(backups, node).split("`")[1]
    testbed.start(node).run(*remedy.split()[1:])
    node.run("topic", "create", TOPIC)


def test_a_restored_node_takes_the_chunks_over_and_deletes_only_its_own(backups, production):
    production.back_up()
    production.broker.kill()
    before = content(production.folder)
    with missing(production.objects("chunks")[0]):
        site = restore(backups)
        assert until(True, lambda: site.warns("is missing"), WITHIN_S)
        site.produce(range(103, 200))
        site.wait_for_tier(190)
        site.broker.restart()
    assert not until(False, lambda: site.warns("chunks from cluster"), WITHIN_S)

    backup = site.back_up()
    with pytest.raises(RuntimeError, match="choose one with --cluster"):
        restore(backups)
    away = production.folder.rename(backups.testbed.path("away"))
    assert site.numbers() == drill(backups, *backup).numbers() == list(range(200))
    away.rename(production.folder)

    site.stop_keeping_backups()
    site.broker.run("cluster", "config", "backup.interval.ms=100")
    site.broker.run("topic", "delete", TOPIC, "--yes")
    assert until([], lambda: site.objects("chunks") + site.objects("packs"), WITHIN_S) == []
    assert content(production.folder) == before


def test_a_failed_restore_cannot_start_but_can_be_repeated_and_replaces_no_data(backups, production):
    packs = add_prices(production)
    production.broker.kill()
    with pytest.raises(RuntimeError, match="needs an empty data directory"):
        recover(backups, production.broker)

    node = new_node(backups)
    with missing(packs[1]):
        with pytest.raises(RuntimeError, match=f"partition 0 of prices: offsets 9 to 11 in .*{packs[1].name}"):
            recover(backups, node)
        with pytest.raises(RuntimeError, match="was interrupted"):
            backups.run(*map(str, node.command()[1:-1]))
        partial = drill(backups, "--accept-loss")
        assert (partial.numbers("prices"), partial.client.range("prices")) == ([*range(9), 12], (0, 13))

    assert "warning" not in recover(backups, node)
    with pytest.raises(RuntimeError, match="needs an empty data directory"):
        recover(backups, node)
    site = Site(backups, backups.testbed.start(node))
    assert (site.numbers("prices"), site.numbers()) == (list(range(13)), list(range(103)))


@pytest.mark.slow
@pytest.mark.parametrize("production", [1, 3], indirect=True)
def test_after_kills_and_deletions_each_kept_backup_restores_and_in_the_end_only_needed_objects_stay(
    backups, production
):
    broker, kept = production.broker, []
    first = production.objects("chunks")[0]
    production.client.create("prices", **{"cleanup.policy": "compact"})
    production.produce([0], "prices")
    for topic in ("deleted", "expired"):
        production.client.create(topic)
        production.produce(range(30), topic)
        production.wait_for_tier(10, topic)
    for turn, node in enumerate((3 * nodes.nodes_of(broker))[:3], 1):
        end = 100 * turn + 103
        production.produce(range(end - 100, end))
        node.kill()
        broker.start()
        broker.run("topic", "delete-records", TOPIC, "--before", 77 * turn, "--yes")
        kept.append((production.back_up(), list(range(77 * turn, end))))
    if isinstance(broker, nodes.Cluster):
        broker.wait_for_preferred_leaders()
    broker.run("topic", "delete", "deleted", "--yes")
    production.client.configure("expired", "retention.ms", "1")
    assert until((30, 30), lambda: production.client.range("expired"), WITHIN_S) == (30, 30)
    production.wait_for_tier(end - 10)

    # An upload that has lost its race, and a pack of a failed round. The second one shows that sweeps take place.
    (first.parent / f"{end - 20:020}-{end - 15:020}-{1:032x}").touch()
    for _ in range(2):
        (stray := production.folder / "packs" / f"{1:032x}").touch()
        assert not until(False, stray.exists, WITHIN_S)
    for backup, numbers in kept:
        site = drill(backups, *backup)
        assert site.numbers() == numbers
        assert site.numbers("deleted") == site.numbers("expired") == list(range(30))
        site.broker.kill()

    def unneeded():
        backup = production.back_up()
        needed = json.loads(backups.run("backup", "verify", "--json", "--from", backups.url, *backup))["chunks"]
        return len(production.objects("chunks")) - needed

    production.stop_keeping_backups()
    assert until(0, unneeded, WITHIN_S) == 0
    earlier = set(production.objects("packs"))
    production.back_up("--full")
    assert until(
        True,
        lambda: len(production.objects("backups")) == 1 and not earlier & set(production.objects("packs")),
        WITHIN_S,
    )
    assert drill(backups).numbers() == production.numbers()


@pytest.mark.slow
@pytest.mark.parametrize("production", [3], indirect=True)
def test_a_survivor_takes_the_chunks_over_too(backups, production):
    survivor = production.broker.nodes[0]
    production.broker.stop()
    assert "has no effect" not in execute(
        survivor.binary, "cluster", "recover", "--data-dir", survivor.data, "--accept-loss"
    )
    survivor.start()
    site = Site(backups, survivor)
    assert not until(False, lambda: site.warns("chunks from cluster"), WITHIN_S)

    shutil.rmtree(production.folder)
    assert drill(backups, *site.back_up()).numbers() == list(range(103))
