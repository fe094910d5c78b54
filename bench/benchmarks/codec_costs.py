"""Measures the cost of inspecting compressed batches before they are stored. Prints the median of the broker's CPU
seconds per GB of payload, by codec and batch size.
"""
import collections
import itertools
import json
import statistics
import subprocess
import sys

from harness import command
from harness.results import table

CASES = list(itertools.product(["none", "lz4", "zstd", "gzip"], [16, 128, 1000]))


def main():
    parser = command.parser("bench/codecs", __doc__, keep=False, profile=False, skips=False)
    parser.add_argument("--rounds", metavar="N", type=int, default=3, help="runs of each case (default: 3)")
    parser.add_argument("--seconds", metavar="S", default="3", help="time of each run (default: 3)")
    parser.add_argument("--dir", default="/var/tmp", help="a directory on a real disk (default: /var/tmp)")
    parser.add_argument("--before", metavar="OUZEL", help="a binary of another version, measured in the same rounds")
    asked = parser.parse_args()
    ouzel = command.ouzel("release")
    binaries = {"before": asked.before, "after": ouzel} if asked.before else {"s/GB": ouzel}
    runs = collections.defaultdict(list)
    for number in range(1, asked.rounds + 1):
        print(f"round {number} of {asked.rounds}", file=sys.stderr)
        for (codec, kib), name in itertools.product(CASES, binaries):
            words = (f"bench produce --embedded --shards 1 --dialect kafka --compression {codec} --record-bytes 1024 "
                     f"--batch-bytes {kib * 1024} --in-flight 16 --warmup 1 --seconds {asked.seconds} --json")
            report = json.loads(subprocess.check_output([binaries[name], *words.split(), "--dir", asked.dir]))
            runs[codec, kib, name].append(report["broker_cpu_s_per_gb"])
    rows = [[codec, f"{kib} KiB", *(f"{statistics.median(runs[codec, kib, name]):.2f}" for name in binaries)]
            for codec, kib in CASES]
    print(table([["Codec", "Batch", *binaries], *rows]))
