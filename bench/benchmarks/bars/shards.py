"""The samples that compare a broker with two shards to one with a single shard. The two take turns under the same load.
The generator runs on the second core, which it has to share with the second shard."""

import contextlib
import itertools
import re
import time

from benchmarks.bars import loads
from benchmarks.bars.fixtures import on
from benchmarks.measuring import BROKER_CORE, FIO_SYNC, GENERATOR_CORE, run
from harness import brokers, wire

# 20 MB/s of single records with keys, which librdkafka turns into about 8,000 small requests per second.
MODERATE = loads.Produce(FIO_SYNC, record_kib=1, batch_records=1, rate=19_500)
MODERATE_PARTITIONS = 64


class Pair:
    """The two brokers, by the names `one` and `two`."""

    def __init__(self, sides):
        self.sides, self.rounds = sides, itertools.count()

    def in_turns(self):
        """Returns the names and brokers, in the opposite order of the last call."""
        return dict(list(self.sides.items())[:: -1 if next(self.rounds) % 2 else 1])


@contextlib.contextmanager
def warm_pair(machine):
    """Starts both brokers, and lets them make their journal files."""
    with machine.new_directory(6) as directory, contextlib.ExitStack() as stack:
        sides = {}
        for name, cores in (("one", [BROKER_CORE]), ("two", [BROKER_CORE, GENERATOR_CORE])):
            cpus = ",".join(map(str, cores))
            broker = brokers.Ouzel(machine.binary, f"{directory}/{name}", len(cores), cpus=cpus)
            stack.callback(broker.kill)
            broker.start()

            with wire.Client(broker.bootstrap) as client:
                client.create_topics(["moderate"], MODERATE_PARTITIONS)
            records = 4096 if machine.is_quick else 300_000
            broker.run("bench", "produce", "--topic", "moderate", "--in-flight", 128, "--records", records)
            sides[name] = broker
        yield Pair(sides)


def full_speed(machine, pair):
    """Returns the summary of each broker under as many single-record requests as it takes. For `two-on-one-core`, both
    shards run on the first core, which leaves out what the host charges for using a second one."""

    def summaries(brokers):
        machine.settle(*pair.sides.values())
        flags = "--connections", 64, "--rounds", 1, "--warmup-max", 0
        report = machine.suite(brokers, "small-requests", *flags)
        return {summary["target"]: summary for summary in report["workloads"][0]["summaries"]}

    found = summaries(pair.in_turns())
    with on_first_core(pair.sides["two"]):
        return found | summaries({"two-on-one-core": pair.sides["two"]})


@contextlib.contextmanager
def on_first_core(broker):
    """Moves all threads of a broker to the first core until the end of the block."""
    run(["taskset", "--all-tasks", "--pid", "--cpu-list", BROKER_CORE, broker.process.pid])
    try:
        yield
    finally:
        run(["taskset", "--all-tasks", "--pid", "--cpu-list", broker.cpus, broker.process.pid])


def moderate_load(machine, pair):
    """Returns the latencies of each broker under the moderate load, and what it has counted per second."""
    found = {}
    for name, broker in pair.in_turns().items():
        machine.settle(*pair.sides.values())
        before, started = counters(machine, broker), time.monotonic()
        report = loads.send(broker, "moderate", MODERATE, MODERATE_PARTITIONS, machine.seconds, warm_up_s=0.5)
        seconds = time.monotonic() - started
        found[name] = report | {key: (now - before[key]) / seconds for key, now in counters(machine, broker).items()}
    return found


def counters(machine, broker):
    metrics = broker.get("/metrics")[1]

    def total(series):
        return sum(map(float, re.findall(rf"(?mi)^{series}\S* (\S+)$", metrics)))

    disk = machine.device_counters()
    return {
        "cpu_s": broker.cpu_s(),
        "requests": total(r'ouzel_requests_total\S*api="produce"'),
        "commits": total("ouzel_journal_commits_total"),
        "writes": disk.writes if disk else 0,
    }


SAMPLES = {"two-shards": on(warm_pair)(full_speed), "moderate-load": on(warm_pair)(moderate_load)}
