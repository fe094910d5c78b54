"""A cluster with numbered records in a bucket, and the nodes that are restored from it."""

import contextlib
import json
import subprocess

from harness import brokers, kafka, nodes
from harness.results import until

# A chunk has a few records, and a sweep follows its mark immediately.
SETTINGS = {
    "remote.storage.chunk.bytes": 2048,
    "remote.storage.upload.interval.ms": 50,
    "remote.storage.delete.interval.ms": 100,
    "log.retention.check.interval.ms": 100,
}
TOPIC = "orders"
WITHIN_S = 60


class Site:
    """A running broker or cluster, with its folder in the bucket."""

    def __init__(self, backups, broker):
        self.backups, self.broker, self.client = (
            backups,
            broker,
            kafka.Client(broker.bootstrap, len(nodes.nodes_of(broker))),
        )
        self.folder = backups.directory / self.client.admin.list_topics(timeout=WITHIN_S).cluster_id

    def produce(self, numbers, topic=TOPIC):
        records = [{"key": b"%d" % number, "value": bytes(200)} for number in numbers]
        assert self.client.produce(topic, records, **{"batch.num.messages": 5, "enable.idempotence": True}) == []

    def numbers(self, topic=TOPIC):
        return [int(key) for key, _ in self.client.read(topic)]

    def wait_for_tier(self, end, topic=TOPIC):
        def tier_end():
            return json.loads(self.broker.run("topic", "describe", topic, "--json"))["partitions"][0]["remote_end"] or 0

        assert until(True, lambda: tier_end() >= end, WITHIN_S), "the tier grows"

    def objects(self, kind):
        """Returns the files of `packs`, `backups` or `chunks`, in the order of their names."""
        return sorted(self.folder.glob("chunks/*/*" if kind == "chunks" else f"{kind}/*"))

    def back_up(self, *flags):
        try:
            return self.backups.create(self.broker, *flags)
        except RuntimeError as error:
            # A node that has restarted takes the lead of the metadata back.
            if "the metadata leader changed" not in str(error):
                raise
            return self.backups.create(self.broker, *flags)

    def stop_keeping_backups(self):
        """Lets new backups expire immediately, and deletes the earlier ones, whose expiry no setting can change."""
        self.broker.run("cluster", "config", "backup.retention.ms=1")
        cluster, *_ = self.back_up()
        earlier = [row["number"] for row in self.backups.listed(cluster) if row["expires_ms"] > row["time_ms"] + 1]
        self.backups.run("backup", "delete", *earlier, "--yes", "--from", self.backups.url, cluster)

    def restore_topic(self, topic, *flags, status=0):
        """Runs `ouzel backup restore --topic` against this site. Returns its report."""
        node = nodes.nodes_of(self.broker)[-1]
        return self.backups.report(
            "backup",
            "restore",
            "--topic",
            topic,
            *flags,
            status=status,
            OUZEL_ADMIN=node.admin,
            OUZEL_BOOTSTRAP=node.native,
        )

    def warns(self, words):
        status = [self.broker.binary, "cluster", "status", "--admin", self.broker.admin]
        output = subprocess.run(status, stdout=subprocess.PIPE, text=True, timeout=WITHIN_S).stdout
        assert self.folder.name in output
        return words in output


def new_node(backups, **settings):
    """Returns a node that knows nothing but the bucket. It does not run yet."""
    settings = {"remote.storage.url": backups.url, **settings}
    return brokers.Ouzel(backups.testbed.binary, backups.testbed.mkdir("restored"), shards=3, settings=settings)


def recover(backups, node, *flags, status=0):
    return backups.report("backup", "restore", "--from", backups.url, "--data-dir", node.data, *flags, status=status)


def restore(backups, *flags, **settings):
    node = new_node(backups, **settings)
    recover(backups, node, *flags)
    return Site(backups, backups.testbed.start(node))


def drill(backups, *flags):
    return restore(backups, *flags, **{"remote.storage.read.only": "true"})


def add_prices(site):
    """Backs up a compacted topic in three packs, with the offsets 0 to 8, 9 to 11, and 12. Returns the packs."""
    site.client.create("prices", **{"cleanup.policy": "compact"})
    site.back_up()
    packs = []
    # A round would join pieces of a similar size.
    for numbers in (range(9), range(9, 12), [12]):
        before = site.objects("packs")
        site.produce(numbers, "prices")
        site.back_up()
        packs += set(site.objects("packs")) - set(before)
    return packs


def content(directory):
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


@contextlib.contextmanager
def missing(path):
    saved = path.read_bytes()
    path.unlink()
    yield
    path.write_bytes(saved)
