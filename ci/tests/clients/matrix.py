"""Every client produces, and every other client reads. The records that they read are compared with those of the
generator.
"""

import os
from concurrent.futures import ThreadPoolExecutor

from harness.hosts import records

from .libraries import wait_until_open

PARTITIONS = 4


def assert_others_read(clients, libraries, writer, codec):
    """Lets the writer fill a topic, which the other libraries then read at the same time."""
    plain_count, compressed_count = (100_000, 2_000) if clients.testbed.options.long else (10_000, 500)
    producer = clients[writer]
    topic = clients.topic(f"{writer}-{codec}")
    generator = {
        "seed": libraries.index(writer) + 1,
        "count": plain_count if codec == "none" else compressed_count,
        "base": clients.base,
        "partitions": PARTITIONS,
        "profile": producer.profile,
    }

    assert codec in ("none", *producer.codecs)
    create(producer, clients.helper, topic)
    assert producer.call("produce", topic=topic, codec=codec, **generator) == {"ok": {"acked": generator["count"]}}

    others = [clients[library] for library in libraries if library != writer]
    readers = [reader for reader in others if reader.reads == "full" or producer.profile == "text"]
    with ThreadPoolExecutor(len(readers)) as pool:
        responses = list(pool.map(lambda reader: reader.call("read", topic=topic, partitions=PARTITIONS), readers))

    wanted = records.expected(**generator)["partitions"]
    if producer.profile != "full":
        # Such a producer leaves the timestamps to its library, so all readers must only agree on them.
        first = next((response["ok"]["partitions"] for response in responses if "ok" in response), [])
        wanted = [{**w, "times": f["times"]} for w, f in zip(wanted, first)] or wanted
    faults = [
        difference(reader, topic, response, generator, clients.testbed.directory)
        for reader, response in zip(readers, responses)
        if response.get("ok", {}).get("partitions") != wanted
    ]
    assert not faults, "\n".join(faults)


def create(producer, helper, topic):
    response = producer.call("create", topic=topic, partitions=PARTITIONS, replicas=helper.nodes)
    if "unsupported" in response:
        response = helper.call("create", topic=topic, partitions=PARTITIONS, replicas=helper.nodes)
    assert "ok" in response
    wait_until_open(helper, topic, PARTITIONS)


def difference(reader, topic, response, generator, logs):
    """Reads once more, with every record written to a file. Returns a description of the first difference."""
    head = f"{reader.name} reads topic {topic}"
    times_known = generator["profile"] == "full"
    if "ok" not in response:
        return f"{head}: {response}"
    dump, sent = os.path.join(logs, f"{topic}.{reader.name}"), os.path.join(logs, f"{topic}.sent")
    records.expected(**generator, dump=sent)
    reader.call("read", topic=topic, partitions=PARTITIONS, dump=dump)
    for partition in range(PARTITIONS):
        expected, got = lines(f"{sent}.{partition}", times_known), lines(f"{dump}.{partition}", times_known)
        for at in range(max(len(expected), len(got))):
            pair = [side[at] if at < len(side) else "nothing" for side in (expected, got)]
            if pair[0] != pair[1]:
                shown = [text if len(text) < 200 else text[:200] + "…" for text in pair]
                return (
                    f"{head}, partition {partition}, offset {at}: expected `{shown[0]}`, got `{shown[1]}` (timestamp offset key value "
                    f"headers, in hexadecimal); {len(expected)} expected, {len(got)} got; all of it: {sent}.*, {dump}.*"
                )
    return f"{head}: the first reading differed, the second did not, or only in timestamps: {response}"


def lines(path, times_known):
    if not os.path.exists(path):
        return []
    with open(path) as file:
        return [line.rstrip("\n") if times_known else line.rstrip("\n").partition(" ")[2] for line in file]
