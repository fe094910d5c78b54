"""Buckets that lack the chunks which the metadata names (rules B16 and K11)."""

import shutil

import pytest

from harness import brokers, nodes
from harness.backups import Backups
from harness.tiered_topic import LATEST_TIERED, TieredTopic, eventually, quick_settings

from .test_reads import REMOTE, UNREADABLE, ask


@pytest.fixture
def backups(testbed):
    return Backups(testbed)


@pytest.fixture
def node(testbed, backups):
    return testbed.ouzel(shards=2, settings=quick_settings(testbed) | backups.settings)


def uploaded(broker, config, replicas=1):
    topic = TieredTopic(broker, config, replicas)
    topic.produce(1)
    assert eventually(lambda: topic.offset(LATEST_TIERED) > 200)
    return topic


def status_with(node, words):
    assert eventually(lambda: words in ask(node, "status")[1]), ask(node, "status")
    return ask(node, "status")[1]


def check_uploaded_anew(backups, topic):
    assert eventually(
        lambda: any(int(path.name.split("-")[0]) == 0 for path in backups.directory.glob("*/chunks/*/0*"))
    )
    topic.check()
    with backups.restored(backups.create(topic.broker)) as drill:
        assert list(map(int, drill.run("consume", "t", "-e").split())) == list(topic.records.values())
    assert eventually(lambda: ask(nodes.nodes_of(topic.broker)[0], "status")[0] == 0)


def test_an_empty_bucket_gets_the_records_of_the_disks_after_a_takeover(backups, node):
    topic = uploaded(node, {})
    node.kill()
    shutil.rmtree(*backups.directory.glob("[!.]*"))
    node.extra = [*node.extra, "--moved"]
    node.start()
    check_uploaded_anew(backups, topic)


@pytest.mark.parametrize("count", [1, pytest.param(3, marks=pytest.mark.slow)])
def test_a_tier_without_its_oldest_chunk_is_uploaded_anew_after_a_start(testbed, backups, count):
    """An old copy of a data directory has such tiers."""
    settings = quick_settings(testbed) | backups.settings
    broker = testbed.start(nodes.ouzel(testbed.binary, testbed.mkdir("nodes"), count, shards=2, settings=settings))
    topic = uploaded(broker, {}, count)
    broker.kill()
    for path in backups.directory.glob(f"*/chunks/*/{0:020}-*"):
        path.unlink()
    broker.start()
    check_uploaded_anew(backups, topic)


def test_a_backup_reports_a_lost_chunk_and_the_remedy_keeps_the_records_on_disk(backups, node):
    topic = uploaded(node, {"remote.storage.enable": "true"})
    min(backups.objects("chunks")).unlink()
    with pytest.raises(RuntimeError, match="a chunk of partition 0 of t is missing from the bucket"):
        backups.create(node)
    assert "delete-records" not in status_with(node, "re-upload the records")

    node.run(
        "topic",
        "alter",
        "t",
        "--config",
        "remote.storage.enable=false",
        "--config",
        "remote.log.delete.on.disable=true",
    )
    check_uploaded_anew(backups, topic)


def test_an_older_copy_of_the_bucket_is_reported_at_the_start(testbed, backups, node):
    backups.create(node)
    node.kill()
    older = shutil.copytree(backups.directory, testbed.path("older"))
    node.start()
    uploaded(node, REMOTE).wait_until_tiered(local_mib=0)
    node.settings["remote.storage.url"] = f"file://{older}"
    node.restart()
    assert "check remote.storage.url" in status_with(node, UNREADABLE)


def test_a_restored_node_claims_no_other_bucket_and_keeps_a_tier_that_its_disk_lacks(testbed, backups, node):
    uploaded(node, {})
    wrong = node.settings | {"remote.storage.url": f"file://{testbed.mkdir('typo')}"}
    restored = brokers.Ouzel(testbed.binary, testbed.mkdir("restored"), settings=wrong)
    backups.run("backup", "restore", "--from", backups.url, *backups.create(node), "--data-dir", restored.data)
    assert "delete-records" not in status_with(testbed.start(restored), "`owner` object is missing")

    restored.extra = [*restored.extra, "--moved"]
    restored.restart()
    status_with(restored, UNREADABLE)
    restored.settings |= backups.settings
    restored.restart()
    assert restored.run("consume", "t", "-e") == node.run("consume", "t", "-e")
