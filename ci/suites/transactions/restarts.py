"""Transactions in all their phases across kills, restarts, other numbers of shards, and moves. Wide transactions."""
from harness import admin_wire, wire
from harness.results import until
from suites.security import schemas
from suites.transactions import errors, log_life, records
from suites.transactions.client import OF_GROUP, WITHIN_S, by_topic, error_of, eventually, fresh, only
from suites.transactions.errors import NONE
from suites.transactions.scene import BOTH, CLUSTER, SINGLE, Cases, nodes_of, start

CASES = Cases()
INTERNAL = ("__transaction_state", "__consumer_offsets")
WIDE, PARTITIONS = 1000, range(3)
MOVED_WITHIN_S = 120


class Story:
    """A transaction with records in several partitions and an offset. It begins before a disruption, and is checked
    after it. Stories of one kind and protocol share a topic and a group, so each checks its predecessors too.
    """

    def __init__(self, scene, protocol, kind):
        self.scene, self.client, self.protocol, self.kind = scene, scene.client, protocol, kind
        self.topic, self.group = self.client.create(len(PARTITIONS)), fresh("group")
        self.values, self.offset, self.number = [], -1, 0
        self.client.committed(self.group, self.topic)
        self.producer = scene.producer(protocol)

    def begin(self):
        self.number += 1
        if self.kind == "timeout":
            self.producer.timeout_ms = 2500
            self.producer = self.producer.successor()
        self.first = self.client.end_offset(self.topic)
        self.sequence = self.producer.sequences[self.topic, 0]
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
        expect, producer, late = self.scene.expect, self.producer, self.late
        if self.kind in ("open, commit", "open, abort", "flink"):
            self.expect_open()
        if self.kind == "flink":
            expect("the commit and its repetition", [late.but(EndTxn=4).try_end(True) for _ in range(2)], [NONE] * 2)
            self.producer = producer.successor()
        elif self.kind.startswith("open"):
            repeated = producer.try_batch(self.topic, [str(self.number)], sequence=self.sequence)
            expect("a repeated batch", repeated, (NONE, self.first))
            producer.send(self.topic, "more")
            producer.end(self.kind == "open, commit")
        elif self.kind in ("committed", "aborted"):
            commit = self.kind == "committed"
            expect(
                "a repetition and the opposite",
                [late.try_end(commit), late.try_end(not commit)],
                [NONE, errors.INVALID_TXN_STATE],
            )
        elif self.kind == "timeout":
            producer.wait_for("CompleteAbort")
        if not self.kind.startswith("open"):
            self.client.settle(self.topic)
            refusals = (errors.INVALID_PRODUCER_EPOCH, errors.TRANSACTION_ABORTABLE)
            expect("a delayed batch", late.try_send(self.topic, "late"), *refusals)
        if self.kind in ("open, commit", "flink", "committed"):
            self.values, self.offset = [*self.values, str(self.number)], self.number
        self.expect_outcome()

    def expect_open(self):
        client, expect = self.client, self.scene.expect
        expect("the state", self.producer.state(), "Ongoing")
        expect(
            "the last stable offset and the end",
            (client.offset(self.topic), client.end_offset(self.topic)),
            (self.first, self.first + 1),
        )
        expect(
            "the stable offset of the group",
            client.committed(self.group, self.topic),
            (errors.UNSTABLE_OFFSET_COMMIT, -1),
        )
        expect("its old offset", client.committed(self.group, self.topic, stable=False), (NONE, self.offset))

    def expect_outcome(self):
        found = [self.client.settled(self.topic, partition) for partition in PARTITIONS]
        first = [one for value in self.values for one in [value, *["more"] * (self.kind == "open, commit")]]
        self.scene.expect("the values", found, [first, self.values, self.values])
        self.scene.expect("the offset", self.client.stable_offset(self.group, self.topic), self.offset)


