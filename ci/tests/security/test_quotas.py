"""The rates of producers and consumers that have a quota. They all run at once, and ignore `throttle_time_ms`."""

import collections
import concurrent.futures
import itertools
import struct
import time

import confluent_kafka
import pytest

from harness import connections, schemas, wire
from harness.connections import Native, acl, log_in
from harness.results import until

pytestmark = [pytest.mark.full, pytest.mark.timed]

BYTES_PER_S, TOLERANCE = 400_000, 0.1
# A client can save one second of its quota, at the start and whenever the machine stalls. That is within the tolerance.
SKIPPED_S, MEASURED_S = 2, 15
BATCH = wire.batch(bytes(8000), timestamp=-1)
# A few connections must reach their quota although each request waits for the disk.
LARGE_BATCH = wire.batch(bytes(100_000), timestamp=-1)
SOURCE, SINK, BACKLOG = "source", "sink", "backlog"
# One request of each of these connections is more than the quota of the whole run.
CROWD = 80

# `move(connection)` returns the bytes that it has moved, and `throttle_time_ms`.
Load = collections.namedtuple("Load", "title user count move kind client_ids", defaults=[connections.Kafka, ["suites"]])


def test_each_client_gets_its_quota_until_it_is_removed(deployment):
    node = deployment.node(shards=2)
    admin = log_in(node)
    source, sink = (connections.native_id(admin.create_topic(topic)) + bytes(4) for topic in (SOURCE, SINK))
    for _ in range(3):
        until([], lambda: schemas.errors(admin.append(SOURCE, BATCH)))
    admin.create_topic(BACKLOG)
    for _ in range(100):
        until([], lambda: schemas.errors(admin.append(BACKLOG, LARGE_BATCH)))

    loads = [
        Load("a producer with 1 connection", "producer-1", 1, produce_large),
        Load("a producer with 8 connections and client ids", "producer-8", 8, produce, client_ids=list("abcdefgh")),
        Load("a producer with 5 requests in flight", "hasty", 2, lambda connection: produce(connection, 5)),
        Load(
            "a producer that reconnects for each request",
            "restless",
            3,
            lambda _: produce_once(log_in(node, "restless")),
        ),
        Load("a consumer with 1 connection", "consumer-1", 1, fetch),
        Load("a consumer with 8 connections", "consumer-8", 8, fetch),
        Load(f"a producer with {CROWD} connections", "crowd", CROWD, produce_large),
        Load(
            "a consumer that reconnects for each request",
            "restless-consumer",
            3,
            lambda _: fetch_once(log_in(node, "restless-consumer")),
        ),
        Load("a native producer", "native-producer", 2, lambda connection: produce_natively(connection, sink), Native),
        Load("a native consumer", "native-consumer", 2, lambda connection: fetch_natively(connection, source), Native),
        Load("a client id with a quota", "shared", 2, produce_large, client_ids=["limited"]),
    ]
    admin.add_users("librdkafka", *(load.user for load in loads))
    admin.grant(acl("*", "All", "Topic", "*"), acl("*", "All", "Group", "*"))
    set_quota(admin, "client-id", "limited", BYTES_PER_S)
    for user in ["librdkafka", *(load.user for load in loads[:-1])]:
        set_quota(admin, "user", user, BYTES_PER_S)

    clients = {
        load.title: [
            client(node, load, name) for name in itertools.islice(itertools.cycle(load.client_ids), load.count)
        ]
        for load in loads
    }
    assignments = []
    members = [library_consumer(deployment.librdkafka(node, "librdkafka"), group, assignments) for group in "ab"]

    start = time.monotonic() + SKIPPED_S
    with concurrent.futures.ThreadPoolExecutor(sum(load.count for load in loads) + 3) as pool:
        running = {
            load.title: [
                pool.submit(measure, start, lambda one=one, load=load: load.move(one)) for one in clients[load.title]
            ]
            for load in loads
        }
        running["a producer of librdkafka"] = [
            pool.submit(measure, start, library_producer(deployment.librdkafka(node, "librdkafka")))
        ]
        running["a pair of librdkafka's consumers"] = [pool.submit(measure, start, move) for _, move in members]
        time.sleep(SKIPPED_S)
        assert [produce(admin, 20)[1] for _ in range(10)] == [0] * 10, (
            "a user without a quota is not throttled meanwhile"
        )
        time.sleep(max(0, start + MEASURED_S - time.monotonic()))
        set_quota(admin, "user", "crowd", None)

    for consumer, _ in members:
        consumer.close()
    assert sorted(assignments) == ["a", "b"], "librdkafka's consumers stay in their groups"

    for title, futures in running.items():
        moved, throttles = zip(*(future.result() for future in futures))
        share = sum(moved) / MEASURED_S / BYTES_PER_S
        assert abs(share - 1) <= TOLERANCE, f"{title} gets its quota: {share:.0%}"
        if 1 < len(moved) < CROWD and "reconnects" not in title:
            assert min(moved) >= max(moved) / 2, f"the connections of {title} take turns: {moved}"
        if "native" not in title:
            assert max(throttles) > 0, f"{title} is told of its pauses in throttle_time_ms"

    check_removal(node, admin)


