"""Hits a leader of three nodes in each round, while unmodified clients in Python (librdkafka), Java and JavaScript and
the native client produce and consume. The node stays away until every producer goes on without it. No acknowledged
record may be lost, duplicated or reordered, and each consumer must have read exactly the final log. In the end,
each replica is read and compared with the others, and `ouzel inspect --verify` checks the files of each node.

  kill       SIGKILL
  stop       SIGSTOP; after SIGCONT the node must refuse the requests that waited for it
  term       SIGTERM; the node must hand its leaderships over before its listener closes
  power-cut  the node's disk (tools/vdisk) drops, tears and reorders writes that were not synced; needs root
  blackout   a power cut of all nodes; the leader returns last

The gap of a round is the longest time without an acknowledgement in any one partition, the return of the node included.
`new leaders` is the time until the other nodes have taken a record for each partition, without a client's back-off.

Clients have their default settings, with these exceptions. Producers are idempotent. Back-offs that grow from round to
round have a limit. If `stop` is among the faults, requests time out early: only a timeout reveals a frozen node, and
the defaults are 30 s and more. kafkajs keeps its leader after a timeout, so it goes on only when the frozen node wakes.

With --grow or --upgrade, there are no rounds. The load and the checks are those of ci/nemesis, but all clients keep
their timeouts and back-offs, know only the nodes of the start, and must see no error.

  --grow     nodes start with --join, and a single node restarts with it. Without a command, internal topics and topics
             without a named factor must get three copies, and the copies and the leaders of each node must come within
             10 % of the mean
  --shrink   `ouzel cluster remove` takes the oldest nodes out. Then new nodes replace those that were there before the
             last growth; the last of these is killed first
  --upgrade  three nodes of an older binary are restarted with this one, one at a time; then `ouzel cluster upgrade`
             runs, and a new node replaces an old one. A binary from before feature levels cannot run beside this one:
             all nodes then stop at once, and the rolling restart follows at the old level

The last line is `N passed, N failed, N skipped`.
"""
import collections
import contextlib
import os
import random
import statistics
import time

from harness import command, hosts, install, nodes, vdisk
from harness.results import Results, some, table
from suites.cluster import faults, ledger, replicas
from suites.cluster.streams import Stream

NODES = 3
LIBRDKAFKA, KAFKAJS, NATIVE, NEW_LEADERS = "confluent-kafka", "kafkajs", "native", "new leaders"
CLIENTS = [LIBRDKAFKA, "kafka-clients", KAFKAJS, NATIVE]
# Timeout of requests in a run that freezes nodes.
TIMEOUT_MS = 700
# Bounds of the time between a whole cluster and the next fault.
CALM_S = (0.1, 0.4)
# Limits for the gaps of librdkafka: fault, statistic, seconds.
BARS = [("kill", statistics.median, 0.5), ("kill", max, 3.0), ("stop", max, 2.0)]


def arguments():
    parser = command.parser("ci/cluster", __doc__)
    parser.add_argument("--rounds", type=int, default=6, help="default: 6")
    parser.add_argument("--faults", type=lambda text: text.split(","), default="kill,stop,term", metavar="LIST",
                        help="the faults, which take turns (default: kill,stop,term)")
    parser.add_argument("--only", action="append", default=[], choices=CLIENTS, help="only this client, may be repeated")
    parser.add_argument("--shards", type=int, default=2, help="shards of each node (default: 2)")
    parser.add_argument("--bars", action="store_true", help="judge the gaps of librdkafka as well, on a quiet machine: after kill, "
                        "median < 0.5 s and max < 3 s; after stop, max < 2 s")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 31), help="the seed of an earlier run")
    parser.add_argument("--grow", type=lambda text: list(map(int, text.split(","))), metavar="LIST",
                        help="the numbers of nodes, such as 1,3,5")
    parser.add_argument("--shrink", type=int, metavar="N", help="the number of nodes after the growth")
    parser.add_argument("--upgrade", action="store_true", help="upgrade a cluster of an older binary")
    parser.add_argument("--older", metavar="BINARY|REVISION", help="the older binary, or a commit that is built once, "
                        "below target/older (default: the last commit with a lower feature level)")
    asked = parser.parse_args()
    if asked.grow and not (asked.grow == sorted(set(asked.grow)) and asked.grow[0] > 0 and asked.grow[1:2] >= [NODES]):
        parser.error(f"--grow needs two or more rising numbers, the second one at least {NODES}")
    if asked.shrink is not None and not (asked.grow and NODES <= asked.shrink < asked.grow[-1]):
        parser.error(f"--shrink needs --grow, and a number from {NODES} to below the last one of --grow")
    if asked.older and not asked.upgrade:
        parser.error("--older needs --upgrade")
    if unknown := set(asked.faults) - set(faults.FAULTS):
        parser.error(f"{', '.join(unknown)}: there are only {', '.join(faults.FAULTS)}")
    if asked.bars and LIBRDKAFKA not in (asked.only or CLIENTS):
        parser.error(f"--bars needs {LIBRDKAFKA}")
    return asked


