"""Compacted topics: their settings, their contents, and the wait for a compaction."""

import itertools

from harness import wire
from harness.results import until
from harness.transactions.client import UNCOMMITTED

LOOKS_PER_RECORD = 15
COMPACTED = {
    "cleanup.policy": "compact",
    "segment.ms": 200,
    "max.compaction.lag.ms": 200,
    "min.cleanable.dirty.ratio": 0,
    "delete.retention.ms": 200,
}


def table(client, topic, **rest):
    """Returns the pairs of key and value that a consumer delivers, without those of `compact`."""
    pairs = [(record.key.decode(), record.value and record.value.decode()) for record in client.read(topic, **rest)]
    return [(key, value) for key, value in pairs if key != "filler"]


def compact(client, topic, is_done=None):
    """Waits until a compaction has passed the present end, or until `is_done()`. Writes a record now and then,
    because Kafka ends a segment only at an append.
    """
    first, looks = client.append(topic, ("filler", "first")), itertools.count()

    def has_passed():
        if next(looks) % LOOKS_PER_RECORD == 0:
            client.append(topic, ("filler", "next"))
        if is_done:
            return is_done()
        return all(record.offset != first for record in client.read(topic, offset=first, isolation=UNCOMMITTED))

    if not until(True, has_passed):
        raise wire.Refused(
            f"compaction does not reach its goal; it keeps {table(client, topic, isolation=UNCOMMITTED)}"
        )