def across(scene, disruptions):
    """Runs each kind of story across each disruption, and one transaction across all of them."""
    client = scene.client
    kinds = ["open, commit", "open, abort", "flink", "fenced", "committed", "aborted", "timeout"]
    stories = [Story(scene, protocol, kind) for kind in kinds for protocol in BOTH]
    longest = [Story(scene, protocol, "open, commit") for protocol in BOTH]
    client.reconnects = True
    for story in longest:
        story.begin()
    for title, disrupt in disruptions.items():
        scene.part = f"before {title}: "
        for step in (Story.begin, Story.decide):
            for story in stories:
                step(story)
        disrupt([story.topic for story in stories + longest])
        for story in stories:
            scene.part = f"after {title}, protocol {story.protocol}, {story.kind}: "
            story.finish()
    scene.part = "after all disruptions: "
    for story in longest:
        story.finish()
    ids = [story.producer.id for story in stories]
    scene.expect("a new producer id has been used before", scene.producer().id in ids, False)


def restart(broker, is_clean=False, shards=None):
    if not is_clean:
        broker.kill()
    elif not broker.stop():
        raise RuntimeError("the broker does not stop with exit code 0")
    for node in nodes_of(broker):
        node.shards = shards or node.shards
    start(broker)


@CASES(own_broker=(SINGLE, CLUSTER))
def transactions_survive_restarts(scene):
    broker = scene.own_broker("restarts", shards_max=scene.stage.shards + 1)
    across(scene, {
        "kill -9": lambda _: restart(broker),
        "a stop, and one more shard": lambda _: restart(broker, True, scene.stage.shards + 1),
        "kill -9, and one shard": lambda _: restart(broker, shards=1),
    })


@CASES(own_broker=(CLUSTER,))
def transactions_survive_the_loss_of_each_node(scene):
    cluster = scene.own_broker("failovers", count=3)

    def replace(node):
        start(cluster)
        node.end()
        cluster.wait_for_successors(node)
    across(scene, {f"the loss of node {node.id}": lambda _, node=node: replace(node) for node in cluster.nodes})


@CASES(own_broker=(CLUSTER,))
def transactions_survive_moves(scene):
    cluster = scene.own_broker("moves", count=4, shards=1)
    across(scene, {"a move of the partitions": lambda topics: move(cluster, topics),
                   "a move of the coordinators": lambda _: move(cluster, INTERNAL)})


def move(cluster, topics):
    """Makes the node without a copy the leader of each partition."""
    ids, all_targets = {node.id for node in cluster.nodes}, {}
    with admin_wire.Client(cluster.bootstrap) as client:
        for topic in topics:
            all_targets[topic] = [[*(ids - set(old)), *old[1:]] for old in cluster.replicas_of(topic)]
            client.reassign(topic, all_targets[topic])

    def have_moved():
        return all(cluster.replicas_of(topic) == all_targets[topic] for topic in topics) and not cluster.moving()
    if until(True, have_moved, MOVED_WITHIN_S) is not True:
        raise RuntimeError(f"the moves do not end: {cluster.moving()}")


@CASES(own_broker=(CLUSTER,))
def a_consumer_gets_its_offsets_after_their_coordinator_has_moved(scene):
    from confluent_kafka import Consumer, TopicPartition
    cluster = scene.own_broker("moved-offsets", count=4, shards=1)
    client = scene.client
    topic, group, producer = client.create(), fresh("group"), scene.producer()
    client.append(topic, "done", "next")
    producer.send_offset(group, topic, 1)
    producer.commit()
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": group, "enable.auto.commit": False})
    scene.callback(consumer.close)
    consumer.committed([TopicPartition(topic, 0)], WITHIN_S)
    former = client.coordinator(group, OF_GROUP)()
    move(cluster, ["__consumer_offsets"])
    for version in range(1, 8):
        response = client.at(former).request("OffsetFetch", version, GroupId=group,
                                             Topics=[{"Name": topic, "PartitionIndexes": [0]}])
        scene.expect(f"the partition in version {version}", error_of(only(response, "Partitions")), errors.NOT_COORDINATOR)
    # librdkafka still has the former coordinator.
    consumer.assign([TopicPartition(topic, 0)])
    message = consumer.poll(WITHIN_S / 2)
    scene.expect("the first record of librdkafka", message is not None and str(message.error() or message.offset()), "1")


