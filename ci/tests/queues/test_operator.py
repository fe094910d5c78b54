"""A queue as an operator sees it: in the commands, the admin API, the metrics and the status of every node."""
import json
import re
import subprocess

import pytest

from harness.nodes import nodes_of
from harness.queues import ATTEMPTS, BACKOFF_MS, BACKOFF_MS_MAX, DEAD_LETTERS, ORDER, REJECT, RELEASE, TAKES_DEAD_LETTERS
from harness.transactions.client import WITHIN_S, eventually, fresh

from .marks import own_broker, shares_the_broker

FIGURES = ("waiting", "locked", "retried", "key_blocked", "dead", "expired")


@shares_the_broker
def test_all_views_have_the_same_jobs(broker, new_queue):
    queue = new_queue({BACKOFF_MS: 600_000, BACKOFF_MS_MAX: 600_000})
    queue.add(*"abcdefghijkl")
    session = queue.session()
    jobs = session.take(8)
    session.settle(jobs[:1], RELEASE)
    session.settle(jobs[1:3], REJECT)
    session.settle(jobs[3:5])
    expect_jobs(broker, queue, waiting=5, locked=3, retried=1, dead=2)

    for node in nodes_of(broker):
        assert re.search(rf"{queue.group} +0 +5 +3 +1 +0 +2 +0 +\d", ask(node, "queues"))
        for described in api(node, f"groups/{queue.group}"), json.loads(node.run("group", "describe", queue.group, "--json")):
            assert described["kind"] == "Share"
            assert [(row["committed_offset"], row["end_offset"], row["lag"]) for row in described["offsets"]] == [(0, 12, 8)]
    assert f'ouzel_consumergroup_lag_sum{{consumergroup="{queue.group}"}} 8\n' in metrics(broker)


@shares_the_broker
def test_a_hot_key_is_visible(broker, new_queue):
    queue = new_queue({ORDER: "key"})
    broker.run("produce", queue.topic, "--key-separator", ":", lines="hot:1\nhot:2\nhot:3\ncold:1\n")
    queue.session().take(2)
    expect_jobs(broker, queue, waiting=2, locked=2, key_blocked=2)


@shares_the_broker
def test_a_setting_is_changed_refused_and_restored(broker):
    group = fresh("queue")
    for text, value, is_default in ("7", "7", False), ("", "5", True):
        changed = json.loads(broker.run("group", "alter", group, "-c", f"{ATTEMPTS}={text}", "--json"))["settings"]
        assert changed == {ATTEMPTS: {"value": value, "default": is_default, "warning": None}}
    with pytest.raises(RuntimeError, match=f"ended with 1: .*{ATTEMPTS}"):
        broker.run("group", "alter", group, "-c", f"{ATTEMPTS}=0")


# A shard shows only three warnings of a kind, and other tests leave some behind.
@own_broker()
def test_the_status_warns_of_deleted_jobs_and_of_a_missing_topic_for_dead_letters(broker, client, new_queue):
    letters = client.create(name="dlq.jobs", config={TAKES_DEAD_LETTERS: "true"})
    queue = new_queue({DEAD_LETTERS: letters})
    queue.add(*"abc")
    node = nodes_of(broker)[0]
    assert queue.group not in ask(node, "status")

    loss = f"retention has deleted 2 unfinished jobs of group {queue.group}"
    client.delete_records(queue.topic, 2)
    expect_jobs(broker, queue, waiting=1, expired=2)
    assert eventually(True, lambda: loss in ask(node, "status")), "the warning needs no worker"

    assert broker.run("consume", queue.topic, "--queue", queue.group, "--count", 1) == "c\n"
    expect_jobs(broker, queue, expired=2)
    assert eventually(True, lambda: loss in ask(node, "status")), "a worker does not end the warning"

    broker.run("group", "reset-offsets", queue.group, "--to-earliest", "--execute")
    expect_jobs(broker, queue, waiting=1)
    assert queue.group not in ask(node, "status")

    client.delete(letters)
    assert eventually(True, lambda: f"no topic takes the dead letters of group {queue.group}" in ask(node, "status"))


def expect_jobs(broker, queue, **figures):
    """Waits until the API of each node and the metrics have these figures, and 0 for the others."""
    def scraped():
        series = re.findall(rf'ouzel_queue_(\w+)_jobs\w*{{consumergroup="{queue.group}"}} (\d+)', metrics(broker))
        return {figure: int(count) for figure, count in series}

    expected = dict.fromkeys(FIGURES, 0) | figures
    for node in nodes_of(broker):
        assert eventually(expected, lambda node=node: api(node, f"groups/{queue.group}")["jobs"]) == expected
    assert eventually(expected, scraped) == expected


def api(node, path):
    status, body = node.get(f"/api/v1/{path}")
    assert status == 200, body
    return json.loads(body)


def metrics(broker):
    return "".join(node.get("/metrics")[1] for node in nodes_of(broker))


def ask(node, command):
    """Returns the output of a command of `ouzel cluster`."""
    return subprocess.run([node.binary, "cluster", command, "--admin", node.admin], capture_output=True, text=True, timeout=WITHIN_S).stdout
