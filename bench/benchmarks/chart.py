"""Runs the standard suite of `ouzel bench` against ouzel and Apache Kafka, with and without fsync, and writes a bar
chart. It also prints the results as a Markdown table. Each broker is warmed up first, and they take turns in every
round.

Uses cores 0 (brokers) and 1 (generator), takes ten to thirty minutes, and installs Kafka with Maven. A workload with an
invalid result, for example because the host was busy, runs again for all brokers, and its first valid run counts. If it
stays invalid, the chart says so and the exit code is 1. Other flags go to `ouzel bench`, like --seconds 5.

Examples:
  bench/chart --svg docs/benchmark.svg
  bench/chart --svg /tmp/chart.svg --json > results.json
  bench/chart --svg /tmp/chart.svg --from results.json
"""

import json
import os
import sys
import textwrap
from html import escape
from pathlib import Path

from benchmarks import measuring, servers
from harness import install
from harness.results import table

# The name of each target in `ouzel bench`, with its label in the chart.
LABELS = {"ouzel": "ouzel, with fsync", "kafka-fsync": "Kafka, with fsync", "kafka": "Kafka, no fsync"}
TITLES = {
    "small-requests": "Single-record requests",
    "large-batches": "Large batches",
    "compressed": "Compressed JSON",
    "latency": "Latency of one request",
    "reads": "Reads of older records",
}
UNITS = {
    "requests_per_s": "requests/s",
    "mb_per_s": "MB/s",
    "uncompressed_mb_per_s": "uncompressed MB/s",
    "p50_us": "median in ms",
}

COLUMNS, PANEL_WIDTH, PANEL_HEIGHT, MARGIN = 3, 244, 146, 20
LABEL_WIDTH, BAR_WIDTH_MAX, BAR_HEIGHT, ROW_HEIGHT = 122, 170, 20, 27
# The room for the word "(invalid)" after a figure, and the characters of a line of the caption.
INVALID_WIDTH, CAPTION_CHARACTERS = 56, 34
# The chart has its own background, so it stays readable if the page's theme differs from the system's.
STYLE = """
text { font: 13px -apple-system, "Segoe UI", Helvetica, Arial, sans-serif; fill: #1f2328 }
.title { font-size: 15px; font-weight: 600 } .note { font-size: 12px; fill: #59636e }
.page { fill: #ffffff; stroke: #d1d9e0 } .ouzel { fill: #1884c7 } .kafka-fsync { fill: #6e7781 } .kafka { fill: #afb8c1 }
.invalid { opacity: 0.3 }
@media (prefers-color-scheme: dark) {
  text { fill: #f0f6fc } .note { fill: #9198a1 } .page { fill: #0d1117; stroke: #3d444d } .ouzel { fill: #4aa8e8 }
}
"""


def main():
    parser = measuring.parser("bench/chart", __doc__)
    parser.add_argument("--svg", type=os.path.abspath, required=True, metavar="FILE", help="where to write the chart")
    parser.add_argument(
        "--attempts", type=int, default=5, metavar="N", help="the most runs of a workload (default: 5; with --quick, 1)"
    )
    parser.add_argument(
        "--from", dest="saved", metavar="FILE", help="draw the saved output of --json without measuring"
    )
    asked, flags = parser.parse_known_args()
    if any(flag.partition("=")[0] == "--report" for flag in flags):
        parser.error("--report would only cover the last workload that was repeated; use --json to keep every sample")
    if not os.access(os.path.dirname(asked.svg), os.W_OK):
        parser.error(f"cannot write {asked.svg}")

    try:
        report = json.loads(Path(asked.saved).read_text()) if asked.saved else measure(asked, flags)
    except (*measuring.ERRORS, json.JSONDecodeError) as error:
        raise SystemExit(f"bench/chart: {error}") from error

    chart = svg(report)
    with open(asked.svg, "w") as file:
        file.write(chart)
    print(json.dumps(report) if asked.json else markdown(report))
    return int(not report["valid"])


def measure(asked, flags):
    with measuring.prepared(asked) as machine, servers.started(machine, machine.directory) as sides:
        sides["ouzel"].warm_up(machine)
        sides["ouzel"].delete("warm-up")

        # A JVM that has a single core can need more than the usual minute to compile its code.
        if not asked.quick and not any(flag.startswith("--warmup-max") for flag in flags):
            flags = [*flags, "--warmup-max", 180]

        # Without fsync, Kafka handles more requests and so compiles its code sooner. It therefore warms up first.
        targets = {"ouzel": sides["ouzel"], "kafka": sides["Kafka"], "kafka-fsync": sides["Kafka"]}

        def run(*workloads):
            return machine.suite(
                targets, *workloads, "--config", "kafka-fsync:flush.messages=1", "--rounds", asked.rounds, *flags
            )

        report = run()
        if not asked.quick:
            repeat_invalid(report, run, asked.attempts)
        report["hardware"]["file_system"] = measuring.run(["df", "--output=fstype", asked.dir]).split()[-1]
        return report


def repeat_invalid(report, run, attempts):
    """Replaces each invalid workload of a report with a new run of it. The brokers keep running, so the JVM stays warm."""
    workloads = report["workloads"]
    for attempt in range(2, attempts + 1):
        for index, workload in enumerate(workloads):
            if found := flaws(workload):
                print(f"attempt {attempt} of {attempts}, because {found[0]}", file=sys.stderr)
                [workloads[index]] = run(workload["workload"])["workloads"]
    report["valid"] = not any(map(flaws, workloads))