@CASES(own_broker=(SINGLE, CLUSTER))
def a_trimmed_log_keeps_its_transactions_across_restarts(scene):
    """The batches that have opened the ranges are gone, so recovery cannot find the ranges in the log."""
    broker = scene.own_broker("trimmed")
    client = scene.client
    trimmed, compacted = client.create(), client.create(config=log_life.COMPACTED)
    aborted, still_open, keyed_one = scene.producer(1), scene.producer(2), scene.producer(1)
    for producer in (aborted, still_open, aborted):
        producer.send(trimmed, "lost")
    aborted.abort()
    aborted.wait_for("CompleteAbort")
    client.delete_records(trimmed, 2)
    for commit in (True, False):
        keyed_one.send(compacted, ("key", str(commit)))
        keyed_one.end(commit)
    client.settle(compacted)
    log_life.compact(client, compacted)
    client.reconnects = True
    for is_clean in (True, False):
        restart(broker, is_clean)
        client.append(trimmed, "plain"), still_open.send(trimmed, "lost")
        scene.expect("the last stable offset", client.offset(trimmed), 2)
        scene.expect("the compacted records", log_life.table(client, compacted), [("key", "True")])
    still_open.abort()
    scene.expect("the values", client.settled(trimmed, offset=2), ["plain"] * 2)
    keyed_one.send(compacted, ("next", "value"))
    keyed_one.commit()
    client.settle(compacted)
    scene.expect(
        "the compacted records at the end", log_life.table(client, compacted), [("key", "True"), ("next", "value")]
    )


@CASES(is_ouzel_only=True)
def a_transaction_spans_1000_partitions(scene):
    client = scene.client
    wide(scene, client.create(WIDE), WIDE)


@CASES(own_broker=(SINGLE,))
def transactions_span_16_and_64_shards(scene):
    for shards in (16, 64):
        scene.part = f"{shards} shards: "
        broker = scene.own_broker(f"{shards}-shards", count=1, shards=shards)
        wide(scene, scene.client.create(2 * shards), 2 * shards)
        broker.kill()


def wide(scene, topic, count):
    """Commits and aborts a record in each partition, with each protocol."""
    client, group = scene.client, fresh("group")
    for protocol in BOTH:
        producer = scene.producer(protocol)
        for commit in (False, True):
            producer.send_to_all(topic, range(count), f"{protocol} {commit}")
            producer.send_offset(group, topic, protocol if commit else 9)
            partitions = sum(map(len, schemas.values(client.describe(producer.name), "Partitions")))
            scene.expect("the participants", partitions, count + 1)
            producer.end(commit)
        producer.wait_for("CompleteCommit")
    scene.expect("the offset", client.stable_offset(group, topic), 2)
    expected = {(8, (b"1 True", b"2 True")): count}
    scene.expect(
        "the number of partitions with each view", eventually(expected, lambda: views(client, topic, count)), expected
    )


def views(client, topic, count):
    """Returns (last stable offset, committed values) -> the number of partitions that have them."""
    found = {}
    for led in by_topic((client.leader(topic, partition)(), partition) for partition in range(count)).values():
        rows = [
            {"Topic": topic, "Partitions": [{"Partition": partition, "PartitionMaxBytes": 10_000} for partition in led]}
        ]
        response = client.ask(client.leader(topic, led[0]), "Fetch", 12, IsolationLevel=1, Topics=rows)
        if failed := schemas.errors(response):
            raise wire.Refused(f"a fetch has the errors {failed}")
        for one in map(records.fetched, response["Responses"][0]["Partitions"]):
            view = (one.stable, tuple(record.value for record in records.delivered(one)))
            found[view] = found.get(view, 0) + 1
    return found
