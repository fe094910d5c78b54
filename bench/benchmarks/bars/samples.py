"""The samples of a round, with one function for each. Defines the loads and judges nothing. Every function takes the
machine, and returns the report of its run."""

import time
from concurrent.futures import ThreadPoolExecutor

from benchmarks.bars import loads
from benchmarks.bars.fixtures import on
from benchmarks.measuring import Serve


def against_kafka(name):
    return on(loads.beside_kafka)(lambda machine, contest: contest.take(name))


def suite_against_kafka(workload, *flags):
    """Returns a sample that runs one round of a workload of `ouzel bench` against ouzel, and Kafka without fsync."""

    @on(loads.beside_kafka)
    def sample(machine, contest):
        for server in contest.sides.values():
            contest.warm_up(server)
        report = machine.suite(contest.sides, workload, *flags, "--rounds", 1)
        return {key: report["workloads"][0][key] for key in ("metric", "ratios", "summaries")}

    return sample


def native_reads(machine):
    """Returns the client's CPU time per small record in microseconds, over the native protocol and over Kafka's."""
    load = "--record-bytes", 100, "--batch-bytes", "16KiB", "--stored-bytes", "64MiB"
    report = machine.bench("reads", "--native", *load, "--rounds", 1, "--warmup-max", 0, "--dir", machine.directory)
    return [summary["generator_cpu_us_per_record"]["median"] for summary in report["workloads"][0]["summaries"]]


def empty_broker(machine):
    with machine.new_directory() as data_dir, Serve(machine, data_dir) as broker:
        time.sleep(1)
        return {
            "ready_s": broker.ready_s,
            "idle_cpu": broker.idle_cpu(machine.seconds),
            "rss": broker.memory_bytes(),
            "anonymous": broker.memory_bytes("RssAnon"),
        }


def restart(machine):
    """Stores 2 GB, kills the broker and starts it again."""
    with machine.new_directory(3) as data_dir:
        with Serve(machine, data_dir) as broker:
            broker.bench(
                "produce",
                "--topic",
                "stored",
                "--partitions",
                4,
                "--records",
                200_000 if machine.is_quick else 2_000_000,
            )
        with Serve(machine, data_dir) as broker:
            return {"ready_s": broker.ready_s}


def crowd(partitions):
    """Returns a sample that sends 5,000 single records a second to ten topics, whose partitions all have records."""

    def sample(machine):
        each = partitions // (100 if machine.is_quick else 10)
        settings = {"memory.bytes.max": "512MiB"}
        with (
            machine.new_directory(8) as data_dir,
            Serve(machine, data_dir, settings) as broker,
            ThreadPoolExecutor(10) as pool,
        ):

            def produce(*words):
                words = ["--record-bytes", 100, "--batch-bytes", 100, "--no-idempotence", *words]
                runs = pool.map(lambda number: broker.bench("produce", "--topic", f"crowd-{number}", *words), range(10))
                return sum(report["records"] for report in runs)

            produce(
                "--partitions",
                each,
                "--batches-per-request",
                100,
                "--connections",
                1,
                "--in-flight",
                1,
                "--records",
                each,
            )
            before = broker.cpu_s()
            records = produce("--rate", 500, "--seconds", 3 * machine.seconds)
            return {"cpu_s_per_record": (broker.cpu_s() - before) / records, "rss": broker.memory_bytes("VmHWM")}

    return sample


def hold(kind, connections, fill_records=0):
    """Returns a sample that runs `ouzel bench hold` against a new broker."""

    def sample(machine):
        with machine.new_directory() as data_dir, Serve(machine, data_dir) as broker:
            if fill_records:
                broker.bench("produce", "--topic", "held", "--partitions", 4, "--records", fill_records)
            report = broker.bench(
                "hold", "--topic", "held", "--kind", kind, "--connections", connections, "--seconds", machine.seconds
            )
            report["broker_rss_bytes_max"] = broker.memory_bytes("VmHWM")
            return report

    return sample


def produce_memory(machine):
    """Produces at full rate to many partitions without a consumer."""
    with machine.new_directory() as data_dir, Serve(machine, data_dir) as broker:
        report = broker.bench("produce", "--partitions", 128, "--seconds", machine.seconds)
        report["broker_rss_bytes_max"] = broker.memory_bytes("VmHWM")
        return report


SAMPLES = {
    "empty-broker": empty_broker,
    "restart": restart,
    "crowd-10000": crowd(10_000),
    "crowd-100000": crowd(100_000),
    # A limit of 20,000 open files admits fewer than 10,000 connections.
    "idle connections": hold("idle", 9_000),
    "unfinished requests": hold("header-only", 1_000),
    "slow readers": hold("slow-reader", 200, fill_records=1_000_000),
    "producers": produce_memory,
    "small-requests": suite_against_kafka("small-requests"),
    "small-fetches": suite_against_kafka("reads", "--batch-bytes", "16KiB", "--fetch-bytes", "20KiB"),
    "cached-reads": suite_against_kafka("reads"),
    "native-reads": native_reads,
    **{name: against_kafka(name) for name in loads.LOADS},
}
