"""Transactions in all their phases across kills, restarts, other numbers of shards, and moves."""

from confluent_kafka import Consumer, TopicPartition

from harness import wire
from harness.nodes import nodes_of
from harness.results import until
from harness.transactions import errors
from harness.transactions.client import OF_GROUP, WITHIN_S, error_of, fresh, only
from harness.transactions.compaction import COMPACTED, compact, table
from harness.transactions.errors import NONE
from harness.transactions.launch import start
from harness.transactions.producer import PROTOCOLS

from .marks import cluster_only, ouzel_only, own_broker
from .timeouts import racing_the_timeout

pytestmark = ouzel_only

INTERNAL = ("__transaction_state", "__consumer_offsets")
PARTITIONS = range(3)
MOVED_WITHIN_S = 120


class Scenario:
    """A transaction with records in several partitions and an offset. It begins before a disruption, and is checked
    after it. Scenarios of one kind and protocol share a topic and a group, so each checks its predecessors too.
    """

    def __init__(self, producer, kind):
        self.producer, self.client, self.kind = producer, producer.client, kind
        self.topic, self.group = self.client.create(len(PARTITIONS)), fresh("group")
        self.values, self.offset, self.number = [], -1, 0
        self.client.committed(self.group, self.topic)

    def begin(self):
        self.number += 1
        if self.kind == "timeout":
            self.producer.timeout_ms = 2500
            self.producer = self.producer.successor()
        self.first = self.client.end_offset(self.topic)
        self.sequence = self.producer.sequences[self.topic, 0]
        with racing_the_timeout(self.producer):
            self.producer.send_to_all(self.topic, PARTITIONS, str(self.number))
            self.producer.send_offset(self.group, self.topic, self.number)
        self.late = self.producer.but()

    def decide(self):
        """Takes the last step before the disruption, which may come before the markers."""
        if self.kind in ("committed", "aborted"):
            self.producer.end(self.kind == "committed")
        elif self.kind == "fenced":
            self.producer = self.producer.successor()

    def finish(self):
        producer, late = self.producer, self.late
        if self.kind in ("open, commit", "open, abort", "flink"):
            self.expect_open()
        if self.kind == "flink":
            assert [late.but(EndTxn=4).try_end(True) for _ in range(2)] == [NONE] * 2, "the commit and its repetition"
            self.producer = producer.successor()
        elif self.kind.startswith("open"):
            repeated = producer.try_batch(self.topic, [str(self.number)], sequence=self.sequence)
            assert repeated == (NONE, self.first), "a repeated batch"
            producer.send(self.topic, "more")
            producer.end(self.kind == "open, commit")
        elif self.kind in ("committed", "aborted"):
            commit = self.kind == "committed"
            found = [late.try_end(commit), late.try_end(not commit)]
            assert found == [NONE, errors.INVALID_TXN_STATE], "a repetition and the opposite"
        elif self.kind == "timeout":
            producer.wait_for("CompleteAbort")
        if not self.kind.startswith("open"):
            self.client.settle(self.topic)
            refusals = (errors.INVALID_PRODUCER_EPOCH, errors.TRANSACTION_ABORTABLE)
            assert late.try_send(self.topic, "late") in refusals, "a delayed batch"
        if self.kind in ("open, commit", "flink", "committed"):
            self.values, self.offset = [*self.values, str(self.number)], self.number
        self.expect_outcome()

    def expect_open(self):
        client = self.client
        assert self.producer.state() == "Ongoing"
        found = (client.offset(self.topic), client.end_offset(self.topic))
        assert found == (self.first, self.first + 1), "the last stable offset and the end"
        found = client.committed(self.group, self.topic)
        assert found == (errors.UNSTABLE_OFFSET_COMMIT, -1), "the stable offset of the group"
        assert client.committed(self.group, self.topic, stable=False) == (NONE, self.offset), "its old offset"

    def expect_outcome(self):
        found = [self.client.settled(self.topic, partition) for partition in PARTITIONS]
        first = [one for value in self.values for one in [value, *(["more"] if self.kind == "open, commit" else [])]]
        assert found == [first, self.values, self.values]
        assert self.client.stable_offset(self.group, self.topic) == self.offset


def across(client, new_producer, disruptions):
    """Runs each kind of scenario across each disruption, and one transaction across all of them."""
    kinds = ["open, commit", "open, abort", "flink", "fenced", "committed", "aborted", "timeout"]
    scenarios = [Scenario(new_producer(protocol), kind) for kind in kinds for protocol in PROTOCOLS]
    longest = [Scenario(new_producer(protocol), "open, commit") for protocol in PROTOCOLS]
    client.reconnects = True
    for scenario in longest:
        scenario.begin()
    for title, disrupt in disruptions.items():
        print(f"before {title}")
        for step in (Scenario.begin, Scenario.decide):
            for scenario in scenarios:
                step(scenario)
        disrupt([scenario.topic for scenario in scenarios + longest])
        for scenario in scenarios:
            print(f"after {title}, protocol {scenario.producer.protocol}, {scenario.kind}")
            scenario.finish()
    print("after all disruptions")
    for scenario in longest:
        scenario.finish()
    ids = [scenario.producer.id for scenario in scenarios]
    assert new_producer().id not in ids, "a new producer id has been used before"


