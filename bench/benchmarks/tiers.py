"""Measures tiered storage against its aims. Both sides of a ratio take turns in one run. Exits with 1 if an aim is
missed.

latency: the p99 of 10 MB/s of produce requests, with uploads and without a bucket.
latency-with-reader: the same, while a consumer also reads tiered records as fast as it can.
read: the rate of one reader of one partition, from SeaweedFS behind a proxy that adds 50 ms to each request.
restore, drain: the time with ten times the tiered bytes, and the same bytes on disk.

Except for `read`, the bucket is a directory below --bucket-dir.
"""

import contextlib
import functools
import json
import os
import statistics
import sys
import tempfile
import time

from benchmarks import measuring
from benchmarks.measuring import Missing, Serve
from harness import nodes
from harness.buckets import FaultyProxy, SeaweedFs
from harness.results import table, until

LATENCY_RATIO_MAX = 2
TIME_RATIO_MAX = 1.5
READ_MB_PER_S_MIN = 100
REQUEST_S = 0.05
# Records have 1 KiB.
RECORDS_PER_S = 10_000
TIERED_WITHIN_S = 600
# The first two shorten only the wait for a filled bucket.
SETTINGS = {
    "remote.storage.upload.interval.ms": 1000,
    "log.retention.check.interval.ms": 1000,
    "journal.bytes.max": "64MiB",
}
TIERED = ["--config", "remote.storage.enable=true", "--config", "local.retention.ms=1000"]


def main():
    parser = measuring.parser("bench/tiers", __doc__)
    parser.add_argument(
        "--only", type=measuring.names_of(AIMS), default=list(AIMS), metavar="AIMS", help=f"some of {','.join(AIMS)}"
    )
    parser.add_argument(
        "--bucket-dir",
        default="/dev/shm",
        help="a directory with 1 GB that is not on the broker's disk (default: /dev/shm)",
    )
    asked = parser.parse_args()

    results = []
    with measuring.prepared(asked) as machine:
        for name in asked.only:
            try:
                results.append(measure(name, machine, asked))
            except Missing as why:
                raise SystemExit(f"{name}: {why}") from None

    rows = [[result[key] for key in ("name", "result", "aim", "verdict")] for result in results]
    print(json.dumps({"aims": results}) if asked.json else table([["Measurement", "Median", "Aim", "Verdict"], *rows]))
    return int(not asked.quick and any(result["verdict"] == "missed" for result in results))


def measure(name, machine, asked):
    unit, aim, take_samples = AIMS[name]
    begun = time.monotonic()
    samples = take_samples(lambda: Trial(machine, asked.bucket_dir), asked.rounds)
    print(f"{name}: measured in {time.monotonic() - begun:.0f} s", file=sys.stderr)
    return {"name": name, "unit": unit, "samples": samples, **judge(unit, aim, *samples)}


def in_turns(sample, sides, new_trial, rounds):
    """Returns the samples of each side of a ratio."""
    samples = {side: [] for side in sides}
    for number in range(rounds):
        for side in sides[:: -1 if number % 2 else 1]:
            with new_trial() as trial:
                samples[side].append(sample(trial, side))
    return list(samples.values())


def judge(unit, aim, samples, references=None):
    median = statistics.median(samples)
    if not references:
        verdict = "met" if median >= aim else "missed"
        return {"result": f"{median:.0f} {unit}", "aim": f"at least {aim} {unit}", "verdict": verdict}

    reference = statistics.median(references)
    verdict = "met" if median <= aim * reference else "missed"
    if measuring.spread(references) > measuring.REFERENCE_SPREAD_MAX:
        verdict = "void: the reference varies"
    return {
        "result": f"{median:.2f} / {reference:.2f} {unit} = {median / reference:.2f}",
        "aim": f"at most {aim}",
        "verdict": verdict,
    }


