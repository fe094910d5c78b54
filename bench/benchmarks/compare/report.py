"""The figures of a run, its conditions, and the reasons not to trust it. Pure."""

from benchmarks import measuring
from benchmarks.compare import cpu
from benchmarks.compare.sides import RECORD_BYTES
from harness.results import table

CPU, MEMORY = "CPU of brokers and kernel workers, cores", "resident memory of a node, MiB"
WRITTEN, WRITES = "bytes written for each byte", "writes a second on a volume"


def text(found):
    columns = {name: figures(found, turns) for name, turns in found["turns"].items()}
    peers = [name for name in columns if name != "ouzel"]
    rows = [["", *columns, *(f"ouzel / {peer}" for peer in peers)]]
    for label, ours in columns["ouzel"].items():
        ratios = [f"{ours / theirs:.2f}" if (theirs := columns[peer][label]) else "" for peer in peers]
        rows.append([label, *(measuring.number(column[label]) for column in columns.values()), *ratios])

    controls = "; ".join(
        f"{one['writes_per_s']:,.0f} a second, the slowest {one['max_ms']:.1f} ms" for one in found["fio"]
    )
    notes = [
        *ledgers(found),
        *found["rejected_rates"],
        f"fio's synced writes before each round: {controls}.",
        *(f"{name}: {fact}" for name, fact in found["facts"].items()),
    ]
    verdict = list(objections(found)) or ["No side was starved of CPU, cold, or behind the rate."]
    return "\n\n".join(
        [f"{title(found)}. {conditions(found)}", *verdict, table(rows), "\n".join(f"- {note}" for note in notes)]
    )


def title(found):
    nodes = "One node" if found["nodes"] == 1 else "Three nodes"
    return f"{nodes} with TLS: {found['rate'] * RECORD_BYTES / 1e6:g} MB/s for {found['seconds']:g} s"


def conditions(found):
    return " ".join(
        [
            *found["conditions"],
            f"The sides take turns of {found['seconds'] / len(found['fio']):g} s.",
            f"All nodes and clients share one machine and its disk: {found['facts']['Machine']}.",
        ]
    )


def figures(found, turns):
    """Returns label -> value for one side."""
    cores = cpu.average(windows(turns))
    values = {
        f"{kind.replace('_', ' ')}, {rank}, ms": turns[-1][kind][rank]
        for kind in ("end_to_end", "acknowledgement")
        for rank in ("p50", "p99", "p99.9", "max")
    }
    values |= {
        CPU: cores["brokers"] + cores["kernel"],
        "CPU of the brokers alone, cores": cores["brokers"],
        "CPU of the clients, cores": cores["clients"],
        "CPU of all else, cores": max(
            0, cores["all"] - sum(cores[use] for use in ("idle", "brokers", "kernel", "clients"))
        ),
        "idle cores": cores["idle"],
        "threads that wait for a core": cores["waiting"],
        MEMORY: max(window["rss_bytes"] for window in windows(turns)) / 2**20,
        "disk space of a node, GB": max(turn["space_bytes"] for turn in turns) / 1e9,
    }

    # Writes between two turns count too, because a side may put them off.
    first, last = turns[0]["counters"][0], turns[-1]["counters"][1]
    if "writes" in last:
        loaded_s = (last["sent"] - first["sent"]) / found["rate"]
        per_s = {name: (last[name] - first[name]) / found["nodes"] / loaded_s for name in last}
        values |= {
            WRITTEN: per_s["written_bytes"] / (found["rate"] * RECORD_BYTES),
            WRITES: per_s["writes"],
            "flushes a second on a volume": per_s["flushes"],
        }
    return values


def objections(found):
    """Yields each reason why the figures must not be quoted."""
    if found["is_quick"]:
        yield "Void: this is a quick run."
    for name, turns in found["turns"].items():
        if faults(turns):
            yield f"Void: the ledger of {name} has faults."
        if evidence := cpu.starvation(windows(turns)):
            yield f"Void: {name} was starved of CPU: {evidence}."
        if not cpu.is_warm(windows(turns), "brokers"):
            yield f"Void: {name} was not warm: its JVMs still compiled."
        if unsent := sum(turn["unsent"] for turn in turns):
            yield f"Void: {name} fell behind the rate by {unsent:,} records."
        if not turns[0]["deleted"]:
            yield f"Void: the retention of {name} had deleted nothing by the end of the first round."
    if (factor := measuring.spread([one["writes_per_s"] for one in found["fio"]])) > measuring.REFERENCE_SPREAD_MAX:
        yield f"Void: the disk's own rounds differ by {factor:.1f} x."


def ledgers(found):
    for name, turns in found["turns"].items():
        yield f"{name} got {turns[-1]['sent']:,} records, with the warm-up: {faults(turns) or 'each arrived once, intact and in order'}."


def faults(turns):
    """Returns the faults in the ledger of a side, or an empty text."""
    return ", ".join(f"{count:,} {fault}" for fault, count in sorted(turns[-1]["faults"].items()) if count)


def windows(turns):
    return [window for turn in turns for window in turn["windows"]]
