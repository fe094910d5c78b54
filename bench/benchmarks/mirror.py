"""Lets `ouzel mirror run` and MirrorMaker 2 take turns copying a backlog from Apache Kafka into a new ouzel, on
loopback and with a round trip of 40 ms to Kafka. Exits with 1 if an aim is missed or a copy's record count is wrong.

MirrorMaker has the settings of the migration guide, which leave its tasks, fetches and batches at their defaults.
"""

import collections
import contextlib
import json
import os
import pathlib
import statistics
import struct
import sys
import time

from benchmarks import measuring, servers
from benchmarks.bars.consumers import programs, store
from benchmarks.measuring import BROKER_CORE, GENERATOR_CORE, Missing, number
from harness import install, mirror, wire
from harness.program import Program
from harness.results import table

TOPIC, PARTITIONS = "backlog", range(8)
# This many records fit into the Java producer's default batch of 16 KiB.
RECORD_BYTES, BATCH_RECORDS = 1024, 15
# Where a batch's header has its number of records.
RECORD_COUNT_AT = 57
ROUND_TRIPS_MS = (0, 40)
POLL_S = 0.01
COPIED_WITHIN_S = 600
# The JVM flags of Kafka's connect-mirror-maker.sh.
JVM_FLAGS = (
    "-Xms256M -Xmx2G -server -XX:+UseG1GC -XX:MaxGCPauseMillis=20 -XX:InitiatingHeapOccupancyPercent=35 "
    "-XX:+ExplicitGCInvokesConcurrent -XX:MaxInlineLevel=15 -Djava.awt.headless=true"
).split()
# The lowest and the highest ratio of ouzel's figure to MirrorMaker's that meet each aim.
AIMS = {"MB/s": (1, None), "MB/s, second half": (1, None), "CPU s/GB": (None, 0.25), "peak RSS, MiB": (None, 0.25)}

# The state of a copy at one moment.
Progress = collections.namedtuple("Progress", "time_s records cpu_s")


def main():
    parser = measuring.parser("bench/mirror", __doc__)
    parser.add_argument("--megabytes", type=int, metavar="N", help="the backlog (default: 500, or 60 with --quick)")
    asked = parser.parse_args()
    megabytes = asked.megabytes or (60 if asked.quick else 500)

    try:
        with measuring.prepared(asked) as machine, backlog(machine, megabytes) as kafka:
            samples = take_turns(machine, kafka, asked.rounds)
    except measuring.ERRORS as error:
        raise SystemExit(f"bench/mirror: {error}") from error

    rows = [[link, figure, *judge(figure, *sides.values())] for link, sides in samples.items() for figure in AIMS]
    headings = ["Link", "Measurement", *COPIERS, "Ratio", "Aim", "Result"]
    print(json.dumps({"samples": samples}) if asked.json else table([headings, *rows]))
    return int(not asked.quick and any(row[-1] == "missed" for row in rows))


@contextlib.contextmanager
def backlog(machine, megabytes):
    """Yields a running Kafka that has the backlog in the page cache."""
    # This also installs Java and Maven.
    programs.commands()
    directory = os.path.join(machine.directory, "kafka")
    kafka = servers.Kafka(install.Installed().jars(), directory, settings=servers.KAFKA_SETTINGS, cpus=BROKER_CORE)
    try:
        kafka.start()
        batches = megabytes * 10**6 // (RECORD_BYTES * BATCH_RECORDS * len(PARTITIONS))
        store(kafka, TOPIC, PARTITIONS, RECORD_BYTES, BATCH_RECORDS, batches)
        yield kafka
    finally:
        kafka.kill()


def take_turns(machine, kafka, rounds):
    """Returns link -> copier -> its sample from each round."""
    # Counting also warms up Kafka's code for fetches.
    counts = count_records(kafka)
    samples = collections.defaultdict(lambda: {name: [] for name in COPIERS})
    for index in range(rounds):
        for round_trip_ms in ROUND_TRIPS_MS:
            link = f"{round_trip_ms} ms" if round_trip_ms else "loopback"
            for name in list(COPIERS)[:: -1 if index % 2 else 1]:
                sample = take_sample(machine, kafka, round_trip_ms, name, counts)
                samples[link][name].append(sample)
                figures = "; ".join(f"{figure}: {number(value)}" for figure, value in sample.items())
                print(f"round {index + 1}, {link}, {name}: {figures}", file=sys.stderr)
    return samples


