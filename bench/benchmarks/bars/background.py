"""The samples of background work: a backfill, retention and compaction, and their effect on a light load."""
import contextlib
import glob
import os
import signal
import time
from functools import partial

from benchmarks.bars.slices import Probe
from benchmarks.bars.stage import on
from benchmarks.measuring import GENERATOR_CORE, Missing, Serve, staying_on
from suites import keyed

WORK_S_MAX = 600
# The broker deletes and compacts as soon as it can.
OFTEN = {"log.retention.check.interval.ms": 100}
# Bytes in a topic's last segment, which is neither deleted nor compacted.
LAST_BYTES = 8 << 20
LOOK_S = 0.25


@contextlib.contextmanager
def old_records(machine):
    with machine.new_directory(5) as directory, Serve(machine, directory, {"memory.bytes.max": "64MiB"} if machine.is_quick else {}) as broker:
        broker.bench("produce", "--topic", "old", "--partitions", 4, "--records", 200_000 if machine.is_quick else 3_000_000)
        broker.run("topic", "create", "tail", "--partitions", 4)
        machine.settle(broker)
        yield broker


@on(old_records)
def tail_under_backfill(machine, _, broker):
    """Measures a light end-to-end load beside a consumer that reads from disk at full speed. The consumer is stopped
    during the slices of the reference."""
    count, read = 2 * machine.seconds, 0
    with Probe("tail", 5000 / 16, 16, "receipt", *[broker.bootstrap] * 4, core=GENERATOR_CORE) as probe:
        backfill = broker.bench_beside("consume", "--topic", "old", "--seconds", 600)
        try:
            with probe.sending(1):
                for _ in range(count):
                    backfill.send_signal(signal.SIGCONT)
                    time.sleep(0.05)
                    read += bytes_read(broker, partial(probe.measure, "subject", 1))
                    backfill.send_signal(signal.SIGSTOP)
                    # Fetches in flight and reads ahead end first. The scrubber reads less than this.
                    while bytes_read(broker, partial(time.sleep, 0.1)) > 1 << 20:
                        pass
                    probe.measure("reference", 1)
            if backfill.poll() is not None:
                raise Missing("the backfill ended before the load did")
        finally:
            backfill.kill()
            backfill.wait()
    return {**probe.slices, "note": f"{read / count / 1e6:.0f} MB/s read"}


def bytes_read(broker, wait):
    before = broker.device_bytes()[0]
    wait()
    return broker.device_bytes()[0] - before


def segment_bytes(machine):
    """Returns Kafka's default, or less for --quick."""
    return (32 if machine.is_quick else 1024) << 20


def create_kept(client, topic, size):
    """Creates a topic that keeps everything until its settings change."""
    client.create_topics([topic], config=[("retention.ms", "-1"), ("segment.bytes", str(size)), ("min.cleanable.dirty.ratio", "0")])


