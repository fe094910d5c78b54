"""Runs real nodes with unequal sizes, each with a network, a disk and a clock of its own, under the load of stock
clients: producers, consumers, groups, queues, and a compacted topic. One seed draws the faults:

  kill, restart, kill-all   SIGKILL of a minority; SIGTERM, and another number of shards; SIGKILL of all nodes
  pause, hiccups            SIGSTOP for ten seconds; for about a second, five times
  pause-most                SIGSTOP of all nodes but one, for seven seconds; with --serial only on request
  cut, one-way, link, port  nodes are cut off, with or without resets; in one direction; from one node; at one peer port
  slow                      links of 10 to 50 Mbit/s
  full, frozen, wipe        a disk is full; hangs; is replaced
  journal, segment,         a file gets a flipped bit or a zeroed block, is cut short, or is removed
  index, metadata
  clock                     the time of day jumps by up to six hours, and back
  bucket, chunks            the bucket is down; some of its objects are damaged, short or missing for a while

Most topics keep their older records only in a bucket. In the end, two backups are restored beside the cluster,
and one topic is deleted and restored into it.
By default, faults overlap each other and the actions of an operator, on 3 to 5 nodes. The load has the clients of
--transactions, producers that abort after errors, and slow consumers with default settings.
With --aged, short-lived clients first fill the tables of producers, transactional ids, groups, their settings, fetch
sessions and share sessions.
With --secure, all nodes have a token, and all clients and probes use TLS and log in with SCRAM as a user with ACLs. The
native client is left out.
With --soak, five secure nodes run for an hour, and two of them never restart. The report plots memory, descriptors, disk
use, the p99 of requests, and each gauge that grows.
With --mistakes, each round has a mistake of an operator in place of a wiped or damaged disk:

  snapshot, outage          a disk is rolled back; the same while the nodes with the last records are down
  copy, clone               a node starts on a copy of its directory; another machine starts on its snapshot
  swap                      two nodes start on each other's directories
  removed, rescue           a removed node returns; the partitions of a node that only reboots are rescued

At the end of the default scenario, an operator spends about a minute on procedures from the guides that discard or
restore data. The seed selects them, and every replica is checked after each one:

  upload-anew, tier-off     tiered topics are uploaded anew; tiering is switched off
  lower-factor,             the replication factor is lowered to 1; while the replica that stays has unread damage;
  lower-damaged,            while a node is down
  lower-while-down
  replace-disk, remove-node a node gets an empty disk; is decommissioned
  remove-kept, copy-over    a node starts on its backup, and kept-* is removed; the backup is copied over its directory
  restore-all, recover      all nodes are restored from copies; two nodes are lost, and `cluster recover` runs on the rest

With --serial, one fault follows the other, so progress is judged during each. The next six options imply it.
With --moves, each fault meets a change: a node joins, is drained, removed or in maintenance, or a topic is reassigned.
With --traffic, the partitions of one node also get far more reads than the others, so the cluster moves them by itself.
With --early-acks, the topics have ouzel.durability=replicated, and stop-all (SIGTERM of all nodes) replaces kill-all.
With --upgrade, one node gets ouzel-next before each fault, and at last the cluster is raised to its test-only level.
With --upgrade-from, the nodes begin with the previous release, so the first faults hit two different programs.
With --transactions, Java, librdkafka, franz-go and the native client also commit and abort, read with read_committed,
and copy a topic exactly once. Their processes are killed, or paused and replaced. Partitions move as with --moves.

The scenario topic-restore has its own load and faults. It restores a deleted topic, replaces one that the clients have
created again, and kills a node before a deletion and during a restore.
The scenario registry has twenty clients of the schema registry as its load, and each fault of its own list once.
The scenario upgrade has no faults. It follows the upgrade guide on three secure nodes of the previous release, under
the load of --transactions, and rolls one node back on the way.

A seed repeats the faults, but not the timing. Needs root and loop devices. The disks are in memory: a run of five
minutes takes about 1.5 GiB. The last line is `N passed, N failed, N skipped`. See docs/internals/nemesis.md.
"""

import collections
import concurrent.futures
import contextlib
import glob
import os
import pickle
import random
import shutil
import signal
import subprocess
import sys
import threading

from harness import command, install, releases, vdisk
from harness.hosts import transactors
from harness.network import UNSHARE
from harness.results import Results, table
from programs.nemesis import bucket, faults, machines, page
from programs.nemesis.mistakes.kinds import MISTAKES
from programs.nemesis.runbooks import procedures

