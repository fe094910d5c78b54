"""The largest request that Kafka takes. Some producers put the batches of all partitions into one request, so its size
must not depend on the broker's number of shards.
"""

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
        errors = [error for _, error, _ in client.produce_to_each(topic, range(PARTITIONS), batch)]
    assert errors == [0] * PARTITIONS
