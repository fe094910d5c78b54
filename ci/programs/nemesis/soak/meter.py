"""Measures the nodes while no fault holds and no operator acts."""

import collections
import contextlib
import ctypes
import math
import os
import pathlib
import re
import time

from programs.nemesis.soak import trends

# Time in which the latencies of a sample are taken.
WINDOW_S = 8
MIB = 1 << 20
PR_SET_THP_DISABLE = 41
# The gauges that count time or offsets, and so grow by their nature.
GROWING = re.compile(r".*(_seconds|_offset|_term|_topic_records|_topic_size_bytes|_remote_bytes)")
# The gauges of the memory that a node fills on purpose, up to its budget.
CACHES = ("ouzel_cache_bytes", "ouzel_cache_overhead_bytes", "ouzel_bucket_memory_bytes")
# The link of a deleted file ends in " (deleted)", and so does not match.
SEGMENT_FILE = re.compile(r".*/partitions/.*\.(segment|check)")


def disable_huge_pages():
    """Disables huge pages in all later children. The kernel would fill the gaps of a heap, which looks like a leak."""
    if ctypes.CDLL(None).prctl(PR_SET_THP_DISABLE, *map(ctypes.c_ulong, (1, 0, 0, 0))):
        raise OSError("transparent huge pages cannot be disabled")


def measure(nodes, at, directory):
    """Returns a sample of each node that responds. Leaves its metrics, memory map and list of files in a directory."""
    before, samples = {}, []
    for node in nodes:
        with contextlib.suppress(OSError):
            before[node] = node.get("/metrics")[1], node.cpu_s(), time.monotonic()
    time.sleep(WINDOW_S)

    for node, (earlier, cpu_s, began) in before.items():
        with contextlib.suppress(OSError):
            values = {trends.CPU: 100 * (node.cpu_s() - cpu_s) / (time.monotonic() - began)}
            page, process, sizes = node.get("/metrics")[1], pathlib.Path(f"/proc/{node.process.pid}"), file_sizes(node)
            values |= {name: p99_ms(earlier, page, api) for api, name in trends.LATENCIES.items()}
            values |= gauges(page) | disk_use(node, sizes) | descriptors(process)
            values |= count_by_kind(
                trends.THREADS, names_in(process / "task", lambda task: (task / "comm").read_text().strip())
            )
            values |= {
                trends.MEMORY: node.memory_bytes() / MIB,
                trends.HOST_LOAD: os.getloadavg()[0] / os.cpu_count(),
                **memory_without_caches(node, page),
            }
            samples.append(
                trends.Sample(
                    at, node.id, node.process.pid, {name: value for name, value in values.items() if value is not None}
                )
            )

            listing = "".join(f"{size} {path}\n" for path, size in sorted(sizes.items()))
            for kind, text in {"metrics": page, "smaps": (process / "smaps").read_text(), "files": listing}.items():
                (directory / f"node-{node.id}-{at:05.0f}.{kind}").write_text(text)
    return samples


def memory_without_caches(node, page):
    """Returns a node's live heap and anonymous memory in MiB, each without the caches on its page of metrics."""
    values = gauges(page)
    cached = sum(values.get(name, 0) for name in CACHES)
    return {
        trends.HEAP: (values["ouzel_heap_live_bytes"] - cached) / MIB,
        trends.ANONYMOUS: (node.memory_bytes("RssAnon") - cached) / MIB,
    }


def descriptors(process):
    """Returns the counts of descriptors. A node caches open segments, but a deleted one or a second descriptor may be a
    leak.
    """
    links = names_in(process / "fd", os.readlink)
    cached = set(filter(SEGMENT_FILE.fullmatch, links))
    return count_by_kind(trends.DESCRIPTORS, links) | {trends.OTHER_DESCRIPTORS: len(links) - len(cached)}


def names_in(directory, name_of):
    """Returns the name of each entry of a directory in /proc, except those that disappear meanwhile."""
    names = []
    for entry in directory.iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            names.append(name_of(entry))
    return names


def count_by_kind(figure, names):
    """Returns the number of all names, and of each kind."""
    return {figure: len(names), **collections.Counter(f"{figure}: {kind_of(name)}" for name in names)}


def file_sizes(node):
    """Returns path -> allocated bytes, for the files of the data directory."""
    sizes = {}
    for path in (os.path.join(parent, name) for parent, _, names in os.walk(node.data) for name in names):
        with contextlib.suppress(FileNotFoundError):
            sizes[os.path.relpath(path, node.data)] = 512 * os.stat(path).st_blocks
    return sizes


def disk_use(node, sizes):
    """Returns the space and the number of the files of each kind, and of all. Those include deleted files that are
    open.
    """
    disk, found = os.statvfs(node.data), collections.Counter()
    for path, size in sizes.items():
        found.update({f"{trends.DISK}: {kind_of(path)}": size / MIB, f"{trends.FILES}: {kind_of(path)}": 1})
    return {
        trends.DISK: (disk.f_blocks - disk.f_bfree) * disk.f_frsize / MIB,
        trends.FILES: disk.f_files - disk.f_ffree,
        **found,
    }


def kind_of(path):
    """Returns a path without its numbers, and without the data directory."""
    return re.sub(r"\b[0-9a-f]+\b", "*", path.rpartition("/data/")[2])


def gauges(page):
    """Returns the sum of each gauge. Only the labels `kind` and `table` stay apart."""
    names = {name for name in re.findall(r"(?m)^# TYPE (\w+) gauge", page) if not GROWING.fullmatch(name)}
    sums = collections.Counter()
    for name, labels, value in re.findall(r"(?m)^(\w+)(\{.*\})? (\S+)$", page):
        if name in names:
            sums[" ".join([name, *re.findall(r'\b(?:kind|table)="(.*?)"', labels)])] += float(value)
    return dict(sums)


def p99_ms(earlier, later, api):
    """Returns the p99 of the requests between two pages, or None. It interpolates within a bucket, as Prometheus does."""
    pattern = rf'(?m)^ouzel_request_seconds_bucket\{{protocol="kafka",api="{api}",le="(.+)"\}} (\d+)'
    before = dict(re.findall(pattern, earlier))
    buckets = [
        (0, 0),
        *((float(bound), int(count) - int(before.get(bound, 0))) for bound, count in re.findall(pattern, later)),
    ]
    rank = 0.99 * buckets[-1][1]
    for (low, below), (high, count) in zip(buckets, buckets[1:]):
        if below < rank <= count:
            return 1000 * (low if high == math.inf else low + (high - low) * (rank - below) / (count - below))
    return None