JOB, OUTCOME = "job.pickle", "outcome.pickle"
SCENARIOS = {
    "overlaps": "the faults above, several at a time (default)",
    "serial": "the faults above, one at a time",
    "slow-links": "links of 100 Mbit/s, and producers that offer twice that",
    "silent-leader": "measures how long clients wait for a leader that is cut off; takes 7 minutes",
    "topic-restore": "deletes and restores topics while their producers, consumers and workers keep running",
    "registry": "registers, looks up and deletes schemas at every node during kills, pauses and cuts",
    "upgrade": "upgrades the previous release as the guide says, with a rollback, and restores its backup",
    "planted": "breaks each rule on purpose, and passes if the checks notice",
}
WITH_FAULTS = ("overlaps", "serial")
PREVIOUS_RELEASE = "previous"
PROGRAMS = [
    "nft:nftables",
    "ip:iproute2",
    "tc:iproute2",
    "setpriv:util-linux",
    "faketime:faketime",
    "java:default-jdk-headless",
    "mvn:maven",
]

Job = collections.namedtuple(
    "Job",
    "binary scenario seed nodes minutes faults moves next_binary secure transactor stream aged has_bucket soak keep "
    "has_procedures procedures early_acks rounds_min shards traffic memory_mib",
)


def arguments():
    parser = command.parser("ci/nemesis", __doc__)
    parser.add_argument(
        "--seed", type=int, default=random.randrange(1 << 30), help="the first seed (default: a new one)"
    )
    parser.add_argument("--seeds", type=int, default=1, help="the number of seeds in a row (default: 1)")
    parser.add_argument(
        "--nodes",
        type=int,
        action="append",
        choices=[3, 4, 5],
        help="nodes at the start; if several are given, each seed runs with each (default: by the seed if faults overlap, else 3)",
    )
    parser.add_argument(
        "--shards", type=int, help="shards of each node, which may exceed the cores (default: 1 to 4, by the seed)"
    )
    parser.add_argument(
        "--memory-mib",
        type=int,
        metavar="MIB",
        help=f"memory.bytes.max of each node (default: 32 to 128 for each shard; with --soak {machines.DEFAULT_MEMORY_MIB})",
    )
    parser.add_argument("--minutes", type=float, default=5, help="time in which a run begins new faults (default: 5)")
    parser.add_argument(
        "--jobs",
        type=int,
        default=1,
        help="runs at a time; one for each two cores, or with --serial two for each core (default: 1)",
    )
    parser.add_argument(
        "--faults",
        type=lambda text: text.split(","),
        metavar="LIST",
        help="only these faults and mistakes; a serial run has each of them, however long that takes",
    )
    parser.add_argument(
        "--procedures",
        type=lambda text: text.split(","),
        metavar="LIST",
        help="end with these procedures, or with `all`, however long they take; also works with --serial",
    )
    parser.add_argument(
        "--no-procedures", action="store_false", dest="has_procedures", help="end without procedures; --soak implies it"
    )
    parser.add_argument(
        "--mistakes", action="store_true", help="add all mistakes of an operator, and search the files for records"
    )
    parser.add_argument("--aged", action="store_true", help="fill the tables of the nodes before the first fault")
    parser.add_argument(
        "--soak",
        action="store_true",
        help="search for leaks; implies --secure --nodes 5 --minutes 60 --keep --report target/soak.html",
    )
    parser.add_argument("--no-bucket", action="store_false", dest="has_bucket", help="run without tiers and backups")
    parser.add_argument("--moves", action="store_true", help="begin a move of partitions or leaders before each fault")
    parser.add_argument(
        "--traffic", action="store_true", help="make the cluster balance hot partitions; implies --moves"
    )
    parser.add_argument(
        "--early-acks", action="store_true", help="acknowledge batches once all replicas have them in memory"
    )
    parser.add_argument("--upgrade", action="store_true", help="upgrade the nodes to ouzel-next between faults")
    parser.add_argument(
        "--upgrade-from",
        nargs="?",
        const=PREVIOUS_RELEASE,
        metavar="BINARY",
        help="start the nodes with this earlier build (default: the previous release); implies --upgrade",
    )
    parser.add_argument("--secure", action="store_true", help="give the nodes a token; clients use TLS and log in")
    parser.add_argument(
        "--transactions", action="store_true", help="add clients with transactions, and their checks; implies --moves"
    )
    parser.add_argument(
        "--scenario", choices=SCENARIOS, help="; ".join(f"{name}: {text}" for name, text in SCENARIOS.items())
    )
    parser.add_argument(
        "--serial", action="store_const", dest="scenario", const="serial", help="the same as --scenario serial"
    )
    parser.add_argument(
        "--planted", action="store_const", dest="scenario", const="planted", help="the same as --scenario planted"
    )
    parser.add_argument(
        "--report", type=os.path.abspath, metavar="FILE", help="write a page with a timeline of each run"
    )
    if parser.parse_args().soak:
        parser.set_defaults(
            secure=True,
            keep=True,
            minutes=60,
            memory_mib=machines.DEFAULT_MEMORY_MIB,
            report=os.path.join(command.TARGET, "soak.html"),
        )
    asked = parser.parse_args()
    if asked.scenario == "upgrade":
        asked.upgrade_from = asked.upgrade_from or PREVIOUS_RELEASE
        asked.secure = asked.transactions = True
        if not asked.has_bucket:
            parser.error("the scenario upgrade needs a bucket")
    asked.moves |= asked.traffic
    asked.upgrade |= bool(asked.upgrade_from)
    asked.scenario = asked.scenario or (
        "serial" if asked.moves or asked.early_acks or asked.upgrade or asked.transactions else "overlaps"
    )
    asked.transactions |= asked.scenario == "overlaps"
    if asked.scenario == "topic-restore" and (asked.secure or not asked.has_bucket):
        parser.error("the scenario topic-restore needs a bucket, and does not work with --secure")
    if asked.scenario == "registry" and asked.secure:
        parser.error("the scenario registry does not work with --secure")
    asked.has_bucket &= asked.scenario in (*WITH_FAULTS, "topic-restore", "upgrade")
    if not asked.has_bucket and bucket.FAULTS.keys() & (asked.faults or []):
        parser.error("this run has no bucket that could fail")
    possible = [kind for kind in faults.FAULTS if asked.has_bucket or kind not in bucket.FAULTS]
    # Only a crash of a majority may lose records that were acknowledged early.
    possible.remove("kill-all" if asked.early_acks else "stop-all")
    if asked.early_acks and (asked.scenario != "serial" or "kill-all" in (asked.faults or [])):
        parser.error("--early-acks needs the scenario serial, and has no kill-all")
    if asked.traffic and asked.scenario != "serial":
        parser.error("--traffic needs the scenario serial")
    asked.rounds_min = len(asked.faults or []) if asked.scenario == "serial" else 0
    # Without a majority, a serial run has no progress to judge.
    asked.faults = asked.faults or [kind for kind in possible if kind != "pause-most" or asked.scenario == "overlaps"]
    asked.faults += MISTAKES if asked.mistakes else []
    if asked.soak:
        if (
            asked.scenario != "overlaps"
            or not asked.has_bucket
            or MISTAKES.keys() & asked.faults
            or asked.nodes not in (None, [5])
        ):
            parser.error("--soak needs the scenario overlaps, five nodes and a bucket, and has no mistakes")
        asked.nodes, asked.faults = [5], [kind for kind in asked.faults if kind != "kill-all"]
    if asked.scenario != "overlaps" and (asked.aged or MISTAKES.keys() & asked.faults or 4 in (asked.nodes or [])):
        parser.error("--aged, mistakes and --nodes 4 need the scenario overlaps")
    if asked.aged:
        asked.memory_mib = machines.TINY_MEMORY_MIB
    if asked.shards and (asked.aged or asked.soak or asked.scenario not in WITH_FAULTS):
        parser.error("--shards needs a scenario with faults, and does not work with --aged or --soak")
    if unknown := set(asked.faults) - {*faults.FAULTS, *MISTAKES}:
        parser.error(f"{', '.join(unknown)}: there are only {', '.join(faults.FAULTS | MISTAKES)}")
    if asked.transactions and asked.scenario not in (*WITH_FAULTS, "upgrade", "planted"):
        parser.error(f"the scenario {asked.scenario} does not work with --transactions")
    # The scenario `planted` always has its histories of transactions, and needs no such clients.
    asked.transactions &= asked.scenario != "planted"
    asked.moves |= asked.transactions
    if asked.scenario == "planted" and asked.nodes not in (None, [3]):
        parser.error("the planted faults need three nodes")
    select_procedures(parser, asked)
    return asked


