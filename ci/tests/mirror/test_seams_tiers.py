"""Mirrors of queues whose records are in a bucket, at the source and on our side."""

import pytest

from harness import buckets
from harness.mirror_sides import Mirror, eventually
from harness.queues import Queue
from harness.tiered_topic import EARLIEST_LOCAL, MIB, RECORD_BYTES, RECORDS_PER_MIB, TIERED, quick_settings
from harness.transactions.client import only
from harness.transactions.producer import Producer
from tests.mirror.applications import expect_queue_start, finish_jobs, remaining_jobs, worker

pytestmark = pytest.mark.slow

CONFIG = TIERED | {"segment.bytes": MIB}
BATCH_RECORD_COUNT = 16


def add_jobs(side, numbers):
    for first in numbers[::BATCH_RECORD_COUNT]:
        side.append("jobs", *(str(first + index).ljust(RECORD_BYTES) for index in range(BATCH_RECORD_COUNT)))


def expect_only_in_the_bucket(side, end):
    def local_start():
        rows = [{"Name": "jobs", "Partitions": [{"PartitionIndex": 0, "Timestamp": EARLIEST_LOCAL}]}]
        return only(side.must(side.leader("jobs"), "ListOffsets", 9, ReplicaId=-1, Topics=rows), "Offset")

    assert eventually(True, lambda: local_start() >= end), f"the disk has the records from offset {local_start()}"


def test_a_tiered_queue_continues_from_the_bucket_after_its_promotion(testbed, new_side):
    source, target = (new_side(settings=quick_settings(testbed) | bucket(testbed)) for _ in range(2))
    mirror, count = Mirror(testbed, source, target), 6 * RECORDS_PER_MIB
    source.create(config=CONFIG, name="jobs")
    queue = Queue(source, "jobs").start()
    add_jobs(source, range(count // 4))
    producer = Producer(source, 2).init()
    producer.send("jobs", "aborted")
    producer.end(commit=False)
    source.settle("jobs")
    add_jobs(source, range(count // 4, count))
    expect_only_in_the_bucket(source, count // 2)
    finish_jobs(queue, 100)
    # The mirror does not start at 0.
    source.delete_records("jobs", 50)

    mirror.run()
    mirror.expect_equal("jobs")
    expect_queue_start(mirror, queue, 100)
    # Each cluster decides for itself what it keeps on disk.
    assert target.setting("jobs", "remote.storage.enable") == "false"
    for name, value in TIERED.items():
        target.configure("jobs", name, value)
    expect_only_in_the_bucket(target, count // 2)

    # The log start follows into the bucket. Then a worker stops with job 200 unfinished, and ten later ones finished.
    finish_jobs(queue, 100)
    source.delete_records("jobs", 150)
    assert eventually({0: 150}, lambda: target.starts("jobs")) == {0: 150}
    session = worker(queue)
    session.settle(session.take(11)[1:])
    session.disconnect()

    mirror.promote("jobs")

    target.broker.restart()
    mirror.expect_equal("jobs")
    assert target.setting("jobs", "remote.storage.enable") == "true"
    # Only the start offset is copied, so the ten jobs run again.
    assert [int(value) for value in remaining_jobs(target, queue)] == list(range(200, count))


def bucket(testbed):
    return {"remote.storage.url": f"file://{testbed.mkdir('bucket')}"}


def test_records_are_copied_and_compared_from_a_bucket_that_is_slower_than_a_fetch(testbed, new_side, target):
    store = testbed.start(buckets.SeaweedFs(testbed.mkdir("s3")))
    proxy = testbed.enter_context(buckets.FaultyProxy(store.endpoint))
    chunks = {"remote.storage.chunk.bytes": MIB}
    source = new_side(settings=quick_settings(testbed) | store.settings(proxy.endpoint) | chunks)
    mirror, count = Mirror(testbed, source, target), 6 * RECORDS_PER_MIB
    source.create(config=CONFIG, name="jobs")
    add_jobs(source, range(count))
    expect_only_in_the_bucket(source, count // 2)

    # The source may hold a fetch of the copier for 0.5 s. The restart empties its cache.
    proxy.delay = 1
    source.broker.restart()
    mirror.run()
    assert eventually({0: count}, lambda: target.ends("jobs")) == {0: count}, mirror.status()

    source.broker.restart()
    mirror.promote("jobs")
    proxy.delay = 0
    mirror.expect_equal("jobs")
