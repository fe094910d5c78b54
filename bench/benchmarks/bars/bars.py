"""The bars: the samples that each needs, the required value, and the rule for its verdict. Owns the arithmetic of
docs/rules.md M1 to M4. Starts no program. A ratio is computed within each round, and the median of the rounds counts.
Only the bars of slices.py pool their rounds. Each limit leaves room for noise, so that a failure means a regression."""

import statistics
from dataclasses import dataclass
from typing import Callable

from benchmarks import servers
from benchmarks.bars import backfill, cluster, consumers, shards, slices, tls, volume
from benchmarks.bars import samples as take
from benchmarks.measuring import BOUND_SHARE, REFERENCE_SPREAD_MAX, number, spread

# The loads that try to exceed the memory budget.
MEMORY_LOADS = ("producers", "idle connections", "unfinished requests", "slow readers")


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


SAMPLES = {
    name: sample
    for module in (take, backfill, cluster, consumers, shards, tls, volume)
    for name, sample in module.SAMPLES.items()
}


def median(rounds, pick):
    return statistics.median(pick(samples) for samples in rounds)


def ratio_to(rounds, peer, key):
    """Returns the median of ouzel's figure relative to the peer's."""
    return median(rounds, lambda s: s["ouzel"][key] / s[peer][key])


def client_bound(rounds):
    """Returns the servers whose generator was the bottleneck (rule M1)."""
    return [name for name in rounds[0] if median(rounds, lambda s: s[name].get("generator_share", 0)) > BOUND_SHARE]


def verdict(is_met, measured):
    return Verdict("holds" if is_met else "falls short", measured)


def on_steady_disk(found, fio_rounds):
    """Voids a verdict if the disk's own rounds differ too much."""
    factor = spread([fio["mb_per_s"] for fio in fio_rounds])
    return Verdict(
        "void" if factor > REFERENCE_SPREAD_MAX else found.word, f"{found.measured}, disk spread {factor:.2f} x"
    )


def on_steady_reference(found, *references):
    """Voids a pass if the rounds of a reference differ too much."""
    factor = max(map(spread, references))
    if found.word == "holds" and factor > REFERENCE_SPREAD_MAX:
        return Verdict("void", f"{found.measured}, reference spread {factor:.2f} x")
    return found


def peer_bar(name, load, peer, bound, key="mb_per_s"):
    """Returns a bar on a load of loads.py. A rate must reach the bound, and a latency must not exceed it."""
    is_rate = key == "mb_per_s"

    def judge(rounds):
        taken = [samples[load] for samples in rounds]
        ratio = ratio_to(taken, peer, key)
        own, other = (number(median(taken, lambda s, at=at: s[at][key])) for at in ("ouzel", peer))
        text = f"{ratio:.2f} ({own} of {other} {'MB/s' if is_rate else 'ms'})"
        if mib := taken[0]["ouzel"].get("stored_mib"):
            text += f", {mib} MiB of records, {servers.MEMORY_MIB} MiB of memory"
        if limited := client_bound(taken):
            text += (
                f", client-bound: {' and '.join(limited)}, {ratio_to(taken, 'Kafka', 'cpu_s_per_gb'):.2f} x Kafka's CPU"
            )
        is_met = ratio >= bound if is_rate else ratio <= bound
        # A generator that holds the peer back must not win the bar for ouzel.
        found = Verdict("void", text) if is_met and peer in limited else verdict(is_met, text)
        return on_steady_disk(found, [samples["fio"] for samples in taken])

    return Bar(name, f"{'>=' if is_rate else '<='} {bound} x {peer}", (load,), judge)