def select_procedures(parser, asked):
    if not asked.procedures:
        asked.has_procedures &= asked.scenario == "overlaps" and not asked.soak
        return
    if not asked.has_procedures or asked.scenario not in WITH_FAULTS or asked.soak or asked.upgrade:
        parser.error(
            "--procedures needs a scenario with faults, and does not work with --no-procedures, --soak or --upgrade"
        )

    possible = procedures.possible(asked.has_bucket)
    asked.procedures = possible if asked.procedures == ["all"] else list(dict.fromkeys(asked.procedures))
    if unknown := set(asked.procedures) - set(possible):
        parser.error(f"{', '.join(unknown)}: this run can only perform {', '.join(possible)}")


def main():
    asked, results = arguments(), Results()
    if why := vdisk.missing() or (
        subprocess.run([*UNSHARE, "true"]).returncode and "this needs network and mount namespaces"
    ):
        results.excuse(why)
        return results.end()
    try:
        prepare(asked.transactions)
        binary, next_binary = binaries(asked)
    except install.Unavailable as why:
        results.fail(why)
        return results.end()
    transactor = asked.transactions and command.built("ouzel-bench", "transactor", asked.profile, "example")
    has_overlaps = asked.scenario == "overlaps"
    stream = has_overlaps and command.built("ouzel-bench", "stream", asked.profile, "example")
    jobs = [
        Job(
            binary,
            asked.scenario,
            seed,
            nodes,
            asked.minutes,
            asked.faults,
            asked.moves,
            next_binary,
            asked.secure,
            transactor,
            stream,
            asked.aged,
            asked.has_bucket,
            asked.soak,
            asked.keep,
            asked.has_procedures,
            asked.procedures,
            asked.early_acks,
            asked.rounds_min,
            asked.shards,
            asked.traffic,
            asked.memory_mib,
        )
        for seed in range(asked.seed, asked.seed + asked.seeds)
        for nodes in asked.nodes or [3 + seed % 3 if has_overlaps else 3]
    ]
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with results.directory("nemesis", asked.keep) as directory:
        print(f"seed {asked.seed}, {len(jobs)} run(s); logs: {directory}")
        try:
            outcomes = Runs(directory, results, len(jobs) > 1).play(jobs, asked.jobs)
        except KeyboardInterrupt:
            if not asked.keep:
                shutil.rmtree(directory)
            return 128 + signal.SIGINT
        if len(jobs) > 1:
            print(f"\n{table(page.summary(outcomes))}\n")
        if asked.report:
            os.makedirs(os.path.dirname(asked.report), exist_ok=True)
            page.write(asked.report, outcomes)
            print(f"report: {asked.report}")
    return results.end()


