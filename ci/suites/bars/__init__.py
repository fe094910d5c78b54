"""Runs the bars of docs/benchmarks.md in interleaved rounds and prints a table: bar, required, measured, and whether it
holds. Exits 1 if any falls short. A round takes every sample once, so that a change on the machine affects all samples.

Uses cores 0 (broker, fio) and 1 (generator). Needs about 17 GB of disk. Installs fio (apt-get) where it is missing.
"""
import json
import os
import sys
import tempfile

from suites import command, wire
from suites.bars import bars
from suites.bars.run import Machine, Missing

HEADER = ("bar", "required", "measured", "verdict")


def arguments():
    parser = command.parser("bench/bars", __doc__, keep=False, profile=False)
    parser.add_argument("--only", action="append", default=[], choices=[bar.name for bar in bars.BARS], metavar="NAME",
                        help="only this bar, may be repeated (--list names them)")
    parser.add_argument("--rounds", type=int, default=3, help="rounds of which medians are taken (default: 3)")
    parser.add_argument("--quick", action="store_true", help="short windows, a small journal, less data: to see that it runs, not to judge by")
    parser.add_argument("--json", action="store_true", help="one object of JSON with every sample instead of the table")
    parser.add_argument("--list", action="store_true", help="name the bars")
    parser.add_argument("--dir", type=os.path.abspath, default="/var/tmp", help="where data are kept while it runs; on a real disk (default: /var/tmp)")
    parser.add_argument("--ouzel", type=os.path.abspath, help="measure this binary instead of building one; examples and tests are still built")
    parser.add_argument("--before", type=os.path.abspath, metavar="OUZEL", help="take each sample with this older binary too, and print both")
    return parser.parse_args()


def take(machine, before, wanted, rounds):
    """Takes every sample that the wanted bars need, once in each round. The samples of the older binary, if there is
    one, are under the key `before`. The two binaries take turns at being first."""
    names = dict.fromkeys(name for bar in wanted for name in bar.samples)
    taken = []
    for number in range(1, rounds + 1):
        samples = {"before": {}} if before else {}
        sides = [(machine, samples), *([(before, samples["before"])] if before else [])]
        for name in names:
            print(f"round {number} of {rounds}: {name}", file=sys.stderr)
            for side, found in sides[::1 if number % 2 else -1]:
                found[name] = sample(name, side, found)
        taken.append(samples)
    return taken


def sample(name, machine, earlier):
    """Returns a sample, or the reason why it cannot be taken."""
    try:
        return bars.SAMPLES[name](machine, earlier)
    except Missing as missing:
        return missing
    except (OSError, wire.Refused) as error:
        return Missing(f"{name}: {error}")


def judge(bar, rounds):
    missing = {str(samples[name]) for samples in rounds for name in bar.samples if isinstance(samples[name], Missing)}
    if missing:
        return bars.Verdict("not measured", "; ".join(sorted(missing)))
    return bar.judge(rounds)


def print_table(rows):
    widths = [max(len(row[column]) for row in [HEADER, *rows]) for column in range(4)]
    for row in [HEADER, *rows]:
        print("  ".join(cell.ljust(width) for cell, width in zip(row, widths)).rstrip())


def main():
    args = arguments()
    if args.list:
        for bar in bars.BARS:
            print(f"{bar.name:20} {bar.required}")
        return 0
    if command.prepared("install_programs", "fio:fio", "taskset:util-linux") is None:
        return 1
    command.refuse_memory(args.dir)
    wanted = [bar for bar in bars.BARS if not args.only or bar.name in args.only]
    with tempfile.TemporaryDirectory(prefix="ouzel-bars-", dir=args.dir) as directory:
        machine = Machine(args.ouzel or command.built("ouzel", "ouzel", "dist"), directory, args.quick, {})
        before = args.before and Machine(args.before, directory, args.quick, machine.examples)
        rounds = take(machine, before, wanted, args.rounds)
    rows = []
    for bar in wanted:
        verdict = judge(bar, rounds)
        rows.append((bar.name, bar.required, verdict.measured, verdict.word))
        if before:
            rows.append((bar.name, "before", judge(bar, [samples["before"] for samples in rounds]).measured, ""))
    if args.json:
        print(json.dumps({"bars": [dict(zip(HEADER, row)) for row in rows], "rounds": rounds}, default=str))
    else:
        print_table(rows)
    return 1 if any(word == "falls short" for *_, word in rows) else 0
