"""Fetches and lookups of records that only the bucket has, also while the bucket or an object fails."""

import json
import os
import pathlib
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import nodes, wire
from harness.tiered_topic import (
    EARLIEST,
    EARLIEST_LOCAL,
    LATEST,
    LATEST_TIERED,
    MIB,
    TieredTopic,
    eventually,
    quick_settings,
)

MAX_TIMESTAMP, EARLIEST_PENDING_UPLOAD = -3, -6
OFFSET_OUT_OF_RANGE, KAFKA_STORAGE_ERROR = 1, 56
# All records leave the disk soon.
REMOTE = {"remote.storage.enable": "true", "local.retention.ms": 300}
UNREADABLE = "cannot be read from the bucket"


@pytest.fixture
def node(testbed):
    return testbed.ouzel(shards=2, settings=quick_settings(testbed))


def fetch(node, offsets, rack="", bytes_min=1):
    """Fetches partition 0 of topics. Returns the row of each topic. Only a missed wake-up reaches the time limit."""
    topics = [
        {
            "Topic": name,
            "Partitions": [{"Partition": 0, "CurrentLeaderEpoch": -1, "FetchOffset": offset, "PartitionMaxBytes": MIB}],
        }
        for name, offset in offsets.items()
    ]
    with wire.Client(node.bootstrap, within_s=20) as client:
        response = client.request(
            "Fetch",
            11,
            ReplicaId=-1,
            MaxWaitMs=60_000,
            MinBytes=bytes_min,
            MaxBytes=MIB,
            SessionEpoch=-1,
            Topics=topics,
            RackId=rack,
        )
    return {topic["Topic"]: topic["Partitions"][0] for topic in response["Responses"]}


def look_up(node, timestamp):
    """Returns the error and the offset."""
    rows = [{"PartitionIndex": 0, "CurrentLeaderEpoch": -1, "Timestamp": timestamp}]
    with wire.Client(node.bootstrap) as client:
        row = wire.rows_of(client.request("ListOffsets", 11, ReplicaId=-1, Topics=[{"Name": "t", "Partitions": rows}]))[
            "t", 0
        ]
    return row["ErrorCode"], row["Offset"]


def epoch_end(node, epoch):
    rows = [{"Partition": 0, "CurrentLeaderEpoch": -1, "LeaderEpoch": epoch}]
    with wire.Client(node.bootstrap) as client:
        [row] = client.request("OffsetForLeaderEpoch", 3, ReplicaId=-1, Topics=[{"Topic": "t", "Partitions": rows}])[
            "Topics"
        ][0]["Partitions"]
    return row["ErrorCode"], row["LeaderEpoch"], row["EndOffset"]


def ask(node, *words):
    return nodes.Node.ask(node, *words, within_s=60)


def test_each_client_reads_overlapping_transactions_from_any_offset(node):
    topic = TieredTopic(node, REMOTE)
    producers = [topic.producer(**{"transactional.id": name}) for name in "ab"]
    for _ in range(4):
        producers.reverse()
        aborting, committing = producers
        for producer in producers:
            producer.begin_transaction()
        for _ in range(3):
            topic.aborted.update(topic.produce(0.2, aborting))
            topic.produce(0.1, committing)
        aborting.abort_transaction()
        committing.commit_transaction()
    topic.produce(0.1)
    topic.wait_until_tiered(local_mib=0)

    for isolation in "read_committed", "read_uncommitted":
        for start in 0, 101, 228, 500:
            assert topic.read(start, isolation) == topic.expected(start, isolation)
    native = node.run("consume", "t", "--from", "earliest", "--until", "end")
    assert list(map(int, native.split())) == [number for _, number in topic.expected()]
    page = json.loads(node.get("/api/v1/topics/t/partitions/0/records?offset=53&limit=1")[1])
    assert (page["log_start_offset"], page["records"][0]["offset"]) == (0, 53)
    assert fetch(node, {"t": 0}, bytes_min=MIB)["t"]["Records"]


