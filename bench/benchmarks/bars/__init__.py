"""Runs the bars of docs/reference/benchmarks.md. Prints each as soon as it is known: bar, required, verdict, and
measured. Exits 1 if any falls short or cannot be measured. A round takes each sample of a bar once, so that a change on
the machine affects both sides of a ratio. Bars that share a sample share their rounds.

Uses cores 0 (broker, fio) and 1 (generator). Needs about 15 GB of disk. Installs fio and librdkafka (apt-get) and
Apache Kafka (Maven) where they are missing, and the stock clients (PyPI, Go modules) for the bars that use them.
"""

import contextlib
import doctest
import json
import os
import sys
import time
import traceback

from benchmarks import measuring
from benchmarks.bars import bars, slices
from benchmarks.bars.fixtures import Fixtures
from benchmarks.measuring import Machine, Missing

HEADER = ("bar", "required", "verdict", "measured")
LINE = "{:19}  {:36}  {:12}  {}"


def main():
    args = arguments()
    if args.list:
        for bar in bars.BARS:
            print(f"{bar.name:20} {bar.required}")
        return 0
    # The rule for noisy hosts is tried on planted latencies first.
    if doctest.testmod(slices).failed:
        return 1
    wanted = [bar for bar in bars.BARS if (bar.name in args.only or not args.only) and bar.name not in args.skip]
    rounds, rows = [{"before": {}} if args.before else {} for _ in range(args.rounds)], []
    output = sys.stderr if args.json else sys.stdout
    with measuring.prepared(args) as machine, contextlib.ExitStack() as stack:
        sides = [(stack.enter_context(Fixtures(machine)), rounds)]
        if args.before:
            before = Machine(args.before, machine.directory, args.quick)
            sides.append((stack.enter_context(Fixtures(before)), [samples["before"] for samples in rounds]))
        print(LINE.format(*HEADER), file=output)
        for group in groups(wanted):
            take(sides, dict.fromkeys(name for bar in group for name in bar.samples), args.rounds)
            for bar in group:
                verdict, *older = (judge(bar, taken) for _, taken in sides)
                for row in [
                    (bar.name, bar.required, verdict.word, verdict.measured),
                    *((bar.name, "before", "", old.measured) for old in older),
                ]:
                    rows.append(dict(zip(HEADER, row)))
                    print(LINE.format(*row), file=output)
    if args.json:
        print(json.dumps({"bars": rows, "rounds": rounds}, default=str))
    return int(any(row["verdict"] in ("falls short", "not measured") for row in rows))


def arguments():
    parser = measuring.parser("bench/bars", __doc__)
    names = {
        "action": "extend",
        "default": [],
        "type": measuring.names_of([bar.name for bar in bars.BARS]),
        "metavar": "NAME,...",
    }
    parser.add_argument("--only", **names, help="only these bars")
    parser.add_argument("--skip", **names, help="leave out these bars")
    parser.add_argument("--list", action="store_true", help="name the bars")
    parser.add_argument(
        "--before",
        type=os.path.abspath,
        metavar="OUZEL",
        help="take each sample with this older binary too, and print both",
    )
    return parser.parse_args()


def groups(wanted):
    """Joins neighbouring bars that share a sample."""
    found = []
    for bar in wanted:
        if not found or all(set(bar.samples).isdisjoint(other.samples) for other in found[-1]):
            found.append([])
        found[-1].append(bar)
    return found


def take(sides, names, rounds):
    """Takes these samples once in each round. Two binaries take turns at being first."""
    for fixtures, _ in sides:
        fixtures.keep_for([bars.SAMPLES[name] for name in names])
    for number in range(rounds):
        for name in names:
            started = time.monotonic()
            for fixtures, taken in sides[:: -1 if number % 2 else 1]:
                # After a failure, further rounds cannot save the bar.
                has_failed = number and isinstance(taken[number - 1][name], Missing)
                taken[number][name] = taken[number - 1][name] if has_failed else sample(name, fixtures)
            print(f"  round {number + 1} of {rounds}: {name}, {time.monotonic() - started:.0f} s", file=sys.stderr)


def sample(name, fixtures):
    """Returns a sample, or the reason why it cannot be taken. A failed build raises SystemExit."""
    try:
        return fixtures.take(bars.SAMPLES[name])
    except (Exception, SystemExit) as error:
        if not isinstance(error, Missing):
            traceback.print_exc()
        # The broker may have ended. The next sample gets a new fixture.
        fixtures.keep_for([])
        return Missing(f"{name}: {error}")


def judge(bar, rounds):
    missing = {str(samples[name]) for samples in rounds for name in bar.samples if isinstance(samples[name], Missing)}
    if missing:
        return bars.Verdict("not measured", "; ".join(sorted(missing)))
    try:
        return bar.judge(rounds)
    except Exception as error:
        traceback.print_exc()
        return bars.Verdict("not measured", repr(error))
