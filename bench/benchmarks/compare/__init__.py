"""Compares ouzel with Apache Kafka on this machine, in interleaved rounds. Kafka runs once with its default durability,
and once with an fsync before each acknowledgement. Prints a table for each load, and exits 1 if a load cannot be
measured. The peer `glommio` is ouzel on its second executor. docs/reference/benchmarks.md describes the method.

Uses cores 0 (servers, fio) and 1 (generator), and 15 GB of disk. Installs Kafka with Maven, and librdkafka and fio with
apt-get.

With --cluster, compares ouzel and Kafka as they are really run: three nodes with TLS, under a steady load for ten
minutes each. That takes 30 to 45 minutes, all cores and 24 GB of disk. It exits 1 if a record was lost or repeated.

Examples:
  bench/compare glommio,kafka --rounds 3
  bench/compare kafka --cluster --cloud-volumes --report target/comparison
"""
import ctypes
import json
import os
import platform
import re
import shlex
import sys
import time

from benchmarks import measuring
from benchmarks.compare import cluster, loads, servers, tables
from harness import install, wire

ERRORS = (measuring.Missing, install.Unavailable, wire.Refused, OSError, RuntimeError)


def main():
    asked = arguments()
    try:
        with measuring.prepared(asked) as machine:
            return cluster.run(asked, machine, facts(asked)) if asked.cluster else run(asked, machine)
    except ERRORS as error:
        raise SystemExit(f"bench/compare: {error}") from error


def run(asked, machine):
    """Compares single nodes. Returns the exit code."""
    with loads.started(machine, asked.peers, asked.seconds or (0.4 if asked.quick else 1.5)) as contest:
        found = {"facts": facts(asked) | method(asked, contest), "loads": {},
                 "modes": {mode.name: {"version": mode.server.version(), "is_durable": mode.is_durable, "syncs": mode.syncs} for mode in contest.modes}}
        output = sys.stderr if asked.json else sys.stdout
        print(tables.modes_text(found["modes"]), file=output)
        for name in dict.fromkeys(asked.only or loads.LOADS):
            found["loads"][name] = measure(contest, name, asked.rounds)
            print(tables.load_text(found["loads"][name], found["modes"]), file=output)

    if asked.json:
        print(json.dumps(found))
    return int(any("error" in load for load in found["loads"].values()))


def arguments():
    parser = measuring.parser("bench/compare", __doc__)
    parser.add_argument("peers", nargs="?", type=measuring.names_of(servers.PEERS), default=[],
                        help=f"some of {','.join(servers.PEERS)} (default: ouzel alone)")
    parser.add_argument("--only", action="extend", type=measuring.names_of(loads.LOADS), metavar="LOAD,...", help=f"some of {', '.join(loads.LOADS)}")
    parser.add_argument("--seconds", type=float, help="measured time of a producer in each round (default: 1.5); with --cluster, in all (default: 600)")
    of_cluster = cluster.add_options(parser)

    asked = parser.parse_args()
    if asked.cluster and (asked.only or asked.peers not in ([], ["kafka"])):
        parser.error("--cluster has one load, and kafka as its only peer")
    for option in of_cluster:
        if getattr(asked, option.dest) and not asked.cluster:
            parser.error(f"{option.option_strings[0]} needs --cluster")
    return asked


def measure(contest, name, rounds):
    load, started = loads.LOADS[name], time.monotonic()
    found = {"title": load.title, "description": contest.describe(name), "fio": load.fio[0], "rounds": []}
    try:
        for number in range(1, rounds + 1):
            print(f"round {number} of {rounds}: {name}", file=sys.stderr)
            found["rounds"].append(contest.take(name))
    except ERRORS as error:
        found["error"] = str(error)
    return {**found, "seconds": time.monotonic() - started}


def facts(asked):
    model = re.search(r"model name\s*: (.*)", install.contents("/proc/cpuinfo"))
    gib = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    file_system = measuring.run(["df", "--output=fstype", asked.dir]).split()[-1]
    return {"Command": shlex.join(["bench/compare", *sys.argv[1:]]), "Date": time.strftime("%Y-%m-%d %H:%M %Z"),
            "Machine": f"{os.cpu_count()} CPUs ({model[1] if model else platform.machine()}), {gib:.0f} GiB, Linux {platform.release()}, {file_system}"}


def method(asked, contest):
    version = ctypes.CDLL("librdkafka.so.1").rd_kafka_version_str
    version.restype = ctypes.c_char_p
    return {"Generator": f"librdkafka {version().decode()}. It has one core, the server another.",
            "Rounds": f"{asked.rounds}, interleaved. Producers are measured for {contest.seconds:g} s."
                      + (" This is a quick run: do not judge by it." if asked.quick else "")}
