"""The records of ouzel's own client and of librdkafka: each reads those of the other, and both choose the same
partitions.
"""
import json

from harness.hosts import records

ODD, LINES, PARTITIONS = 48, 500, 4


def run(broker, helper, results, prefix, base):
    """`helper` uses librdkafka."""
    results.judge(helper.name, "read by ouzel consume", read_by_ouzel(broker, helper, f"{prefix}-odd", base))
    for codec in ("none", "gzip", "snappy", "lz4", "zstd"):
        topic = f"{prefix}-ouzel-{codec}"
        broker.run("topic", "create", topic, "--partitions", PARTITIONS)
        lines = "".join("%s\t%s\n" % tuple(part.decode() for part in records.record(3, index, 0, PARTITIONS, "text")[:2]) for index in range(LINES))
        broker.run("produce", topic, "--key-separator", "\t", "--compression", codec, lines=lines)
        found = helper.call("read", topic=topic, partitions=PARTITIONS).get("ok", {}).get("partitions", [])
        wanted = records.expected(3, LINES, 0, PARTITIONS, "text")["partitions"]
        same = [p["content"] for p in found] == [p["content"] for p in wanted]
        results.judge(helper.name, f"reads ouzel produce, {codec}", "" if same else f"topic {topic}: expected {wanted}, got {found}")


def read_by_ouzel(broker, helper, topic, base):
    broker.run("topic", "create", topic, "--partitions", 1)
    helper.call("produce", topic=topic, count=ODD, seed=1, base=base, partitions=1, profile="odd")
    printed = broker.run("consume", topic, "--from", "earliest", "--count", ODD, "--timeout-ms", 20_000, "--format", "json")
    for index, line in enumerate(printed.splitlines()):
        found = json.loads(line)
        got = (bytes_of(found, "key"), bytes_of(found, "value"), [(h["name"], bytes_of(h, "value")) for h in found["headers"]], found["timestamp"], 0)
        wanted = records.record(1, index, base, 1, "odd")
        if found["offset"] != index or got != wanted:
            return f"offset {index}: expected {wanted}, got {line}"
    return ""


def bytes_of(found, name):
    """Returns the bytes of a field. Those that are no text are in hexadecimal."""
    if f"{name}_hex" in found:
        return bytes.fromhex(found[f"{name}_hex"])
    return None if found[name] is None else found[name].encode()
