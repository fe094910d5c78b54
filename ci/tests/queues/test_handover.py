"""Order by key across planned changes of the leader (rule S16). A leader waits only 1 s for acknowledgements."""

import concurrent.futures
import json

import pytest

from harness.queues import LOCK_MS, ORDER, jobs_of
from harness.results import until
from harness.transactions import errors, launch
from harness.transactions.client import error_of

from . import placement
from .marks import own_broker
from .prefetching import PrefetchingWorker, spread

pytestmark = pytest.mark.timed

PARTITION_COUNT = 6


@pytest.fixture
def queue(new_queue):
    return new_queue({ORDER: "key"})


def across(queue, hand_over, other_groups=()):
    """Checks that a short job can still be acknowledged during a handover, and that a long one keeps its key."""
    queue.add(("a", "long"), ("b", "short"), ("a", "after the long one"), ("b", "after the short one"))
    groups = [queue, *other_groups]
    workers, watcher = [group.session() for group in groups], queue.session()
    for worker in workers:
        _, short = worker.take(2)

    # A waiting fetch ends as soon as the leader stops delivering.
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        handover = pool.submit(hand_over)
        while error_of(response := watcher.fetch(MaxWaitMs=30_000)) == errors.NONE:
            assert jobs_of(response) == [] and not handover.done(), handover.result()
        for worker in workers:
            worker.settle([short])
        handover.result()

    queue.client.close()
    for group in groups:
        other = group.session()
        assert other.settle(other.take() + other.poll(MaxWaitMs=500)) == [(3, 1, "after the short one")]

    # A shorter lock duration also ends the lock that was handed over, which has not used up an attempt.
    group.configure({LOCK_MS: 2000})
    for job in (0, 1, "long"), (2, 1, "after the long one"):
        assert other.settle(other.take() + other.poll()) == [job]


@own_broker()
def test_a_running_job_keeps_its_key_across_the_restart_of_a_single_node(broker, queue, new_queue):
    def restart():
        assert broker.stop()
        broker.start()

    # Some of the groups have their coordinator or their connection on another shard than the partition.
    across(queue, restart, [new_queue({ORDER: "key"}, queue.topic) for _ in range(5)])


@pytest.mark.slow
@own_broker(count=3)
@pytest.mark.parametrize("is_coordinator", [False, True], ids=["leader", "leader-and-coordinator"])
def test_a_running_job_keeps_its_key_across_the_restart_of_its_leader(broker, queue, is_coordinator):
    def restart():
        leader.end(is_clean=True)
        launch.start(broker)

    leader, coordinator = placement.separate(broker, queue)
    if is_coordinator:
        leader = coordinator
        placement.move(broker, queue.topic, [[node.id for node in (leader, *broker.others(leader))]])
    across(queue, restart)


@pytest.mark.slow
@own_broker(count=4)
@pytest.mark.parametrize("command", ["maintenance", "drain"])
def test_a_running_job_keeps_its_key_when_its_leader_gives_up_its_partitions(broker, queue, command):
    leader, _ = placement.separate(broker, queue)
    across(queue, lambda: broker.order(command, leader.id))


@pytest.mark.slow
@own_broker(count=4)
@pytest.mark.parametrize("replica_count", [1, 3])
def test_a_running_job_keeps_its_key_when_its_partition_moves_off_the_leader(broker, queue, replica_count):
    leader, _ = placement.separate(broker, queue, replica_count)
    targets = [node.id for node in broker.others(leader)][:replica_count]
    across(queue, lambda: placement.move(broker, queue.topic, [targets]))


@pytest.mark.slow
@own_broker(count=3, shards=1, spare_shards=1, settings={"balance.enable": "false"})
def test_a_running_job_can_be_acknowledged_just_after_its_partition_moves_to_another_shard(broker, client, new_queue):
    topic = client.create(PARTITION_COUNT)
    for node in broker.nodes:
        node.shards = 2
    broker.restart_in_turn()
    broker.wait_for_preferred_leaders()

    queue = new_queue({ORDER: "key"}, topic)
    spread(queue, PARTITION_COUNT, 1)
    worker, jobs = PrefetchingWorker(queue), []
    assert until(PARTITION_COUNT, lambda: jobs.extend(worker.fetch()) or len(jobs)) == PARTITION_COUNT

    assert json.loads(broker.order("balance", "--json", "--no-wait"))["moves"]
    assert until(False, lambda: bool(broker.moving()), every_s=0.02) is False
    assert [worker.acknowledge(job) for job in jobs] == [errors.NONE] * PARTITION_COUNT