def restart(broker, is_clean=False, shards=None):
    if is_clean:
        assert broker.stop()
    else:
        broker.kill()
    for node in nodes_of(broker):
        node.shards = shards or node.shards
    start(broker)


@own_broker(spare_shards=1)
def test_transactions_survive_restarts(broker, client, new_producer, shards):
    across(
        client,
        new_producer,
        {
            "kill -9": lambda _: restart(broker),
            "a stop, and one more shard": lambda _: restart(broker, True, shards + 1),
            "kill -9, and one shard": lambda _: restart(broker, shards=1),
        },
    )


@cluster_only
@own_broker(count=3)
def test_transactions_survive_the_loss_of_each_node(broker, client, new_producer):
    def replace(node):
        start(broker)
        node.end()
        broker.wait_for_successors(node)

    losses = {f"the loss of node {node.id}": lambda _, node=node: replace(node) for node in broker.nodes}
    across(client, new_producer, losses)


@cluster_only
@own_broker(count=4, shards=1)
def test_transactions_survive_moves(broker, client, new_producer):
    across(
        client,
        new_producer,
        {
            "a move of the partitions": lambda topics: move(broker, topics),
            "a move of the coordinators": lambda _: move(broker, INTERNAL),
        },
    )


def move(cluster, topics):
    """Makes the node without a copy the leader of each partition."""
    ids, all_targets = {node.id for node in cluster.nodes}, {}
    with wire.Client(cluster.bootstrap) as client:
        for topic in topics:
            all_targets[topic] = [[*(ids - set(old)), *old[1:]] for old in cluster.replicas_of(topic)]
            client.reassign(topic, all_targets[topic])

    def have_moved():
        return all(cluster.replicas_of(topic) == all_targets[topic] for topic in topics) and not cluster.moving()

    assert until(True, have_moved, MOVED_WITHIN_S), f"the moves do not end: {cluster.moving()}"


@cluster_only
@own_broker(count=4, shards=1)
def test_a_consumer_gets_its_offsets_after_their_coordinator_has_moved(testbed, broker, client, new_producer):
    topic, group, producer = client.create(), fresh("group"), new_producer()
    client.append(topic, "done", "next")
    producer.send_offset(group, topic, 1)
    producer.commit()
    consumer = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": group, "enable.auto.commit": False})
    testbed.callback(consumer.close)
    consumer.committed([TopicPartition(topic, 0)], WITHIN_S)
    former = client.coordinator(group, OF_GROUP)()
    move(broker, ["__consumer_offsets"])
    for version in range(1, 8):
        response = client.at(former).request(
            "OffsetFetch", version, GroupId=group, Topics=[{"Name": topic, "PartitionIndexes": [0]}]
        )
        assert error_of(only(response, "Partitions")) == errors.NOT_COORDINATOR, f"the partition in version {version}"
    # librdkafka still has the former coordinator.
    consumer.assign([TopicPartition(topic, 0)])
    message = consumer.poll(WITHIN_S / 2)
    assert message is not None
    assert (message.error(), message.offset()) == (None, 1)


@own_broker()
def test_a_trimmed_log_keeps_its_transactions_across_restarts(broker, client, new_producer):
    """The batches that have opened the ranges are gone, so recovery cannot find the ranges in the log."""
    trimmed, compacted = client.create(), client.create(config=COMPACTED)
    aborted, still_open, keyed_one = new_producer(1), new_producer(2), new_producer(1)
    for producer in (aborted, still_open, aborted):
        producer.send(trimmed, "lost")
    aborted.abort()
    aborted.wait_for("CompleteAbort")
    client.delete_records(trimmed, 2)
    for commit in (True, False):
        keyed_one.send(compacted, ("key", str(commit)))
        keyed_one.end(commit)
    client.settle(compacted)
    compact(client, compacted)
    client.reconnects = True
    for is_clean in (True, False):
        restart(broker, is_clean)
        client.append(trimmed, "plain")
        still_open.send(trimmed, "lost")
        assert client.offset(trimmed) == 2, "the last stable offset"
        assert table(client, compacted) == [("key", "True")], "the compacted records"
    still_open.abort()
    assert client.settled(trimmed, offset=2) == ["plain"] * 2
    keyed_one.send(compacted, ("next", "value"))
    keyed_one.commit()
    client.settle(compacted)
    assert table(client, compacted) == [("key", "True"), ("next", "value")], "the compacted records at the end"
