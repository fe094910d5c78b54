"""Compares ouzel with Apache Kafka as they are run in production: three nodes with TLS and 100 partitions, under a
steady load of Java's clients for ten minutes each. docs/reference/benchmarks.md describes the method.

Takes 30 to 45 minutes, all cores and 24 GB of disk, and installs Kafka with Maven. Exits with 1 if a record was lost or
repeated.

Example:
  bench/compare kafka --cloud-volumes --report target/comparison
"""

import collections
import contextlib
import json
import math
import os
import platform
import re
import shlex
import sys
import time
from pathlib import Path

from benchmarks import measuring
from benchmarks.compare import cpu, plot, report, sides
from harness import command, install, volumes

# Records a second. Without --rate, the first one that starves no side is measured.
RATES = (10_000, 7000, 5000, 3500, 2500, 1500, 1000, 500)
# A probe is a turn that does not count. The least warm-up at the first rate fills the retention, and wraps ouzel's
# journal three times (rule M2).
Plan = collections.namedtuple("Plan", "seconds window_s probe_windows warm_up_probes_min warm_up_probes_max fio_s")
WHOLE, QUICK = Plan(600, 10, 3, 6, 20, 5), Plan(6, 1, 2, 1, 1, 0.2)


def main():
    asked = arguments()
    try:
        with measuring.prepared(asked) as machine:
            return run(asked, machine)
    except measuring.ERRORS as error:
        raise SystemExit(f"bench/compare: {error}") from error


def arguments():
    parser = measuring.parser("bench/compare", __doc__)
    parser.add_argument("peer", nargs="?", choices=["kafka"], help="the system to compare with (default: ouzel alone)")
    parser.add_argument("--seconds", type=float, help=f"measured time of each side (default: {WHOLE.seconds})")
    parser.add_argument(
        "--cloud-volumes", action="store_true", help="limit each node to 125 MB/s and 3,000 writes a second; needs root"
    )
    parser.add_argument(
        "--rate",
        type=int,
        help=f"records of 1 KB a second (default: {RATES[0]}, or less if that starves a side of CPU)",
    )
    parser.add_argument("--keys", action="store_true", help="give each record a key, which makes the batches small")
    parser.add_argument("--nodes", type=int, choices=(1, 3), help="nodes and replicas (default: 3)")
    parser.add_argument("--shards", type=int, help="shards of each node of ouzel (default: a quarter of the cores)")
    parser.add_argument(
        "--report", type=Path, metavar="DIR", help="write report.md, plot.svg and samples.json into this directory"
    )
    return parser.parse_args()


def run(asked, machine):
    """Measures and reports. Returns the exit code."""
    if asked.report:
        asked.report.mkdir(parents=True, exist_ok=True)
    command.prepared("install_programs", "java:default-jdk-headless", "mvn:maven", "openssl:openssl")

    found = {"facts": facts(asked), **measure(asked, machine)}
    if asked.report:
        (asked.report / "samples.json").write_text(json.dumps(found))
        (asked.report / "report.md").write_text(f"![The comparison](plot.svg)\n\n{report.text(found)}\n")
        (asked.report / "plot.svg").write_text(plot.svg(found))
    print(json.dumps(found) if asked.json else report.text(found))
    return int(any(map(report.faults, found["turns"].values())))


def facts(asked):
    model = re.search(r"model name\s*: (.*)", install.contents("/proc/cpuinfo"))
    cpus = f"{os.cpu_count()} CPUs ({model[1] if model else platform.machine()})"
    gib = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    file_system = measuring.run(["df", "--output=fstype", asked.dir]).split()[-1]
    return {
        "Command": shlex.join(["bench/compare", *sys.argv[1:]]),
        "Date": time.strftime("%Y-%m-%d %H:%M %Z"),
        "Machine": f"{cpus}, {gib:.0f} GiB, Linux {platform.release()}, {file_system}",
    }


