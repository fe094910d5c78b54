"""Queues across restarts, new leaders and coordinators, moves, repairs, rescues and recoveries."""

import pathlib
import shutil
import time

import pytest

from harness import nodes, queues
from harness.program import execute
from harness.queues import ACCEPT, BACKOFF_MS, BACKOFF_MS_MAX, ORDER, REJECT, RELEASE, Session, jobs_of, values
from harness.transactions import errors, launch
from harness.transactions.client import error_of, eventually, fresh, only

from . import placement
from .marks import on_one_node_and_on_three, own_broker


def across(client, new_queue, disrupt, prepare=lambda _: None, keeps_locks=False):
    """Checks that a disruption of the leader keeps the state of each job. The locks end, unless it `keeps_locks`."""
    dead_letters = client.create(name=fresh("dlq.jobs"), config={queues.TAKES_DEAD_LETTERS: "true"})
    queue = new_queue(
        {
            ORDER: "key",
            BACKOFF_MS: 900_000,
            BACKOFF_MS_MAX: 900_000,
            queues.DEAD_LETTERS: dead_letters,
            queues.COPIES_RECORDS: "true",
        }
    )
    client.delete(dead_letters)
    prepare(queue)

    queue.add(
        ("a", "released"),
        "accepted",
        "rejected",
        ("b", "locked"),
        ("a", "behind the released one"),
        ("b", "behind the locked one"),
    )
    before = queue.session()
    before.take(4)
    assert before.acknowledge((0, 2, RELEASE, ACCEPT, REJECT)) == errors.NONE

    disrupt(queue)
    after = queue.session()
    if keeps_locks:
        assert after.poll(MaxWaitMs=3000) == []
    for expected in () if keeps_locks else ("locked", "behind the locked one"):
        assert values(after.settle(after.take() + after.poll())) == [expected]

    client.create(name=dead_letters, config={queues.TAKES_DEAD_LETTERS: "true"})
    progress = (0, 4 if keeps_locks else 2)
    assert eventually(progress, queue.progress) == progress
    assert client.values(dead_letters) == ["rejected"]


@own_broker(spare_shards=1)
def test_jobs_keep_their_states_across_a_kill_and_another_number_of_shards(broker, client, new_queue):
    def restart(_):
        broker.shards += 1
        broker.restart()

    across(client, new_queue, restart)


@pytest.mark.slow
@own_broker(count=4)
def test_jobs_keep_their_states_across_a_move_and_the_loss_of_the_leader(broker, client, new_queue):
    def kill_leader(queue):
        leader = placement.leader_of(broker, queue)
        placement.kill(broker, leader)
        client.addresses.remove(leader.bootstrap)

    across(client, new_queue, lambda queue: placement.rotate(broker, queue.topic), keeps_locks=True)
    across(client, new_queue, kill_leader, lambda queue: placement.separate(broker, queue))


@on_one_node_and_on_three
def test_a_new_leader_writes_dead_letters_without_a_worker(broker, client, new_queue, dead_letters):
    queue = new_queue({queues.DEAD_LETTERS: dead_letters, queues.COPIES_RECORDS: "true"})
    leader = placement.separate(broker, queue)[0] if isinstance(broker, nodes.Cluster) else broker
    client.delete(dead_letters)
    queue.add("rejected")
    session = queue.session()
    session.settle(session.take(), REJECT)

    if leader is broker:
        broker.restart()
    else:
        placement.kill(broker, leader)
        launch.start(broker)
    client.close()
    client.create(name=dead_letters, config={queues.TAKES_DEAD_LETTERS: "true"})
    queue.expect_finished()
    assert client.values(dead_letters) == ["rejected"]


@pytest.mark.slow
@own_broker(count=4)
def test_locks_and_members_stay_when_the_coordinator_moves_or_fails(broker, queue):
    queue.configure({"share.session.timeout.ms": 60_000})
    _, coordinator = placement.separate(broker, queue)
    queue.add(*"ab")
    member, session, other = queue.join(), queue.session(), queue.session()
    first, second = session.take(2)

    coordinator.end()
    session.settle([first])
    assert (other.poll(), queue.progress(), member.partitions()) == ([], (1, 1), [0])

    launch.start(broker)
    placement.rotate(broker, "__consumer_offsets")
    session.settle([second])
    assert (other.poll(), queue.progress(), member.partitions()) == ([], (2, 0), [0])


@pytest.mark.slow
@own_broker(count=3)
def test_a_follower_delivers_nothing_and_names_the_leader(broker, client, queue):
    leader, follower = placement.separate(broker, queue)
    queue.add("a")

    refused = Session(queue, connection=client.connect(follower.bootstrap)).fetch()
    assert (error_of(refused), jobs_of(refused)) == (errors.NOT_LEADER_OR_FOLLOWER, [])
    assert (only(refused, "LeaderId"), only(refused, "Port")) == (leader.id, leader.port)
    assert queue.session().take() == [(0, 1, "a")]


@pytest.mark.slow
@pytest.mark.timed
@own_broker(count=3)
def test_attempts_come_one_two_and_four_seconds_apart_across_a_new_leader(broker, new_queue):
    queue = new_queue({BACKOFF_MS: 1000, BACKOFF_MS_MAX: 60_000})
    leader, _ = placement.separate(broker, queue)
    queue.add("a")
    session = queue.session()
    jobs = session.take()

    for count, wait_s in [(2, 1), (3, 2), (4, 4)]:
        released = time.monotonic()
        session.settle(jobs, RELEASE)
        if count == 4:
            placement.kill(broker, leader)
            session = queue.session()
        jobs = session.take()
        assert jobs == [(0, count, "a")]
        assert 0.99 * wait_s < time.monotonic() - released < 1.2 * wait_s + 0.5


@pytest.mark.slow
@own_broker(count=3)
def test_a_repair_costs_no_job_and_no_attempt(broker, queue):
    leader, _ = placement.separate(broker, queue)
    jobs = [(offset, 1, f"job number {offset}".ljust(50_000)) for offset in range(4)]
    for *_, value in jobs:
        queue.add(value)
    broker.order("verify", queue.topic)

    leader.end(is_clean=True)
    [segment] = [
        path
        for path in pathlib.Path(leader.data).glob("partitions/*/*.segment")
        if b"job number 1" in path.read_bytes()
    ]
    segment.write_bytes(segment.read_bytes().replace(b"job number 1", b"job number ?"))
    launch.start(broker)

    assert queue.session().take(4) == jobs
    broker.order("verify", queue.topic)


def rescue(cluster, lost, _):
    placement.kill(cluster, lost)
    shutil.rmtree(lost.data)
    cluster.let_leave(lost)
    cluster.rescue(lost.id)


def recover(cluster, _, survivor):
    cluster.kill()
    execute(survivor.binary, "cluster", "recover", "--data-dir", survivor.data, "--accept-loss")
    survivor.join([])
    survivor.start()


@pytest.mark.slow
@own_broker(count=3)
@pytest.mark.parametrize("lose_records", [rescue, recover])
def test_new_jobs_at_the_offsets_of_finished_ones_are_delivered_after_a_loss(broker, client, queue, lose_records):
    lost, survivor = placement.separate(broker, queue, replica_count=1)
    settings = queue.settings()
    queue.add(*"old")
    session = queue.session()
    session.settle(session.take(3))

    lose_records(broker, lost, survivor)
    client.addresses = [survivor.bootstrap]

    assert queue.settings() == settings
    assert queue.add(*"newer") == 0
    assert queue.session().take(5) == [(offset, 1, value) for offset, value in enumerate("newer")]
