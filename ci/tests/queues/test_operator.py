"""A queue as an operator sees it: in the commands, the admin API, the metrics and the status of every node."""

import json
import pathlib
import re
import subprocess

import pytest

from harness.nodes import nodes_of
from harness.queues import (
    ATTEMPTS,
    BACKOFF_MS,
    BACKOFF_MS_MAX,
    DEAD_LETTERS,
    DELAY_MS,
    ORDER,
    REJECT,
    RELEASE,
    TAKES_DEAD_LETTERS,
    Queue,
)
from harness.transactions import records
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
        assert re.search(rf"{queue.group} +0 +5 +3 +1 +0 +2 +0 +\d", node.run("queue", "list"))
        for described in (
            api(node, f"groups/{queue.group}"),
            json.loads(node.run("group", "describe", queue.group, "--json")),
        ):
            assert described["kind"] == "Share"
            assert [(row["committed_offset"], row["end_offset"], row["lag"]) for row in described["offsets"]] == [
                (0, 12, 8)
            ]
    assert f'ouzel_consumergroup_lag_sum{{consumergroup="{queue.group}"}} 8\n' in metrics(broker)


@shares_the_broker
def test_a_deleted_job_is_neither_waiting_nor_retried(broker, client, new_queue):
    queue = new_queue({BACKOFF_MS: 600_000, BACKOFF_MS_MAX: 600_000})
    queue.add(*"abcdefghijkl")
    session = queue.session()
    jobs = session.take(10)
    session.settle(jobs[2:8])
    session.settle(jobs[:2] + jobs[8:], RELEASE)
    # With a session, the leader would remove the deleted jobs from the stored state.
    session.disconnect()

    for log_start, waiting, retried in (1, 5, 3), (4, 4, 2), (9, 3, 1), (11, 1, 0):
        client.delete_records(queue.topic, log_start)
        expect_jobs(broker, queue, waiting=waiting, retried=retried, expired=6 - waiting)
        assert queue.progress()[1] == waiting, "Kafka's tools and `ouzel group describe` show this lag"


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
        assert changed == {
            ATTEMPTS: {
                "value": value,
                "default": is_default,
                "source": "default" if is_default else "group",
                "warning": None,
            }
        }
    with pytest.raises(RuntimeError, match=f"ended with 1: .*{ATTEMPTS}"):
        broker.run("group", "alter", group, "-c", f"{ATTEMPTS}=0")


@shares_the_broker
@pytest.mark.parametrize("flag", ["--group", "--queue"])
def test_offsets_are_deleted_by_topic_and_only_in_a_consumer_group_by_partition(broker, flag):
    def remaining_after(deleted):
        broker.run("group", "delete-offsets", group, "--topic", deleted)
        return [
            (row["topic"], row["partition"])
            for row in json.loads(broker.run("group", "describe", group, "--json"))["offsets"]
        ]

    group, kept, dropped = map(fresh, ("group", "kept", "dropped"))
    broker.run("topic", "create", kept, dropped, "--partitions", 2)
    broker.run("consume", kept, dropped, flag, group, "--timeout-ms", 100)
    broker.run("group", "reset-offsets", group, "-t", kept, "-t", dropped, "--to-earliest", "--execute")

    assert remaining_after(dropped) == [(kept, 0), (kept, 1)]
    if flag == "--group":
        assert remaining_after(f"{kept}:0") == [(kept, 1)]
    else:
        with pytest.raises(RuntimeError, match=f"only in all partitions of {kept}"):
            remaining_after(f"{kept}:0")


@shares_the_broker
@pytest.mark.parametrize(
    ("setting", "kind"),
    [(f"{ATTEMPTS}=7", "Share"), (f"{ORDER}=key", "Share"), ("consumer.session.timeout.ms=60000", "Classic")],
)
def test_a_reset_creates_the_kind_of_group_that_its_settings_are_for(broker, client, setting, kind):
    group, topic = fresh("group"), client.create()
    client.append(topic, *"abc")
    broker.run("group", "alter", group, "-c", setting)
    broker.run("group", "reset-offsets", group, "--topic", topic, "--to-offset", 1, "--execute")

    described = json.loads(broker.run("group", "describe", group, "--json"))
    assert (described["kind"], [row["committed_offset"] for row in described["offsets"]]) == (kind, [1])


