"""The bars: the samples that each needs, the required value, and the rule for its verdict. Owns the arithmetic of
docs/rules.md M1 to M4. Starts no program. A ratio is computed within each round, and the median of the rounds counts.
Only the bars of slices.py pool their rounds."""

import statistics
from dataclasses import dataclass
from functools import partial
from typing import Callable

from benchmarks.bars import background, cluster, slices
from benchmarks.bars import samples as take
from benchmarks.compare import report as comparison
from benchmarks.compare import servers
from benchmarks.measuring import BOUND_SHARE, REFERENCE_SPREAD_MAX, spread

# Rounds of the journal over which a throughput bar is measured (docs/rules.md M2). The last file may be half full.
WRAPS_MIN = 1.8


@dataclass
class Verdict:
    """A word (`holds`, `falls short`, `void` or `not measured`) and the measured figures."""
    word: str
    measured: str


@dataclass
class Bar:
    """A line of the table."""
    name: str
    required: str
    samples: tuple
    judge: Callable


SAMPLES = take.SAMPLES | background.SAMPLES | cluster.SAMPLES


def median(rounds, pick):
    return statistics.median(pick(samples) for samples in rounds)


def verdict(is_met, measured):
    return Verdict("holds" if is_met else "falls short", measured)


def cpu_share(report):
    """Returns the share of its core that the broker used."""
    return (report["broker_cpu_s"] or 0.0) / report["seconds"]


def compared(faster, base):
    """Returns the ratio of `faster` to `base`: by rate, or by CPU per byte if the generator limited either (rule
    M1)."""
    if faster["client_bound"] or base["client_bound"]:
        return base["broker_cpu_s_per_gb"] / faster["broker_cpu_s_per_gb"], True
    return faster["mb_per_s"] / base["mb_per_s"], False


def judge_compared(name, base, least):
    def judge(rounds):
        ratio = median(rounds, lambda samples: compared(samples[name], samples[base])[0])
        by_cpu = any(compared(samples[name], samples[base])[1] for samples in rounds)
        rates = [median(rounds, lambda samples, at=at: samples[at]["mb_per_s"]) for at in (name, base)]
        how = ", by CPU per byte: client-bound" if by_cpu else ""
        wraps = min(samples[at]["storage"]["wraps"] for samples in rounds for at in (name, base))
        text = f"{ratio:.2f} ({rates[0]:.0f} of {rates[1]:.0f} MB/s{how}, {wraps:.1f} wraps)"
        # If the time limit cut a run short, a good ratio proves nothing (docs/rules.md M2).
        return Verdict("void", text) if ratio >= least and wraps < WRAPS_MIN else verdict(ratio >= least, text)
    return judge


def on_steady_disk(found, fio_rounds):
    """Voids a verdict if the disk's own rounds differ too much."""
    factor = spread([fio["mb_per_s"] for fio in fio_rounds])
    return Verdict("void" if factor > REFERENCE_SPREAD_MAX else found.word, f"{found.measured}, disk spread {factor:.2f} x")


def partitions_bar(count, least):
    judge = judge_compared(f"produce-{count}", "produce-1", least)
    return Bar(f"partitions-{count}", f">= {least} x one partition", ("fio-overwrite", "produce-1", f"produce-{count}"),
               lambda rounds: on_steady_disk(judge(rounds), [samples["fio-overwrite"] for samples in rounds]))


def peer_bar(name, load, peer, bound, key="mb_per_s"):
    """Returns a bar on a load of bench/compare. A rate must reach the bound, and a latency must not exceed it."""
    is_rate = key == "mb_per_s"

    def judge(rounds):
        taken = [samples[load] for samples in rounds]
        ratio = comparison.ratio(taken, peer, key)
        own, other = (comparison.number(median(taken, lambda s, at=at: s[at][key])) for at in ("ouzel", peer))
        text = f"{ratio:.2f} ({own} of {other} {'MB/s' if is_rate else 'ms'})"
        if mib := taken[0]["ouzel"].get("stored_mib"):
            text += f", {mib} MiB of records, {servers.MEMORY_MIB} MiB of memory"
        if limited := comparison.client_bound(taken):
            text += f", client-bound: {' and '.join(limited)}, {comparison.ratio(taken, 'Kafka', 'cpu_s_per_gb'):.2f} x Kafka's CPU"
        is_met = ratio >= bound if is_rate else ratio <= bound
        # A generator that holds the peer back must not win the bar for ouzel.
        found = Verdict("void", text) if is_met and peer in limited else verdict(is_met, text)
        return on_steady_disk(found, [samples["fio"] for samples in taken])
    return Bar(name, f"{'>=' if is_rate else '<='} {bound} x {peer}", (load,), judge)


