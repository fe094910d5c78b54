"""Turns the samples of a soak into the picture and the tables of docs/internals/nemesis.md. It writes the picture, and
prints the tables in Markdown.
"""

import argparse
import json
import pathlib

from harness.results import table
from programs.nemesis.soak import plots, trends

PLOTTED = [
    trends.MEMORY,
    trends.HEAP,
    trends.DESCRIPTORS,
    trends.CHILD_MEMORY,
    trends.DISK,
    trends.LATENCIES["Produce"],
]
MIB = 1 << 20
# The rows of the table of memory, each with a function of a sample's values.
MEMORY_PARTS = {
    "the caches": lambda values: sum(values.get(name, 0) for name in trends.CACHES) / MIB,
    "the schema registry": lambda values: values.get(trends.REGISTRY, 0) / MIB,
    "other live blocks": lambda values: values[trends.HEAP] - values.get(trends.REGISTRY, 0) / MIB,
    "free memory, and memory outside the heap": lambda values: values[trends.ANONYMOUS] - values[trends.HEAP],
    "child processes": lambda values: values[trends.CHILD_MEMORY],
}


def main():
    parser = argparse.ArgumentParser(prog=f"ci/start {__name__}", description=__doc__)
    parser.add_argument("samples", type=pathlib.Path, help="the samples.jsonl of a run")
    parser.add_argument("picture", type=pathlib.Path, help="the file to write, such as docs/soak.svg")
    asked = parser.parse_args()

    samples = [trends.Sample(**json.loads(line)) for line in asked.samples.read_text().splitlines()]
    found = trends.Trends(samples, [*trends.VETERAN_IDS, trends.COPIER])
    asked.picture.write_text(plots.picture(found, PLOTTED, samples[-1].at))
    print(f"{table(memory_table(samples))}\n\n{table(found.table())}")


def memory_table(samples):
    """Returns the medians of each part of the veterans' anonymous memory."""
    parts = [
        sample._replace(values={name: part(sample.values) for name, part in MEMORY_PARTS.items()})
        for sample in samples
        if sample.node in trends.VETERAN_IDS
    ]
    found = trends.Trends(parts, trends.VETERAN_IDS)

    rows = [["Anonymous memory, MiB", *(f"Quarter {number + 1}" for number in range(trends.QUARTERS))]]
    for name in MEMORY_PARTS:
        quarters = zip(*(found.medians(node, name) for node in trends.VETERAN_IDS))
        rows.append([name, *("; ".join(f"{value:.1f}" for value in quarter) for quarter in quarters)])
    return rows
