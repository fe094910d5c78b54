"""A fast reader gets what it asks for, a slow one is left alone, and neither notices the other."""

import contextlib
import json
import pathlib
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import wire
from harness.queues import Queue, jobs_of
from harness.results import until
from harness.transactions.client import Client

from .readers import FULL_BATCH_BYTES, MIB, NativeReader, Reader, SlowReading, batch_of, fill, forget_cache

WAITS = "ouzel_fetch_memory_wait_seconds_total"
LARGE_BATCHES = [("max.message.bytes", str(10 * MIB))]


@pytest.fixture
def broker(testbed):
    """A node with the memory that each shard gets by default."""
    return testbed.ouzel(settings={"memory.bytes.max": "256MiB"})


def log_of(broker):
    return pathlib.Path(broker.log).read_text()


def upload_slowly(broker, bytes_per_s):
    """Produces one full batch to the topic `t` at a steady rate."""
    request, step = wire.produce_request("t", batch_of(FULL_BATCH_BYTES)), bytes_per_s // 10
    with wire.Client(broker.bootstrap) as client:
        for position in range(0, len(request), step):
            client.socket.sendall(request[position : position + step])
            time.sleep(0.1)
        client.expect_produced()


@contextlib.contextmanager
def live_producer(broker):
    """Keeps the journal busy, which makes the broker read from disk in small steps."""

    def produce():
        while not done.wait(0.005):
            client.produce("live", b"v")

    done, producer = threading.Event(), threading.Thread(target=produce)
    with wire.Client(broker.bootstrap) as client:
        client.create("live")
        producer.start()
        try:
            yield
        finally:
            done.set()
            producer.join()


@pytest.mark.timed
@pytest.mark.parametrize("kind", [Reader, NativeReader])
def test_a_fast_reader_soon_gets_as_much_for_each_round_trip_as_it_asks_for(testbed, broker, kind):
    fill(broker, "wide", 12, 50, 100_000)
    fill(broker, "deep", 1, 400, 100_000)
    forget_cache(broker)

    wide = kind(testbed, broker, "wide", range(12))
    assert max(sum(wide.fetch().values()) for _ in range(6)) > 0.75 * 12 * MIB
    with live_producer(broker):
        deep = kind(testbed, broker, "deep")
        assert max(deep.fetch()[0] for _ in range(5)) > 0.7 * MIB

    # A fetch only keeps reading for 50 ms, so from a cold disk its size would depend on the speed of that disk.
    for segment in pathlib.Path(broker.data).rglob("*.segment"):
        segment.read_bytes()
    deep.partition_bytes = 8 * MIB
    assert max(deep.fetch()[0] for _ in range(6)) > 0.7 * 8 * MIB