def judge_written_once(rounds):
    written = median(rounds, lambda s: s["large-batches"]["ouzel"]["written_per_byte"])
    return verdict(written <= 1.15, f"{written:.2f}")


def judge_device(rounds):
    ratio = median(rounds, lambda s: s["produce-16k"]["broker_device_bytes"] / s["produce-16k"]["seconds"] / s["fio-write"]["write"]["bw_bytes"])
    amplification = median(rounds, lambda s: s["produce-16k"]["broker_device_bytes"] / s["produce-16k"]["storage"]["batch_bytes"])
    share = median(rounds, lambda s: cpu_share(s["produce-16k"]))
    cpu = median(rounds, lambda s: s["produce-16k"]["broker_cpu_s_per_gb"] / s["parts"]["sum_cpu_s_per_gb"])
    is_fast = ratio >= 0.7 or (share >= BOUND_SHARE and cpu <= 1.5)
    text = f"{ratio:.2f} x fio, {amplification:.2f} device bytes a byte, broker at {share:.0%} of its core ({cpu:.2f} x parts)"
    return verdict(is_fast and amplification <= 2.1, text)


def judge_cpu(rounds):
    ratio = median(rounds, lambda s: s["produce-64k"]["broker_cpu_s_per_gb"] / s["parts"]["sum_cpu_s_per_gb"])
    cpu = median(rounds, lambda s: s["produce-64k"]["broker_cpu_s_per_gb"])
    parts = median(rounds, lambda s: s["parts"]["sum_cpu_s_per_gb"])
    return verdict(ratio <= 1.5, f"{ratio:.2f} ({cpu:.2f} of {parts:.2f} s/GB)")


def judge_tail_fetch(rounds):
    def ratio(samples):
        fetch, bare = samples["fetch-tail"], samples["loopback"]
        if fetch["client_bound"]:
            return bare["cpu_seconds"] / (bare["bytes"] / 1e9) / fetch["broker_cpu_s_per_gb"]
        return fetch["mb_per_s"] / (bare["bytes"] / bare["seconds"] / 1e6)
    value = median(rounds, ratio)
    how = ", by CPU per byte: client-bound" if any(s["fetch-tail"]["client_bound"] for s in rounds) else ""
    rate = median(rounds, lambda s: s["fetch-tail"]["mb_per_s"])
    bare = median(rounds, lambda s: s["loopback"]["bytes"] / s["loopback"]["seconds"] / 1e6)
    return verdict(value >= 0.7, f"{value:.2f} ({rate:.0f} of {bare:.0f} MB/s{how})")


def judge_catch_up(rounds):
    ratio = median(rounds, lambda s: s["fetch-disk"]["mb_per_s"] / (s["fio-read"]["read"]["bw_bytes"] / 1e6))
    rate = median(rounds, lambda s: s["fetch-disk"]["mb_per_s"])
    return verdict(ratio >= 0.7, f"{ratio:.2f} ({rate:.0f} MB/s)")


def judge_latency(rounds):
    references = [take.fio_p999_us(samples["fio-latency"]) for samples in rounds]
    value = median(rounds, lambda s: s["produce-half-load"]["p999_us"])
    allowed = 3 * statistics.median(references) + 1000
    text = f"{value / 1000:.1f} ms, allowed {allowed / 1000:.1f} (fio {statistics.median(references) / 1000:.1f}, spread {spread(references):.1f} x)"
    if spread(references) > REFERENCE_SPREAD_MAX:
        return Verdict("void", text)
    return verdict(value <= allowed, text)