def main():
    asked, results, installed = arguments(), Results(), install.Installed()
    command.prepare_clients()
    try:
        installed.use()
    except install.Unavailable as why:
        results.fail(why)
        return results.end()
    results.check(ledger.finds_planted_faults(), "the ledger finds planted faults")
    if asked.grow or asked.upgrade:
        # Only the interpreter of the environment has confluent-kafka.
        from suites import elastic
        elastic.play(asked, installed, results)
        return results.end()
    plan = [asked.faults[number % len(asked.faults)] for number in range(asked.rounds)]
    cuts = sum(fault in faults.NEED_DISKS for fault in plan)
    if cuts and (why := vdisk.missing()):
        results.excuse(f"power cuts: {why}", cuts)
        plan, cuts = [fault for fault in plan if fault not in faults.NEED_DISKS], 0
    binary, disk = command.ouzel(asked.profile), cuts and command.built("ouzel-vdisk", "ouzel-vdisk", asked.profile)
    with results.directory("cluster", asked.keep) as directory, contextlib.ExitStack() as stack:
        print(f"seed {asked.seed}, {len(plan)} rounds; logs: {directory}")
        disks = [stack.enter_context(vdisk.Disk(disk, os.path.join(directory, f"disk-{number}"), "--seed", asked.seed + number))
                 for number in range(1, NODES + 1) if cuts]
        cluster = stack.enter_context(nodes.Cluster(binary, directory, NODES, disks, shards=asked.shards, settings=vdisk.SETTINGS))
        run = Run(asked, cluster, results)
        for host in hosts_of(asked, installed, cluster, results, directory):
            stack.callback(host.kill)
            run.streams.append(Stream(host, run.partitions, directory))
        run.play(plan)
        replicas.compare(cluster, {(stream.name, index): stream.turns for stream in run.streams for index in range(run.partitions)}, results)
        replicas.verify_files(cluster, results)
    return results.end()


def hosts_of(asked, installed, cluster, results, logs):
    """Yields the host program of each client that is available."""
    for name in sorted(set(asked.only or CLIENTS), key=CLIENTS.index):
        if name == NATIVE:
            yield hosts.Client(name, [command.built("ouzel-bench", "stream", asked.profile, "example")], logs, cluster.native)
            continue
        try:
            kind, words, environment = hosts.kinds(installed)[name]()
        except install.Unavailable as why:
            results.fail(f"{name}: {why}")
        else:
            yield kind(name, words, logs, cluster.bootstrap, environment)


class Run:
    """The rounds, and their gaps by fault and client."""

    def __init__(self, asked, cluster, results):
        self.asked, self.cluster, self.results, self.chance = asked, cluster, results, random.Random(asked.seed)
        self.partitions, self.streams = NODES * asked.shards, []
        self.gaps = collections.defaultdict(lambda: collections.defaultdict(list))

    def play(self, plan):
        # This topic has a partition in each replica set.
        self.cluster.run("topic", "create", faults.PROBE, "--partitions", 2 * self.partitions)
        for stream in self.streams:
            self.cluster.run("topic", "create", stream.name, "--partitions", self.partitions)
        self.cluster.wait_until_whole()
        for stream in self.streams:
            stream.start(TIMEOUT_MS if "stop" in plan else None)
        self.wait_for("acked", "read")
        for number, fault in enumerate(plan, 1):
            print(f"round {number}, {fault}: {self.round(fault)}")
            self.results.add(passed=1)
        self.judge_records()
        self.judge_gaps()

    def wait_for(self, *kinds, but=None):
        """Waits until each partition of each stream has new events of these kinds."""
        now = time.monotonic()
        for stream in self.streams:
            for kind in kinds if stream.name != but else ():
                stream.wait_for(kind, now)

    def round(self, fault):
        """Plays one round. Returns its description."""
        cluster, gaps, began = self.cluster, self.gaps[fault], time.monotonic()
        time.sleep(self.chance.uniform(*CALM_S))
        cluster.wait_until_whole()
        # The node leads partitions of the first client, so that each round counts for its gaps.
        leaders = list(cluster.nodes[0].leaders(self.streams[0].name).values())
        node = cluster.node(self.chance.choice(leaders))
        probed, hit = faults.led_by(node), time.monotonic()
        with faults.FAULTS[fault](cluster, node, self.chance):
            for partition in probed:
                faults.produce_elsewhere(cluster, node, partition)
            gaps[NEW_LEADERS].append(time.monotonic() - hit)
            self.wait_for("acked", but=KAFKAJS if fault == "stop" else None)
        whole_s = cluster.start()
        self.wait_for("acked", "read")
        ended = time.monotonic()
        for stream in self.streams:
            gaps[stream.name].append(stream.current().gap_s(began, ended))
        return (f"node {node.id} led {leaders.count(node.id)} of {len(leaders)}; "
                f"{', '.join(f'{name} {found[-1]:.2f}' for name, found in gaps.items())}, back in sync {whole_s:.2f}, all {ended - began:.1f} s")

    def judge_records(self):
        # Only the interpreter of the environment has confluent-kafka.
        from harness import kafka
        reader, rows = kafka.Client(self.cluster.bootstrap), []
        for stream in self.streams:
            stream.end()
        for stream in self.streams:
            found = stream.faults(reader)
            stream.host.stop()
            broken = "; ".join(f"{rule}: {some(texts)}" for rule, texts in found.items() if texts)
            self.results.check(not broken, f"{stream.name}: {broken or 'every record is stored and read once, in order'}")
            rows.append([stream.name, str(sum(map(len, stream.ledger.acked))), *(str(len(found[rule])) for rule in ledger.RULES)])
        print(f"\n{table([['client', 'acked', *ledger.RULES], *rows])}\n")

    def judge_gaps(self):
        rows = [[name, *(f"{statistics.median(gaps[name]):.2f} / {max(gaps[name]):.2f}" for gaps in self.gaps.values())]
                for name in [NEW_LEADERS, *(stream.name for stream in self.streams)]]
        print(f"{table([['gaps in s, p50 / max', *self.gaps], *rows])}\n")
        for fault, statistic, limit_s in BARS:
            if self.asked.bars and fault in self.gaps:
                gap_s = statistic(self.gaps[fault][LIBRDKAFKA])
                self.results.check(gap_s < limit_s, f"{fault}: the {statistic.__name__} gap of librdkafka is {gap_s:.2f} s, required < {limit_s} s")
