"""Queues with many groups, with full tables, and on a full disk."""

import os
import pathlib
import re
import resource

import pytest

from harness import brokers, full_disk, wire
from harness.connections import acl, log_in
from harness.queues import (
    ACCEPT,
    BACKOFF_MS,
    BACKOFF_MS_MAX,
    LOCK_MS,
    LOCKS,
    RELEASE,
    RENEW,
    Queue,
    Session,
    topic_rows,
)
from harness.security.deployment import Deployment
from harness.transactions import errors
from harness.transactions.client import Client, error_of, eventually

from .marks import own_broker

GROUP_COUNT = 1000
# The resident memory of a group with one partition and one connection.
GROUP_BYTES_MAX = 128 << 10
RETRY_COUNT, BURST_COUNT = 100_000, 1000
# What one acknowledgement may write, however many jobs are waiting.
STORE_BYTES_MAX = 4096
SMALL = {"memory.bytes.max": "16MiB"}


def state_bytes(broker, kind):
    return float(re.search(rf'(?m)^ouzel_state_memory_bytes\{{kind="{kind}"\}} (.+)$', broker.get("/metrics")[1])[1])


def is_refused(session, count):
    """Adds `count` partitions that do not exist to a session. Returns whether its memory was refused."""
    topics = topic_rows(session.topic_id, dict.fromkeys(range(1, 1 + count), []))
    return session.fetch(Topics=topics, MaxWaitMs=0)["ErrorCode"] == errors.SHARE_SESSION_LIMIT_REACHED


@pytest.mark.slow
@own_broker(settings={"memory.bytes.max": "1GiB"})
def test_a_thousand_groups_take_little_memory_and_give_it_back(broker, client, queue):
    resource.setrlimit(resource.RLIMIT_NOFILE, [resource.getrlimit(resource.RLIMIT_NOFILE)[1]] * 2)
    queue.add(*"abcd")
    resident = broker.memory_bytes()
    before = {kind: state_bytes(broker, kind) for kind in ("groups", "members")}

    queues = [Queue(client, queue.topic) for _ in range(GROUP_COUNT)]
    for one in queues:
        assert one.try_reset(0) == errors.NONE
        session = one.session()
        session.settle(session.take(4)[1::2])
    assert all(state_bytes(broker, kind) > used + 100 * GROUP_COUNT for kind, used in before.items())
    assert broker.memory_bytes() - resident < GROUP_COUNT * GROUP_BYTES_MAX

    for one in queues:
        one.close()
    assert eventually(True, lambda: state_bytes(broker, "members") <= before["members"])
    assert {one.try_delete() for one in queues} == {errors.NONE}
    assert eventually(True, lambda: state_bytes(broker, "groups") <= before["groups"])