def judge_slices(name, limit, rounds):
    sides = ([latencies for samples in rounds for latencies in samples[name][side]] for side in ("subject", "reference"))
    word, text = slices.compared(*sides, limit)
    return Verdict(word, f"{text} {rounds[-1][name].get('note', '')}".strip())


def judge_empty(rounds):
    ready, rss, idle = (median(rounds, lambda s, at=at: s["empty-broker"][at]) for at in ("ready_s", "rss", "idle_cpu"))
    text = f"ready {ready * 1000:.0f} ms, {rss / 2**20:.0f} MiB, {idle:.2%}"
    return verdict(ready < 0.150 and rss < 64 * 2**20 and idle < 0.005, text)


def judge_restart(rounds):
    large, small = (median(rounds, lambda s, at=at: s["restart"][at]["ready_s"]) for at in ("large", "small"))
    used = [median(rounds, lambda s, at=at: s["restart"][at]["occupancy"]) for at in ("large", "small")]
    text = f"{large:.2f} s with {rounds[0]['restart']['large']['gb']:.1f} GB, {small:.2f} s with {rounds[0]['restart']['small']['gb']:.1f} GB (journal {used[0]:.0%}, {used[1]:.0%})"
    return verdict(large < 3.0 and large <= small * 1.2, text)


def judge_many_partitions(rounds):
    ready, rss, idle = (median(rounds, lambda s, at=at: s["many-partitions"][at]) for at in ("ready_s", "rss", "idle_cpu"))
    text = f"start {ready:.2f} s, {idle:.2%} idle, {rss / 2**20:.0f} MiB"
    return verdict(ready < 3.0 and idle < 0.01 and rss < 300 * 2**20, text)


def judge_crowd(rounds):
    ratio = median(rounds, lambda s: s["crowd-100000"]["cpu_s_per_record"] / s["crowd-10000"]["cpu_s_per_record"])
    rss = max(s["crowd-100000"]["rss"] for s in rounds)
    return verdict(ratio <= 1.5 and rss <= 512 * 2**20, f"{ratio:.2f} x the CPU for each record, {rss / 2**20:.0f} MiB at most")


def judge_connections(rounds):
    added = median(rounds, lambda s: s["hold-idle"]["broker_rss_bytes_added"])
    opened = min(s["hold-idle"]["opened"] - s["hold-idle"]["ended"] for s in rounds)
    wanted = rounds[0]["hold-idle"]["connections"]
    return verdict(added < 200 * 2**20 and opened == wanted, f"{added / 2**20:.0f} MiB more for {opened} of {wanted}")


def judge_memory(name):
    def judge(rounds):
        used = max(samples[name]["broker_rss_bytes_max"] for samples in rounds)
        return verdict(used <= 512 * 2**20, f"{used / 2**20:.0f} MiB at most")
    return judge


def judge_timers(rounds):
    worst = {kind: median(rounds, lambda s, kind=kind: s["timers"][kind]) for kind in rounds[0]["timers"]}
    text = ", ".join(f"{kind} {late_us / 1000:.2f} ms" for kind, late_us in worst.items())
    return verdict(all(late_us <= 3000 for late_us in worst.values()), f"p99 of sleep 1 ms: {text}")


def judge_costs(rounds):
    costs = rounds[-1]["costs"]
    allocations = max(value for name, value in costs.items() if name.startswith("allocations"))
    copies = {name.removeprefix("copies_"): value for name, value in costs.items() if name.startswith("copies")}
    is_met = (allocations <= 2.0 and costs["allocations_per_record"] <= 0.0 and copies["produce"] <= 2.01
              and copies["fetch"] <= 0.0 and copies["fetch_across"] <= 1.0)
    text = ", ".join(f"{name.replace('_', ' ')} {value:.2f}" for name, value in costs.items())
    return verdict(is_met, text)


def judge_wires(rounds):
    """Compares CPU at the same rate, because both generators may limit the rate (rule M1)."""
    ratio = median(rounds, lambda samples: samples["both-wires"]["kafka_cpu_s_per_gb"] / samples["both-wires"]["native_cpu_s_per_gb"])
    kafka = median(rounds, lambda samples: samples["both-wires"]["kafka_cpu_s_per_gb"])
    native = median(rounds, lambda samples: samples["both-wires"]["native_cpu_s_per_gb"])
    rate = median(rounds, lambda samples: samples["both-wires"]["rate"])
    return verdict(ratio <= 1.2, f"{ratio:.2f} x ({kafka:.2f} of {native:.2f} s/GB at {rate:.0f} records/s)")


