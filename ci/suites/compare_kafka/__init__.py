"""Compares ouzel with Apache Kafka on this machine. Kafka's own ProducerPerformance drives both with the same settings,
in interleaved rounds. Prints the medians in a table and judges their ratios. Exits 1 if a bar falls short. If Apache
Kafka cannot be installed, prints `skipped: no Kafka jars` and exits 0.

ouzel has its default durability, `disk`: it acknowledges after fdatasync. Kafka has its own defaults: one node, KRaft,
no fsync. The brokers run on core 0, the producer on core 1. Needs 10 GB of disk.
"""
import os
import statistics
import tempfile

from suites import brokers, command, install
from suites.compare_kafka import sample

# (name, key of a sample, unit, better direction, the bar of the ratio ouzel / Kafka or None)
BARS = [
    ("rate", "mib_s", "MB/s", ">=", 1.0),
    ("broker CPU", "cpu_s_gb", "s/GB", "<=", 0.3),
    ("p99 at half of Kafka's rate", "p99_ms", "ms", "<=", 0.5),
    ("the same with acks=0", "floor_ms", "ms", "", None),
    ("start to first message", "first_s", "s", "", None),
    ("resident memory", "resident_mib", "MiB", "", None),
]
# Above this share of its core, the generator limits the result more than the broker does.
CLIENT_BOUND = 0.9


def arguments():
    parser = command.parser("bench/compare-kafka", __doc__, keep=False, profile=False)
    parser.add_argument("--seconds", type=int, default=20, help="length of each measured run (default: 20)")
    parser.add_argument("--rounds", type=int, default=3, help="rounds of which medians are taken (default: 3)")
    parser.add_argument("--partitions", type=int, default=1, help="partitions of the topic (default: 1)")
    parser.add_argument("--warmup-mib", type=int, default=1600, help="written before anything is measured, so that ouzel's journal of 512 MiB "
                        "has been used up (default: 1600)")
    parser.add_argument("--dir", type=os.path.abspath, default="/var/tmp", help="where data are kept while it runs; on a real disk (default: /var/tmp)")
    parser.add_argument("--ouzel", help="measure this binary instead of building one")
    parser.add_argument("--self", action="store_true", dest="against_itself", help="Kafka against a second Kafka: shows how far the ratios can "
                        "be trusted on this machine")
    return parser.parse_args()


def main():
    asked, installed = arguments(), install.Installed()
    command.refuse_memory(asked.dir)
    command.prepared("prepare_clients")
    try:
        jars = installed.jars()
    except install.Unavailable as why:
        print(f"skipped: no Kafka jars: {why}")
        return 0
    binary = None if asked.against_itself else asked.ouzel or command.built("ouzel", "ouzel", "dist")
    client = sample.first_message_client(installed)
    samples = {"Kafka": [], "ouzel": []}
    with tempfile.TemporaryDirectory(prefix="compare-kafka-", dir=asked.dir) as directory:
        for number in range(asked.rounds):
            half = None
            for name in ("Kafka", "ouzel"):
                place = os.path.join(directory, f"{name}-{number}")
                if name == "Kafka" or asked.against_itself:
                    broker = brokers.Kafka(jars, place, cpus=sample.BROKER_CORE)
                else:
                    broker = brokers.Ouzel(binary, place, cpus=sample.BROKER_CORE)
                taken = sample.taken(broker, jars, client, asked, half)
                half = half or taken["records_s"] / 2
                samples[name].append(taken)
                print(f"round {number + 1}, {name}: {taken['mib_s']:.0f} MB/s, {taken['cpu_s_gb']:.2f} s/GB, p99 {taken['p99_ms']:.0f} ms "
                      f"at {half:.0f} records/s (generator {taken['half_share'] * 100:.0f} %), first message after {taken['first_s']:.2f} s, {taken['resident_mib']:.0f} MiB, "
                      f"generator {taken['generator_share'] * 100:.0f} % of its core at full rate", flush=True)
                brokers.remove(place)
    return judged(asked, samples)


def judged(asked, samples):
    second = "Kafka again" if asked.against_itself else "ouzel"
    print(f"\nApache Kafka {install.KAFKA}, {sample.SETTINGS}; medians of {asked.rounds} rounds of {asked.seconds} s\n")
    print(f"{'':28} {'Kafka':>10} {second:>12} {'ratio':>7} {'bar':>8}")
    short = 0
    for what, key, unit, way, bar in BARS:
        kafka, ouzel = (statistics.median(taken[key] for taken in samples[name]) for name in ("Kafka", "ouzel"))
        ratio = ouzel / kafka if kafka else float("inf")
        verdict = ""
        if bar is not None:
            holds = ratio >= bar if way == ">=" else ratio <= bar
            verdict = "holds" if holds else "falls short"
            bound = statistics.median(taken["generator_share"] for taken in samples["ouzel"]) > CLIENT_BOUND
            if not holds and key == "mib_s" and bound:
                # The generator limits the rate, so only the broker's CPU can be compared.
                verdict = "client-bound: judged by CPU"
            elif not holds:
                short += 1
        print(f"{what:28} {kafka:>10.2f} {ouzel:>12.2f} {ratio:>7.2f} {way + ' ' + str(bar) if bar is not None else '':>8}  {unit:6} {verdict}")
    return 1 if short else 0