@pytest.mark.slow
@own_broker()
def test_healthy_jobs_pass_a_hundred_thousand_retries_cheaply_and_after_a_restart(broker, new_queue):
    def stored_bytes():
        return sum(map(float, re.findall(r"(?m)^ouzel_payload_bytes_total\S* (.+)$", broker.get("/metrics")[1])))

    def bytes_per_acknowledgement(jobs):
        before = stored_bytes()
        for job in jobs:
            session.settle([job])
        return (stored_bytes() - before) / len(jobs)

    queue = new_queue({BACKOFF_MS: 3_600_000, BACKOFF_MS_MAX: 3_600_000})
    session = queue.session()
    queue.add(*["slow"] * 50)
    slow = session.take(50)

    # No two retries are adjacent, which is the most expensive case.
    for _ in range(2 * RETRY_COUNT // BURST_COUNT):
        first = queue.add(*["down", "fine"] * (BURST_COUNT // 2))
        session.take(BURST_COUNT)
        assert (
            session.acknowledge((first, first + BURST_COUNT - 1, *[RELEASE, ACCEPT] * (BURST_COUNT // 2)))
            == errors.NONE
        )

    queue.add(*["fine"] * 50)
    assert 0 < bytes_per_acknowledgement(session.take(50)) < STORE_BYTES_MAX
    assert 0 < bytes_per_acknowledgement(slow) < 4 * STORE_BYTES_MAX, "an old job also rewrites its page"
    assert queue.progress() == (50, RETRY_COUNT)
    assert broker.memory_bytes("VmHWM") < 512 << 20

    broker.restart()
    assert queue.progress() == (50, RETRY_COUNT)
    offset, session = queue.add("after the restart"), queue.session()
    assert session.settle(session.take() + session.poll()) == [(offset, 1, "after the restart")]

    queue.configure({BACKOFF_MS: 0})
    retries = [job for _ in range(RETRY_COUNT // BURST_COUNT) for job in session.settle(session.take(BURST_COUNT))]
    assert retries == [(offset, 2, "down") for offset in range(50, 50 + 2 * RETRY_COUNT, 2)]
    queue.expect_finished()


@own_broker(shards=1, settings=SMALL)
def test_sessions_beyond_their_memory_are_refused_until_one_ends(queue):
    def try_open():
        return Session(queue).fetch(Topics=topic_rows(queue.topic_id, dict.fromkeys(range(1, 100), [])))["ErrorCode"]

    resident = queue.session()
    resident.poll()
    assert {try_open() for _ in range(20)} == {errors.NONE, errors.SHARE_SESSION_LIMIT_REACHED}

    queue.add("a")
    resident.settle(resident.take())
    queue.close()
    assert eventually(errors.NONE, try_open) == errors.NONE


@own_broker(shards=1, settings=SMALL)
def test_a_worker_gets_jobs_from_another_partition_while_new_sessions_are_refused(queue):
    resident = queue.session()
    for count in (256, 64, 16, 4, 0):
        assert any(is_refused(Session(queue), count) for _ in range(20))

    queue.add("a")
    assert resident.take() == [(0, 1, "a")]


def test_the_sessions_of_two_users_leave_room_for_a_third_and_the_status_warns(testbed):
    broker = testbed.enter_context(Deployment(testbed.binary, testbed.directory, testbed.installed)).node(
        shards=1, settings=SMALL
    )
    client = Client(broker.bootstrap)
    client.connect = lambda _: log_in(broker)
    queue, admin = Queue(client, client.create()).start(), client.at(client.any_node())
    testbed.callback(queue.close)

    for user in ("first", "second"):
        admin.add_users(user)
        admin.grant(acl(user, "Read", "Group", queue.group))
        for count in (255, 63, 15, 3, 0):
            assert any(is_refused(Session(queue, connection=log_in(broker, user)), count) for _ in range(20))

    queue.add("a")
    assert queue.session().take() == [(0, 1, "a")]
    assert eventually(
        True, lambda: "member_memory, and User:first" in broker.run("cluster", "status", "--admin", broker.admin)
    )


def test_a_user_who_fetched_first_and_has_no_memory_left_does_not_hold_up_other_users(testbed):
    broker = testbed.enter_context(Deployment(testbed.binary, testbed.directory, testbed.installed)).node(
        shards=1, settings=SMALL
    )
    client = Client(broker.bootstrap)
    client.connect = lambda _: log_in(broker)
    queue, admin = Queue(client, client.create()).start(), client.at(client.any_node())
    testbed.callback(queue.close)
    admin.add_users("greedy")
    admin.grant(acl("greedy", "Read", "Group", queue.group), acl("greedy", "Read", "Topic", queue.topic))

    first, *others = [queue.session(connection=log_in(broker, "greedy")) for _ in range(40)]
    queue.add("a")
    first.settle(first.take())
    # Only sessions that are already open can use the last quarter of the memory.
    for count in (256, 64, 16, 4, 1):
        assert any(is_refused(others.pop(), count) for _ in range(20))

    queue.add(*["job"] * 100)
    assert len(queue.session().take(100)) == 100


@pytest.mark.slow
@own_broker(settings={"connections.max.idle.ms": 1000})
def test_a_connection_is_idle_only_after_its_locks(broker, new_queue):
    queue = new_queue({LOCK_MS: 5000})
    queue.add("long")
    session = queue.session()
    jobs = session.take()

    for _ in range(6):
        with wire.Client(broker.bootstrap) as idle:
            idle.request("ApiVersions", 0)
            assert idle.socket.recv(1) == b""
        session.settle(jobs, RENEW)
    assert session.connection.socket.recv(1) == b""


@own_broker(shards=1, settings=SMALL)
def test_fetch_sessions_leave_memory_for_a_worker(testbed, broker, queue):
    def opens(count):
        topics = [{"Topic": queue.topic, "Partitions": [{"Partition": index} for index in range(count)]}]
        return testbed.enter_context(wire.Client(broker.bootstrap)).request(
            "Fetch", 7, ReplicaId=-1, SessionEpoch=0, Topics=topics
        )["SessionId"]

    for count in (512, 32, 1):
        assert not all(opens(count) for _ in range(100))

    queue.add("a")
    assert queue.session().take() == [(0, 1, "a")]


@own_broker(shards=1, settings=SMALL)
def test_a_queue_goes_on_when_other_queues_fill_the_memory_of_groups(broker, client, queue):
    def is_reset_refused(count):
        topics = [{"TopicName": wide, "Partitions": [{"PartitionIndex": index} for index in range(count)]}]
        return error_of(Queue(client, wide).ask("AlterShareGroupOffsets", 0, Topics=topics)) == errors.POLICY_VIOLATION

    wide = client.create(100)
    for count in (100, 10, 1):
        assert any(is_reset_refused(count) for _ in range(200))

    broker.restart()
    queue.add(*["job"] * 200)
    session = queue.session()
    jobs = session.take(200)
    session.settle(jobs[1::2])
    session.settle(jobs[::2])
    queue.expect_finished()


@pytest.mark.slow
@own_broker(shards=1, settings=SMALL)
def test_a_queue_whose_state_does_not_fit_has_fewer_jobs_in_progress_until_there_is_room(client, new_queue):
    def scatters(session):
        error = session.acknowledge(*((offset, offset, ACCEPT) for offset in range(1, 4000, 2)))
        session.disconnect()
        return error == errors.NONE

    topic = client.create()
    client.append(topic, *["job"] * 4000)
    sessions = [new_queue({LOCKS: 4000}, topic).session() for _ in range(95)]
    for session in sessions:
        session.take(4000)
    queue = next(session.queue for session in sessions if not scatters(session))

    session = queue.session()
    for first in range(0, 320, 32):
        jobs = session.take(32) + session.poll(MaxWaitMs=0)
        assert [job.offset for job in jobs] == [*range(first, first + 32)]
        session.settle(jobs[1::2])
        session.settle(jobs[::2])

    assert {other.queue.try_delete() for other in sessions if other.queue is not queue} == {errors.NONE}
    session.settle(session.take())
    session.settle(session.take(4000 - 321))
    queue.expect_finished()


@pytest.mark.slow
def test_a_full_disk_confirms_no_acknowledgement_delivers_to_no_new_queue_and_loses_no_job(testbed):
    mount = testbed.volume(96 << 20).mount
    broker = brokers.Ouzel(
        testbed.binary, testbed.mkdir("broker"), settings={"journal.bytes.max": "8MiB", "memory.bytes.max": "64MiB"}
    )
    broker.data, filler = os.path.join(mount, "data"), os.path.join(mount, "filler")
    client = Client(testbed.start(broker).bootstrap)
    queue, ballast = Queue(client, client.create()).start(), client.create()
    idle = Queue(client, queue.topic).start()
    queue.add(*"ab")
    session = queue.session()
    session.take(2)

    full_disk.fill(filler)
    request = wire.produce_request(ballast, wire.batch(bytes(200_000), timestamp=-1))
    with wire.Client(broker.bootstrap) as producer, pytest.raises(wire.Refused):
        while True:
            producer.send(request)
    assert session.acknowledge((0, 0, ACCEPT)) == errors.REQUEST_TIMED_OUT
    assert eventually(True, lambda: "its state cannot be stored" in pathlib.Path(broker.log).read_text())
    first = idle.session()
    assert first.poll() == []
    assert eventually(True, lambda: "its state cannot be loaded" in pathlib.Path(broker.log).read_text())

    os.remove(filler)
    assert first.take(2) == [(0, 1, "a"), (1, 1, "b")]
    assert eventually((1, 1), queue.progress) == (1, 1)
    session.disconnect()
    assert queue.session().take() == [(1, 2, "b")]