def set_quota(admin, kind, name, bytes_per_s):
    """Sets both quotas, or removes them if the rate is None."""
    changes = [
        {"Key": key, "Value": bytes_per_s or 0, "Remove": not bytes_per_s}
        for key in ("producer_byte_rate", "consumer_byte_rate")
    ]
    admin.expect(
        "AlterClientQuotas", 1, Entries=[{"Entity": [{"EntityType": kind, "EntityName": name}], "Ops": changes}]
    )


def client(node, load, client_id):
    connection = log_in(node, load.user, load.kind)
    connection.client_id = client_id
    return connection


def measure(start, move):
    """Returns the bytes that are moved in the measured time, and the longest pause."""
    total = longest = 0
    while True:
        moved, throttle_ms = move()
        now = time.monotonic()
        if now > start + MEASURED_S:
            return total, longest
        total, longest = total + moved * (now > start), max(longest, throttle_ms)


def produce(connection, count=1, batch=BATCH):
    for _ in range(count):
        connection.post("Produce", 9, **connections.produce_fields(SINK, batch, acks=1))
    responses = [schemas.response("Produce", 9, connection.next_message()) for _ in range(count)]
    return sum(len(batch) for response in responses if not schemas.errors(response)), max(
        schemas.values(responses, "ThrottleTimeMs")
    )


def produce_large(connection):
    return produce(connection, batch=LARGE_BATCH)


def produce_once(connection):
    with connection:
        return produce_large(connection)


def fetch(connection, topic=SOURCE):
    response = connection.read(topic, MaxWaitMs=500)
    return sum(len(records or b"") for records in schemas.values(response, "Records")), response["ThrottleTimeMs"]


def fetch_once(connection):
    with connection:
        return fetch(connection, BACKLOG)


def produce_natively(connection, place):
    head = struct.pack("<bI?I", 1, 30_000, False, 1) + place + struct.pack("<I", len(LARGE_BATCH))
    _, body = connection.native(connections.PRODUCE, head + LARGE_BATCH)
    return len(LARGE_BATCH) * (place + bytes(2) in body), 0


def fetch_natively(connection, place):
    return len(
        connection.native(
            connections.FETCH, struct.pack("<IIII", 500, 1, 1 << 20, 1) + place + struct.pack("<qI", 0, 1 << 20)
        )[1]
    ), 0


def library_producer(settings):
    """Returns a `move` that keeps the queue of a producer full."""
    delivered, throttles = [], []
    producer = confluent_kafka.Producer(
        {
            **settings,
            "log_level": 2,
            "batch.size": 16_384,
            "throttle_cb": lambda event: throttles.append(event.throttle_time),
        }
    )

    def move():
        while len(producer) < 20:
            producer.produce(
                SINK, bytes(8000), on_delivery=lambda error, message: delivered.append(0 if error else len(message))
            )
        delivered.clear()
        producer.poll(0.1)
        return sum(delivered), max(throttles, default=0)

    return move


def library_consumer(settings, group, assignments):
    """Returns a member of a group that has begun to read, and its `move`. Notes each of its assignments."""
    throttles = []
    consumer = confluent_kafka.Consumer(
        {
            **settings,
            "log_level": 2,
            "group.id": group,
            "group.protocol": "consumer",
            "auto.offset.reset": "earliest",
            "max.partition.fetch.bytes": len(LARGE_BATCH),
            "throttle_cb": lambda event: throttles.append(event.throttle_time),
        }
    )
    consumer.subscribe([BACKLOG], on_assign=lambda _, partitions: assignments.extend(group for _ in partitions))
    consumer.poll(30)
    return consumer, lambda: (len(consumer.poll(0.1) or b""), max(throttles, default=0))


def check_removal(node, admin):
    set_quota(admin, "user", None, 1000)
    connection = log_in(node, "shared")
    assert 5000 < produce(connection)[1] <= 10_000, (
        "the default quota holds for a user without an entry, and throttle_time_ms is its debt"
    )

    set_quota(admin, "user", None, None)
    assert until(0, lambda: produce(log_in(node, "shared"), 20)[1], 5) == 0, "a removed quota throttles no more"
