"""Queues with many groups, with full tables, and on a full disk."""
import os
import re
import resource

import pytest

from harness import brokers, full_disk, wire
from harness.queues import ACCEPT, Queue, Session, topic_rows
from harness.transactions import errors
from harness.transactions.client import Client, error_of, eventually

from .marks import own_broker

GROUP_COUNT = 1000
# The resident memory of a group with one partition and one connection.
GROUP_BYTES_MAX = 128 << 10
SMALL = {"memory.bytes.max": "16MiB"}


def state_bytes(broker, kind):
    return float(re.search(rf'(?m)^ouzel_state_memory_bytes\{{kind="{kind}"\}} (.+)$', broker.get("/metrics")[1])[1])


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


@own_broker(shards=1, settings=SMALL)
def test_sessions_beyond_their_memory_are_refused_until_one_ends(queue):
    def try_open():
        return Session(queue).fetch(Topics=topic_rows(queue.topic_id, dict.fromkeys(range(1, 100), [])))["ErrorCode"]
    resident = queue.session()
    resident.poll()
    assert {try_open() for _ in range(10)} == {errors.NONE, errors.SHARE_SESSION_LIMIT_REACHED}

    queue.add("a")
    resident.settle(resident.take())
    queue.close()
    assert eventually(errors.NONE, try_open) == errors.NONE


@own_broker(shards=1, settings=SMALL)
def test_a_queue_goes_on_when_other_queues_fill_the_memory_of_groups(broker, client, queue):
    def is_refused(count):
        topics = [{"TopicName": wide, "Partitions": [{"PartitionIndex": index} for index in range(count)]}]
        return error_of(Queue(client, wide).ask("AlterShareGroupOffsets", 0, Topics=topics)) == errors.POLICY_VIOLATION
    wide = client.create(100)
    for count in (100, 10, 1):
        assert any(is_refused(count) for _ in range(200))

    broker.restart()
    queue.add(*["job"] * 200)
    session = queue.session()
    jobs = session.take(200)
    session.settle(jobs[1::2])
    session.settle(jobs[::2])
    queue.expect_finished()


@pytest.mark.slow
def test_a_full_disk_confirms_no_acknowledgement_and_loses_no_job(testbed):
    mount = testbed.volume(96 << 20).mount
    broker = brokers.Ouzel(testbed.binary, testbed.mkdir("broker"), settings={"journal.bytes.max": "8MiB", "memory.bytes.max": "64MiB"})
    broker.data, filler = os.path.join(mount, "data"), os.path.join(mount, "filler")
    client = Client(testbed.start(broker).bootstrap)
    queue, ballast = Queue(client, client.create()).start(), client.create()
    queue.add(*"ab")
    session = queue.session()
    session.take(2)

    full_disk.fill(filler)
    request = wire.produce_request(ballast, wire.batch(bytes(200_000), timestamp=-1))
    with wire.Client(broker.bootstrap) as producer, pytest.raises(wire.Refused):
        while True:
            producer.send(request)
    assert session.acknowledge((0, 0, ACCEPT)) == errors.REQUEST_TIMED_OUT

    os.remove(filler)
    assert eventually((1, 1), queue.progress) == (1, 1)
    session.disconnect()
    assert queue.session().take() == [(1, 2, "b")]