def suite_bar(name, bound):
    """Returns a bar on a workload of `ouzel bench`, in which ouzel must be `bound` times as fast as Kafka."""

    def judge(rounds):
        taken = [samples[name] for samples in rounds]
        speedup = median(taken, lambda s: s["ratios"][0]["speedup"])
        own, other = (number(median(taken, lambda s, at=at: s["summaries"][at]["figure"]["median"])) for at in (0, 1))
        text = f"{speedup:.2f} ({own} against {other} {taken[0]['metric']})"

        def flaws(sample):
            # A slow generator or a cold broker only understates that side, so it cannot explain every verdict.
            excused = "ouzel" if speedup >= bound else "Kafka"
            return [
                f"{side['target']} {flaw['cause']}"
                for side in sample["summaries"]
                for flaw in side["invalid"]
                if side["target"] != excused or flaw["cause"] not in ("generator-bound", "warming-up")
            ]

        invalid = [found for found in map(flaws, taken) if found]
        if 2 * len(invalid) >= len(taken):
            return Verdict("void", f"{text}, {', '.join(invalid[0])}")

        factor = spread([s["summaries"][1]["figure"]["median"] for s in taken])
        if factor > REFERENCE_SPREAD_MAX:
            return Verdict("void", f"{text}, Kafka's spread {factor:.2f} x")
        return verdict(speedup >= bound, text)

    return Bar(name, f">= {bound} x as fast as Kafka", (name,), judge)


def judge_native_reads(rounds):
    ratio = median(rounds, lambda s: s["native-reads"][0] / s["native-reads"][1])
    native, kafka = (1000 * median(rounds, lambda s, at=at: s["native-reads"][at]) for at in (0, 1))
    return verdict(ratio <= 0.8, f"{ratio:.2f} ({native:.0f} of {kafka:.0f} ns per record)")


def judge_two_shards(rounds):
    def cpu_us(samples, side):
        return samples["two-shards"][side]["broker_cpu_us_per_record"]["median"]

    def ratio(side):
        return median(rounds, lambda s: cpu_us(s, side) / cpu_us(s, "one"))

    def describe(side):
        return f"{ratio(side):.2f} ({median(rounds, lambda s: cpu_us(s, side)):.1f} us)"

    one = median(rounds, lambda s: cpu_us(s, "one"))
    text = f"{describe('two')}, {describe('two-on-one-core')} on one core; one shard takes {one:.1f} us per request"
    return verdict(ratio("two") <= 2 and ratio("two-on-one-core") <= 1.4, text)


def judge_moderate_load(rounds):
    taken = [samples["moderate-load"] for samples in rounds]

    def describe(side):
        cores, writes, p50, p99 = (
            median(taken, lambda s, key=key: s[side][key]) for key in ("cpu_s", "writes", "p50_ms", "p99_ms")
        )
        return f"{side}: {cores:.2f} cores, {writes:,.0f} writes/s, p50 {p50:.1f} ms, p99 {p99:.1f} ms"

    commits = median(taken, lambda s: s["two"]["commits"] / s["two"]["requests"])
    cpu = median(taken, lambda s: s["two"]["cpu_s"] / s["one"]["cpu_s"])
    return verdict(commits <= 0.4, f"{commits:.2f}, {cpu:.2f} x one shard's CPU; {describe('two')}; {describe('one')}")


def judge_written_once(rounds):
    written = median(rounds, lambda s: s["large-batches"]["ouzel"]["written_per_byte"])
    return verdict(written <= 1.15, f"{written:.2f}")


def judge_second_reader(rounds):
    read = median(rounds, lambda s: s["second-reader-large"]["ouzel"]["read_per_byte"])
    return verdict(read <= 0.05, f"{read:.2f}")


def judge_ten_readers(rounds):
    """Does not judge the rate: the generator bounds that of Kafka, and the host's TCP that of ouzel
    (docs/design/segments.md).
    """
    taken = [samples["ten-readers"] for samples in rounds]
    shared = median(taken, lambda s: s["ouzel"]["hit_share"])
    own, other = (number(median(taken, lambda s, at=at: s[at]["mb_per_s"])) for at in ("ouzel", "Kafka"))
    return verdict(shared >= 0.7, f"{shared:.2f}; {own} MB/s, and Kafka {other}")


