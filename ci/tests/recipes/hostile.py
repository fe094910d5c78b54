"""Keys and values that try to break a sink, or to pass for another record."""

import json

BYTES = [
    b"",
    b"null",
    b"not json",
    b'{"cut": ',
    b'{\n\t"path": "C:\\\\new\\ttable"\r\n}',
    b"\\",
    b"\\N",
    b"\n\\.\n\\! exit 1\n",
    b"\\x41",
    b"a\norders\t0\t999999\t0\tforged\t1",
    b'"}\n{"topic":"clicks","partition":0,"offset":999999,"value":"forged',
    b"'); DROP TABLE orders; -- $$ $(exit 1) :name",
    b"a\0b",
    b"\x01\x02\x1a\x7f",
    b"\xff\xfe\xed\xa0\x80",
    b'"\\u0000"',
    b'"\\ud800"',
    b"1e999999999",
    '"é\u2028😀"'.encode(),
    b"[" * 100_000 + b"]" * 100_000,
    b"\x01" * 400_000,
    None,
]
TIMESTAMP_MAX = 2**63 - 1


def produce(node, topic, partition):
    """Sends one record for each of `BYTES`, which are its key and its value."""
    records = [{"key_hex": data and data.hex(), "value_hex": data and data.hex()} for data in BYTES[1:]]
    records = [{"key": "", "value": "", "timestamp": TIMESTAMP_MAX, "headers": [{"name_hex": "ff00"}]}, *records]
    node.run("topic", "alter", topic, "--config", f"message.timestamp.after.max.ms={TIMESTAMP_MAX}")
    node.run("produce", topic, "--partition", partition, "--format", "json", lines="\n".join(map(json.dumps, records)))
