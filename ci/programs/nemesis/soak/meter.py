"""Measures the nodes and the copier while no fault holds and no operator acts."""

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
PR_SET_THP_DISABLE, TCP_LISTEN = 41, "0A"
# The gauges that count time or offsets, and so grow by their nature.
GROWING = re.compile(r".*(_seconds|_offset|_term|_topic_records|_topic_size_bytes|_remote_bytes)")
# The series whose sum is each figure.
COUNTERS = {
    trends.HTTP_WRITES: r'ouzel_http_responses_total\{api="topics",status="200"\}',
    trends.HTTP_REJECTIONS: r'ouzel_http_responses_total\{api="topics",status="4\d\d"\}',
    trends.REGISTRY_REQUESTS: r'ouzel_http_responses_total\{api="registry",status="200"\}',
    trends.IMPORTS: r'ouzel_requests_total\{protocol="native",api="import-many"\}',
}
# The link of a deleted file ends in " (deleted)", and so does not match.
SEGMENT_FILE = re.compile(r".*/partitions/.*\.(segment|check)")


def disable_huge_pages():
    """Disables huge pages in all later children. The kernel would fill the gaps of a heap, which looks like a leak."""
    if ctypes.CDLL(None).prctl(PR_SET_THP_DISABLE, *map(ctypes.c_ulong, (1, 0, 0, 0))):
        raise OSError("transparent huge pages cannot be disabled")


def measure(nodes, stalled_bytes, at, directory):
    """Returns a sample of each node that responds. Leaves its metrics, memory map and list of files in a directory.
    `stalled_bytes` has what each node has sent to the stalling consumers.
    """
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
            values |= gauges(page) | counters(page) | disk_use(node, sizes) | connections(node, process)
            values |= descriptors(process) | threads(process) | children(process)
            values |= {
                trends.STALLED_MIB: stalled_bytes[node.id] / MIB,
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


def measure_copier(copier, page, at, directory):
    """Returns a sample of the copier. Leaves its page of metrics and its memory map in a directory."""
    process = pathlib.Path(f"/proc/{copier.process.pid}")
    values = gauges(page) | descriptors(process) | threads(process)
    values |= {trends.MEMORY: copier.memory_bytes() / MIB, trends.COPIER_MEMORY: copier.memory_bytes("RssAnon") / MIB}
    for kind, text in {"metrics": page, "smaps": (process / "smaps").read_text()}.items():
        (directory / f"{trends.COPIER}-{at:05.0f}.{kind}").write_text(text)
    return trends.Sample(at, trends.COPIER, copier.process.pid, values)


def memory_without_caches(node, page):
    """Returns a node's live heap and anonymous memory in MiB, each without the caches on its page of metrics."""
    values = gauges(page)
    cached = sum(values.get(name, 0) for name in trends.CACHES)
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


def threads(process):
    return count_by_kind(trends.THREADS, names_in(process / "task", lambda task: (task / "comm").read_text().strip()))


def children(process):
    """Returns the figures of all child processes together, such as the parser of schemas. Zombies count too."""
    found = dict.fromkeys((trends.CHILDREN, trends.CHILD_MEMORY, trends.CHILD_DESCRIPTORS), 0)
    for other in process.parent.glob("[0-9]*"):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            status = dict(re.findall(r"(?m)^(PPid|RssAnon):\s+(\d+)", (other / "status").read_text(errors="replace")))
            if status.get("PPid") == process.name:
                found[trends.CHILDREN] += 1
                found[trends.CHILD_MEMORY] += int(status.get("RssAnon", 0)) / 1024
                found[trends.CHILD_DESCRIPTORS] += len(os.listdir(other / "fd"))
    return found


def connections(node, process):
    """Returns the open connections of each listener, and the bytes that wait in them. The node has no gauge for those
    of its HTTP listener, but its network namespace has no other process.
    """
    addresses = {"kafka": node.bootstrap, "admin": node.admin, "http": node.http_listener}
    listeners = {int(address.rpartition(":")[2]): name for name, address in addresses.items()}
    found = {f"{figure}: {name}": 0 for figure in (trends.CONNECTIONS, trends.UNSENT) for name in addresses}
    for line in (process / "net/tcp").read_text().splitlines()[1:]:
        _, local, _, state, queues, _, _, _, _, inode, *_ = line.split()
        name = listeners.get(int(local.partition(":")[2], 16))
        # A socket that the process has closed has no inode.
        if name and state != TCP_LISTEN and inode != "0":
            found[f"{trends.CONNECTIONS}: {name}"] += 1
            found[f"{trends.UNSENT}: {name}"] += int(queues.partition(":")[0], 16)
    return found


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
    """Returns the sum of each gauge. Only the labels `kind`, `table` and `protocol` stay apart."""
    names = {name for name in re.findall(r"(?m)^# TYPE (\w+) gauge", page) if not GROWING.fullmatch(name)}
    sums = collections.Counter()
    for name, labels, value in re.findall(r"(?m)^(\w+)(\{.*\})? (\S+)$", page):
        if name in names:
            sums[" ".join([name, *re.findall(r'\b(?:kind|table|protocol)="(.*?)"', labels)])] += float(value)
    return dict(sums)


def counters(page):
    return {name: sum(map(float, re.findall(rf"(?m)^{series} (\S+)$", page))) for name, series in COUNTERS.items()}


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