class Trial(contextlib.ExitStack):
    """The directories and the processes of one sample."""

    def __init__(self, machine, bucket_dir):
        super().__init__()
        self.machine = machine
        self.directory = self.enter_context(machine.new_directory(3))
        self.url = "file://" + os.path.abspath(
            self.enter_context(tempfile.TemporaryDirectory(prefix="ouzel-bucket-", dir=bucket_dir))
        )
        self.settings = {**SETTINGS, "remote.storage.url": self.url}
        self.unit_records = (2 if machine.is_quick else 32) * 1024

    def serve(self, settings, name="node"):
        return self.enter_context(Serve(self.machine, os.path.join(self.directory, name), settings))

    def fill(self, node, units, partitions=1):
        """Writes the topic `old`, and waits until only the bucket has its records."""

        def local_bytes():
            return sum(row["bytes"] for row in json.loads(node.run("topic", "describe", "old", "--json"))["partitions"])

        node.run("topic", "create", "old", "--partitions", partitions, *TIERED)
        node.run("bench", "produce", "--topic", "old", "--records", units * self.unit_records)
        if left := until(0, local_bytes, TIERED_WITHIN_S):
            raise Missing(f"{left} bytes are still on disk after {TIERED_WITHIN_S} s")

    def add_tail(self, node):
        """Writes a topic that is too small for chunks."""
        node.run("topic", "create", "tail", "--partitions", 8)
        node.run("bench", "produce", "--topic", "tail", "--records", self.unit_records // 4)


def produce_p99_ms(trial, has_bucket, wants_reader=False):
    has_reader = has_bucket and wants_reader
    node = trial.serve(trial.settings if has_bucket else SETTINGS)
    node.bench("produce", "--partitions", 32, "--in-flight", 128, "--records", 6 * trial.unit_records)
    node.run("topic", "create", "live", "--partitions", 4)
    if has_reader:
        trial.fill(node, 6)
    trial.machine.settle(node)

    if has_reader:
        reader = trial.enter_context(node.bench_beside("consume", "--topic", "old", "--seconds", measuring.RUN_S_MAX))
        trial.callback(reader.kill)
    report = node.bench(
        "produce", "--topic", "live", "--rate", RECORDS_PER_S, "--warmup", 3, "--seconds", trial.machine.seconds
    )
    if has_reader and reader.poll() is not None:
        raise Missing("the remote reader has ended early")
    partitions = json.loads(node.run("topic", "describe", "live", "--json"))["partitions"]
    if has_bucket and not all(partition["remote_end"] for partition in partitions):
        raise Missing("the records have not been uploaded")
    return report["p99_us"] / 1000


def read_rates(new_trial, rounds):
    """Returns the MB/s of each round. The rounds share one filled store, and each begins with a new process."""
    rates = []
    with new_trial() as trial:
        store = trial.enter_context(SeaweedFs(os.path.join(trial.directory, "store")))
        proxy = trial.enter_context(FaultyProxy(store.endpoint))
        with trial.serve(SETTINGS | store.settings()) as node:
            trial.fill(node, 16)
            node.stop()

        proxy.delay = REQUEST_S
        for _ in range(rounds):
            with trial.serve(SETTINGS | store.settings(proxy.endpoint)) as node:
                trial.machine.settle(node)
                rates.append(node.bench("consume", "--topic", "old")["mb_per_s"])
    return [rates]


def restore_s(trial, units):
    """Returns the time until a restored node has served its oldest record."""
    node = trial.serve(trial.settings)
    trial.fill(node, units)
    trial.add_tail(node)
    measuring.run([node.binary, "backup", "create", "--admin", node.admin])
    node.kill()
    trial.machine.settle()

    begun = time.monotonic()
    measuring.run(
        [
            node.binary,
            "backup",
            "restore",
            "--from",
            trial.url,
            "--data-dir",
            os.path.join(trial.directory, "restored", "data"),
        ]
    )
    trial.serve(trial.settings, "restored").run("consume", "old", "--from", "earliest", "--count", 1, "--format", "%o")
    return time.monotonic() - begun


def drain_s(trial, units):
    cluster = trial.enter_context(nodes.Cluster(trial.machine.binary, trial.directory, 4, settings=trial.settings))
    trial.fill(cluster, units, partitions=4)
    trial.add_tail(cluster)
    trial.machine.settle()

    begun = time.monotonic()
    cluster.order("drain", 4)
    return time.monotonic() - begun


# The unit of each aim, its limit, and its measurement. The second side of a ratio is the reference.
AIMS = {
    "latency": ("ms", LATENCY_RATIO_MAX, functools.partial(in_turns, produce_p99_ms, (True, False))),
    "latency-with-reader": (
        "ms",
        LATENCY_RATIO_MAX,
        functools.partial(in_turns, functools.partial(produce_p99_ms, wants_reader=True), (True, False)),
    ),
    "read": ("MB/s", READ_MB_PER_S_MIN, read_rates),
    "restore": ("s", TIME_RATIO_MAX, functools.partial(in_turns, restore_s, (10, 1))),
    "drain": ("s", TIME_RATIO_MAX, functools.partial(in_turns, drain_s, (10, 1))),
}