def binaries(asked):
    """Returns the binary that the nodes start with, and the one that they are upgraded to, if any."""
    if not asked.upgrade_from:
        return command.ouzel(asked.profile), asked.upgrade and command.ouzel_next(asked.profile)

    is_release = asked.upgrade_from == PREVIOUS_RELEASE
    earlier = releases.previous().binary if is_release else os.path.abspath(asked.upgrade_from)
    # Only ouzel-next is sure to have a higher feature level than any earlier build.
    return earlier, command.ouzel(asked.profile) if asked.scenario == "upgrade" else command.ouzel_next(asked.profile)


def prepare(has_transactions):
    """Installs the programs and the clients, and continues with the interpreter that has confluent-kafka."""
    command.prepare_python()
    if not command.prepared("install_programs", *PROGRAMS) or not glob.glob(machines.FAKETIME):
        raise install.Unavailable(f"the suite needs these programs and packages: {' '.join(PROGRAMS)}")
    installed = install.Installed()
    installed.use()
    installed.java()
    if has_transactions:
        transactors.stock(installed)
    if not os.environ.get("OUZEL_BIN") and not os.environ.get("CI_PREBUILT") and not command.prepare_rust():
        raise install.Unavailable("Rust cannot be installed")


class Runs:
    """The processes of the runs. If there are several, each line of a run begins with its name."""

    def __init__(self, directory, results, has_names):
        self.directory, self.results, self.has_names = directory, results, has_names
        self.children, self.is_ending, self.lock = [], False, threading.Lock()

    def play(self, jobs, at_a_time):
        """Returns name -> outcome for the runs that have come to their end."""
        with concurrent.futures.ThreadPoolExecutor(at_a_time) as pool:
            try:
                return {name: outcome for name, outcome in pool.map(self.run, jobs) if outcome}
            finally:
                with self.lock:
                    self.is_ending = True
                    for child in self.children:
                        child.terminate()

    def run(self, job):
        name, directory = (
            f"seed {job.seed}, {job.nodes} nodes",
            os.path.join(self.directory, f"seed-{job.seed}-nodes-{job.nodes}"),
        )
        os.mkdir(directory)
        with open(os.path.join(directory, JOB), "wb") as file:
            pickle.dump(job, file)
        with self.lock:
            if self.is_ending:
                return name, None
            # In a session of its own, a run gets one signal after Ctrl-C, and can end its fault before its nodes.
            child = subprocess.Popen(
                [
                    *UNSHARE,
                    "setpriv",
                    "--pdeathsig",
                    "TERM",
                    sys.executable,
                    "-m",
                    "programs",
                    "programs.nemesis.inside",
                    directory,
                ],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                text=True,
                start_new_session=True,
            )
            self.children.append(child)
        with child:
            for line in child.stdout:
                print(f"{name}: " * self.has_names + line, end="")
        with contextlib.suppress(FileNotFoundError), open(os.path.join(directory, OUTCOME), "rb") as file:
            outcome = pickle.load(file)
            page.judge(f"{name} with {outcome.shards} shards: {len(outcome.faults)} faults", outcome, self.results)
            return name, outcome
        if not self.is_ending:
            self.results.fail(f"{name}: the run has ended early, with {child.returncode}")
        return name, None