def judge_kafka_rate(rounds):
    """Notices a stall that costs no CPU. The limit is low, because the Python client is the slower generator."""
    kafka, native = (median(rounds, lambda samples, at=at: samples["both-wires"][at]) for at in ("rate", "serial_rate"))
    ratio = median(rounds, lambda samples: samples["both-wires"]["rate"] / samples["both-wires"]["serial_rate"])
    return verdict(ratio >= 0.25, f"{ratio:.2f} x ({kafka:.0f} of {native:.0f} records/s)")


def judge_kafka_cpu(name, rounds):
    """Judges only a run with --before."""
    cpu, rate = (median(rounds, lambda s, at=at: s[name][at]) for at in ("cpu_s_per_gb", "mb_per_s"))
    text = f"{cpu:.2f} s/GB at {rate:.0f} MB/s"
    if not all(isinstance(samples.get("before", {}).get(name), dict) for samples in rounds):
        return Verdict("void", text)
    ratio = median(rounds, lambda s: s[name]["cpu_s_per_gb"] / s["before"][name]["cpu_s_per_gb"])
    return verdict(ratio <= 0.8, f"{ratio:.2f} x ({text})")


def judge_topics(rounds):
    steps = {step: median(rounds, lambda s, step=step: s["topics"]["each"][step]) for step in rounds[0]["topics"]["each"]}
    each, together = (median(rounds, lambda s, kind=kind: sum(s["topics"][kind].values())) for kind in ("each", "all"))
    # Each of the 3,000 requests waits for at least one sync. This is the disk's part of the time.
    synced = median(rounds, lambda s: 3000 * sum(s["fio-sync"][kind]["lat_ns"]["mean"] for kind in ("write", "sync")) / 1e9)
    text = ", ".join(f"{step.removesuffix('_s')} {seconds:.2f}" for step, seconds in steps.items())
    return verdict(each < 5.0, f"{each:.2f} s ({text}; 3,000 syncs by fio {synced:.2f}), {together:.2f} s with all in one request")


def judge_many_topics(rounds):
    growth = median(rounds, lambda s: s["many-topics"]["tenths_s"][-1] / s["many-topics"]["tenths_s"][0])
    ratio = median(rounds, lambda s: s["many-topics"]["with_us"] / s["many-topics"]["reference_us"])
    seconds = median(rounds, lambda s: sum(s["many-topics"]["tenths_s"]))
    return verdict(growth <= 2 and ratio <= 2, f"last tenth {growth:.2f} x the first, p99 {ratio:.2f} x, {seconds:.2f} s")


def judge_partitions(rounds):
    seconds = median(rounds, lambda s: sum(s["partitions"]["seconds"]))
    return verdict(seconds < 10.0, f"{seconds:.2f} s")


def judge_compaction(rounds):
    def rate(samples):
        return samples["compaction"]["bytes"] / samples["compaction"]["seconds"] / 1e6

    def copy_rate(samples):
        return min(samples["fio-copy"][kind]["bw_bytes"] for kind in ("read", "write")) / 1e6
    ratio = median(rounds, lambda s: rate(s) / min(200, copy_rate(s) / 2))
    cpu = median(rounds, lambda s: s["compaction"]["cpu_s"] / s["compaction"]["seconds"])
    added = max(s["compaction"]["rss_bytes_added"] for s in rounds)
    text = (f"{median(rounds, rate):.0f} MB/s at {cpu:.0%} of the core, fio copies {median(rounds, copy_rate):.0f}; "
            f"{added / 2**20:.0f} MiB more")
    return verdict(ratio >= 1 and added <= 128 * 2**20, text)


