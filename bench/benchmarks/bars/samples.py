"""The samples of a round, with one function for each. Defines the loads and judges nothing. Every function takes the
machine and the earlier samples of this round, and returns the report of its run."""

import contextlib
import json
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from benchmarks.bars.stage import on, warm_broker
from benchmarks.compare import loads
from benchmarks.measuring import BROKER_CORE, GENERATOR_CORE, Missing, Serve, kernel_workers, run, staying_on
from suites import keyed

# All partition comparisons use the same records in flight, batches per request and records per batch (docs/rules.md
# M3).
EQUAL = ["--record-bytes", 1024, "--batch-bytes", 1024, "--batches-per-request", 64, "--in-flight", 64, "--connections", 4]
RECORD_BYTES = 1024


def produce_over(partitions, skew="uniform"):
    return lambda machine, _: machine.produce(*EQUAL, "--partitions", partitions, "--skew", skew)


def produce_one(machine, _):
    """Starts a new broker, as the samples with many partitions do."""
    with warm_broker(machine) as broker:
        return produce_steadily(machine, broker, *EQUAL)


def produce_warm(*words):
    return on(warm_broker)(lambda machine, _, broker: produce_steadily(machine, broker, *words))


def produce_steadily(machine, broker, *words):
    """Measures durable produce to one partition. Wraps are counted in payload, which need not all pass the journal."""
    journal_bytes, warm_up_s = machine.journal_mib << 20, machine.journal_mib / 1024
    # An old binary of `--before` lacks this flag. It asks the native port for the broker's counters.
    admin = ["--admin", broker.admin] if "--admin" in run([machine.binary, "bench", "produce", "--help"]) else []
    for journals in (3, 6, 12):
        report = broker.bench("produce", *words, "--partitions", 1, "--durability", "disk", *admin,
                              "--warmup", warm_up_s, "--records", journals * journal_bytes // RECORD_BYTES)
        machine.settle(broker)
        # The warm-up takes its records from the same number.
        if report["bytes"] >= 2 * journal_bytes:
            report["storage"]["wraps"] = report["bytes"] / journal_bytes
            return report
    raise Missing("the warm-up took nearly all records")


@on(warm_broker)
def produce_half_load(machine, samples, broker):
    """Runs an open loop at half of the rate that the closed loop of this round reached."""
    rate = int(samples["produce-16k"]["records_per_s"] / 2)
    return produce_steadily(machine, broker, "--batch-bytes", "16KiB", "--in-flight", 1024, "--rate", rate)


def beside_kafka(machine):
    return loads.started(machine, ["kafka"], 0.6 * machine.seconds, all_modes=False)


def against_kafka(name):
    return on(beside_kafka)(lambda machine, _, contest: contest.take(name))


def fio_p999_us(job):
    """Returns the sum of fio's write time and fdatasync time, each at the 99.9th percentile."""
    at = "99.900000"
    return (job["write"]["clat_ns"]["percentile"][at] + job["sync"]["lat_ns"]["percentile"][at]) / 1000


def fetch_tail(machine, _):
    return machine.embedded("consume", "--partitions", 4, "--records", 60_000, "--seconds", machine.seconds)


@contextlib.contextmanager
def filled_directory(machine):
    """Stores 1 GB in the topic `held`. Each sample starts its own broker in the directory, with nothing in memory."""
    with machine.new_directory(2) as data_dir:
        with Serve(machine, data_dir) as broker:
            broker.bench("produce", "--topic", "held", "--partitions", 4, "--records", 100_000 if machine.is_quick else 1_000_000)
            broker.stop()
        yield data_dir


@on(filled_directory)
def fetch_disk(machine, _, data_dir):
    with Serve(machine, data_dir) as broker:
        return broker.bench("consume", "--topic", "held")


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


def empty_broker(machine, _):
    with machine.new_directory() as data_dir, Serve(machine, data_dir) as broker:
        time.sleep(1)
        return {"ready_s": broker.ready_s, "rss": broker.memory_bytes(), "idle_cpu": broker.idle_cpu(2 * machine.seconds)}


def stored(machine, gigabytes):
    """Stores this many gigabytes, fills the journal to the same level as in every other run, kills the broker and
    starts it again."""
    journal = {"journal.bytes.max": f"{machine.journal_mib // 2}MiB"}
    with machine.new_directory() as data_dir:
        with Serve(machine, data_dir, journal) as broker:
            topic = ["--topic", "stored", "--partitions", 4]
            broker.bench("produce", *topic, "--records", int(gigabytes * 1e9 / RECORD_BYTES))
            for _ in range(100):
                used = broker.metric("ouzel_journal_used_bytes") / broker.metric("ouzel_journal_limit_bytes")
                if 0.15 <= used <= 0.22:
                    break
                broker.bench("produce", *topic, "--in-flight", 8, "--records", 4096)
            broker.kill()
        with Serve(machine, data_dir, journal) as broker:
            return {"ready_s": broker.ready_s, "occupancy": used, "gb": gigabytes}


def restart(machine, _):
    small, large = (0.1, 0.3) if machine.is_quick else (0.5, 5.0)
    return {"small": stored(machine, small), "large": stored(machine, large)}


def many_partitions(machine, _):
    with machine.new_directory() as data_dir:
        with Serve(machine, data_dir) as broker:
            broker.run("topic", "create", "many", "--partitions", 10_000)
            # Each partition gets a record, so that each has a tail to recover.
            broker.bench("produce", "--topic", "many", "--batch-bytes", 1024, "--batches-per-request", 100, "--records", 10_000)
            broker.kill()
        with Serve(machine, data_dir) as broker:
            time.sleep(1)
            return {"ready_s": broker.ready_s, "rss": broker.memory_bytes(), "idle_cpu": broker.idle_cpu(2 * machine.seconds)}


def crowd(partitions):
    """Returns a sample that sends 5,000 single records a second to ten topics, whose partitions all have records."""
    def sample(machine, _):
        each = partitions // (100 if machine.is_quick else 10)
        settings = {"memory.bytes.max": "512MiB"}
        with machine.new_directory(8) as data_dir, Serve(machine, data_dir, settings) as broker, ThreadPoolExecutor(10) as pool:
            def produce(*words):
                words = ["--record-bytes", 100, "--batch-bytes", 100, "--no-idempotence", *words]
                runs = pool.map(lambda number: broker.bench("produce", "--topic", f"crowd-{number}", *words), range(10))
                return sum(report["records"] for report in runs)
            produce("--partitions", each, "--batches-per-request", 100, "--connections", 1, "--in-flight", 1, "--records", each)
            before = broker.cpu_s()
            records = produce("--rate", 500, "--seconds", 3 * machine.seconds)
            return {"cpu_s_per_record": (broker.cpu_s() - before) / records, "rss": broker.memory_bytes("VmHWM")}
    return sample


def hold(kind, connections, fill_records=0):
    """Returns a sample that runs `ouzel bench hold` against a new broker."""
    def sample(machine, _):
        with machine.new_directory() as data_dir, Serve(machine, data_dir) as broker:
            if fill_records:
                broker.bench("produce", "--topic", "held", "--partitions", 4, "--records", fill_records)
            seconds = 2 * machine.seconds
            report = broker.bench("hold", "--topic", "held", "--kind", kind, "--connections", connections, "--seconds", seconds)
            report["broker_rss_bytes_max"] = broker.memory_bytes("VmHWM")
            return report
    return sample


def produce_memory(machine, _):
    """Produces at full rate to many partitions without a consumer."""
    with machine.new_directory() as data_dir, Serve(machine, data_dir) as broker:
        report = broker.bench("produce", "--partitions", 128, "--seconds", 3 * machine.seconds)
        report["broker_rss_bytes_max"] = broker.memory_bytes("VmHWM")
        return report


def run_librdkafka(machine, broker, *words):
    """Returns the report of librdkafka.py, with the CPU seconds per GB of the broker and of the kernel's workers."""
    program = [machine.confluent(), "-m", "benchmarks.bars.librdkafka", broker.bootstrap, 2 * machine.seconds, *words]
    broker.run("topic", "create", "wire")
    before, workers_s = broker.cpu_s(), kernel_workers()
    sent = json.loads(run(program, core=GENERATOR_CORE))
    gigabytes = sent["records"] * RECORD_BYTES / 1e9
    sent |= {"broker": (broker.cpu_s() - before) / gigabytes, "workers": workers_s() / gigabytes, "mb_per_s": 1000 * gigabytes / sent["seconds"]}
    with keyed.Client(broker.bootstrap) as client:
        client.delete_topics(["wire"])
    machine.settle(broker)
    return sent


@on(warm_broker)
def both_wires(machine, _, broker):
    """Runs librdkafka at full speed, then the native client at the same rate, with equal requests and bytes in
    flight. Then runs the native client at full speed with one request in flight, the least that librdkafka has."""
    sent = run_librdkafka(machine, broker, 64, "idempotent")
    rate = int(sent["records"] / sent["seconds"])
    native = broker.bench("produce", "--partitions", 1, "--batch-bytes", "64KiB", "--connections", 1, "--in-flight", 5,
                          "--rate", rate, "--seconds", 2 * machine.seconds)
    machine.settle(broker)
    serial = broker.bench("produce", "--partitions", 1, "--batch-bytes", "64KiB", "--connections", 1, "--in-flight", 1,
                          "--seconds", machine.seconds / 2)
    machine.settle(broker)
    return {"kafka_cpu_s_per_gb": sent["broker"], "rate": rate, "serial_rate": serial["records_per_s"],
            "native_cpu_s_per_gb": native["broker_cpu_s_per_gb"], "native_rate": native["records_per_s"]}


def kafka_16k(options, machine, _, broker):
    """Produces batches of 16 KiB with librdkafka at full speed, while a consumer of librdkafka follows."""
    sent = run_librdkafka(machine, broker, 16, "consume", *options)
    return {"cpu_s_per_gb": sent["broker"] + sent["workers"], "mb_per_s": sent["mb_per_s"]}


@contextlib.contextmanager
def broker_and_client(machine):
    with (machine.new_directory(2) as data_dir, Serve(machine, data_dir) as broker, staying_on(GENERATOR_CORE),
          keyed.Client(broker.bootstrap) as client):
        yield broker, client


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
    with broker_and_client(machine) as (broker, client):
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

    with broker_and_client(machine) as (broker, client):
        second = ["produce", *small, "--connections", 1, "--in-flight", 1, "--seconds", machine.seconds]
        _, reference = broker.bench_during(lambda: broker.bench(*second), "produce", *load)
        tenths_s, during = broker.bench_during(create, "produce", *load)
    return {"tenths_s": tenths_s, "with_us": during["p99_us"], "reference_us": reference["p99_us"]}


def partitions(machine, _):
    """Adds 10,000 partitions: 5,000 to each of two topics, as a topic has 10,000 at most."""
    with broker_and_client(machine) as (broker, client):
        client.create_topics(["first", "second"])
        return {"seconds": [timed(client.grow_topic, name, 5001) for name in ("first", "second")]}


SAMPLES = {
    "produce-1": produce_one,
    "produce-1024": produce_over(1024),
    "produce-10000": produce_over(10_000, "zipf"),
    "produce-16k": produce_warm("--batch-bytes", "16KiB", "--in-flight", 256),
    "produce-64k": produce_warm("--batch-bytes", "64KiB", "--in-flight", 64),
    "produce-16-connections": produce_warm("--connections", 16, "--in-flight", 16),
    "produce-1-connection": produce_warm("--connections", 1, "--in-flight", 8),
    "produce-half-load": produce_half_load,
    "fio-write": lambda machine, _: machine.fio("--bs=1M", "--rw=write", "--fdatasync=1", is_fresh=True),
    "fio-overwrite": lambda machine, _: {"mb_per_s": loads.disk_rate(machine, loads.FIO_WRITE, 0.4 * machine.seconds)},
    "fio-read": lambda machine, _: machine.fio("--bs=1M", "--rw=read"),
    "fio-latency": lambda machine, _: machine.fio("--size=256M", "--bs=64k", "--rw=write", "--fdatasync=1"),
    "fio-sync": lambda machine, _: machine.fio(*loads.FIO_SYNC[1:], seconds=1),
    # This is one job that reads and writes blocks in turn.
    "fio-copy": lambda machine, _: machine.fio("--bs=1M", "--rw=rw"),
    "fetch-tail": fetch_tail,
    "fetch-disk": fetch_disk,
    "loopback": loopback,
    "parts": parts,
    "timers": timers,
    "costs": costs,
    "empty-broker": empty_broker,
    "restart": restart,
    "many-partitions": many_partitions,
    "crowd-10000": crowd(10_000),
    "crowd-100000": crowd(100_000),
    "hold-idle": hold("idle", 10_000),
    "hold-headers": hold("header-only", 1_000),
    "hold-readers": hold("slow-reader", 200, fill_records=1_000_000),
    "produce-memory": produce_memory,
    "both-wires": both_wires,
    "kafka-16k": on(warm_broker)(partial(kafka_16k, [])),
    # An idempotent producer of librdkafka has one such request in flight, so each request has a commit of its own.
    "kafka-16k-serial": on(warm_broker)(partial(kafka_16k, ["idempotent"])),
    "topics": topics,
    "many-topics": many_topics,
    "partitions": partitions,
    **{name: against_kafka(name) for name in loads.LOADS},
}
