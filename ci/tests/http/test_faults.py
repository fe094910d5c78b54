"""Status 200 means that a record is stored, whatever happens to the nodes."""

import collections
import itertools
import json
import random
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness.results import until

from .sender import Sender, stored

TOPIC = "events"
SENDERS_PER_NODE = 4
# The requests that must succeed while a node is down, and again after it has returned.
PROGRESS_COUNT = 200


class Load:
    """Senders that never repeat a record, and remember where each acknowledged one was stored."""

    def __init__(self, nodes):
        self.stopped = threading.Event()
        self.acknowledged, self.statuses = {}, collections.Counter()
        self.pool = ThreadPoolExecutor(len(nodes) * SENDERS_PER_NODE)
        self.senders = [self.pool.submit(self.send, *one) for one in enumerate(nodes * SENDERS_PER_NODE)]

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.stopped.set()
        self.pool.shutdown()
        for sender in self.senders:
            sender.result()

    def send(self, index, node):
        sender = Sender(node)
        for number in itertools.takewhile(lambda _: not self.stopped.is_set(), itertools.count()):
            values = [f"{index}-{number}-{part}" for part in range(1 if number % 2 else 5)]
            try:
                if len(values) == 1:
                    response = sender.record(TOPIC, json.dumps(values[0]))
                else:
                    response = sender.records(TOPIC, *({"key": value, "value": value} for value in values))
            except OSError:
                self.stopped.wait(0.05)
                continue
            self.statuses[response.status] += 1
            if response.status == 200:
                self.acknowledged.update(zip(values, response.places, strict=True))

    def wait_for_progress(self):
        wanted = self.statuses[200] + PROGRESS_COUNT
        assert until(True, lambda: self.statuses[200] >= wanted), self.statuses


@pytest.mark.parametrize("kill_count", [2, pytest.param(20, marks=pytest.mark.slow)])
def test_every_record_with_status_200_is_stored_once_while_nodes_are_killed(testbed, seed, kill_count):
    cluster = testbed.cluster(has_http=True)
    cluster.run("topic", "create", TOPIC, "--partitions", 6)
    choose = random.Random(seed)

    with Load(cluster.nodes) as load:
        for kill in range(kill_count):
            load.wait_for_progress()
            # Every other time, all nodes die together.
            for node in cluster.nodes if kill % 2 else [choose.choice(cluster.nodes)]:
                node.end()
            if kill % 2 == 0:
                load.wait_for_progress()
            cluster.start()
        load.wait_for_progress()

    records = stored(cluster, TOPIC)
    places = {json.loads(record["value"]): (record["partition"], record["offset"]) for record in records}
    print(f"{len(load.acknowledged)} of {len(records)} stored records were acknowledged; statuses: {load.statuses}")
    assert len(places) == len(records), "the node's own retries store nothing twice"
    assert {value: place for value, place in load.acknowledged.items() if places.get(value) != place} == {}
    assert set(load.statuses) <= {200, 503}


@pytest.mark.slow
def test_a_node_without_a_majority_responds_with_503_and_recovers(testbed):
    cluster = testbed.cluster(has_http=True)
    cluster.run("topic", "create", TOPIC)
    survivor, *others = cluster.nodes
    sender = Sender(survivor)
    assert sender.record(TOPIC, b"before").status == 200

    for node in others:
        node.end()
    response = sender.record(TOPIC, b"undecided")
    assert response.status == 503 and "may or may not have been stored" in response.body["message"]
    assert [one["error_code"] for one in response.body["offsets"]] == [50003]

    cluster.start()
    assert sender.record(TOPIC, b"after").status == 200


@pytest.mark.slow
def test_a_partly_failed_request_lists_each_record_and_does_not_get_status_200(testbed):
    cluster = testbed.cluster(has_http=True)
    cluster.run("topic", "create", TOPIC, "--partitions", 3, "--replication-factor", 1)
    survivor, _, victim = cluster.nodes
    sender = Sender(survivor)
    leaders = [partition["leader"] for partition in sender.call("GET", f"/topics/{TOPIC}").body["partitions"]]
    victim.end()

    response = sender.records(TOPIC, *({"value": 1, "partition": index} for index in range(3)))
    assert response.status == 503 and "1 of 3 records" in response.body["message"]
    expected = [50003 if leader == victim.id else None for leader in leaders]
    assert [one["error_code"] for one in response.body["offsets"]] == expected
    assert sender.record(TOPIC, b"without a key").status == 200, "it goes to a partition that has a leader"


def test_a_topic_that_was_just_created_is_found_through_every_node(testbed):
    cluster = testbed.cluster(has_http=True)
    senders = [Sender(node) for node in cluster.nodes]
    for index, creator in enumerate(cluster.nodes):
        assert [sender.record(f"new-{index}", b"early").status for sender in senders] == [404] * 3
        creator.run("topic", "create", f"new-{index}")
        assert [sender.record(f"new-{index}", b"in time").status for sender in senders] == [200] * 3
