"""Every client produces, and every other client reads. The records that they read are compared with those of the
generator.
"""
import os
import time
from concurrent.futures import ThreadPoolExecutor

from harness.hosts import records

PARTITIONS = 4


def run(clients, helper, results, prefix, base, count, codec_count, logs):
    """Counts results for the producer's cell of the codec and for the reader's cell `reads`."""
    for number, producer in enumerate(clients):
        for codec in ("none", "gzip", "snappy", "lz4", "zstd"):
            if codec != "none" and codec not in producer.codecs:
                results.cells.setdefault((producer.name, codec), "–")
                continue
            topic = f"{prefix}-{producer.name}-{codec}"
            one(producer, codec, topic, [c for c in clients if c is not producer], helper, results, base, number + 1,
                count if codec == "none" else codec_count, logs)


def one(producer, codec, topic, readers, helper, results, base, seed, count, logs):
    made = producer.call("create", topic=topic, partitions=PARTITIONS, replicas=helper.nodes)
    if "unsupported" in made:
        made = helper.call("create", topic=topic, partitions=PARTITIONS, replicas=helper.nodes)
    settle(helper, topic)
    response = producer.call("produce", topic=topic, count=count, seed=seed, base=base, partitions=PARTITIONS, codec=codec,
                          profile=producer.profile) if "ok" in made else made
    if response.get("ok", {}).get("acked") != count:
        results.judge(producer.name, codec, f"topic {topic}: {count} records were to be sent, got {response}")
        producer.again()
        return
    wanted = records.expected(seed, count, base, PARTITIONS, producer.profile)["partitions"]
    times_known = producer.profile == "full"
    readers = [reader for reader in readers if reader.reads == "full" or producer.profile == "text"]

    def read(reader):
        return reader.call("read", topic=topic, partitions=PARTITIONS)

    with ThreadPoolExecutor(2) as pool:
        responses = list(pool.map(read, readers))
    if not times_known:
        # Such a producer leaves the timestamps to its library, so all readers must only agree on them.
        first = next((response["ok"]["partitions"] for response in responses if "ok" in response), [])
        wanted = [{**w, "times": f["times"]} for w, f in zip(wanted, first)] or wanted
    faults = []
    for reader, response in zip(readers, responses):
        fault = ""
        if response.get("ok", {}).get("partitions") != wanted:
            fault = difference(reader, topic, response, producer, codec, seed, count, base, times_known, logs)
            faults.append(f"read by {reader.name}")
        results.judge(reader.name, "reads", fault)
        reader.again()
    results.judge(producer.name, codec, ", ".join(faults))


def settle(helper, topic):
    """Waits until the topic responds. Kafka announces a topic before it opens it, and refuses records in between. A
    producer that is not idempotent could then reorder them when it retries.
    """
    for _ in range(100):
        if all("ok" in helper.call("offset", topic=topic, partition=p, at="latest") for p in range(PARTITIONS)):
            return
        time.sleep(0.05)


def difference(reader, topic, response, producer, codec, seed, count, base, times_known, logs):
    """Reads once more, with every record written to a file. Returns a description of the first difference."""
    head = f"topic {topic} (from {producer.name}, {codec})"
    if "ok" not in response:
        return f"{head}: {response}"
    dump, sent = os.path.join(logs, f"{topic}.{reader.name}"), os.path.join(logs, f"{topic}.sent")
    records.expected(seed, count, base, PARTITIONS, producer.profile, sent)
    reader.call("read", topic=topic, partitions=PARTITIONS, dump=dump)
    for partition in range(PARTITIONS):
        expected, got = lines(f"{sent}.{partition}", times_known), lines(f"{dump}.{partition}", times_known)
        for at in range(max(len(expected), len(got))):
            pair = [side[at] if at < len(side) else "nothing" for side in (expected, got)]
            if pair[0] != pair[1]:
                shown = [text if len(text) < 200 else text[:200] + "…" for text in pair]
                return (f"{head}, partition {partition}, offset {at}: expected `{shown[0]}`, got `{shown[1]}` (timestamp offset key value "
                        f"headers, in hexadecimal); {len(expected)} expected, {len(got)} got; all of it: {sent}.*, {dump}.*")
    return f"{head}: the first reading differed, the second did not, or only in timestamps: {response}"


def lines(path, times_known):
    if not os.path.exists(path):
        return []
    with open(path) as file:
        return [line.rstrip("\n") if times_known else line.rstrip("\n").partition(" ")[2] for line in file]
