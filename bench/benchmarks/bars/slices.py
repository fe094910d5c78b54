"""Compares two p99 on a noisy host: subject and reference take turns in short slices, and their latencies are pooled."""

import contextlib
import json
import statistics
import subprocess
import sys
import time

from benchmarks.measuring import REFERENCE_SPREAD_MAX, Missing, pinned, spread

# A reference whose p99 is more than this multiple of its median has measured the host.
TAIL_MAX = 10
# Latencies in one piece of a long slice.
PIECE = 1000


class Probe:
    """The process of probe.py. `slices` has a list of latencies in microseconds for each slice of each side."""

    def __init__(self, *words, core=None):
        self.slices, self.marks = {"subject": [], "reference": []}, []
        self.process = subprocess.Popen(
            [sys.executable, "-m", "benchmarks.bars.probe", *map(str, words)],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            bufsize=1,
            preexec_fn=None if core is None else pinned(core),
        )
        self.line()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()

    def line(self):
        if line := self.process.stdout.readline():
            return line
        raise Missing(f"the light load ended with {self.process.wait()}")

    @contextlib.contextmanager
    def sending(self, warm_up_s):
        self.process.stdin.write("\n")
        time.sleep(warm_up_s)
        yield
        self.process.stdin.write("\n")
        samples = json.loads(self.line())
        for side, start, end in self.marks:
            self.slices[side].append([round(1e6 * seconds) for due, seconds in samples if start <= due < end])
        self.marks.clear()

    def mark(self, side, start, end):
        """Makes a slice of the requests that were due between two times."""
        self.marks.append((side, start, end))

    def measure(self, side, seconds):
        start = time.monotonic()
        time.sleep(seconds)
        self.mark(side, start, start + seconds)


def compared(subject, reference, limit):
    """Returns the verdict's word, and the figures.

    >>> calm, slow, noisy = [300] * 1000, [300] * 980 + [900] * 20, [300] * 900 + [2500] * 100
    >>> def word(subject, reference): return compared(subject, reference, 1.5)[0]
    >>> word([calm] * 6, [calm] * 6), word([slow] * 6, [calm] * 6), word([noisy] + [calm] * 5, [calm] * 6)
    ('holds', 'falls short', 'falls short')

    Noise does not excuse a slow subject, whether it meets one half of the reference, both halves, or all slices.

    >>> word([slow] * 6, [noisy] + [calm] * 5), word([slow] * 6, [noisy] * 2 + [calm] * 4)
    ('void', 'void')
    >>> word([slow] * 6, [[300] * 900 + [20_000] * 100] * 6), word([calm] * 6, [noisy] + [calm] * 5)
    ('void', 'holds')
    """
    with_us, without_us, median_us = percentile(subject), percentile(reference), percentile(reference, 50)
    halves = sorted(percentile(reference[first::2]) for first in (0, 1))
    low, high = halves if spread(halves) > REFERENCE_SPREAD_MAX else (without_us, without_us)
    # Noise raises both pooled figures to the same level. The median slice shows a difference below that level.
    typical = typical_p99(subject) / typical_p99(reference)
    text = (
        f"{with_us / without_us:.2f} (p99 {with_us / 1000:.2f} of {without_us / 1000:.2f} ms; median slice {typical:.2f}; reference: "
        f"p50 {median_us / 1000:.2f}, halves {halves[0] / 1000:.2f} and {halves[1] / 1000:.2f}; {len(subject)} + {len(reference)} slices)"
    )
    if (
        with_us <= limit * min(low, TAIL_MAX * median_us)
        and typical <= limit
        and typical_p99(reference) <= TAIL_MAX * median_us
    ):
        return "holds", text
    return "falls short" if with_us > limit * (without_us if typical > limit else high) else "void", text


def percentile(slices, percent=99):
    pooled = sorted(latency for latencies in slices for latency in latencies)
    return pooled[len(pooled) * percent // 100]


def typical_p99(slices):
    """Returns the p99 of the median slice. Long slices are cut, because they meet noise more often than short ones."""
    return statistics.median(
        percentile([latencies[at : at + PIECE]])
        for latencies in slices
        for at in range(0, max(1, len(latencies) - PIECE // 2), PIECE)
    )
