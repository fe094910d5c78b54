"""The results of the comparison as text, and as one HTML page that needs no script and no other file."""
from html import escape
from statistics import median

from benchmarks.measuring import BOUND_SHARE, REFERENCE_SPREAD_MAX, spread
from harness.results import table

RATES = {"mb_per_s": "MB/s"}
LATENCIES = {"p50_ms": "p50, ms", "p99_ms": "p99, ms"}
COSTS = {"cpu_s_per_gb": "CPU s/GB", "rss_mib": "RSS MiB", "written_per_byte": "written/byte", "read_per_byte": "read/byte",
         "flushes_per_s": "flushes/s"}
STYLE = """
:root { color-scheme: light dark; font: 15px/1.5 system-ui, sans-serif }
body { max-width: 70rem; margin: 2rem auto; padding: 0 1rem }
h2 { margin: 2.5rem 0 0 } p { margin: .4rem 0 }
.scroll { overflow-x: auto; margin: .8rem 0 }
table { border-collapse: collapse; width: 100%; font-size: .9rem }
th, td { text-align: left; padding: .2rem .8rem .2rem 0; border-bottom: 1px solid #8884 }
td:first-child, section td { white-space: nowrap } section table { font-size: .8rem }
section :is(th, td):not(:first-child) { text-align: right; font-variant-numeric: tabular-nums }
.plots { display: flex; flex-wrap: wrap; gap: 1rem 2rem; margin-top: 1rem }
figure { flex: 1 1 20rem; margin: 0 } figcaption { font-weight: 600 }
svg text { fill: currentColor; font-size: 13px } svg circle { fill: currentColor } svg line { stroke: currentColor }
.ouzel { color: #1a9c8a } .synced { color: #5b8def } .unsynced { color: #e09a2d } .fio { color: #999 }
rect { fill: currentColor } .note { border-left: 3px solid #d55; padding-left: .6rem }
"""
LEGEND = """<p><span class="ouzel">■</span> ouzel, synced &nbsp; <span class="synced">■</span> peer, synced &nbsp;
<span class="unsynced">■</span> peer, not synced &nbsp; <span class="fio">■</span> the disk alone</p>
<p>Bars are medians, and dots are rounds. Ratios are taken within each round. CPU includes the kernel's workers. RSS leaves
out the page cache. Written and read bytes are those of the device for each byte of payload, with later write-back.
Flushes are those of the device's cache during the load.</p>"""


def modes_text(modes):
    return table(mode_rows(modes)) + "\n"


def load_text(load, modes):
    figures = [table(rows(load, modes))] if load["rounds"] else []
    return "\n".join([f"{load['title']}. {load['description']}", *figures, *notes(load), ""])


def page(found):
    facts = "".join(f"<p><b>{name}:</b> {escape(fact)}</p>" for name, fact in found["facts"].items())
    sections = "\n".join(section(load, found["modes"]) for load in found["loads"].values())
    return (f'<!doctype html><html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width">'
            f"<title>ouzel beside its peers</title><style>{STYLE}</style><h1>ouzel beside its peers</h1>"
            f"{facts}{html_table(mode_rows(found['modes']))}{LEGEND}{sections}</html>\n")


def section(load, modes):
    text = f"<h2>{escape(load['title'])}</h2><p>{escape(load['description'])}</p>"
    text += "".join(f'<p class="note">{escape(note)}</p>' for note in notes(load))
    if load["rounds"]:
        shown = LATENCIES if measures(load) is LATENCIES else {**RATES, "cpu_s_per_gb": COSTS["cpu_s_per_gb"]}
        plots = "".join(plot(load, modes, key, unit) for key, unit in shown.items())
        text += f'<div class="plots">{plots}</div>{html_table(rows(load, modes))}'
    return f"<section>{text}</section>"


def plot(load, modes, key, unit):
    series = {name: found for name in [*modes, "fio"] if (found := values(load, name, key))}
    scale, marks = 330 / (max(map(max, series.values())) or 1), ""
    for row, (name, found) in enumerate(series.items()):
        kind = name if name in ("ouzel", "fio") else "synced" if modes[name]["is_durable"] else "unsynced"
        dots = "".join(f'<circle cx="{value * scale:.1f}" r="2.2"><title>{number(value)}</title></circle>' for value in found)
        marks += (f'<g transform="translate(170 {14 + 24 * row})"><text x="-170" y="4">{name}</text>'
                  f'<text x="-8" y="4" text-anchor="end">{number(median(found))}</text>'
                  f'<rect class="{kind}" y="-9" height="18" width="{median(found) * scale:.1f}"/>'
                  f'<line x1="{min(found) * scale:.1f}" x2="{max(found) * scale:.1f}"/>{dots}</g>')
    return (f"<figure><figcaption>{unit} ({'more' if key in RATES else 'less'} is better)</figcaption>"
            f'<svg role="img" aria-label="{unit}" viewBox="0 0 505 {24 * len(series) + 4}">{marks}</svg></figure>')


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


def html_table(lines):
    tags = ["th", *["td"] * len(lines)]
    body = "".join("<tr>" + "".join(f"<{tag}>{escape(cell)}</{tag}>" for cell in line) + "</tr>" for tag, line in zip(tags, lines))
    return f'<div class="scroll"><table>{body}</table></div>'