def sides_of(rounds, name):
    """Returns the slices of all rounds: those of the subject, and those of the reference."""
    return [[latencies for samples in rounds for latencies in samples[name][side]] for side in ("subject", "reference")]


def judge_backfill(rounds):
    word, text = slices.compared(*sides_of(rounds, "tail-under-backfill"), 2)
    return Verdict(word, f"{text} {rounds[-1]['tail-under-backfill']['note']}")


def judge_fairness(rounds):
    """Compares the least-served partition with an equal share, for the clients that Kafka treats evenly."""

    def share(records):
        return min(records) * len(records) / max(sum(records), 1)

    own, other = (
        {client: median(rounds, lambda s: share(s["fairness"][side][client])) for client in consumers.CLIENTS}
        for side in ("ouzel", "Kafka")
    )
    text = ", ".join(f"{client} {own[client]:.2f} (Kafka {other[client]:.2f})" for client in own)
    judged = [own[client] for client in own if other[client] >= 0.5]
    return verdict(min(judged) >= 0.5, text) if judged else Verdict("void", text)


def neighbours_bar(name):
    """Returns a bar on slow readers. Kafka is judged by the same rule, but only for comparison."""

    def judge(rounds):
        own, other = (judge_neighbours([samples[name][side] for samples in rounds]) for side in ("ouzel", "Kafka"))
        return Verdict(own.word, f"{own.measured}; Kafka {other.word}: {other.measured}")

    return Bar(name, "0 closed, >= 0.7 x, p99 2 x or +5 ms", (name,), judge)


def judge_neighbours(taken):
    closed = sum(sample["closed"] for sample in taken)
    # A broker must not hold the bar by starving the slow readers.
    served = median(taken, lambda s: s["slow_bytes_per_s"])
    kept = {
        client: median(taken, lambda s: s["mb_per_s"]["subject"][client] / s["mb_per_s"]["reference"][client])
        for client in consumers.FAST_CLIENTS
    }
    client = min(kept, key=kept.get)
    alone = [sample["mb_per_s"]["reference"][client] for sample in taken]
    beside_ms, alone_ms = (
        slices.percentile([latencies for sample in taken for latencies in sample[side]]) / 1000
        for side in ("subject", "reference")
    )

    is_met = (
        not closed
        and served >= 0.7 * consumers.SLOW_BYTES_PER_S
        and kept[client] >= 0.7
        and beside_ms <= max(2 * alone_ms, alone_ms + 5)
    )
    text = (
        f"{closed} closed at {served / 1000:.0f} KB/s, {client} {kept[client]:.2f} x "
        f"{statistics.median(alone):.0f} MB/s, p99 {beside_ms:.1f} ms ({alone_ms:.1f} alone)"
    )
    return on_steady_reference(verdict(is_met, text), alone)


def judge_distance(rounds):
    taken = [samples["distance"] for samples in rounds]
    ratios = {client: median(taken, lambda s: s["ouzel"][client] / s["Kafka"][client]) for client in consumers.CLIENTS}
    kafka = {client: [sample["Kafka"][client] for sample in taken] for client in ratios}
    text = ", ".join(
        f"{client} {ratio:.2f} x {statistics.median(kafka[client]):.0f} MB/s" for client, ratio in ratios.items()
    )
    return on_steady_reference(verdict(min(ratios.values()) >= 0.6, text), *kafka.values())


def judge_start(rounds):
    empty, idle, rss, anonymous = (
        median(rounds, lambda s, at=at: s["empty-broker"][at]) for at in ("ready_s", "idle_cpu", "rss", "anonymous")
    )
    killed = median(rounds, lambda s: s["restart"]["ready_s"])
    return verdict(
        empty < 1 and killed < 3 and idle < 0.005,
        f"{empty:.3f} s empty, {killed:.2f} s after a kill, {idle:.2%} idle "
        f"with {rss / 2**20:.1f} MiB, of which {anonymous / 2**20:.1f} are anonymous",
    )


