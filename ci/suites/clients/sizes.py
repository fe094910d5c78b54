"""The largest request that Kafka takes. Some producers put the batches of all partitions into one request, so its size
must not depend on the broker's number of shards.
"""
import struct

from harness import wire

REQUEST_BYTES, PARTITIONS = 100 << 20, 100
# Room for the fields around the value of each batch.
ROW_BYTES = 128


def run(broker, results, prefix, base):
    """`broker` is a single ouzel with its default sizes."""
    topic = f"{prefix}-largest-request"
    broker.run("topic", "create", topic, "--partitions", PARTITIONS)
    batch = wire.batch(b"x" * (REQUEST_BYTES // PARTITIONS - ROW_BYTES), timestamp=base)
    with wire.Client(broker.bootstrap) as client:
        try:
            errors = produce(client, topic, batch)
        except OSError as error:
            errors = error
    results.equal(f"a request of 100 MiB is stored with {broker.shards} shard(s)", errors, {0})


def produce(client, topic, batch):
    """Sends the batch to every partition in one request. Returns the set of error codes."""
    rows = [struct.pack(">ii", partition, len(batch)) + batch for partition in range(PARTITIONS)]
    body = struct.pack(">hhi", -1, -1, wire.WITHIN_MS) + wire.array([wire.text(topic) + wire.array(rows)])
    response = client.call(wire.PRODUCE, 7, body).only_partition()
    return {response.take("ihqqq")[1] for _ in range(PARTITIONS)}
