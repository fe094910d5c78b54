"""The samples of a round, with one function for each. Defines the loads and judges nothing. Every function takes the
machine and the earlier samples of this round, and returns the report of its run."""

import contextlib
import json
import shutil
import tempfile
import time

from suites.bars import keyed
from suites.bars.run import BROKER_CORE, GENERATOR_CORE, Missing, Serve, kernel_workers, run, staying_on

# All partition comparisons use the same records in flight, batches per request and records per batch (docs/rules.md
# M3).
EQUAL = ["--record-bytes", 1024, "--batch-bytes", 1024, "--batches-per-request", 64, "--in-flight", 64, "--connections", 4]
RECORD_BYTES = 1024
COMPACTION_S_MAX = 600
# The broker deletes and compacts as soon as it can.
OFTEN = {"log.retention.check.interval.ms": 100}


def produce_over(partitions, skew="uniform"):
    return lambda machine, _: machine.produce(*EQUAL, "--partitions", partitions, "--skew", skew)


def produce_16k(machine, _):
    return machine.produce("--partitions", 1, "--batch-bytes", "16KiB", "--in-flight", 256)


def produce_64k(machine, _):
    return machine.produce("--partitions", 1, "--batch-bytes", "64KiB", "--in-flight", 64)


def produce_connections(connections, in_flight):
    return lambda machine, _: machine.produce("--partitions", 1, "--connections", connections, "--in-flight", in_flight)


def produce_half_load(machine, samples):
    """Runs an open loop at half of the rate that the closed loop of this round reached."""
    rate = int(samples["produce-16k"]["records_per_s"] / 2)
    return machine.produce("--partitions", 1, "--batch-bytes", "16KiB", "--in-flight", 1024, "--rate", rate)


def fio_p999_us(job):
    """Returns the sum of fio's write time and fdatasync time, each at the 99.9th percentile."""
    at = "99.900000"
    return (job["write"]["clat_ns"]["percentile"][at] + job["sync"]["lat_ns"]["percentile"][at]) / 1000


def fetch_tail(machine, _):
    return machine.embedded("consume", "--partitions", 4, "--records", 60_000, "--seconds", machine.seconds)


def fetch_disk(machine, _):
    records = 100_000 if machine.is_quick else 1_000_000
    return machine.embedded("consume", "--partitions", 4, "--records", records, "--cold")


def loopback(machine, _):
    """Measures plain sends of the runtime: a server on the broker's core, its client on the generator's core."""
    program = machine.example("ouzel-runtime", "loopback")
    return json.loads(run([program, "--bytes-per-response", 1 << 20, "--connections", 4, "--in-flight", 4, "--seconds",
                           machine.seconds, "--cpu", BROKER_CORE, "--client-cpu", GENERATOR_CORE]).strip().splitlines()[-1])


def parts(machine, _):
    program = machine.example("ouzel-bench", "parts")
    return json.loads(run([program, machine.directory, BROKER_CORE, GENERATOR_CORE]))


def timers(machine, _):
    found = {}
    program = machine.example("ouzel-runtime", "timers", "glommio")
    for executor in ("own", "glommio"):
        report = run([program, "--seconds", machine.seconds, "--cpu", BROKER_CORE, "--executor", executor,
                      "--data-dir", machine.directory])
        found[executor] = json.loads(report)["p99_late_us"]
    return found


def costs(machine, samples):
    """Returns the figures that the counting test prints. They do not vary, so one round is enough."""
    if "costs" in machine.examples:
        return machine.examples["costs"]
    text = run(["cargo", "test", "--locked", "--workspace", "--test", "costs", "--", "--nocapture"])
    lines = [line.removeprefix("costs ") for line in text.splitlines() if line.startswith("costs {")]
    if not lines:
        raise Missing("the counting test printed no figures")
    machine.examples["costs"] = json.loads(lines[-1])
    return machine.examples["costs"]


def directory_of(machine):
    """Returns a data directory that is deleted at the end of its `with`."""
    return tempfile.TemporaryDirectory(prefix="data-", dir=machine.directory)


