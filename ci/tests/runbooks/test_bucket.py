"""The runbooks and the alerts of tiered storage and of backups, with a directory as the bucket."""

import json
import re
import shutil

import pytest

from harness import brokers, wire
from harness.backups import Backups
from harness.results import until
from harness.runbook import Section
from harness.tiered_topic import EARLIEST, EARLIEST_LOCAL, LATEST_TIERED, TieredTopic, eventually
from tests.runbooks.cluster import expect_text
from tests.runbooks.prometheus import Prometheus

pytestmark = pytest.mark.full

BACKUPS = "guides/backups.md"
TIERS = "guides/tiered-storage.md"
URL = "s3://acme/ouzel"
FAST = {
    "remote.storage.chunk.bytes": 16384,
    "remote.storage.upload.interval.ms": 500,
    "log.retention.check.interval.ms": 500,
}
ORDERS = [f"{number:0500}\n" for number in range(600)]


@pytest.fixture
def bucket(testbed):
    return Backups(testbed)


@pytest.fixture
def cluster(new_cluster, bucket):
    """Five secure nodes with a bucket, under a running application."""
    for node in new_cluster.nodes:
        node.settings |= bucket.settings | FAST
    return new_cluster.open()


def test_a_tiered_topic_outlasts_the_faults_of_its_bucket(testbed, cluster, bucket):
    def fails_at_the_start():
        with wire.Client(node.bootstrap) as client:
            return client.fetch("orders", 0, 0)[0] != 0

    node = cluster.node(1)
    cluster.run("cluster", "config", "backup.interval.ms=5s")
    cluster.place("orders", [1, 2, 3])
    prometheus = Prometheus(testbed, cluster)

    with Section(TIERS, "Switch it on") as steps:
        steps.run(node, replaced={"3600000": 1000})
        for part in ORDERS[:300], ORDERS[300:]:
            cluster.run("produce", "orders", lines="".join(part))
            assert (
                until(
                    0, lambda: json.loads(node.run("topic", "describe", "orders", "--json"))["partitions"][0]["bytes"]
                )
                == 0
            )
        assert steps.quote("in bucket") in steps.run(node)

    with Section(TIERS, "While the bucket is down") as steps:
        with prometheus.fires("OuzelBucketUnusable", "OuzelBackupOld", at=node):
            away = bucket.directory.rename(testbed.path("away"))
        cluster.application.expect_progress()
        assert steps.quote("cannot use the bucket") in steps.run(node)
        away.rename(bucket.directory)

    with Section(TIERS, "A missing or damaged object") as steps:
        [first] = [
            path
            for path in bucket.objects("chunks")
            if re.match("0+-", path.name) and ORDERS[0].strip().encode() in path.read_bytes()
        ]
        with prometheus.fires("OuzelChunksUnreadable", at=node):
            first.unlink()
            assert until(True, lambda: fails_at_the_start() and first.name in node.ask("status", within_s=30)[1])
        cluster.expect_status(steps.quote("cannot be read from the bucket"))
        assert first.name in steps.run(node, status=1)

        remedy = re.search(r"`(ouzel topic delete-records .* (\d+))`", node.ask("status", within_s=30)[1])
        steps.execute(node, remedy[1])
        assert cluster.run("consume", "orders", "-e") == "".join(ORDERS[int(remedy[2]) :])
    prometheus.expect_resolved()

    with Section(TIERS, "Switch it off") as steps:
        steps.run(node)
        assert until("", lambda: cluster.run("consume", "orders", "-e")) == ""


