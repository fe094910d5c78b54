"""The cluster on which the runbooks run."""

import contextlib
import os

from harness import kafka, logins, nodes
from harness.results import until
from tests.runbooks.application import Application

SETTINGS = {"journal.bytes.max": "32MiB", "group.initial.rebalance.delay.ms": 0}


class SecureCluster(nodes.Cluster):
    """Five nodes with a token, and their application. The test's own clients are `admin`."""

    def __init__(self, testbed):
        logins.secure(testbed.binary, testbed.directory)
        super().__init__(testbed.binary, testbed.directory, 5, shards=2, settings=SETTINGS)
        for node in self.nodes:
            node.settings = dict(SETTINGS)
            node.join(self.nodes)
        self.application = Application(self)

    def open(self):
        """Starts the nodes and the application."""
        self.start()
        self.application.create_topic()
        self.application.create_user()
        self.application.start()
        return self

    def kill(self):
        self.application.stop()
        super().kill()

    def crash(self):
        """Kills all nodes at once, so that none begins an election."""
        for node in self.nodes:
            node.process.kill()
        for node in self.nodes:
            node.process.wait()

    def put_on_disk(self, testbed, *some):
        """Gives these nodes a virtual disk, whose space and speed do not depend on the host's. Returns the disk."""
        disk = testbed.disk("--memory")
        testbed.callback(self.kill)
        for node in some:
            node.data = os.path.join(disk.mount, f"node-{node.id}")
        return disk

    def client(self):
        client = kafka.Client(self.bootstrap)
        client.settings["log_level"] = 0
        return client

    def place(self, topic, ids, partitions=1, **config):
        """Creates a topic whose partitions are all on these nodes."""
        client = self.client()
        kafka.only(
            client.admin.create_topics(
                [kafka.admin.NewTopic(topic, partitions, replica_assignment=[ids] * partitions, config=config)]
            )
        )
        assert until({ids[0]}, lambda: set(self.node(ids[0]).leaders(topic).values())) == {ids[0]}

    def wait_until_healthy(self):
        status, output = self.nodes[0].ask("status", "--wait", "90", within_s=120)
        assert status == 0, output

    def wait_for_moves(self):
        assert until(None, self.moving) is None

    def expect_status(self, words):
        """Waits until the status of the first node has these words."""
        expect_text(words, lambda: self.nodes[0].ask("status", within_s=30)[1])


def expect_text(words, look):
    assert until(True, lambda: words in look(), every_s=0.5), f"`{words}` is not in: {look()}"


def expect_refusal(node, words):
    """Starts a node, which must exit with these words."""
    node.spawn()
    assert node.process.wait(90) == 1
    assert words in node.last_words()
    node.process = None


@contextlib.contextmanager
def flagged(flag, *some):
    """Gives these nodes a flag for their starts in the `with` block."""
    for node in some:
        node.extra.append(flag)
    yield
    for node in some:
        node.extra.remove(flag)