def test_lookups_by_time_skip_deleted_records_and_need_no_order(node):
    topic, origin = TieredTopic(node, REMOTE), int(time.time() - 60) * 1000
    producer = topic.producer(**{"compression.type": "lz4"})
    assert [look_up(node, point)[1] for point in (LATEST_TIERED, EARLIEST_PENDING_UPLOAD)] == [-1, 0]
    times = [origin + (9000 if offset == 201 else offset * 7 % 600 + offset) for offset in range(600)]
    for timestamp in times:
        producer.produce("t", os.urandom(2000), timestamp=timestamp)
    assert producer.flush(60) == 0
    topic.wait_until_tiered(local_mib=0)
    assert [
        look_up(node, point)[1] for point in (EARLIEST, EARLIEST_LOCAL, LATEST_TIERED, EARLIEST_PENDING_UPLOAD)
    ] == [0, 600, 599, 600]

    for start in 0, 202:
        topic.delete_before(start)
        assert topic.offset(MAX_TIMESTAMP) == times.index(max(times[start:]), start)
        for wanted in range(origin, origin + 1400, 53):
            assert topic.offset(wanted) == next((offset for offset in range(start, 600) if times[offset] >= wanted), -1)
    row = fetch(node, {"t": 201})["t"]
    assert (row["ErrorCode"], fetch(node, {"t": 202})["t"]["LogStartOffset"]) == (OFFSET_OUT_OF_RANGE, 202)


def test_without_the_bucket_only_old_records_fail_and_only_for_that_time(testbed, node):
    topic, tail, ends = TieredTopic(node, REMOTE), TieredTopic(node, {}, name="tail"), {}
    tail.produce(0.1)
    # Each start begins a leader epoch, with empty caches.
    for _ in range(3):
        last = topic.produce(0.5)[-1]
        ends[int.from_bytes(fetch(node, {"t": last})["t"]["Records"][12:16], "big")] = last + 1
        topic.wait_until_tiered(local_mib=0)
        node.stop()
        node.start()
    first_epoch, _, last_epoch = ends

    os.rename(testbed.path("bucket"), testbed.path("away"))
    rows = fetch(node, {"t": 0, "tail": 0})
    assert rows["tail"]["Records"] and not rows["t"]["ErrorCode"]
    assert [look_up(node, point) for point in (EARLIEST, LATEST)] == [(0, 0), (0, ends[last_epoch])]
    assert epoch_end(node, last_epoch) == (0, last_epoch, ends[last_epoch])
    assert {fetch(node, {"t": 0})["t"]["ErrorCode"], look_up(node, 0)[0], epoch_end(node, first_epoch)[0]} == {
        KAFKA_STORAGE_ERROR
    }

    os.rename(testbed.path("away"), testbed.path("bucket"))
    topic.check()
    assert topic.offset(0) == 0
    assert [epoch_end(node, epoch) for epoch in ends] == [(0, *pair) for pair in ends.items()]


def test_a_bad_object_is_a_retriable_error_until_it_is_put_back_or_given_up(testbed, node):
    topic = TieredTopic(node, REMOTE)
    topic.produce(1.5)
    topic.wait_until_tiered(local_mib=0)
    first, second, *_ = sorted(pathlib.Path(testbed.path("bucket")).glob("*/chunks/*/*"))
    sound = first.read_bytes()

    # The checksum of a batch does not cover byte 7, which is in its base offset.
    for damaged, reason in (sound[:-1], "is too short"), (sound[:7] + b"\1" + sound[8:], "is damaged"):
        first.write_bytes(damaged)
        assert fetch(node, {"t": 0})["t"]["ErrorCode"] == KAFKA_STORAGE_ERROR
        code, output = ask(node, "verify", "--remote")
        assert code == 1 and first.name in output and reason in output, output
    assert UNREADABLE in ask(node, "status")[1]
    first.write_bytes(sound)
    assert eventually(lambda: UNREADABLE not in ask(node, "status")[1])

    second.unlink()
    base, end = map(int, second.name.split("-")[:2])
    assert fetch(node, {"t": base})["t"]["ErrorCode"] == KAFKA_STORAGE_ERROR
    assert second.name in ask(node, "status")[1]
    topic.check(topic.delete_before(end))
    assert eventually(lambda: UNREADABLE not in ask(node, "status")[1])
    assert ask(node, "verify", "--remote")[0] == 0


def test_a_lost_newest_chunk_is_found_without_a_reader_and_costs_only_its_own_records(testbed):
    node = testbed.ouzel(shards=2, settings={**quick_settings(testbed), "remote.storage.delete.interval.ms": 100})
    topic = TieredTopic(node, REMOTE)
    topic.produce(1.5)
    topic.wait_until_tiered(local_mib=0)
    newest = max(pathlib.Path(testbed.path("bucket")).glob("*/chunks/*/*"))
    base, end = map(int, newest.name.split("-")[:2])
    newest.unlink()

    assert eventually(lambda: newest.name in ask(node, "status")[1])
    assert fetch(node, {"t": base})["t"]["ErrorCode"] == KAFKA_STORAGE_ERROR
    code, output = ask(node, "status")
    assert code == 1 and "damaged partitions: t" in output and output.count(UNREADABLE) == 1, output
    saved = node.run("consume", "t", "--partition", 0, "--from", "earliest", "--until", base, "--format", "json")
    assert [int(json.loads(line)["value"]) for line in saved.splitlines()] == list(range(base))

    topic.produce(0.5)
    topic.wait_until_tiered(local_mib=0)
    topic.check(topic.delete_before(end))
    assert eventually(lambda: ask(node, "status")[0] == 0)