def test_backups_bring_a_topic_and_then_the_cluster_back(testbed, cluster, bucket):
    node = cluster.node(1)
    real = {URL: bucket.url}
    cluster.run("topic", "create", "orders", "--partitions", 6)
    cluster.run("produce", "orders", lines="".join(ORDERS))
    expect_text("in bucket", lambda: cluster.run("topic", "describe", "orders"))
    orders = orders_of(cluster)

    with Section(BACKUPS, "Make backups") as steps:
        time = steps.run(cluster.node(5)).split()[-1]
        assert time in steps.run(node)

    with Section(BACKUPS, "Verify a backup") as steps:
        steps.run_rest(node, replaced=real)
        steps.run_quoted(node, "ouzel backup create --full")

    with Section(BACKUPS, "Run a drill") as steps:
        steps.run(node, replaced=real)
        drill = brokers.Ouzel(
            testbed.binary,
            testbed.mkdir("drill"),
            settings=bucket.settings,
            extra=["--set", steps.quote("remote.storage.read.only=true")],
        )
        drill.data = testbed.path("drill")
        assert orders_of(testbed.start(drill)) == orders
        drill.kill()
        shutil.rmtree(drill.data)

    cluster.run("topic", "delete", "orders")
    bucket.create(cluster)
    with Section(BACKUPS, "Get a deleted topic back") as steps:
        steps.run_rest(node, replaced={"2026-01-31T08:00:00Z": time})
    assert orders_of(cluster) == orders_of(cluster, "orders-old") == orders
    assert len(list(bucket.directory.iterdir())) == 1, "the drill has written nothing"

    cluster.run("topic", "create", "scratch")
    cluster.run("produce", "scratch", lines="cached\n")
    with Section(BACKUPS, "Exclude a topic") as steps:
        steps.run(node)

    with Section(BACKUPS, "Expiry and deletion") as steps:
        steps.run(node, replaced=real)
        assert 1 not in [backup["number"] for backup in bucket.listed()]

    cluster.application.drain()
    bucket.create(cluster)
    cluster.crash()
    for lost in cluster.nodes:
        shutil.rmtree(lost.data)
    with Section(BACKUPS, "Restore a destroyed cluster") as steps:
        for _ in range(2):
            steps.run(node, replaced=real)
        cluster.start()
        steps.run_rest(node)
    cluster.application.start()
    assert orders_of(cluster) == orders
    assert orders_of(cluster, "scratch") == []


def test_a_restored_node_gives_up_its_bucket_and_keeps_a_copy_of_the_records(testbed, bucket):
    topic = TieredTopic(testbed.ouzel(settings=bucket.settings | FAST), {})
    topic.produce(1)
    assert eventually(lambda: topic.offset(LATEST_TIERED) > 0)
    records = topic.broker.run("consume", "t", "-e")

    node = brokers.Ouzel(testbed.binary, testbed.mkdir("restored"), settings=bucket.settings | FAST)
    bucket.run("backup", "restore", "--from", bucket.url, *bucket.create(topic.broker), "--data-dir", node.data)
    topic.broker = testbed.start(node)
    with Section(TIERS, "Give up the bucket") as steps:
        assert topic.offset(EARLIEST) < topic.offset(EARLIEST_LOCAL)
        node.run("topic", "create", "copy", "--partitions", 1, "--config", "retention.ms=-1")
        steps.execute(node, "ouzel consume t -e --format json | ouzel produce copy --format json")
        expect_text("in bucket", lambda: node.run("topic", "describe", "copy"))

        node.run("cluster", "config", f"{steps.quote('backup.interval.ms')}=0")
        for name in "t", "copy":
            node.run("topic", "alter", name, "--config", "remote.storage.enable=true")
            Section(TIERS, "Switch it off").run(node, replaced={"orders": name})
            assert "in bucket" not in node.run("topic", "describe", name)
        del node.settings[steps.quote("remote.storage.url")]
        node.restart()

    assert node.run("consume", "copy", "-e") == records
    assert topic.offset(EARLIEST) == topic.offset(EARLIEST_LOCAL)
    assert "bucket" not in steps.execute(node, "ouzel cluster status --wait 30")


def orders_of(broker, topic="orders"):
    return sorted(broker.run("consume", topic, "-e", "--print", "partition,offset,timestamp").splitlines())