def judge_cluster_stalls(rounds):
    """Counts only if the same stalls raise the p99 of a single node above the limit. Otherwise noise hides them."""
    ratio, control = (median(rounds, lambda s, at=at: s[at]["with_us"] / s["three-nodes-stalls"]["without_us"])
                      for at in ("three-nodes-stalls", "one-node-stalls"))
    shown = [median(rounds, lambda s, name=name, at=at: s[name][at]) / 1000
             for name in ("three-nodes-stalls", "one-node-stalls") for at in ("with_us", "without_us")]
    text = "{:.2f} (p99 {:.1f} ms with, {:.1f} without; one node {:.1f} and {:.1f})".format(ratio, *shown)
    return Verdict("void", text) if control <= 1.5 else verdict(ratio <= 1.5, text)


def judge_cluster_cpu(rounds):
    ratio = median(rounds, lambda s: s["three-nodes"]["cpu_s_per_gb"] / s["one-node"]["cpu_s_per_gb"])
    three, one = (median(rounds, lambda s, at=at: s[at]["cpu_s_per_gb"]) for at in ("three-nodes", "one-node"))
    rate = median(rounds, lambda s: s["three-nodes"]["mb_per_s"])
    return verdict(ratio <= 3.5, f"{ratio:.2f} ({three:.2f} of {one:.2f} s/GB at {rate:.0f} MB/s)")


def judge_cluster_written_once(rounds):
    written, rate = (median(rounds, lambda s, at=at: s["three-nodes-large"][at]) for at in ("written_per_byte", "mb_per_s"))
    return verdict(written <= 1.15, f"{written:.2f} at {rate:.0f} MB/s")


def judge_cluster_partitions(rounds):
    idle, seconds, count = (median(rounds, lambda s, at=at: s["three-nodes-partitions"][at]) for at in ("idle_cpu", "fail_over_s", "partitions"))
    return verdict(idle < 0.02 and seconds < 2.0, f"{idle:.2%} idle on the busiest node, {count:.0f} partitions fail over in {seconds:.2f} s")


def judge_cluster_catch_up(rounds):
    """The producer must keep a quarter of the rate that it had during the outage."""
    seconds, missed, rate = (median(rounds, lambda s, at=at: s["three-nodes-catch-up"][at]) for at in ("seconds", "missed_mb", "mb_per_s"))
    took = f"in sync after {seconds:.1f} s" if seconds < cluster.CATCH_UP_S_MAX else f"not in sync after {seconds:.0f} s"
    is_met = seconds <= 4 * cluster.OUTAGE_S and rate >= missed / cluster.OUTAGE_S / 4
    return verdict(is_met, f"{took}; it missed {missed:.0f} MB in {cluster.OUTAGE_S} s, and the producer then sent {rate:.0f} MB/s")