def flaws(workload):
    """Returns the reasons why the results of a workload are invalid."""
    return [
        f"{workload['workload']} on {summary['target']} is invalid: {flaw['message']}"
        for summary in workload["summaries"]
        for flaw in summary["invalid"]
    ]


def results(workload):
    """Yields the name, the summary and the formatted figure of each target, in the order of the chart."""
    by_name = {summary["target"]: summary for summary in workload["summaries"]}
    for name in LABELS:
        summary = by_name[name]
        yield (
            name,
            summary,
            number(workload, summary["figure"]["median"]) + (" (invalid)" if summary["invalid"] else ""),
        )


def number(workload, figure):
    """Rounds a figure to about three digits, which is all that the rounds agree on."""
    return f"{figure / 1000:.2f}" if workload["metric"] == "p50_us" else f"{float(f'{figure:.3g}'):,.0f}"


def title(workload):
    compression = workload["load"].get("compression")
    return TITLES[workload["workload"]] + (f" ({compression['codec']})" if compression else "")


def caption(report):
    hardware, rounds = report["hardware"], report["workloads"][0]["load"]["rounds"]
    return (
        f"ouzel {report['version']} and Apache Kafka {install.KAFKA}, each on one core. Median of {rounds} interleaved rounds.",
        f"{hardware['cpu_model']}, {hardware['memory_bytes'] / 2**30:.0f} GiB, Linux {hardware['kernel']}, {hardware['file_system']}.",
    )


def markdown(report):
    others = list(LABELS)[1:]
    rows = [["Workload", *LABELS.values(), *(f"Speedup over {LABELS[name]}" for name in others)]]
    reasons = []
    for workload in report["workloads"]:
        cells = [
            f"{text} ({number(workload, summary['figure']['min'])} to {number(workload, summary['figure']['max'])})"
            for _, summary, text in results(workload)
        ]
        reasons += [f"- {flaw}" for flaw in flaws(workload)]
        speedups = {
            ratio["against"]: f"{ratio['speedup']:.2f}" if ratio["valid"] else "invalid" for ratio in workload["ratios"]
        }
        rows.append(
            [
                f"{title(workload)}, {UNITS[workload['metric']]}",
                *cells,
                *(speedups[name] for name in others),
            ]
        )
    return "\n".join([table(rows), "", *caption(report), *([""] if reasons else []), *reasons])


def svg(report):
    """Draws a grid with a panel for each workload, and the caption in the cell after them."""
    workloads = report["workloads"]
    width = LABEL_WIDTH + COLUMNS * PANEL_WIDTH + MARGIN
    height = MARGIN + PANEL_HEIGHT * (len(workloads) // COLUMNS + 1)
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" viewBox="0 0 {width} {height}" role="img">',
        "<title>ouzel and Apache Kafka in the standard suite of ouzel bench</title>",
        f"<style>{STYLE}</style>",
        f'<rect class="page" x="0.5" y="0.5" width="{width - 1}" height="{height - 1}" rx="6"/>',
    ]
    for index, workload in enumerate(workloads):
        left, top = corner(index)
        if index % COLUMNS == 0:
            parts += [
                f'<text x="{MARGIN}" y="{bar_top(top, row) + 15}">{label}</text>'
                for row, label in enumerate(LABELS.values())
            ]
        parts += panel(workload, left, top)

    left, top = corner(len(workloads))
    lines = [line for sentence in caption(report) for line in textwrap.wrap(sentence, CAPTION_CHARACTERS)]
    parts += [
        f'<text class="note" x="{left}" y="{top + 32 + 17 * index}">{escape(line)}</text>'
        for index, line in enumerate(lines)
    ]
    return "\n".join([*parts, "</svg>\n"])


def corner(index):
    """Returns the top left corner of a cell. The labels of the bars come first, because a row of panels shares them."""
    return MARGIN + LABEL_WIDTH + PANEL_WIDTH * (index % COLUMNS), MARGIN + PANEL_HEIGHT * (index // COLUMNS)


def bar_top(top, row):
    return top + 44 + ROW_HEIGHT * row


def panel(workload, left, top):
    """Yields the elements of one workload. Its bars start at zero and share a linear scale."""
    better = "lower" if workload["metric"] == "p50_us" else "higher"
    yield f'<text class="title" x="{left}" y="{top + 14}">{title(workload)}</text>'
    yield f'<text class="note" x="{left}" y="{top + 32}">{UNITS[workload["metric"]]}, {better} is better</text>'

    longest = max(summary["figure"]["median"] for summary in workload["summaries"])
    length_max = BAR_WIDTH_MAX - (INVALID_WIDTH if flaws(workload) else 0)
    for row, (name, summary, text) in enumerate(results(workload)):
        x, y = left, bar_top(top, row)
        length = max(1, length_max * summary["figure"]["median"] / longest)
        classes = f"{name} invalid" if summary["invalid"] else name
        yield f'<rect class="{classes}" x="{x}" y="{y}" width="{length:.1f}" height="{BAR_HEIGHT}" rx="2"/>'
        yield f'<text x="{x + length + 6:.1f}" y="{y + 15}">{text}</text>'
