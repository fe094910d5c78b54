"""The checks of stored records: the logs that a new consumer gets, and the copy of each node."""

import collections
import subprocess

import confluent_kafka

from harness import ledger
from harness.results import until
from programs.nemesis import load, probes

PAGE_RECORDS = 500
# The time suffices for the records of a soak.
VERIFY_S_MAX = 300

Stored = collections.namedtuple("Stored", "offset key value")


def bulk_faults(reader, ledgers):
    """Reads the topic `bulk` with a new consumer, also while it is written. Yields the check and the text of faults."""
    acknowledged = [log.acknowledged for log in ledgers]
    found = yield from read(reader, load.BULK)
    for log, end in zip(ledgers, acknowledged) if found is not None else ():
        values = {message.offset(): message.value() for message in found[log.index]}
        if missing := [offset for offset in range(end) if offset not in values]:
            yield "lost", f"a new consumer misses {len(missing)} records of {log.name}, from offset {missing[0]} on"
        if wrong := [
            offset
            for offset, value in values.items()
            if offset >= len(log.records) or value != log.records[offset].value
        ]:
            yield "misread", f"a new consumer gets {len(wrong)} wrong records of {log.name}, from offset {wrong[0]} on"


def probe_faults(reader, acked):
    for topic in sorted({topic for topic, _ in acked}):
        found = yield from read(reader, topic)
        for index in (index for name, index in acked if name == topic and found is not None):
            stored = {(message.offset(), message.value()) for message in found[index]}
            if missing := [record for record in acked[topic, index] if record not in stored]:
                yield (
                    "lost",
                    f"{topic}/{index} lacks {len(missing)} records of the probes, from offset {missing[0][0]} on",
                )


def read(reader, topic):
    """Returns the messages of each partition. If a new consumer cannot get them, yields that fault and returns None."""
    try:
        return reader.messages(topic)
    except (RuntimeError, confluent_kafka.KafkaException) as error:
        yield "misread", f"a new consumer fails: {error}"


def copy_of(node, topic, index):
    """Returns the records in a node's own copy of a partition. A value has its size and its first 4 KiB."""
    found, start = [], "from=earliest"
    while True:
        page = node.api(f"topics/{topic}/partitions/{index}/records?{start}&limit={PAGE_RECORDS}")
        found += [
            Stored(
                record["offset"],
                bytes_of(record["key"]),
                record["value"] and (record["value"]["bytes"], hash(bytes_of(record["value"]))),
            )
            for record in page["records"]
        ]
        if page["next_offset"] >= page["end_offset"]:
            return found
        if start == f"offset={page['next_offset']}":
            raise OSError(f"node {node.id} shows no record at {start}, before the end at {page['end_offset']}")
        start = f"offset={page['next_offset']}"


def bytes_of(shown):
    return shown and (shown["text"].encode() if "text" in shown else bytes.fromhex(shown["hex"]))


def copy_faults(name, copies, keys, is_compacted):
    """Compares the copies of a partition, which are node -> records. `keys` is its ledger of keys, if it has one."""
    for node, records in copies.items() if keys else ():
        if fault := keys.check_state(records):
            yield "deleted keys" if "is back" in fault else "lost", f"{name} on node {node}: {fault}"
    kept = {node: set(live(records) if is_compacted else records) for node, records in copies.items()}
    if differing := set.union(*kept.values()) - set.intersection(*kept.values()):
        offset = min(record.offset for record in differing)
        yield (
            "replicas",
            f"the copies of {name} differ from offset {offset} on; records by node: { {node: len(found) for node, found in kept.items()} }",
        )


def live(records):
    offsets = set(ledger.latest((record.offset, record) for record in records).values())
    return [record for record in records if record.offset in offsets]


def replica_faults(cluster, topic, keys, read_copy, within_s):
    """Returns the faults of the copies of a topic that nobody writes. A follower may take a moment to apply the end."""

    def faults():
        try:
            for index, replicas in enumerate(cluster.replicas_of(topic)):
                copies = {node: read_copy(cluster.node(node), topic, index) for node in replicas}
                yield from copy_faults(
                    f"{topic}/{index}",
                    copies,
                    topic == load.KEYS and keys[index],
                    topic in (load.KEYS, probes.OFFSETS_TOPIC),
                )
        except OSError as error:
            yield "replicas", f"a copy of {topic} cannot be read: {error}"

    return until([], lambda: list(faults()), within_s, 3)


def verify_faults(node, within_s):
    """Runs `ouzel cluster verify` until it passes. A run that finds damage starts its repair."""
    outputs = []

    def look():
        status, output = node.ask("verify", within_s=VERIFY_S_MAX)
        outputs.append(output)
        return status

    if (status := until(0, look, within_s, 2)) != 0:
        yield "verify", f"it ends with {status}: {' / '.join(outputs[-1].strip().splitlines()[:4])[:400]}"


def file_faults(node):
    done = subprocess.run(
        [node.binary, "inspect", node.data, "--verify"], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    )
    if done.returncode:
        yield (
            "files",
            f"node {node.id}: {' '.join(done.stdout.split('byte  what')[-1].replace(node.data + '/', '').split())[:400]}",
        )