def take_sample(machine, kafka, round_trip_ms, name, counts):
    """Copies the backlog into a new ouzel, checks the number of records in each partition, and returns the figures."""
    with contextlib.ExitStack() as stack:
        directory = stack.enter_context(machine.new_directory(3))
        target = stack.enter_context(servers.Ouzel(machine, directory))
        source = kafka
        if round_trip_ms:
            source = stack.enter_context(programs.proxy(kafka, round_trip_ms, on_broker_core=True))
        words = ["taskset", "-c", str(GENERATOR_CORE), *COPIERS[name](source, target)]
        copier = Program(words, os.path.join(directory, "copier.log"))
        machine.settle(target)

        stack.callback(copier.kill)
        copier.start()
        history, compiler_s = watch(name, copier, target, sum(counts))
        peak_bytes = copier.memory_bytes("VmHWM")
        copier.kill()

        if (copied := count_records(target)) != counts:
            raise Missing(f"the partitions have {counts} records, but {name} copied {copied}")

    first, last = history[0], history[-1]
    middle = next(progress for progress in history if 2 * progress.records >= last.records)
    if middle is last:
        raise Missing(f"{name} finished too quickly to be measured; raise --megabytes")

    return {
        "MB/s": megabytes_between(first, last) / (last.time_s - first.time_s),
        "MB/s, second half": megabytes_between(middle, last) / (last.time_s - middle.time_s),
        "CPU s/GB": 1000 * (last.cpu_s - first.cpu_s - compiler_s) / megabytes_between(first, last),
        "peak RSS, MiB": peak_bytes / 2**20,
        "JIT compilers, s": compiler_s,
    }


def watch(name, copier, target, record_count):
    """Returns the progress of a copy, from the first records that the target has to the last, and the CPU time
    that JIT compilers took meanwhile."""

    def compiler_s():
        return sum(measuring.thread_times(f"/proc/{copier.process.pid}/task", ("C1 Compiler", "C2 Compiler")).values())

    history, deadline = [], time.monotonic() + COPIED_WITHIN_S
    places = [(TOPIC, partition) for partition in PARTITIONS]
    with wire.Client(target.bootstrap) as client:
        while not history or history[-1].records < record_count:
            time.sleep(POLL_S)
            if not copier.runs() or time.monotonic() > deadline:
                raise Missing(f"{name} did not finish; its log ends with:\n{install.contents(copier.log)[-2000:]}")
            if records := sum(client.high_watermarks(places).values()):
                history.append(Progress(time.monotonic(), records, copier.cpu_s()))
            if records and len(history) == 1:
                compiler_before_s = compiler_s()
    return history, compiler_s() - compiler_before_s


def megabytes_between(earlier, later):
    return (later.records - earlier.records) * RECORD_BYTES / 1e6


def count_records(server):
    """Reads each partition, and returns its number of records. End offsets would not show a gap in a mirror."""
    counts = [0 for _ in PARTITIONS]
    with wire.Client(server.bootstrap) as client:
        for partition in PARTITIONS:
            offset = 0
            while batches := list(wire.batches(client.fetch(TOPIC, partition, offset)[2])):
                counts[partition] += sum(struct.unpack_from(">i", batch, RECORD_COUNT_AT)[0] for _, _, batch in batches)
                offset = batches[-1][1]
    return counts


def judge(figure, ours, theirs):
    """Returns the cells of a row: both medians, the ratios within the rounds, the aim and the result."""
    ours, theirs = ([sample[figure] for sample in samples] for samples in (ours, theirs))
    ratios = [one / other for one, other in zip(ours, theirs)]
    ratio = statistics.median(ratios)
    lowest, highest = AIMS[figure]

    result = "met" if (ratio >= lowest if lowest else ratio <= highest) else "missed"
    if measuring.spread(theirs) > measuring.REFERENCE_SPREAD_MAX:
        result = "void: the reference varies"
    return [
        number(statistics.median(ours)),
        number(statistics.median(theirs)),
        f"{ratio:.2f} ({min(ratios):.2f} to {max(ratios):.2f})",
        f"at least {lowest}" if lowest else f"at most {highest}",
        result,
    ]


def ouzel_command(source, target):
    return [target.binary, "mirror", "run", "--source", source.bootstrap, "--bootstrap", target.bootstrap]


def mirror_maker_command(source, target):
    """Writes MirrorMaker's settings and returns its command. The harness's `MirrorMaker` has a slower, small JVM."""
    # Later lines override earlier ones. `service_load` only shortens the startup.
    config = pathlib.Path(target.directory, "mirror.properties")
    config.write_text(
        pathlib.Path(mirror.SHIPPED, "mirror.properties").read_text()
        + f"kafka.bootstrap.servers = {source.bootstrap}\nouzel.bootstrap.servers = {target.bootstrap}\n"
        + "ouzel.plugin.discovery = service_load\n"
    )
    class_path = os.path.join(install.Installed().jars(*mirror.JARS), "*")
    return ["java", *JVM_FLAGS, "-cp", class_path, "org.apache.kafka.connect.mirror.MirrorMaker", str(config)]


COPIERS = {"ouzel": ouzel_command, "MirrorMaker 2": mirror_maker_command}
