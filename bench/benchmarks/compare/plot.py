"""One SVG with the result of a run and its conditions. Its figures are fixed, so it shows losses as it shows wins."""

import html
import math
import textwrap

from benchmarks.compare import report
from benchmarks.measuring import number

COLORS = {"ouzel": "#0072b2", "Kafka": "#d57a00"}
LEGENDS = {"ouzel": "ouzel, with fsync", "Kafka": "Kafka, without fsync"}
INK, GRID, ALARM = "#24292f", "#d8dee4", "#cf222e"
BARS = (
    "end to end, p50, ms",
    "end to end, p99, ms",
    "end to end, p99.9, ms",
    report.CPU,
    report.MEMORY,
    report.WRITTEN,
    report.WRITES,
)
WIDTH, MARGIN, LINE_HEIGHT, LINE_CHARACTERS = 900, 20, 17, 130
# The edges of the area within the axes, and the place of the bars.
LEFT, RIGHT, TOP, BOTTOM = 64, 540, 95, 380
BARS_LEFT, BAR_LENGTH, BAR_HEIGHT, BAR_GROUP_HEIGHT = 590, 240, 12, 48


def svg(found):
    parts = [label(MARGIN, 30, report.title(found), size=18), label(BARS_LEFT, 54, "Less is better in all figures.")]
    parts += [
        label(MARGIN + 160 * index, 54, f"&#9632; {LEGENDS[name]}", COLORS[name], size=14)
        for index, name in enumerate(found["turns"])
    ]
    parts += [*timeline(found), *bars(found)]

    y = BOTTOM + 55
    for sentences, color in (
        (report.objections(found), ALARM),
        ([report.conditions(found), *report.ledgers(found)], INK),
    ):
        for line in textwrap.wrap(" ".join(sentences), LINE_CHARACTERS):
            parts.append(label(MARGIN, y, html.escape(line), color))
            y += LINE_HEIGHT

    # The background keeps the plot readable on a dark page.
    return "\n".join(
        [
            f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {y}" font-family="sans-serif" role="img">',
            f"<title>{report.title(found)}</title>",
            '<rect width="100%" height="100%" fill="white"/>',
            *parts,
            "</svg>\n",
        ]
    )


def timeline(found):
    """Yields the p99 of each window, on a logarithmic axis. A window in which no record arrived has no point."""
    series = {
        name: [window["end_to_end"]["p99"] for window in report.windows(turns)]
        for name, turns in found["turns"].items()
    }
    decades = [math.floor(math.log10(ms)) for values in series.values() for ms in values if ms] or [0]
    low, high = min(decades), max(decades) + 1
    count = len(series["ouzel"])
    x_of = lambda share: round(LEFT + (RIGHT - LEFT) * share)
    y_of = lambda ms: round(BOTTOM - (BOTTOM - TOP) * (math.log10(ms) - low) / (high - low))

    yield label(MARGIN, TOP - 15, f"end to end, p99 of each {found['seconds'] / count:.3g} s, ms")
    for ms in [*(step * 10**decade for decade in range(low, high) for step in (1, 2, 5)), 10**high]:
        yield f'<path d="M{LEFT} {y_of(ms)}H{RIGHT}" stroke="{GRID}"/>'
        yield label(LEFT - 6, y_of(ms) + 4, f"{ms:,g}", anchor="end")
    for sixth in range(7):
        yield label(x_of(sixth / 6), BOTTOM + 18, f"{round(found['seconds'] * sixth / 6, 1):g} s", anchor="middle")

    for name, values in series.items():
        points = " ".join(f"{x_of((index + 0.5) / count)},{y_of(ms)}" for index, ms in enumerate(values) if ms)
        yield f'<polyline points="{points}" fill="none" stroke="{COLORS[name]}" stroke-width="2"/>'


def bars(found):
    """Yields a group of bars for each figure. Each group has its own linear scale from 0."""
    columns = {name: report.figures(found, turns) for name, turns in found["turns"].items()}
    for index, figure in enumerate(figure for figure in BARS if figure in columns["ouzel"]):
        top = TOP - 10 + index * BAR_GROUP_HEIGHT
        largest = max(column[figure] for column in columns.values()) or 1
        yield label(BARS_LEFT, top - 5, figure)
        for row, (name, column) in enumerate(columns.items()):
            y = top + row * BAR_HEIGHT
            length = math.ceil(BAR_LENGTH * column[figure] / largest)
            yield f'<rect x="{BARS_LEFT}" y="{y}" width="{length}" height="{BAR_HEIGHT - 1}" fill="{COLORS[name]}"/>'
            yield label(BARS_LEFT + length + 5, y + BAR_HEIGHT - 2, number(column[figure]), size=11)


def label(x, y, markup, color=INK, size=12, anchor="start"):
    return f'<text x="{x}" y="{y}" fill="{color}" font-size="{size}" text-anchor="{anchor}">{markup}</text>'