def store_keyed(machine, client, topic, parts=1):
    """Stores two full segments: 2 GiB with a million keys, or one of `parts` equal shares of both."""
    size = segment_bytes(machine) // parts
    create_kept(client, topic, size)
    client.produce_keyed(topic, 2 * size + min(LAST_BYTES, size // 4), keyed.KEYS // parts)


def watch_compaction(broker, topic):
    """Returns a function that returns 0 until the topic is compacted and its old files are gone. It then returns the
    bytes of new log that were compacted."""
    before, total = broker.partition(topic)["uncompacted_bytes"], broker.metric("ouzel_compacted_bytes_total")
    deadline = time.monotonic() + WORK_S_MAX

    def compacted():
        if time.monotonic() > deadline:
            raise Missing(f"compaction did not end within {WORK_S_MAX} s")
        done = before - broker.partition(topic)["uncompacted_bytes"]
        return done if done > 0.75 * before and broker.metric("ouzel_compacted_bytes_total") - total >= done else 0
    return compacted


def clean_up(parts, machine, _):
    """Measures a light durable load while retention deletes 10 GiB of the same shard and compaction rewrites 2 GiB. The
    work comes in parts, with a slice of the reference before and after each."""
    parts = min(parts, 2) if machine.is_quick else parts
    old_bytes, quiet_s = 10 * segment_bytes(machine) // parts, 1 if machine.is_quick else min(20, 80 / parts)
    with (machine.new_directory(17) as directory, Serve(machine, directory, OFTEN) as broker, staying_on(GENERATOR_CORE),
          keyed.Client(broker.bootstrap) as client):
        for part in range(parts):
            create_kept(client, f"old-{part}", min(old_bytes, segment_bytes(machine)))
            broker.bench("produce", "--topic", f"old-{part}", "--batch-bytes", "64KiB", "--records", (old_bytes + LAST_BYTES) // 1024)
            store_keyed(machine, client, f"keyed-{part}", parts)
        client.create_topics(["steady"])
        machine.settle(broker)
        with Probe("steady", 1000, 1, "ack", broker.bootstrap) as probe:
            # The disk is slow for a while after these writes. A single part has half of its reference in that time.
            with probe.sending(1 if machine.is_quick else 40 / parts):
                probe.measure("reference", quiet_s)
                done = []
                for part in range(parts):
                    done.append(clean_part(machine, broker, client, part, probe))
                    probe.measure("reference", quiet_s)
    deleted, compacted, seconds = map(sum, zip(*done))
    note = f"{deleted / 1e9:.1f} GB deleted, {compacted / 1e9:.1f} GB compacted in {seconds:.0f} s"
    if min(deleted / 10e9, compacted / 2e9) < segment_bytes(machine) / 2**30:
        raise Missing(f"only {note}")
    return {**probe.slices, "note": note}


def clean_part(machine, broker, client, part, probe):
    """Cleans two topics, and marks the time of that work. Returns deleted bytes, compacted bytes, and seconds."""
    stored, compacted = broker.partition(f"old-{part}")["bytes"], watch_compaction(broker, f"keyed-{part}")
    client.alter_topics([f"old-{part}"], "retention.bytes", "1")
    client.alter_topics([f"keyed-{part}"], "cleanup.policy", "compact")
    # Requests to the admin port would delay the load, so the work is watched from outside until it seems to be over.
    busy = busy_times(machine, broker)
    while not (done := compacted()) or holds_deleted_files(broker):
        busy += busy_times(machine, broker)
    probe.mark("subject", busy[0] - LOOK_S, busy[-1])
    return stored - broker.partition(f"old-{part}")["bytes"], done, busy[-1] - busy[0] + LOOK_S


def busy_times(machine, broker):
    """Returns the times at which the broker has just read or freed blocks, once it has done neither for two looks."""
    times, idle, free, read = [], 0, machine.free_bytes(), broker.device_bytes()[0]
    while idle < 2:
        time.sleep(LOOK_S)
        free_before, read_before, free, read = free, read, machine.free_bytes(), broker.device_bytes()[0]
        idle = 0 if max(free - free_before, read - read_before) > 1 << 20 else idle + 1
        if not idle:
            times.append(time.monotonic())
    return times


def holds_deleted_files(broker):
    """Returns whether the broker has blocks left to free."""
    for path in glob.glob(f"/proc/{broker.process.pid}/fd/*"):
        with contextlib.suppress(FileNotFoundError):
            if (status := os.stat(path)).st_blocks and not status.st_nlink:
                return True
    return False


def compaction(machine, _):
    """Compacts an unused topic. Restarts the broker first, because memory used by the produce load would hide that of
    compaction."""
    with machine.new_directory(6) as directory, Serve(machine, directory, OFTEN) as broker, staying_on(GENERATOR_CORE):
        with keyed.Client(broker.bootstrap) as client:
            store_keyed(machine, client, "keyed")
        broker.stop()
        broker.start()
        time.sleep(1)
        broker.reset_memory_max()
        rss, compacted = broker.memory_bytes(), watch_compaction(broker, "keyed")
        cpu_s, started = broker.cpu_s(), time.monotonic()
        broker.run("topic", "alter", "keyed", "--config", "cleanup.policy=compact")
        while not (done := compacted()):
            time.sleep(0.05)
        return {"bytes": done, "seconds": time.monotonic() - started, "cpu_s": broker.cpu_s() - cpu_s,
                "rss_bytes_before": rss, "rss_bytes_added": broker.memory_bytes("VmHWM") - rss}


SAMPLES = {
    "tail-under-backfill": tail_under_backfill,
    "clean-up": partial(clean_up, 16),
    "clean-up-at-once": partial(clean_up, 1),
    "compaction": compaction,
}
