"""Checks with real brokers that no shortage of the host becomes permanent, and that no other user can read their files.

Floods every port with idle connections, takes all descriptors from a running broker, and leaves a small ext4 without
space or without inodes. The small file systems need root and loop devices. The last line is
`N passed, N failed, N skipped`, in checks.
"""
import os

from harness import command
from harness.results import Results
from suites.shortage import descriptors, disks, privacy

# Each scenario, with the numbers of shards of the short form and of the long form.
SCENARIOS = {
    "flood": (descriptors.flood, [2], [1, 16, 64]),
    "lowered-limit": (descriptors.lowered_limit, [1], [4]),
    "many-segments": (descriptors.many_segments, [], [1]),
    "no-space": (disks.no_space, [2], [1, 8]),
    "no-inodes": (disks.no_inodes, [], [1, 4]),
    "full-metadata": (disks.full_metadata, [], [1]),
    "privacy": (privacy.of_a_cluster, [1], [2]),
}


def main():
    parser = command.parser("ci/shortage", __doc__)
    parser.add_argument("--short", action="store_true", help="fewer scenarios and fewer shards")
    parser.add_argument("--only", action="append", choices=SCENARIOS, help="only this scenario; may be repeated")
    parser.add_argument("--shards", type=int, help="only this number of shards")
    asked = parser.parse_args()
    results = Results()
    binary = command.ouzel(asked.profile)
    lack = disks.prepare()
    for name in asked.only or SCENARIOS:
        scenario, short, long = SCENARIOS[name]
        for shards in [asked.shards] if asked.shards else short if asked.short else long:
            print(f"{name}, {shards} shard(s)")
            if lack and scenario.__module__ == disks.__name__:
                results.excuse(lack)
                continue
            with results.directory("shortage", asked.keep) as directory:
                scenario(results, binary, os.path.abspath(directory), shards)
    return results.end()