def empty_broker(machine, _):
    with directory_of(machine) as data_dir, Serve(machine, data_dir) as broker:
        time.sleep(1)
        return {"ready_s": broker.ready_s, "rss": broker.memory_bytes(), "idle_cpu": broker.idle_cpu(2 * machine.seconds)}


def stored(machine, gigabytes):
    """Stores this many gigabytes, fills the journal to the same level as in every other run, kills the broker and
    starts it again."""
    journal = {"journal.bytes.max": f"{machine.journal_mib // 2}MiB"}
    with directory_of(machine) as data_dir:
        with Serve(machine, data_dir, journal) as broker:
            topic = ["--topic", "stored", "--partitions", 4]
            broker.bench("produce", *topic, "--records", int(gigabytes * 1e9 / RECORD_BYTES))
            for _ in range(100):
                used = broker.metric("ouzel_journal_used_bytes") / broker.metric("ouzel_journal_limit_bytes")
                if 0.15 <= used <= 0.22:
                    break
                broker.bench("produce", *topic, "--records", 4096)
            broker.kill()
        with Serve(machine, data_dir, journal) as broker:
            return {"ready_s": broker.ready_s, "occupancy": used, "gb": gigabytes}


def restart(machine, _):
    small, large = (0.1, 0.3) if machine.is_quick else (0.5, 5.0)
    return {"small": stored(machine, small), "large": stored(machine, large)}


def many_partitions(machine, _):
    with directory_of(machine) as data_dir:
        with Serve(machine, data_dir) as broker:
            broker.run("topic", "create", "many", "--partitions", 10_000)
            # Each partition gets a record, so that each has a tail to recover.
            broker.bench("produce", "--topic", "many", "--batch-bytes", 1024, "--batches-per-request", 100, "--records", 10_000)
            broker.kill()
        with Serve(machine, data_dir) as broker:
            time.sleep(1)
            return {"ready_s": broker.ready_s, "rss": broker.memory_bytes(), "idle_cpu": broker.idle_cpu(2 * machine.seconds)}


def hold(kind, connections, fill_records=0):
    """Returns a sample that runs `ouzel bench hold` against a new broker."""
    def sample(machine, _):
        with directory_of(machine) as data_dir, Serve(machine, data_dir) as broker:
            if fill_records:
                broker.bench("produce", "--topic", "held", "--partitions", 4, "--records", fill_records)
            seconds = 2 * machine.seconds
            report = broker.bench("hold", "--topic", "held", "--kind", kind, "--connections", connections, "--seconds", seconds)
            report["broker_rss_bytes_max"] = broker.memory_bytes("VmHWM")
            return report
    return sample


def produce_memory(machine, _):
    """Produces at full rate to many partitions without a consumer."""
    with directory_of(machine) as data_dir, Serve(machine, data_dir) as broker:
        report = broker.bench("produce", "--partitions", 128, "--seconds", 3 * machine.seconds)
        report["broker_rss_bytes_max"] = broker.memory_bytes("VmHWM")
        return report


def tail_under_backfill(machine, _):
    """Measures a light end-to-end load, alone and beside a consumer that reads everything from disk at full speed."""
    records = 200_000 if machine.is_quick else 3_000_000
    load = ["--partitions", 4, "--rate", 5000, "--seconds", 2 * machine.seconds, "--warmup", 1]
    with directory_of(machine) as data_dir, Serve(machine, data_dir) as broker:
        broker.bench("produce", "--topic", "old", "--partitions", 4, "--records", records)
        without = broker.bench("e2e", *load)
        backfill = broker.bench_beside("consume", "--topic", "old", "--seconds", 600)
        try:
            during = broker.bench("e2e", *load)
            if backfill.poll() is not None:
                raise Missing("the backfill ended before the load did")
        finally:
            backfill.kill()
            backfill.wait()
        return {"without_us": without["p99_us"], "with_us": during["p99_us"]}