def test_a_client_that_begins_many_loads_does_not_keep_others_from_the_bucket(testbed):
    node = testbed.ouzel(shards=1, settings=quick_settings(testbed))
    topic = TieredTopic(node, REMOTE)
    assert not topic.client.produce("t", [{"value": b"v"}] * 2000, **{"linger.ms": 1000})
    topic.wait_until_tiered(local_mib=0)
    chunks = list(pathlib.Path(testbed.path("bucket")).glob("*/chunks/*/*"))
    other = TieredTopic(node, REMOTE, name="other")
    other.produce(0.1)
    other.wait_until_tiered(local_mib=0)

    # A load that fails keeps its place for a while.
    for chunk in chunks:
        chunk.unlink()
    with wire.Client(node.bootstrap) as greedy:
        assert {greedy.fetch("t", 0, offset)[0] for offset in range(2000)} == {0}
        assert fetch(node, {"other": 0})["other"]["Records"]


def test_many_partitions_and_batches_beyond_the_cache_are_read_on_small_shards(testbed):
    node = testbed.ouzel(shards=16, settings={**quick_settings(testbed), "memory.bytes.max": "256MiB"})
    topic, values = (
        TieredTopic(node, {**REMOTE, "max.message.bytes": 8 * MIB}),
        [os.urandom(5 * MIB), b"small", os.urandom(5 * MIB)],
    )
    topic.client.create("wide", 160, **REMOTE)
    assert not topic.client.produce("wide", [{"value": b"v", "partition": index} for index in range(160)])
    assert not topic.client.produce("t", [{"value": value} for value in values], **{"message.max.bytes": 8 * MIB})
    topic.wait_until_tiered(local_mib=0)
    assert eventually(
        lambda: (
            not any(row["bytes"] for row in json.loads(node.run("topic", "describe", "wide", "--json"))["partitions"])
        )
    )

    assert [value for _, value in topic.client.read("t")] == values
    assert len(topic.client.read("wide")) == 160
    assert ask(node, "verify", "--remote")[0] == 0


@pytest.mark.slow
def test_a_follower_serves_its_rack_from_the_bucket(testbed):
    cluster = testbed.cluster(settings=quick_settings(testbed))
    for node in cluster.nodes:
        node.settings = {**node.settings, "rack": f"rack-{node.id}"}
    cluster.restart_in_turn()
    topic = TieredTopic(cluster, REMOTE, replicas=3)
    topic.produce(1)
    topic.wait_until_tiered(local_mib=0)

    rows = [fetch(node, {"t": 0}, f"rack-{node.id}")["t"] for node in cluster.nodes]
    assert all(
        (row["ErrorCode"], row["LogStartOffset"], next(wire.batches(row["Records"]))[0]) == (0, 0, 0) for row in rows
    )


@pytest.mark.slow
def test_a_hundred_readers_stay_within_the_memory_and_do_not_evict_each_others_blocks(testbed):
    node = testbed.ouzel(
        settings={**quick_settings(testbed), "remote.storage.chunk.bytes": "4MiB", "memory.bytes.max": "128MiB"}
    )
    topic = TieredTopic(node, REMOTE)
    share = len(topic.produce(300, topic.producer(**{"batch.num.messages": 120}))) // 100
    topic.wait_until_tiered(local_mib=0)
    node.stop()
    node.start()

    def read(start):
        offset = start
        while offset < start + share:
            for base, end, _ in wire.batches(fetch(node, {"t": offset})["t"]["Records"]):
                assert base <= offset < end
                offset = end

    with ThreadPoolExecutor(100) as pool:
        list(pool.map(read, range(0, 100 * share, share)))
    read_bytes = node.metric("ouzel_bucket_bytes_total", '{request="get"}')
    peak = node.memory_bytes("VmHWM")
    print(f"{peak // MIB} MiB of memory, and {read_bytes // MIB} MiB from the bucket")
    assert peak < 128 * MIB and read_bytes < 2 * 300 * MIB
    cached_bytes = node.metric("ouzel_bucket_memory_bytes", labels="")
    assert MIB < cached_bytes <= 128 * MIB / 8, "blocks and footers take up to an eighth of the memory"
