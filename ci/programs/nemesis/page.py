"""The tables of ci/nemesis, and its page: one file without scripts, with a timeline for each run."""

from html import escape

from harness.results import table
from programs.nemesis.history import PAUSE_S, STALL_S_MAX, TIMED_CHECKS
from programs.nemesis.soak import plots

# The sizes of a timeline, in pixels.
WIDTH, LABELS, ROW = 1280, 230, 26
TICKS_MAX, NAMED_FAULTS_MAX = 15, 60
VIOLATIONS_SHOWN = 20
STYLE = """
:root { color-scheme: light dark; --line: #8884; --fault: #4c78c8; --pause: #e0a030; --bad: #d6403a; --good: #2e9a58 }
body { font: 14px/1.45 system-ui, sans-serif; max-width: 1280px; margin: 2em auto; padding: 0 1em }
h2 { margin-top: 2.2em } table { border-collapse: collapse; margin: 1em 0 } summary { cursor: pointer }
th, td { text-align: left; vertical-align: top; padding: .2em 1.2em .2em 0; border-bottom: 1px solid var(--line) }
td:not(:last-child) { white-space: nowrap } .ok { color: var(--good) } .failed { color: var(--bad) }
svg { width: 100% } text { fill: currentColor; font-size: 12px }
line { stroke: var(--line) } .fault { fill: var(--fault) } .healing { fill: var(--fault); opacity: .3 } .band { fill: #8882 }
.pause { fill: var(--pause) } .bad { fill: var(--bad) } .well { fill: var(--good) } .unwell { fill: #888 }
.plots { display: grid; grid-template-columns: 1fr 1fr } polyline { fill: none; stroke-linecap: round; stroke-linejoin: round }
"""
LEGEND = """Dark blue: a fault. Light blue: the time until the cluster is whole. Amber: a pause of a second or more in one
partition or group. Dots: the status of a node, green if it says that all is well. Red: a violation. Point at a mark for details."""


def judge(title, outcome, results):
    """Prints the table of a run, and adds its checks to the results."""
    with results.lock:
        print(f"\n{title}, {outcome.acked} acknowledged records")
        print(f"\n{table(outcome.figures or fault_rows(outcome))}\n")
        if outcome.transactions:
            print(f"{table(outcome.transactions)}\n")
        if outcome.trends:
            print(f"{table(outcome.trends.table())}\n")
        for check, fact in outcome.checks.items():
            results.check(not outcome.texts(check), f"{check}: {outcome.verdict(check) or fact}")
        if violated := [check for check in outcome.checks if outcome.texts(check)]:
            print(
                f"\nviolations of safety: {', '.join(check for check in violated if check not in TIMED_CHECKS) or 'none'}"
            )
            print(
                f"violations that a busy host can cause: {', '.join(check for check in violated if check in TIMED_CHECKS) or 'none'}"
            )
            if outcome.host_load:
                print(f"load average for each core: {outcome.host_load:.1f}")


def summary(outcomes):
    """Returns a table with a row for each run."""
    return [
        ["run", "shards", "faults", "acknowledged", "longest stall in s", "violated checks"],
        *(
            [
                name,
                " ".join(map(str, one.shards)),
                str(len(one.faults)),
                str(one.acked),
                f"{one.longest_s('probes'):.1f}",
                ", ".join(check for check in one.checks if one.texts(check)) or "none",
            ]
            for name, one in outcomes.items()
        ),
    ]


def fault_rows(outcome):
    """Returns a table with a row for each fault. Its pauses are those that began before the next fault."""
    producers = [row for row in outcome.pauses if row.endswith("producer")]
    rows = [
        [
            "at s",
            "fault",
            "nodes",
            "held s",
            "whole after s",
            *(f"pause of {row.removesuffix(', producer')}" for row in ["probes", *producers]),
            "violated checks",
        ]
    ]
    for fault in outcome.faults:

        def longest(row):
            found = [
                last - first for first, last, _ in outcome.pauses[row] if outcome.fault_at(first + PAUSE_S) is fault
            ]
            return f"{max(found):.1f}" if found else f"< {PAUSE_S}"

        rows.append(
            [
                f"{fault.began:.0f}",
                "+ " * fault.overlaps + fault.kind,
                " ".join(map(str, fault.nodes)),
                f"{fault.ended - fault.began:.0f}",
                f"{fault.healed - fault.ended:.1f}",
                *map(longest, ["probes", *producers]),
                ", ".join(sorted({found.check for found in outcome.violations if outcome.fault_at(found.at) is fault})),
            ]
        )
    return rows


def write(path, outcomes):
    failed = sum(bool(outcome.violations) for outcome in outcomes.values())
    verdict = f'<span class="failed">violations in {failed} of' if failed else '<span class="ok">no violation in'
    write_body(
        path,
        f"<h1>ci/nemesis: {verdict} {len(outcomes)} finished run(s)</span></h1>{html_table(summary(outcomes))}<p>{LEGEND}</p>"
        f"{''.join(section(name, outcome) for name, outcome in outcomes.items())}",
    )


