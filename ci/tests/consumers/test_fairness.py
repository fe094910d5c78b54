"""When a limit of the broker cuts responses short, every partition still gets its share of them."""

import json
import random

import pytest

from harness import wire
from harness.tiered_topic import eventually, quick_settings

from .readers import FULL_BATCH_BYTES, MIB, NativeReader, Reader, SessionReader, fill, forget_cache

PARTITION_COUNT = 12
PARTITIONS = range(PARTITION_COUNT)
# With this little memory for each shard, no response can hold a MiB of every partition.
SHARD_MIB = 32


class ShufflingReader(Reader):
    """A consumer that lists its partitions in a new order each time, as kafka-python does."""

    def send(self):
        self.offsets = dict(
            random.Random(sum(self.offsets.values())).sample(list(self.offsets.items()), len(self.offsets))
        )
        super().send()


def start(testbed, shards, settings=None):
    return testbed.ouzel(shards=shards, settings={"memory.bytes.max": f"{shards * SHARD_MIB}MiB", **(settings or {})})


def expect_even_shares(reader, batch_count):
    """Reads half of the backlog, by which time every partition must have had at least half of an equal share."""
    while sum(reader.offsets.values()) < PARTITION_COUNT * batch_count // 2:
        sizes = reader.fetch()
        assert isinstance(reader, SessionReader) or list(sizes) == list(reader.offsets), (
            "a response keeps the order of its request"
        )
    assert min(reader.offsets.values()) >= batch_count // 4, reader.offsets


@pytest.mark.parametrize("shards", [1, 3])
@pytest.mark.parametrize("batch_bytes", [100_000, FULL_BATCH_BYTES])
def test_every_partition_gets_its_share_from_the_cache_and_from_disk(testbed, shards, batch_bytes):
    broker, batch_count = start(testbed, shards), 8_000_000 // batch_bytes
    fill(broker, "t", PARTITION_COUNT, batch_count, batch_bytes)
    for kind in (Reader, SessionReader, NativeReader, ShufflingReader):
        expect_even_shares(kind(testbed, broker, "t", PARTITIONS), batch_count)

    forget_cache(broker)
    expect_even_shares(Reader(testbed, broker, "t", PARTITIONS), batch_count)


def test_every_partition_gets_its_share_from_disk_while_a_producer_is_active(testbed):
    class ReaderNextToProducer(Reader):
        def send(self):
            producer.send(wire.produce_request("busy", wire.batch(b"x")))
            super().send()

    broker, batch_count = start(testbed, 1), 8
    fill(broker, "t", PARTITION_COUNT, batch_count, FULL_BATCH_BYTES)
    forget_cache(broker)
    producer = testbed.enter_context(wire.Client(broker.bootstrap))
    producer.create_topics(["busy"], 1)
    expect_even_shares(ReaderNextToProducer(testbed, broker, "t", PARTITIONS), batch_count)


def test_every_partition_gets_its_share_from_the_bucket(testbed):
    def local_bytes():
        return sum(row["bytes"] for row in json.loads(broker.run("topic", "describe", "t", "--json"))["partitions"])

    broker = start(
        testbed, 1, {**quick_settings(testbed), "remote.storage.chunk.bytes": "1MiB", "memory.bytes.max": "128MiB"}
    )
    fill(broker, "t", PARTITION_COUNT, 80, 100_000, [("remote.storage.enable", "true"), ("local.retention.ms", "300")])
    assert eventually(lambda: local_bytes() == 0)
    for kind in (Reader, SessionReader, NativeReader):
        expect_even_shares(kind(testbed, broker, "t", PARTITIONS), 80)


def test_two_sets_of_partitions_on_one_connection_take_turns_separately(testbed):
    broker = start(testbed, 1)
    for topic in "ab":
        fill(broker, topic, PARTITION_COUNT, 80, 100_000)
    readers = [ShufflingReader(testbed, broker, topic, PARTITIONS) for topic in "ab"]
    readers[1].connection = readers[0].connection
    while sum(readers[0].offsets.values()) < PARTITION_COUNT * 80 // 2:
        for reader in readers:
            reader.fetch()
    assert all(min(reader.offsets.values()) >= 80 // 4 for reader in readers), [reader.offsets for reader in readers]


def test_a_partition_with_batches_above_its_limit_gets_its_turn(testbed):
    broker = start(testbed, 1)
    fill(broker, "t", PARTITION_COUNT, 80, 100_000)
    reader = Reader(testbed, broker, "t", PARTITIONS, partition_bytes=50_000)
    # Only the first batch of a response may exceed the limit, and a session moves its partition to the end afterwards.
    session = SessionReader(testbed, broker, "t", PARTITIONS, partition_bytes=50_000)
    for _ in range(2 * PARTITION_COUNT):
        reader.fetch()
        session.fetch()
    assert reader.offsets[0] == 2 * PARTITION_COUNT, "without a session, Kafka leaves the rotation to the client"
    assert set(session.offsets.values()) == {2}


def test_the_clients_own_limit_fills_a_response_in_request_order(testbed):
    broker = start(testbed, 1)
    fill(broker, "t", PARTITION_COUNT, 20, 100_000)
    for kind in (Reader, NativeReader):
        reader = kind(testbed, broker, "t", reversed(PARTITIONS))
        assert sum(reader.fetch().values()) < PARTITION_COUNT * MIB / 2, "our own limit cuts this response"

        reader.bytes_max = 250_000
        for _ in range(3):
            assert [partition for partition, size in reader.fetch().items() if size] == [PARTITION_COUNT - 1]