def judge_memory(rounds):
    used = {name: max(samples[name]["broker_rss_bytes_max"] for samples in rounds) / 2**20 for name in MEMORY_LOADS}
    # A broker must not hold the bar by closing idle connections.
    lost = max(idle["connections"] - idle["opened"] + idle["ended"] for idle in (s["idle connections"] for s in rounds))
    text = ", ".join(f"{name} {mib:.0f}" for name, mib in used.items())
    return verdict(max(used.values()) <= servers.MEMORY_MIB and not lost, f"{text}; {lost} idle connections lost")


def judge_crowd(rounds):
    ratio = median(rounds, lambda s: s["crowd-100000"]["cpu_s_per_record"] / s["crowd-10000"]["cpu_s_per_record"])
    rss = max(s["crowd-100000"]["rss"] for s in rounds)
    return verdict(
        ratio <= 1.5 and rss <= 512 * 2**20, f"{ratio:.2f} x the CPU for each record, {rss / 2**20:.0f} MiB at most"
    )


def judge_volume_writes(rounds):
    one, many = (
        {key: median(rounds, lambda s, name=name, key=key: s[name][key]) for key in ("writes_per_s", "p99_us")}
        for name in ("volume-1", "volume-16")
    )
    text = "; ".join(
        f"{name}: {side['writes_per_s']:.0f}, p99 {side['p99_us'] / 1000:.1f} ms"
        for name, side in (("1 shard", one), ("16", many))
    )
    return verdict(max(one["writes_per_s"], many["writes_per_s"]) <= 2700, text)


def judge_volume_write_back(rounds):
    p99_ms = median(rounds, lambda s: s["volume-even"]["p99_us"]) / 1000
    return verdict(p99_ms <= 30, f"{p99_ms:.1f} ms")


def judge_tls(rounds):
    """Compares the CPU time with TLS to the least that it could be, which is that of plaintext plus the cipher.

    Plaintext alone would be an unfair reference, because on many CPUs the cipher costs more than a whole fetch.
    """
    taken = [samples["tls"] for samples in rounds]
    produce = median(taken, lambda s: s["TLS"]["produce"] / (s["plain"]["produce"] + s["cipher"]))
    fetch = median(taken, lambda s: s["TLS"]["fetch"] / (s["plain"]["fetch"] + s["cipher"]))
    cipher = median(taken, lambda s: s["cipher"])
    text = f"produce {produce:.2f} x, fetch {fetch:.2f} x, with {cipher:.2f} CPU s/GB for the cipher"
    return verdict(produce <= 2 and fetch <= 2, text)


def judge_cluster_latency(rounds):
    """Does not judge the p99: with three nodes on two cores, it is that of the host's scheduler."""
    (three, three_p99), (one, one_p99) = (
        [slices.percentile(side, percent) / 1000 for percent in (50, 99)]
        for side in sides_of(rounds, "cluster-latency")
    )
    return verdict(
        three <= 3 * one, f"{three / one:.2f} ({three:.2f} of {one:.2f} ms; p99 {three_p99:.2f} of {one_p99:.2f} ms)"
    )


def judge_early_acks(rounds):
    ratio = median(rounds, lambda s: s["early-acks"]["replicated"] / s["early-acks"]["disk"])
    early, default = (median(rounds, lambda s, at=at: s["early-acks"][at]) / 1000 for at in ("replicated", "disk"))
    return verdict(
        ratio <= 0.25, f"{ratio:.2f} ({early:.2f} of {default:.2f} ms, with fsyncs of {cluster.FLUSH_MS} ms)"
    )


def judge_cluster_partitions(rounds):
    idle, seconds, count = (
        median(rounds, lambda s, at=at: s["three-nodes-partitions"][at])
        for at in ("idle_cpu", "fail_over_s", "partitions")
    )
    return verdict(
        idle < 0.03 and seconds < 2.0,
        f"{idle:.2%} idle on the busiest node, {count:.0f} partitions fail over in {seconds:.2f} s",
    )