def measure(asked, machine):
    plan = QUICK if asked.quick else WHOLE
    rates = [asked.rate] if asked.rate else RATES
    kinds = [sides.Ouzel, sides.Kafka] if asked.peer else [sides.Ouzel]
    setup = sides.Setup(
        asked.nodes or 3,
        asked.shards or max(1, len(os.sched_getaffinity(0)) // 4),
        rates[0],
        asked.keys,
        volumes.BASIC_CLOUD if asked.cloud_volumes else None,
    )
    if machine.free_bytes() < (needed := len(kinds) * setup.nodes * sides.node_bytes(machine, setup) + 2**30):
        raise measuring.Missing(f"needs {needed / 1e9:.0f} GB of free disk")

    round_s = (asked.seconds or plan.seconds) / asked.rounds
    windows = math.ceil(round_s / plan.window_s)
    with contextlib.ExitStack() as stack:
        running = [kind(stack, machine, setup) for kind in kinds]
        for side in running:
            warm_up(side, plan)
        rate, rejected = choose_rate(running, rates, plan)

        turns = {side.name: [] for side in running}
        controls = []
        for number in range(asked.rounds):
            controls.append(disk_control(machine, plan.fio_s))
            for side in running[:: -1 if number % 2 else 1]:
                print(f"round {number + 1} of {asked.rounds}: {side.name}", file=sys.stderr)
                # An idle client may have dropped its metadata and its connections.
                side.turn(rate, 1, plan.window_s / 5)
                turns[side.name].append(side.turn(rate, windows, round_s / windows, is_measured=True))

        return {
            "nodes": setup.nodes,
            "rate": rate,
            "seconds": round_s * asked.rounds,
            "is_quick": asked.quick,
            "rejected_rates": rejected,
            "conditions": [*conditions(setup), *(side.description() for side in running)],
            "turns": turns,
            "fio": controls,
        }


def warm_up(side, plan):
    """Runs the load until the JVMs have compiled it, and retention deletes records."""
    for count in range(1, plan.warm_up_probes_max + 1):
        turn = probe(side, side.setup.rate, plan)
        if (
            count >= plan.warm_up_probes_min
            and turn["deleted"]
            and all(cpu.is_warm(turn["windows"], part) for part in ("brokers", "clients"))
        ):
            return


def choose_rate(running, rates, plan):
    """Returns the first rate that starves no side, or else the last, and a sentence about each rate before it."""
    rejected = []
    for rate in rates[:-1]:
        # Kafka is the last side, and usually the first to starve.
        for side in reversed(running):
            if evidence := cpu.starvation(probe(side, rate, plan)["windows"], cpu.IDLE_MIN_FOR_CHOICE):
                rejected.append(f"At {rate:,} records a second, {side.name} had too little CPU: {evidence}.")
                break
        else:
            return rate, rejected
    return rates[-1], rejected


def probe(side, rate, plan):
    turn = side.turn(rate, plan.probe_windows, plan.window_s)
    cores = ", ".join(f"{name} {value:.2f}" for name, value in cpu.average(turn["windows"]).items())
    print(f"{side.name} at {rate:,} records a second, not measured; cores: {cores}", file=sys.stderr)
    if faults := report.faults([turn]):
        raise measuring.Missing(f"the ledger of {side.name} has faults before the measurement: {faults}")
    return turn


def disk_control(machine, seconds):
    """Measures small synced writes on the host's disk, while no side has a load."""
    job = machine.fio(*measuring.FIO_SYNC, seconds=seconds)
    return {
        "writes_per_s": job["write"]["iops"],
        "max_ms": max(job[step]["lat_ns"]["max"] for step in ("write", "sync")) / 1e6,
    }


def conditions(setup):
    yield f"Each node has a replica of {sides.PARTITIONS} partitions that retain {sides.retention_bytes(setup) >> 20} MiB each."
    yield "TLS to the clients and between the nodes."
    yield (
        f"Java's producer and a group of {sides.CONSUMERS} consumers have their defaults, with acks=all. "
        f"Records have {sides.RECORD_BYTES:,} bytes and {'a' if setup.has_keys else 'no'} key."
    )
    if setup.limits:
        yield (
            f"Each node has a loop device with ext4, limited to {setup.limits.bytes_per_s / 1e6:.0f} MB/s and {setup.limits.operations_per_s:,} "
            f"writes a second, also for write-back{'' if volumes.hierarchy()[0] == 1 else ', but not for the journal of ext4'}."
        )
