"""The records of ouzel's own client and of librdkafka: each reads those of the other, and both choose the same
partitions.
"""

import json

from harness.hosts import records

ODD, LINES, PARTITIONS = 48, 500, 4


def assert_librdkafka_reads_ouzel(clients, codec):
    topic = clients.topic(f"ouzel-{codec}")
    lines = "".join(
        "%s\t%s\n" % tuple(part.decode() for part in records.record(3, index, 0, PARTITIONS, "text")[:2])
        for index in range(LINES)
    )
    clients.broker.run("topic", "create", topic, "--partitions", PARTITIONS)
    clients.broker.run("produce", topic, "--key-separator", "\t", "--compression", codec, lines=lines)

    response = clients.helper.call("read", topic=topic, partitions=PARTITIONS)
    wanted = records.expected(3, LINES, 0, PARTITIONS, "text")["partitions"]
    assert "ok" in response
    assert [p["content"] for p in response["ok"]["partitions"]] == [p["content"] for p in wanted]


def assert_ouzel_reads_librdkafka(clients):
    topic = clients.topic("odd")
    clients.broker.run("topic", "create", topic, "--partitions", 1)
    assert "ok" in clients.helper.call(
        "produce", topic=topic, count=ODD, seed=1, base=clients.base, partitions=1, profile="odd"
    )

    printed = clients.broker.run("consume", topic, "--from", "earliest", "--count", ODD, "--format", "json")
    found = [json.loads(line) for line in printed.splitlines()]
    assert [record["offset"] for record in found] == list(range(ODD))
    for index, record in enumerate(found):
        headers = [(header["name"], bytes_of(header, "value")) for header in record["headers"]]
        fields = (bytes_of(record, "key"), bytes_of(record, "value"), headers, record["timestamp"], 0)
        assert fields == records.record(1, index, clients.base, 1, "odd")


def bytes_of(found, name):
    """Returns the bytes of a field. Those that are no text are in hexadecimal."""
    if f"{name}_hex" in found:
        return bytes.fromhex(found[f"{name}_hex"])
    return None if found[name] is None else found[name].encode()
