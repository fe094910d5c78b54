"""Status 200 means that a record is stored, whatever happens to the nodes."""

import random

import pytest

from harness.sender import Sender

from .load import TOPIC, Records

SENDERS_PER_NODE = 4
# The requests that must succeed through each running node while another is down, and again after it has returned.
PROGRESS_COUNT = 70


@pytest.mark.parametrize("kill_count", [2, pytest.param(20, marks=pytest.mark.slow)])
def test_every_record_with_status_200_is_stored_once_while_nodes_are_killed(testbed, seed, kill_count):
    cluster = testbed.cluster(has_http=True)
    cluster.run("topic", "create", TOPIC, "--partitions", 6)
    choose = random.Random(seed)

    with Records(cluster.nodes, SENDERS_PER_NODE) as load:
        for kill in range(kill_count):
            load.wait_for_progress(PROGRESS_COUNT, cluster.nodes)
            # Every other time, all nodes die together.
            victims = cluster.nodes if kill % 2 else [choose.choice(cluster.nodes)]
            for node in victims:
                node.end()
            load.wait_for_progress(PROGRESS_COUNT, cluster.others(*victims))
            cluster.start()
        load.wait_for_progress(PROGRESS_COUNT, cluster.nodes)

    load.check(cluster)
    assert {status for status, _ in load.errors} <= {503}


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