def write_body(path, body):
    with open(path, "w") as file:
        file.write(
            f'<!doctype html><html lang="en"><meta charset="utf-8"><title>ci/nemesis</title><style>{STYLE}</style>{body}</html>\n'
        )


def section(name, outcome):
    checks = ""
    for check, fact in outcome.checks.items():
        texts = outcome.texts(check)
        shown = "".join(f"<li>{escape(text)}" for text in texts[:VIOLATIONS_SHOWN])
        result = f'<td class="failed">{len(texts)} violation(s)' if texts else '<td class="ok">ok'
        checks += f"<tr><td>{escape(check)}{result}<td>{escape(fact)}{shown and f'<ul>{shown}</ul>'}"
    details = ["details", *(fault.text for fault in outcome.faults)]
    rows = outcome.figures or [[*row, text] for row, text in zip(fault_rows(outcome), details)]
    trends = html_trends(outcome.trends, outcome.seconds) if outcome.trends else ""
    return f"<h2>{escape(name)}</h2>{trends}{Timeline(outcome).svg()}<table>{checks}</table>{html_table(rows)}{html_table(outcome.transactions)}"


def html_trends(trends, seconds):
    return plots.html(trends, seconds) + html_table(trends.table())


def html_table(rows):
    return (
        "<table>"
        + "".join(
            "<tr>" + "".join(f"<{'td' if index else 'th'}>{escape(cell)}" for cell in row)
            for index, row in enumerate(rows)
        )
        + "</table>"
    )


class Timeline:
    """Rows for the nodes, the pauses and the violations. The names of the faults take two rows above them."""

    def __init__(self, outcome):
        self.outcome = outcome
        nodes = {
            *range(1, len(outcome.shards) + 1),
            *(call.node for call in outcome.statuses),
            *(node for fault in outcome.faults for node in fault.nodes),
        }
        self.rows = ["", "", *(f"node {node}" for node in sorted(nodes)), *outcome.pauses, "violations"]

    def x(self, at):
        return round(LABELS + (WIDTH - LABELS - 30) * min(max(at / self.outcome.seconds, 0), 1), 1)

    def y(self, row):
        return ROW * self.rows.index(row)

    def bar(self, row, start, end, kind, title):
        return (
            f'<rect class="{kind}" x="{self.x(start)}" y="{self.y(row) + 4}" width="{max(self.x(end) - self.x(start), 3):.1f}" height="{ROW - 13}">'
            f"<title>{escape(title)}</title></rect>"
        )

    def svg(self):
        height = ROW * len(self.rows)
        return f'<svg viewBox="0 0 {WIDTH} {height + ROW}" role="img">{"".join([*self.grid(height), *self.faults(height), *self.marks()])}</svg>'

    def grid(self, height):
        for row in self.rows[2:]:
            yield f'<text y="{self.y(row) + 16}">{escape(row)}</text><line x2="{WIDTH}" y1="{self.y(row) + ROW}" y2="{self.y(row) + ROW}"/>'
        step_s = 10 * (1 + int(self.outcome.seconds / TICKS_MAX / 10))
        for at in range(0, int(self.outcome.seconds) + 1, step_s):
            yield f'<text x="{self.x(at)}" y="{height + 18}" text-anchor="middle">{at} s</text>'

    def faults(self, height):
        for number, fault in enumerate(self.outcome.faults):
            left, top = self.x(fault.began), 12 + 18 * (number % 2)
            yield f'<rect class="band" x="{left}" y="{top + 4}" width="{max(self.x(fault.ended) - left, 3):.1f}" height="{height - top - 4}"/>'
            if len(self.outcome.faults) <= NAMED_FAULTS_MAX:
                yield f'<text x="{left}" y="{top}">{fault.kind}</text>'
            for node in fault.nodes:
                yield self.bar(
                    f"node {node}",
                    fault.ended,
                    fault.healed,
                    "healing",
                    f"whole after {fault.healed - fault.ended:.1f} s",
                )
                yield self.bar(f"node {node}", fault.began, fault.ended, "fault", f"{fault.kind}: {fault.text}")

    def marks(self):
        for row, pauses in self.outcome.pauses.items():
            for first, last, name in sorted(pauses, key=lambda pause: pause[1] - pause[0]):
                yield self.bar(
                    row,
                    first,
                    last,
                    "bad" if row == "probes" and last - first > STALL_S_MAX else "pause",
                    f"{name}: {last - first:.1f} s",
                )
        for call in self.outcome.statuses:
            yield f'<circle class="{"well" if call.value else "unwell"}" cx="{self.x(call.began)}" cy="{self.y(f"node {call.node}") + ROW - 4}" r="2.5"/>'
        for found in self.outcome.violations:
            at = self.outcome.seconds if found.at is None else found.at
            yield self.bar("violations", at, at, "bad", f"{found.check}: {found.text}")
