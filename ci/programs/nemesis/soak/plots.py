"""The plots of a soak: one for each figure, with a line for each process."""

import collections
import math
from html import escape

from programs.nemesis.soak.trends import COPIER, name_of

# The sizes of a plot and its margins, in pixels.
WIDTH, HEIGHT, LEFT, RIGHT, TOP, BOTTOM = 630, 220, 85, 25, 32, 26
COLOURS = ["#4c78c8", "#d6403a", "#2e9a58", "#e0a030", "#9560c0"]
COPIER_COLOUR = "#777777"
TICKS_MAX = 6


def html(trends, seconds):
    nodes = " ".join(
        f'<b style="color: {colour_of(node)}">{name_of(node)}</b>'
        for node in sorted({sample.node for sample in trends.samples}, key=str)
    )
    return (
        f"<p>{nodes}. A bold line is a process that never restarts. A gap is a restart. Each sample is from the time between two rounds.</p>"
        f'<div class="plots">{"".join(Plot(trends, name, seconds).svg() for name in trends.names())}</div>'
    )


def picture(trends, names, seconds):
    """Returns an SVG file with the plots of these figures in two columns."""
    width, height = 2 * WIDTH, HEIGHT * math.ceil(len(names) / 2)
    lines = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {height}" font-family="sans-serif" font-size="13">',
        "<style>line{stroke:#ccc}polyline{fill:none;stroke-linecap:round;stroke-linejoin:round}</style>",
        f'<rect width="{width}" height="{height}" fill="white"/>',
    ]
    for number, name in enumerate(names):
        row, column = divmod(number, 2)
        plot = Plot(trends, name, seconds)
        lines += [f'<g transform="translate({column * WIDTH},{row * HEIGHT})">', *plot.axes(), *plot.curves(), "</g>"]
    return "\n".join([*lines, "</svg>\n"])


class Plot:
    def __init__(self, trends, name, seconds):
        self.name, self.veterans, self.minutes = name, trends.veterans, seconds / 60
        # (node, pid) -> pairs of a minute and a value.
        self.lines = collections.defaultdict(list)
        for sample in trends.samples:
            if name in sample.values:
                self.lines[sample.node, sample.pid].append((sample.at / 60, sample.values[name]))
        self.levels = ticks(max((value for line in self.lines.values() for _, value in line), default=0))

    def x(self, minute):
        return round(LEFT + (WIDTH - LEFT - RIGHT) * minute / self.minutes, 1)

    def y(self, value):
        return round(HEIGHT - BOTTOM - (HEIGHT - TOP - BOTTOM) * value / self.levels[-1], 1)

    def svg(self):
        return f'<svg viewBox="0 0 {WIDTH} {HEIGHT}" role="img">{"".join([*self.axes(), *self.curves()])}</svg>'

    def axes(self):
        yield f'<text x="{LEFT}" y="18" font-weight="bold">{escape(self.name)}</text>'
        for level in self.levels:
            yield f'<line x1="{LEFT}" x2="{WIDTH - RIGHT}" y1="{self.y(level)}" y2="{self.y(level)}"/>'
            yield f'<text x="{LEFT - 6}" y="{self.y(level) + 4}" text-anchor="end">{level:,.10g}</text>'
        for minute in ticks(self.minutes)[:-1]:
            yield f'<text x="{self.x(minute)}" y="{HEIGHT - 8}" text-anchor="middle">{minute:g} min</text>'

    def curves(self):
        for (node, _), line in self.lines.items():
            # The first point is doubled, so that a process with one sample has a dot.
            points = " ".join(f"{self.x(minute)},{self.y(value)}" for minute, value in [line[0], *line])
            yield f'<polyline points="{points}" stroke="{colour_of(node)}" stroke-width="{2.5 if node in self.veterans else 1}"/>'


def ticks(highest):
    """Returns round numbers from 0 to `highest` or just beyond."""
    highest = highest if highest > 0 else 1
    unit = 10 ** math.floor(math.log10(highest / TICKS_MAX))
    step = next(unit * factor for factor in (1, 2, 5, 10) if highest <= unit * factor * (TICKS_MAX + 1))
    return [step * number for number in range(math.ceil(highest / step) + 1)]


def colour_of(node):
    return COPIER_COLOUR if node == COPIER else COLOURS[(node - 1) % len(COLOURS)]
