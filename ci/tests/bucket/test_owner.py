"""Only one copy of a cluster writes to its bucket, and only to one bucket (docs/design/tiered-storage.md)."""

import os
import shutil
from pathlib import Path

import pytest

from harness import brokers
from harness.tiered_topic import TieredTopic, quick_settings

from .findings import doctor, expect_status, run

ANOTHER_COPY = "belongs to another copy of this cluster"


def settings_of(testbed):
    return {**quick_settings(testbed), "remote.storage.delete.interval.ms": 100, "journal.bytes.max": "8MiB"}


def objects(testbed):
    return {path: path.stat().st_mtime_ns for path in Path(testbed.path("bucket")).rglob("*") if path.is_file()}


def copy_in_place(node):
    """Replaces the data directory with a copy, and returns the path of the original."""
    original = shutil.move(node.data, f"{node.data}-original")
    shutil.copytree(original, node.data)
    return original


def restart(node, *flags):
    usual, node.extra = node.extra, [*node.extra, *flags]
    node.restart()
    node.extra = usual


def tiered_topic(broker, replicas=1):
    topic = TieredTopic(broker, replicas=replicas)
    topic.produce(3)
    topic.wait_until_tiered()
    return topic


@pytest.mark.parametrize(
    "executor", ["own", pytest.param("epoll", marks=pytest.mark.slow), pytest.param("glommio", marks=pytest.mark.slow)]
)
def test_a_copied_node_only_reads_until_it_takes_over_from_its_original(testbed, executor):
    node = testbed.ouzel(settings={**settings_of(testbed), "executor": executor})
    topic = tiered_topic(node)
    assert node.stop()
    original = brokers.Ouzel(testbed.binary, testbed.mkdir("original"), settings=node.settings)
    original.data = copy_in_place(node)

    before = objects(testbed)
    for _ in range(2):
        restart(node)
        expect_status(node, ANOTHER_COPY)
        topic.produce(1)
        topic.check()
    run(node, "backup", "create", status=1)
    assert objects(testbed) == before

    restart(node, "--moved")
    topic.wait_until_tiered()
    topic.check()
    expect_status(testbed.start(original), ANOTHER_COPY)


@pytest.mark.slow
def test_a_node_with_another_bucket_and_a_cluster_on_copies_write_nothing(testbed):
    cluster = testbed.cluster(settings=settings_of(testbed))
    topic = tiered_topic(cluster, replicas=3)
    first = cluster.nodes[0]

    other = testbed.mkdir("other")
    usual, first.settings = first.settings, {**first.settings, "remote.storage.url": f"file://{other}"}
    restart(first)
    expect_status(first, "this is not the bucket that the cluster was using")
    first.settings = usual
    cluster.stop()
    assert not os.listdir(other)

    before = objects(testbed)
    for node in cluster.nodes:
        copy_in_place(node)
    for _ in range(2):
        cluster.kill()
        cluster.start()
        expect_status(first, ANOTHER_COPY)
        topic.produce(1)
    topic.check()
    assert objects(testbed) == before

    restart(first, "--moved")
    cluster.wait_until_whole()
    expect_status(first, "is not writing to the bucket", is_shown=False)
    topic.wait_until_tiered()
    topic.check()


def test_neither_doctor_nor_a_node_that_only_reads_leaves_an_object(testbed):
    settings = settings_of(testbed)
    assert "does not exist" in doctor(testbed, settings)
    os.mkdir(testbed.path("bucket"))
    assert doctor(testbed, settings).startswith("good")
    assert doctor(testbed, settings, OUZEL_ADMIN="127.0.0.1:1,127.0.0.1:2").startswith("good")

    node = testbed.ouzel(settings={**settings, "remote.storage.read.only": "true"})
    expect_status(node, "remote.storage.read.only is set")
    run(node, "backup", "create", status=1)
    assert not os.listdir(testbed.path("bucket"))