# A shard shows only three warnings of a kind, and other tests leave some behind.
@own_broker()
def test_the_status_warns_of_deleted_jobs_and_of_a_missing_topic_for_dead_letters(broker, client, new_queue):
    letters = client.create(name="dlq.jobs", config={TAKES_DEAD_LETTERS: "true"})
    queue = new_queue({DEAD_LETTERS: letters})
    queue.add(*"abc")
    node = nodes_of(broker)[0]
    assert queue.group not in ask(node, "status")

    loss = f"retention deleted 2 unfinished jobs of group {queue.group}"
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
    assert eventually(True, lambda: f"no topic accepts the dead letters of group {queue.group}" in ask(node, "status"))


@pytest.mark.slow
@own_broker()
def test_the_status_and_the_log_warn_while_a_topic_refuses_dead_letters(broker, client, new_queue):
    letters = client.create(name="dlq.jobs", config={TAKES_DEAD_LETTERS: "true", "cleanup.policy": "compact"})
    queue = new_queue({DEAD_LETTERS: letters})
    queue.add("without a key")
    session = queue.session()
    session.settle(session.take(), REJECT)

    assert eventually(True, lambda: f"group {queue.group} is stalled" in ask(broker, "status"))
    assert pathlib.Path(broker.log).read_text().count("the dead-letter topic rejected them") == 1

    client.configure(letters, "cleanup.policy", "delete")
    queue.expect_finished()
    assert eventually(True, lambda: queue.group not in ask(broker, "status"))


@own_broker(shards=1, settings={"memory.bytes.max": "16MiB"})
def test_the_status_warns_of_added_partitions_without_room_and_workers_still_join(broker, client, queue):
    assert any(Queue(client, queue.topic).try_reset(0) for _ in range(2000))
    client.must(
        client.any_node,
        "CreatePartitions",
        3,
        Topics=[{"Name": queue.topic, "Count": 10, "Assignments": None}],
        TimeoutMs=30_000,
    )

    assert queue.join().partitions() == [0]
    assert eventually(True, lambda: f"group {queue.group} cannot track any more partitions" in ask(broker, "status"))


@own_broker()
def test_the_status_warns_of_settings_that_do_not_suit_the_topic(broker, client, new_queue):
    letters = client.create(name="dlq.jobs", config={TAKES_DEAD_LETTERS: "true"})
    ahead, brief = client.create(), client.create(config={"retention.ms": 60_000})
    client.append(ahead, "future", timestamp=records.now_ms() + 600_000)
    client.append(ahead, "present")
    sound = [new_queue({DEAD_LETTERS: letters}, ahead), new_queue({DELAY_MS: 1000}, brief)]

    for settings, topic, words in [
        ({DEAD_LETTERS: letters}, letters, "reads its own dead letters"),
        ({DELAY_MS: 60_000}, brief, "delays jobs for at least their topic's retention time"),
        ({DELAY_MS: 1000}, ahead, "has a delivery delay and a job with a timestamp in the future"),
    ]:
        warning = f"group {new_queue(settings, topic).group} {words}"
        assert eventually(True, lambda warning=warning: warning in ask(broker, "status")), warning
    assert not any(f"{queue.group} " in ask(broker, "status") for queue in sound)


@shares_the_broker
def test_the_plan_of_a_reset_warns_of_pending_dead_letters(broker, client, queue):
    def warns():
        node = nodes_of(broker)[0]
        words = [node.binary, "group", "reset-offsets", queue.group, "--to-latest", "--bootstrap", node.native]
        return (
            "discards any dead letters"
            in subprocess.run(words, capture_output=True, text=True, check=True, timeout=WITHIN_S).stderr
        )

    assert not warns()
    queue.configure({DEAD_LETTERS: client.create(name=fresh("dlq.jobs"), config={TAKES_DEAD_LETTERS: "true"})})
    assert warns()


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
    return subprocess.run(
        [node.binary, "cluster", command, "--admin", node.admin], capture_output=True, text=True, timeout=WITHIN_S
    ).stdout
