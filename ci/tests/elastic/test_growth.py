"""A cluster grows from one node to five, and balances itself. It shrinks to three, and replaces its first nodes."""

import collections

import pytest

from harness.results import some
from programs.nemesis import load
from tests.elastic.operation import Operation

pytestmark = [pytest.mark.full, pytest.mark.timed]

# A topic that is written only at the start. It has enough partitions for an even share of its own.
OLD, OLD_PARTITIONS, OLD_RECORDS = "old", 60, 600
# The only topic with a named factor.
SINGLE = load.BULK
DEVIATION_MAX = 0.1


def test_a_cluster_grows_and_shrinks_under_load(testbed, seed):
    growth = Growth(testbed, testbed.binary, 1, seed)
    with growth.under_load():
        growth.grow(3)
        first = list(growth.cluster.nodes)
        growth.grow(5)
        growth.shrink(3, first)
        assert growth.reader.read_partitions(OLD) == growth.old


class Growth(Operation):
    def factor_of(self, topic):
        return 1 if topic == SINGLE else super().factor_of(topic)

    def create_topics(self):
        super().create_topics()
        self.topics.append(OLD)
        self.cluster.run("topic", "create", OLD, "--partitions", OLD_PARTITIONS)
        sent = [{"value": b"%d" % number, "partition": number % OLD_PARTITIONS} for number in range(OLD_RECORDS)]
        if errors := self.reader.produce(OLD, sent):
            raise RuntimeError(f"{OLD} refuses records: {some(errors)}")
        self.old = self.reader.read_partitions(OLD)

    def grow(self, size):
        self.join(size - len(self.cluster.nodes))
        self.expect_copies(3, [topic for topic in self.all_topics() if topic != SINGLE])
        self.expect_even()
        self.expect_copies(1, [SINGLE])

    def shrink(self, size, first):
        """Removes the oldest nodes, and replaces those of the `first` nodes that are left."""
        for node in self.cluster.nodes[:-size]:
            self.remove(node)
        with self.step("three copies", []):
            self.cluster.run("topic", "alter", SINGLE, "--replication-factor", 3)
            self.expect_copies(3, self.all_topics())
        for node in [node for node in first if node in self.cluster.nodes]:
            self.join()
            self.remove(node, is_dead=node is first[-1])
        self.expect_copies(3, self.all_topics())
        self.expect_even()

    def expect_even(self):
        def fault():
            return self.cluster.moving() or self.unevenness(self.all_topics()) or self.unevenness([OLD])

        self.expect(
            f"on {len(self.cluster.nodes)} nodes, copies and leaders are within {DEVIATION_MAX:.0%} of the "
            f"mean, in all topics together and in {OLD}",
            fault,
        )

    def unevenness(self, topics):
        """Returns the shares of the nodes in these topics if one is too far from the mean, and None otherwise."""
        rows = [row for topic in topics for row in self.cluster.nodes[0].api(f"topics/{topic}")["partitions"]]
        copies = collections.Counter(node for row in rows for node in row["replicas"])
        for name, counts in ("copies", copies), ("leaders", collections.Counter(row["leader"] for row in rows)):
            shares = {node.id: counts[node.id] for node in self.cluster.nodes}
            mean = counts.total() / len(shares)
            if any(abs(share - mean) > DEVIATION_MAX * mean for share in shares.values()):
                return f"the {name} of {', '.join(topics)} by node are {shares}"
        return None
