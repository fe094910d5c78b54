"""Queues with tiered records, and after a restore from a backup."""

import pytest

from harness import tiered_topic
from harness.backups import Backups
from harness.queues import ACCEPT, ORDER, RELEASE, values
from harness.transactions import errors


@pytest.fixture
def backups(testbed):
    return Backups(testbed)


@pytest.fixture
def broker(testbed, backups):
    return testbed.ouzel(shards=2, settings=tiered_topic.quick_settings(testbed) | backups.settings)


def test_jobs_and_their_retries_come_from_the_bucket(broker, client, new_queue):
    topic = tiered_topic.TieredTopic(broker)
    numbers = topic.produce(4)
    topic.wait_until_tiered()
    client.look_up(topic.name)

    queue = new_queue(topic=topic.name)
    assert queue.progress() == (0, len(numbers))
    session = queue.session()
    first, *others = session.take(len(numbers))
    assert list(map(int, values([first, *session.settle(others)]))) == numbers

    session.settle([first], RELEASE)
    assert session.take() == [first._replace(count=2)]


def test_a_restored_queue_has_the_settings_and_the_unfinished_jobs_of_its_backup(broker, backups, client, new_queue):
    queue = new_queue({ORDER: "key"})
    settings = queue.settings()
    queue.add("released", "accepted", "waiting")
    session = queue.session()
    session.take(2)
    assert session.acknowledge((0, 1, RELEASE, ACCEPT)) == errors.NONE

    backup = backups.create(broker)
    queue.add("after the backup")
    session.settle(session.take(3))
    broker.kill()

    with backups.restored(backup) as restored:
        client.close()
        client.addresses = [restored.bootstrap]
        offset = queue.add("after the restore")
        assert queue.settings() == settings
        assert queue.session().take(3) == [(0, 2, "released"), (2, 1, "waiting"), (offset, 1, "after the restore")]