# These bars run only if --only names them, or with --before, without which they have no verdict.
NEED_BEFORE = ("kafka-cpu", "kafka-cpu-serial")
# These bars run only if --only names them.
ON_REQUEST = ("clean-up-at-once",)
# These bars take minutes and have many turns in a round. They get one round, unless --only names them.
ONE_ROUND = ("clean-up",)
# Neighbours share their stage.
BARS = [
    peer_bar("large-batches-fio", "large-batches", "fio", 0.8),
    peer_bar("large-batches", "large-batches", "Kafka", 1.2),
    Bar("written-once", "<= 1.15 device bytes per byte", ("large-batches",), judge_written_once),
    peer_bar("small-batches", "small-batches", "Kafka", 1.2),
    peer_bar("single-records-p50", "single-records", "Kafka", 1, "p50_ms"),
    peer_bar("single-records-p99", "single-records", "Kafka", 0.5, "p99_ms"),
    peer_bar("catch-up-fio", "catch-up", "fio", 0.9),
    peer_bar("catch-up-kafka", "catch-up", "Kafka", 1.2),
    peer_bar("second-reader", "second-reader", "Kafka", 1.2),
    peer_bar("ten-readers", "ten-readers", "Kafka", 1.2),
    partitions_bar(1024, 0.9),
    partitions_bar(10_000, 0.5),
    Bar("device", ">= 0.7 x fio or CPU-bound, <= 2.1 x", ("fio-write", "produce-16k", "parts"), judge_device),
    Bar("cpu", "<= 1.5 x parts alone", ("parts", "produce-64k"), judge_cpu),
    Bar("latency", "p99.9 <= 3 x fio + 1 ms", ("produce-16k", "fio-latency", "produce-half-load"), judge_latency),
    Bar("kafka-wire", "<= 1.2 x native CPU/GB", ("both-wires",), judge_wires),
    Bar("kafka-rate", ">= 0.25 x native, one request in flight", ("both-wires",), judge_kafka_rate),
    Bar("kafka-cpu", "<= 0.8 x CPU/GB of --before", ("kafka-16k",), partial(judge_kafka_cpu, "kafka-16k")),
    Bar("kafka-cpu-serial", "<= 0.8 x CPU/GB of --before", ("kafka-16k-serial",), partial(judge_kafka_cpu, "kafka-16k-serial")),
    Bar("pipelining", ">= 0.8 x 16 connections", ("produce-16-connections", "produce-1-connection"),
        judge_compared("produce-1-connection", "produce-16-connections", 0.8)),
    Bar("tail-fetch", ">= 0.7 x bare loopback", ("loopback", "fetch-tail"), judge_tail_fetch),
    Bar("catch-up", ">= 0.7 x fio read", ("fio-read", "fetch-disk"), judge_catch_up),
    Bar("backfill", "tail p99 <= 1.5 x without", ("tail-under-backfill",), partial(judge_slices, "tail-under-backfill", 1.5)),
    Bar("timers", "p99 <= 3 ms, both executors", ("timers",), judge_timers),
    Bar("costs", "<= 2 allocations, copies 2, 0, 1", ("costs",), judge_costs),
    Bar("empty", "< 150 ms, < 64 MiB, < 0.5 %", ("empty-broker",), judge_empty),
    Bar("restart", "< 3 s, <= 1.2 x that of 0.5 GB", ("restart",), judge_restart),
    Bar("many-partitions", "< 3 s, < 1 %, < 300 MiB", ("many-partitions",), judge_many_partitions),
    Bar("partitions-100000", "<= 1.5 x CPU of 10,000, <= 512 MiB", ("crowd-10000", "crowd-100000"), judge_crowd),
    Bar("connections", "10,000 idle < 200 MiB", ("hold-idle",), judge_connections),
    Bar("memory-produce", "<= 512 MiB", ("produce-memory",), judge_memory("produce-memory")),
    Bar("memory-headers", "<= 512 MiB", ("hold-headers",), judge_memory("hold-headers")),
    Bar("memory-readers", "<= 512 MiB", ("hold-readers",), judge_memory("hold-readers")),
    Bar("topics", "1,000 made, altered, deleted < 5 s", ("fio-sync", "topics"), judge_topics),
    Bar("many-topics", "last tenth <= 2 x first, p99 <= 2 x", ("many-topics",), judge_many_topics),
    Bar("partitions", "10,000 added < 10 s", ("partitions",), judge_partitions),
    Bar("clean-up", "produce p99 <= 1.5 x without", ("clean-up",), partial(judge_slices, "clean-up", 1.5)),
    Bar("clean-up-at-once", "produce p99 <= 1.5 x without", ("clean-up-at-once",), partial(judge_slices, "clean-up-at-once", 1.5)),
    Bar("compaction", ">= 200 MB/s or fio copy / 2, 128 MiB", ("fio-copy", "compaction"), judge_compaction),
    Bar("cluster-latency", "p99 <= 2 x one node", ("cluster-latency",), partial(judge_slices, "cluster-latency", 2)),
    Bar("cluster-cpu", "<= 3.5 x CPU/GB of one node", ("one-node", "three-nodes"), judge_cluster_cpu),
    Bar("cluster-write-once", "<= 1.15 device bytes per stored byte", ("three-nodes-large",), judge_cluster_written_once),
    Bar("cluster-stalls", "p99 <= 1.5 x without", ("one-node-stalls", "three-nodes-stalls"), judge_cluster_stalls),
    Bar("cluster-partitions", "< 2 % idle, fail-over < 2 s", ("three-nodes-partitions",), judge_cluster_partitions),
    Bar("cluster-catch-up", "<= 4 x the outage, under full load", ("three-nodes-catch-up",), judge_cluster_catch_up),
]
