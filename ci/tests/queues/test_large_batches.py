"""Small deliveries from large batches, which the leader serves from excerpts."""

import re

import pytest

from harness import tiered_topic
from harness.queues import ISOLATION, ORDER, RELEASE, jobs_of, values
from harness.transactions.client import only
from harness.transactions.compaction import COMPACTED, compact

LARGE_BATCHES = {"batch.size": 4 << 20, "message.max.bytes": 4 << 20, "linger.ms": 10_000}


@pytest.fixture
def broker(testbed):
    return testbed.ouzel(shards=1, settings=tiered_topic.quick_settings(testbed))


@pytest.fixture
def topic(broker, client):
    topic = tiered_topic.TieredTopic(
        broker, tiered_topic.TIERED | {"max.message.bytes": 4 << 20}, batch_record_count=1_000
    )
    client.topic_ids[topic.name] = only(
        client.must(client.any_node, "Metadata", 12, Topics=[{"Name": topic.name}]), "TopicId"
    )
    return topic


def finish_singly(session, count):
    return [int(job.value) for _ in range(count) for job in session.settle(session.take())]


@pytest.mark.parametrize("settings", [{}, {ORDER: "key"}], ids=["unordered", "ordered"])
def test_single_jobs_do_not_each_download_their_batch(broker, topic, new_queue, settings):
    def downloaded_mib():
        return (
            float(re.search(r'ouzel_bucket_bytes_total{request="get"} (.+)', broker.get("/metrics")[1])[1])
            / tiered_topic.MIB
        )

    numbers = topic.produce(3, topic.producer(**LARGE_BATCHES))
    topic.batch_record_count = 8
    topic.produce(3)
    topic.wait_until_tiered()
    session = new_queue(settings, topic.name).session()

    before = downloaded_mib()
    assert finish_singly(session, 40) == numbers[:40]
    assert 3 < downloaded_mib() - before < 30


def test_no_job_is_skipped_at_the_end_of_an_excerpt_or_of_its_batch(queue):
    jobs = [str(number).ljust(70_000 if number == 700 else 10) for number in range(1_400)]
    queue.add(*jobs[:800])
    queue.add(*jobs[800:])
    session = queue.session()

    taken = [job for _ in range(len(jobs) // 50) for job in session.take(50)]
    assert values(taken) == jobs
    released = session.settle(taken[::100], RELEASE)
    assert values(session.take(len(released))) == jobs[::100]


@pytest.mark.parametrize("settings", [{}, {ORDER: "key"}], ids=["unordered", "ordered"])
def test_an_excerpt_has_no_job_that_compaction_has_removed(client, new_queue, settings):
    queue = new_queue(settings, client.create(config=COMPACTED))
    numbers = range(1_600)
    queue.add(*((str(number), str(number)) for number in numbers))
    session = queue.session()
    assert finish_singly(session, 3) == [0, 1, 2]

    queue.add(*((str(number), "newer") for number in numbers[1::2]))
    filler_offset = client.end_offset(queue.topic)
    compact(client, queue.topic)

    # Order by key says nothing about different keys, and a read that waits for a store can overtake earlier jobs.
    expected = [*map(str, numbers[4::2]), *["newer"] * len(numbers[1::2])]
    jobs = []
    while len(jobs) < len(expected):
        jobs += [job for job in jobs_of(session.delivery(MaxRecords=38)) if job.offset < filler_offset]
    assert values(sorted(jobs) if settings else jobs) == expected


def test_an_excerpt_has_no_aborted_job(topic, new_queue):
    producer = topic.producer(**LARGE_BATCHES, **{"transactional.id": "aborts"})
    producer.begin_transaction()
    aborted = topic.produce(0.1, producer)
    producer.abort_transaction()
    later = topic.produce(0.1)

    queue = new_queue(topic=topic.name)
    session = queue.session()
    assert finish_singly(session, 3) == aborted[:3]
    queue.configure({ISOLATION: "read_committed"})
    assert finish_singly(session, 3) == later[:3]