def both_wires(machine, _):
    """Runs librdkafka at full speed, then the native client at the same rate, with equal requests and bytes in
    flight."""
    program = [machine.confluent(), "-m", "suites.bars.librdkafka"]
    seconds = 2 * machine.seconds
    with directory_of(machine) as data_dir, Serve(machine, data_dir, {"journal.bytes.max": f"{machine.journal_mib}MiB"}) as broker:
        # Three rounds of the journal come first (rule M2).
        broker.bench("produce", "--partitions", 1, "--records", 3 * machine.journal_mib * 1024)
        before = broker.cpu_s()
        sent = json.loads(run([*program, broker.bootstrap, seconds, 64, "idempotent"], core=GENERATOR_CORE))
        kafka_cpu_s = broker.cpu_s() - before
        rate = int(sent["records"] / sent["seconds"])
        native = broker.bench("produce", "--partitions", 1, "--batch-bytes", "64KiB", "--connections", 1, "--in-flight", 5,
                              "--rate", rate, "--seconds", seconds)
    return {"kafka_cpu_s_per_gb": kafka_cpu_s / (sent["records"] * RECORD_BYTES / 1e9), "rate": rate,
            "native_cpu_s_per_gb": native["broker_cpu_s_per_gb"], "native_rate": native["records_per_s"]}


def kafka_16k(machine, _, *options):
    """Produces batches of 16 KiB with librdkafka at full speed, while a consumer of librdkafka follows."""
    with directory_of(machine) as data_dir, Serve(machine, data_dir, {"journal.bytes.max": f"{machine.journal_mib}MiB"}) as broker:
        broker.bench("produce", "--partitions", 1, "--records", 3 * machine.journal_mib * 1024)
        broker.run("topic", "create", "wire")
        before, workers_s = broker.cpu_s(), kernel_workers()
        program = [machine.confluent(), "-m", "suites.bars.librdkafka", broker.bootstrap, 2 * machine.seconds, 16, "consume", *options]
        sent = json.loads(run(program, core=GENERATOR_CORE))
        gigabytes = sent["records"] * RECORD_BYTES / 1e9
        return {"cpu_s_per_gb": (broker.cpu_s() - before + workers_s()) / gigabytes, "mb_per_s": 1000 * gigabytes / sent["seconds"]}


@contextlib.contextmanager
def broker_with_free_disk(machine, gigabytes, settings=None):
    """Starts a broker with a data directory of its own, if the disk has room for the block."""
    free = shutil.disk_usage(machine.directory).free / 1e9
    if free < gigabytes:
        raise Missing(f"needs {gigabytes:.0f} GB of free disk, there are {free:.0f}")
    with directory_of(machine) as data_dir, Serve(machine, data_dir, settings) as broker, staying_on(GENERATOR_CORE):
        yield broker


def timed(work, *arguments):
    """Returns the seconds that a call takes."""
    started = time.monotonic()
    work(*arguments)
    return time.monotonic() - started


def topics(machine, _):
    """Creates, alters and deletes topics as Kafka's admin client does: it sends each request after the response to the
    last one. First with one request for each topic, then with one request for all."""
    names = [f"topic-{number:04}" for number in range(1000)]
    found = {}
    with broker_with_free_disk(machine, 2) as broker, keyed.Client(broker.bootstrap) as client:
        for kind, groups in (("each", [[name] for name in names]), ("all", [names])):
            found[kind] = {
                "created_s": timed(lambda: [client.create_topics(group) for group in groups]),
                "altered_s": timed(lambda: [client.alter_topics(group, "retention.ms", "3600000") for group in groups]),
                "deleted_s": timed(lambda: [client.delete_topics(group) for group in groups]),
            }
    return found


