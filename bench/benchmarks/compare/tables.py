"""The results of the comparison, as tables."""
from statistics import median

from benchmarks.measuring import BOUND_SHARE, REFERENCE_SPREAD_MAX, spread
from harness.results import table

RATES = {"mb_per_s": "MB/s"}
LATENCIES = {"p50_ms": "p50, ms", "p99_ms": "p99, ms"}
COSTS = {"cpu_s_per_gb": "CPU s/GB", "rss_mib": "RSS MiB", "written_per_byte": "written/byte", "read_per_byte": "read/byte",
         "flushes_per_s": "flushes/s"}


def modes_text(modes):
    return table(mode_rows(modes)) + "\n"


def load_text(load, modes):
    figures = [table(rows(load, modes))] if load["rounds"] else []
    return "\n".join([f"{load['title']}. {load['description']}", *figures, *notes(load), ""])


def mode_rows(modes):
    return [["Server", "Version", "Syncs"], *([name, mode["version"], mode["syncs"]] for name, mode in modes.items())]


def rows(load, modes):
    found = [["Server", *(cell for unit in measures(load).values() for cell in (unit, "ouzel/this")), *COSTS.values(), "generator"]]
    for name in [*modes, "fio"]:
        cells = []
        for key in measures(load):
            if own := values(load, name, key):
                cells += [f"{number(median(own))} ({number(min(own))} to {number(max(own))})", f"{ratio(load['rounds'], name, key):.2f}"]
        if cells:
            cells += [number(median(own)) if (own := values(load, name, key)) else "" for key in COSTS]
            cells.append(f"{median(own):.0%}" if (own := values(load, name, "generator_share")) else "")
            found.append([f"fio, {load['fio']}" if name == "fio" else name, *cells])
    return found


def notes(load):
    if "error" in load:
        yield f"Stopped after {len(load['rounds'])} rounds: {load['error']}"
    if load["rounds"]:
        if (factor := spread(values(load, "fio", "mb_per_s"))) > REFERENCE_SPREAD_MAX:
            yield f"Void: the disk's own rounds differ by {factor:.1f} x."
        if bound := client_bound(load["rounds"]):
            yield f"The generator's core limits {' and '.join(bound)}. Compare CPU per GB."


def client_bound(rounds):
    """Returns the modes whose generator was the bottleneck (docs/rules.md M1)."""
    return [name for name in rounds[0] if median(samples[name].get("generator_share", 0) for samples in rounds) > BOUND_SHARE]


def ratio(rounds, name, key):
    return median(samples["ouzel"][key] / samples[name][key] for samples in rounds)


def measures(load):
    return LATENCIES if values(load, "ouzel", "p50_ms") else RATES


def values(load, name, key):
    return [samples[name][key] for samples in load["rounds"] if key in samples.get(name, {})]


def number(value):
    return f"{value:,.0f}" if value >= 20 else f"{value:.2f}"