@pytest.mark.parametrize(
    "count, batch_bytes, config",
    [(32, FULL_BATCH_BYTES, ()), (32, FULL_BATCH_BYTES, LARGE_BATCHES), (5, 9 * MIB, LARGE_BATCHES)],
    ids=["default", "allowed", "large"],
)
def test_readers_with_unread_responses_hold_up_nobody_and_stay_connected(testbed, broker, count, batch_bytes, config):
    fill(broker, "slow", count, 2, batch_bytes, config)
    fill(broker, "fast", 1, 20_000_000 // batch_bytes, batch_bytes, config)
    forget_cache(broker)

    slow = [
        (Reader, NativeReader)[partition % 2](testbed, broker, "slow", [partition]).with_small_buffer()
        for partition in range(count)
    ]
    for reader in slow:
        reader.send()
    for kind in (Reader, NativeReader):
        kind(testbed, broker, "fast").read_until(20_000_000 // batch_bytes)

    assert all(sum(reader.receive().values()) > batch_bytes for reader in slow)
    assert broker.metric(WAITS) == 0


def test_a_consumer_that_is_caught_up_does_not_wait_for_a_crowd_of_slow_ones(testbed):
    broker = testbed.ouzel(settings={"memory.bytes.max": "64MiB"})
    fill(broker, "slow", 1, 10, FULL_BATCH_BYTES)
    fill(broker, "live", 1, 0, 0)
    live = Reader(testbed, broker, "live")
    live.send()

    # They fill the pool and the reserve for new readers, and most of them have to wait in line.
    readings = [SlowReading(Reader(testbed, broker, "slow").with_small_buffer(), 100_000) for _ in range(60)]
    assert until(True, lambda: broker.metric(WAITS) > 0)
    with wire.Client(broker.bootstrap) as client:
        client.send(wire.produce_request("live", batch_of(100_000)))
    assert live.receive()[0] > 100_000
    assert sum(reading.reader.offsets[0] > 0 for reading in readings) < 30, (
        "it has not waited for its place in their line"
    )

    for reading in readings:
        reading.reader.bytes_per_s, reading.is_finishing = None, True
    for reading in readings:
        reading.finish()


def test_a_worker_reserves_the_size_of_its_batch_and_not_the_limit_of_its_topic(testbed, broker):
    fill(broker, "slow", 50, 1, FULL_BATCH_BYTES)
    slow = [Reader(testbed, broker, "slow", [partition]).with_small_buffer() for partition in range(50)]
    for reader in slow:
        reader.send()

    client = testbed.enter_context(contextlib.closing(Client(broker.bootstrap)))
    queue = testbed.enter_context(
        contextlib.closing(Queue(client, client.create(config={"max.message.bytes": str(50 * MIB)})))
    )
    queue.start()
    session = queue.session()
    for size in (10, 3 * MIB):
        queue.add("x" * size)
        assert [len(job.value) for job in session.settle(jobs_of(session.delivery()))] == [size]

    assert all(sum(reader.receive().values()) > FULL_BATCH_BYTES for reader in slow)
    assert broker.metric(WAITS) == 0


@pytest.mark.timed
def test_clients_that_earn_large_responses_and_then_stall_are_closed_before_a_slow_reader(testbed, broker):
    fill(broker, "t", 24, 6, FULL_BATCH_BYTES)
    hoarders = [Reader(testbed, broker, "t", range(24)).with_small_buffer() for _ in range(20)]
    for hoarder in hoarders:
        # Each response that it takes quickly doubles the size of the next one.
        for _ in range(5):
            hoarder.fetch()
    slow = SlowReading(Reader(testbed, broker, "t").with_small_buffer(), 150_000)
    fast = Reader(testbed, broker, "t", range(24))
    fast.fetch()

    for hoarder in hoarders:
        hoarder.send()
    assert until(True, lambda: "reading responses too slowly" in log_of(broker), within_s=20)
    assert broker.metric("ouzel_slow_connections_closed_total") > 0
    began = time.monotonic()
    fast.read_until(6)
    assert time.monotonic() - began < 10, "the broker must not wait for the timeout of the stalled clients"

    assert slow.finish() is None


@pytest.mark.slow
def test_steady_readers_and_writers_stay_connected_however_slow_they_are(testbed, broker):
    fill(broker, "t", 1, 100, FULL_BATCH_BYTES)
    once_fast = Reader(testbed, broker, "t", partition_bytes=50 * MIB)
    once_fast.read_until(40)
    readers = [
        Reader(testbed, broker, "t"),
        Reader(testbed, broker, "t").with_small_buffer(),
        NativeReader(testbed, broker, "t"),
        once_fast,
    ]
    readings = [SlowReading(reader, 15_000) for reader in readers]
    # This is what kafka-go reads from each connection if its application is slow and has many partitions.
    readings.append(SlowReading(Reader(testbed, broker, "t"), 2_000))

    # This takes more than twice the time for which a client may stop.
    upload_slowly(broker, 13_000)
    assert [reading.finish() for reading in readings] == [None] * len(readings)


@pytest.mark.slow
@pytest.mark.timed
def test_slow_producers_that_will_finish_in_time_take_turns_for_memory_and_stay_connected(broker):
    fill(broker, "t", 1, 1, FULL_BATCH_BYTES)
    with ThreadPoolExecutor(64) as pool:
        list(pool.map(upload_slowly, [broker] * 64, [50_000] * 64))


@pytest.mark.slow
@pytest.mark.timed
def test_slow_readers_of_large_batches_finish_their_responses_although_others_are_waiting(testbed, broker):
    fill(broker, "t", 1, 4, 9 * MIB, LARGE_BATCHES)
    readings = [SlowReading(Reader(testbed, broker, "t").with_small_buffer(), 450_000) for _ in range(9)]
    assert until(True, lambda: sum(reading.reader.offsets[0] > 0 for reading in readings) >= 6, within_s=40)
    assert broker.metric(WAITS) > 0
    for reading in readings:
        reading.reader.bytes_per_s, reading.is_finishing = None, True


@pytest.mark.slow
def test_slow_readers_next_to_a_full_cache_stay_within_the_memory_budget(testbed, broker):
    fill(broker, "t", 1, 300, FULL_BATCH_BYTES)
    readers = [Reader(testbed, broker, "t").with_small_buffer() for _ in range(64)]
    for index, reader in enumerate(readers):
        reader.offsets[0] = 2 * index
    readings = [SlowReading(reader, 1_000_000) for reader in readers]
    fill(broker, "more", 1, 200, FULL_BATCH_BYTES)
    assert until(True, lambda: all(reader.offsets[0] > 2 * index + 4 for index, reader in enumerate(readers)))

    assert [reading.finish() for reading in readings] == [None] * len(readings)
    assert broker.memory_bytes("VmHWM") < 256 * MIB


@pytest.mark.slow
def test_the_metrics_the_log_and_the_status_show_fetches_that_keep_waiting_for_memory(testbed):
    def is_reported():
        warnings = json.loads(broker.run("cluster", "status", "--json"))["health"]["warnings"]
        return any("are waiting for memory" in warning["what"] for warning in warnings)

    broker = testbed.ouzel(settings={"memory.bytes.max": "32MiB"})
    fill(broker, "t", 1, 100, FULL_BATCH_BYTES)
    assert not is_reported()

    readings = [SlowReading(Reader(testbed, broker, "t").with_small_buffer(), 400_000) for _ in range(20)]
    assert until(True, is_reported)
    assert until(True, lambda: "fetches are waiting for memory" in log_of(broker))
    assert broker.metric(WAITS) >= 5

    for reading in readings:
        reading.finish()
    assert until(False, is_reported) is False
    assert until(True, lambda: "no longer waiting for memory" in log_of(broker))