def judge_cluster_catch_up(rounds):
    """The producer must keep a quarter of the rate that it had during the outage."""
    seconds, missed, rate = (
        median(rounds, lambda s, at=at: s["three-nodes-catch-up"][at]) for at in ("seconds", "missed_mb", "mb_per_s")
    )
    took = (
        f"in sync after {seconds:.1f} s" if seconds < cluster.CATCH_UP_S_MAX else f"not in sync after {seconds:.0f} s"
    )
    is_met = seconds <= 4 * cluster.OUTAGE_S and rate >= missed / cluster.OUTAGE_S / 4
    return verdict(
        is_met, f"{took}; it missed {missed:.0f} MB in {cluster.OUTAGE_S} s, and the producer then sent {rate:.0f} MB/s"
    )


# Neighbours share their fixture.
BARS = [
    peer_bar("large-batches", "large-batches", "Kafka", 0.6),
    Bar("written-once", "<= 1.15 device bytes per byte", ("large-batches",), judge_written_once),
    peer_bar("small-batches", "small-batches", "Kafka", 0.6),
    peer_bar("single-records", "single-records", "Kafka", 3, "p50_ms"),
    peer_bar("catch-up", "catch-up", "Kafka", 0.35),
    Bar("second-reader", "<= 0.05 device bytes per byte", ("second-reader-large",), judge_second_reader),
    peer_bar("second-reader-rate", "second-reader-large", "Kafka", 0.65),
    Bar("ten-readers", ">= 0.7 of the reads hit the cache", ("ten-readers",), judge_ten_readers),
    suite_bar("small-requests", 1.5),
    suite_bar("small-fetches", 0.8),
    suite_bar("cached-reads", 0.5),
    Bar("native-reads", "client CPU <= 0.8 x Kafka protocol", ("native-reads",), judge_native_reads),
    Bar("two-shards", "CPU <= 2 x one, 1.4 x on one core", ("two-shards",), judge_two_shards),
    Bar("moderate-load", "<= 0.4 commits per request", ("moderate-load",), judge_moderate_load),
    Bar("backfill", "tail p99 <= 2 x without", ("tail-under-backfill",), judge_backfill),
    Bar("fairness", "each partition >= 0.5 x equal share", ("fairness",), judge_fairness),
    neighbours_bar("slow-neighbours"),
    neighbours_bar("slow-neighbours-10m"),
    Bar("distance", f">= 0.6 x Kafka, {consumers.ROUND_TRIP_MS} ms away", ("distance",), judge_distance),
    Bar("start", "< 1 s, < 3 s after a kill, < 0.5 %", ("empty-broker", "restart"), judge_start),
    Bar("memory", f"<= {servers.MEMORY_MIB} MiB under each load", MEMORY_LOADS, judge_memory),
    Bar("partitions-100000", "<= 1.5 x CPU of 10,000, <= 512 MiB", ("crowd-10000", "crowd-100000"), judge_crowd),
    Bar("volume-writes", "<= 2,700 of 3,000 writes a second", ("volume-1", "volume-16"), judge_volume_writes),
    Bar("volume-write-back", "p99 <= 30 ms at 20 of 125 MB/s", ("volume-even",), judge_volume_write_back),
    Bar("tls", "CPU <= 2 x (plaintext + cipher)", ("tls",), judge_tls),
    Bar("cluster-latency", "p50 <= 3 x one node", ("cluster-latency",), judge_cluster_latency),
    Bar("early-acks", "p50 <= 0.25 x the default level", ("early-acks",), judge_early_acks),
    Bar("cluster-partitions", "< 3 % idle, fail-over < 2 s", ("three-nodes-partitions",), judge_cluster_partitions),
    Bar("cluster-catch-up", "<= 4 x the outage, under full load", ("three-nodes-catch-up",), judge_cluster_catch_up),
]
