"""The largest request that Kafka takes. Some producers put the batches of all partitions into one request, so its size
must not depend on the broker's number of shards.
"""
import struct

from harness import wire

REQUEST_BYTES, PARTITIONS = 100 << 20, 100
# Room for the fields around the value of each batch.
ROW_BYTES = 128


def assert_largest_request_is_stored(clients):
    """Needs a single ouzel with its default sizes."""
    topic = clients.topic("largest-request")
    clients.broker.run("topic", "create", topic, "--partitions", PARTITIONS)
    batch = wire.batch(b"x" * (REQUEST_BYTES // PARTITIONS - ROW_BYTES), timestamp=clients.base)

    with wire.Client(clients.broker.bootstrap) as client:
        errors = produce(client, topic, batch)
    assert errors == {0}


def produce(client, topic, batch):
    """Sends the batch to every partition in one request. Returns the set of error codes."""
    rows = [struct.pack(">ii", partition, len(batch)) + batch for partition in range(PARTITIONS)]
    body = struct.pack(">hhi", -1, -1, wire.WITHIN_MS) + wire.array([wire.text(topic) + wire.array(rows)])
    response = client.call(wire.PRODUCE, 7, body).only_partition()
    return {response.take("ihqqq")[1] for _ in range(PARTITIONS)}