def many_topics(machine, _):
    """Creates 20,000 topics, 10 in a request, beside a client that produces small records. The same client beside a
    second producer is the reference."""
    count = 2_000 if machine.is_quick else 20_000
    small = ["--partitions", 1, "--record-bytes", 100, "--batch-bytes", 100]
    load = ["--topic", "beside", *small, "--rate", 200, "--warmup", 1]

    def create_tenth(first):
        for at in range(first, first + count // 10, 10):
            client.create_topics([f"topic-{number:06}" for number in range(at, at + 10)])

    def create():
        # The warm-up of the load takes 1 s.
        time.sleep(1.5)
        return [timed(create_tenth, first) for first in range(0, count, count // 10)]

    with broker_with_free_disk(machine, 2) as broker, keyed.Client(broker.bootstrap) as client:
        second = ["produce", *small, "--connections", 1, "--in-flight", 1, "--seconds", machine.seconds]
        _, reference = broker.bench_during(lambda: broker.bench(*second), "produce", *load)
        tenths_s, during = broker.bench_during(create, "produce", *load)
    return {"tenths_s": tenths_s, "with_us": during["p99_us"], "reference_us": reference["p99_us"]}


def partitions(machine, _):
    """Adds 10,000 partitions: 5,000 to each of two topics, as a topic has 10,000 at most."""
    with broker_with_free_disk(machine, 2) as broker, keyed.Client(broker.bootstrap) as client:
        client.create_topics(["first", "second"])
        return {"seconds": [timed(client.grow_topic, name, 5001) for name in ("first", "second")]}


def segment_bytes(machine):
    """Returns Kafka's default, or less for --quick."""
    return (32 if machine.is_quick else 1024) << 20


def create_kept(broker, topic, size, *words):
    """Creates a topic that keeps everything until its settings change."""
    settings = ["--config", "retention.ms=-1", "--config", f"segment.bytes={size}", *words]
    broker.run("topic", "create", topic, "--partitions", 1, *settings)


def store_keyed(machine, broker):
    """Stores full segments of keyed records, at least 2 GB without --quick. 8 MiB more are written to the last segment,
    which is never compacted."""
    size = segment_bytes(machine)
    create_kept(broker, "keyed", size, "--config", "min.cleanable.dirty.ratio=0")
    with keyed.Client(broker.bootstrap) as client:
        client.produce_keyed("keyed", (4 if machine.is_quick else 2) * size + (8 << 20))


def wait_for_compaction(machine, broker, every_s=0.05):
    """Returns the bytes of new log that were compacted, once the files that held them are gone."""
    before, deadline = broker.partition("keyed")["uncompacted_bytes"], time.monotonic() + COMPACTION_S_MAX
    while time.monotonic() < deadline:
        left = broker.partition("keyed")["uncompacted_bytes"]
        if left < segment_bytes(machine) // 2 and broker.metric("ouzel_compacted_bytes_total") >= before - left:
            return before - left
        time.sleep(every_s)
    raise Missing(f"compaction did not end within {COMPACTION_S_MAX} s")


def wait_for_free_space(machine):
    """Returns when the disk gets no more free space: the broker frees deleted segments in steps."""
    before = 0
    while (free := shutil.disk_usage(machine.directory).free) > before + (1 << 20):
        before = free
        time.sleep(1)


def clean_up(machine, _):
    """Measures a light durable load before, during and after a clean-up. In the clean-up, retention deletes another
    topic of the same shard while compaction rewrites a third one."""
    old_count, size = 7 if machine.is_quick else 10, segment_bytes(machine)
    load = ["--topic", "steady", "--partitions", 1, "--batch-bytes", RECORD_BYTES, "--rate", 1000, "--warmup", 1]
    quiet = ["produce", *load, "--seconds", 4 * machine.seconds]

    def work():
        # The warm-up of the load takes 1 s.
        time.sleep(1.5)
        started = time.monotonic()
        stored = broker.partition("old")["bytes"]
        broker.run("topic", "alter", "old", "--config", "retention.bytes=1")
        broker.run("topic", "alter", "keyed", "--config", "cleanup.policy=compact")
        # Each look takes time on both cores. Twenty a second would delay more than 1 % of the requests.
        compacted = wait_for_compaction(machine, broker, every_s=2)
        wait_for_free_space(machine)
        return {"deleted_bytes": stored - broker.partition("old")["bytes"], "compacted_bytes": compacted,
                "seconds": time.monotonic() - started}

    with broker_with_free_disk(machine, 2 if machine.is_quick else 17, OFTEN) as broker:
        create_kept(broker, "old", size)
        records = (old_count * size + (8 << 20)) // RECORD_BYTES
        broker.bench("produce", "--topic", "old", "--batch-bytes", "64KiB", "--records", records)
        store_keyed(machine, broker)
        # The disk is slow for a while after these writes. That would make the reference too easy.
        time.sleep(1 if machine.is_quick else 40)
        before = broker.bench(*quiet)
        done, during = broker.bench_during(work, "produce", *load)
        after = broker.bench(*quiet)
    done["least_deleted_bytes"], done["least_compacted_bytes"] = (200e6, 100e6) if machine.is_quick else (10e9, 2e9)
    return {**done, "with_us": during["p99_us"], "without_us": [before["p99_us"], after["p99_us"]]}


def compaction(machine, _):
    """Compacts an unused topic. Restarts the broker first, because memory used by the produce load would hide that of
    compaction."""
    with broker_with_free_disk(machine, 1 if machine.is_quick else 6) as filled:
        store_keyed(machine, filled)
        filled.stop()
        with Serve(machine, filled.directory, OFTEN) as broker:
            time.sleep(1)
            broker.reset_memory_max()
            rss, cpu_s, started = broker.memory_bytes(), broker.cpu_s(), time.monotonic()
            broker.run("topic", "alter", "keyed", "--config", "cleanup.policy=compact")
            compacted = wait_for_compaction(machine, broker)
            return {"bytes": compacted, "seconds": time.monotonic() - started, "cpu_s": broker.cpu_s() - cpu_s,
                    "rss_bytes_before": rss, "rss_bytes_added": broker.memory_bytes("VmHWM") - rss}


SAMPLES = {
    "produce-1": produce_over(1),
    "produce-1024": produce_over(1024),
    "produce-10000": produce_over(10_000, "zipf"),
    "produce-16k": produce_16k,
    "produce-64k": produce_64k,
    "produce-16-connections": produce_connections(16, 16),
    "produce-1-connection": produce_connections(1, 8),
    "produce-half-load": produce_half_load,
    "fio-write": lambda machine, _: machine.fio("--size=1G", "--bs=1M", "--rw=write", "--fdatasync=1"),
    "fio-read": lambda machine, _: machine.fio("--size=1G", "--bs=1M", "--rw=read"),
    "fio-latency": lambda machine, _: machine.fio("--size=256M", "--bs=64k", "--rw=write", "--fdatasync=1", "--overwrite=1"),
    "fio-sync": lambda machine, _: machine.fio("--size=16M", "--bs=4k", "--rw=write", "--fdatasync=1", "--overwrite=1"),
    # This is one job that reads and writes blocks in turn.
    "fio-copy": lambda machine, _: machine.fio(f"--size={2 * segment_bytes(machine)}", "--bs=1M", "--rw=rw"),
    "fetch-tail": fetch_tail,
    "fetch-disk": fetch_disk,
    "loopback": loopback,
    "parts": parts,
    "timers": timers,
    "costs": costs,
    "empty-broker": empty_broker,
    "restart": restart,
    "many-partitions": many_partitions,
    "hold-idle": hold("idle", 10_000),
    "hold-headers": hold("header-only", 1_000),
    "hold-readers": hold("slow-reader", 200, fill_records=1_000_000),
    "produce-memory": produce_memory,
    "tail-under-backfill": tail_under_backfill,
    "both-wires": both_wires,
    "kafka-16k": kafka_16k,
    # An idempotent producer of librdkafka has one such request in flight, so each request has a commit of its own.
    "kafka-16k-serial": lambda machine, samples: kafka_16k(machine, samples, "idempotent"),
    "topics": topics,
    "many-topics": many_topics,
    "partitions": partitions,
    "clean-up": clean_up,
    "compaction": compaction,
}
