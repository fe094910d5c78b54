"""Measures the nodes while no fault holds and no operator acts."""
import collections
import contextlib
import math
import os
import re
import time

from programs.nemesis.soak import trends

# Time in which the latencies of a sample are taken.
WINDOW_S = 8
MIB = 1 << 20
# The gauges that count time or offsets, and so grow by their nature.
GROWING = re.compile(r".*(_seconds|_offset|_term|_topic_records|_topic_size_bytes|_remote_bytes)")


def measure(nodes, at):
    """Returns a sample of each node that responds."""
    before, samples = {}, []
    for node in nodes:
        with contextlib.suppress(OSError):
            before[node] = node.get("/metrics")[1]
    time.sleep(WINDOW_S)

    for node, earlier in before.items():
        with contextlib.suppress(OSError):
            page = node.get("/metrics")[1]
            latencies = {name: p99_ms(earlier, page, api) for api, name in trends.LATENCIES.items()}
            values = resources(node, found := gauges(page)) | latencies | found
            samples.append(trends.Sample(at, node.id, node.process.pid, {name: value for name, value in values.items() if value is not None}))
    return samples


def resources(node, found):
    """Returns the figures of the kernel. `found` has the node's gauges."""
    process = f"/proc/{node.process.pid}"
    disk = os.statvfs(node.data)
    return {trends.MEMORY: node.memory_bytes() / MIB,
            trends.HEAP: (node.memory_bytes("RssAnon") - found["ouzel_cache_bytes"]) / MIB,
            trends.DESCRIPTORS: len(os.listdir(f"{process}/fd")), trends.THREADS: len(os.listdir(f"{process}/task")),
            trends.DISK: (disk.f_blocks - disk.f_bfree) * disk.f_frsize / MIB, trends.FILES: disk.f_files - disk.f_ffree}


def gauges(page):
    """Returns the sum of each gauge. Only the labels `kind` and `table` stay apart."""
    names = {name for name in re.findall(r"(?m)^# TYPE (\w+) gauge", page) if not GROWING.fullmatch(name)}
    sums = collections.Counter()
    for name, labels, value in re.findall(r"(?m)^(\w+)(\{.*\})? (\S+)$", page):
        if name in names:
            sums[" ".join([name, *re.findall(r'\b(?:kind|table)="(.*?)"', labels)])] += float(value)
    return sums


def p99_ms(earlier, later, api):
    """Returns the p99 of the requests between two pages, or None. It interpolates within a bucket, as Prometheus does."""
    pattern = rf'(?m)^ouzel_request_seconds_bucket\{{protocol="kafka",api="{api}",le="(.+)"\}} (\d+)'
    before = dict(re.findall(pattern, earlier))
    buckets = [(0, 0), *((float(bound), int(count) - int(before.get(bound, 0))) for bound, count in re.findall(pattern, later))]
    rank = 0.99 * buckets[-1][1]
    for (low, below), (high, count) in zip(buckets, buckets[1:]):
        if below < rank <= count:
            return 1000 * (low if high == math.inf else low + (high - low) * (rank - below) / (count - below))
    return None
