"""The counts of the programs in ci/. Every program ends with the line `N passed, N failed, N skipped`.

A skipped check fails the suite, unless the machine cannot run it or the caller passes `--allow-skips`.
"""

import contextlib
import os
import re
import shutil
import signal
import subprocess
import tempfile
import threading
import time
import traceback

# Time limit for a result that a check waits for.
WITHIN_S = 90
# Time limit for a run of `cargo test` that has no limit of its own.
TESTS_S_MAX = 1500
# Time limit for the output of a command that has ended. A process that it has left behind may keep the pipe open.
OUTPUT_S_MAX = 10
# The exit code of `timeout` at the time limit.
OVERRUN = 124
# `--allow-skips` sets this variable, so that the suites of a run inherit the option.
ALLOW_SKIPS = "CI_ALLOW_SKIPS"
LINE = re.compile(r"^(\d+) passed, (\d+) failed, (\d+) skipped$", re.MULTILINE)
# The line that `Results.excuse` prints.
EXCUSE_LINE = re.compile(r"^  skipped (\d+), because of this machine: ", re.MULTILINE)
# A test that runs its own binary again with a filter prints such a line as well. Those lines have tests that were
# filtered out.
CARGO_LINE = re.compile(
    r"^test result: .*\. (\d+) passed; (\d+) failed; (\d+) ignored; .* 0 filtered out;", re.MULTILINE
)
# The tests that cargo-nextest has selected, and those that have passed. It calls the tests outside its filter skipped.
NEXTEST_LINE = re.compile(r"^ *Summary \[.*\] (?:\d+/)?(\d+) tests? run: (\d+) passed", re.MULTILINE)


class Results:
    def __init__(self):
        self.passed = self.failed = self.skipped = 0
        # The skipped checks that the machine cannot run.
        self.excused = 0
        # Several threads may add results.
        self.lock = threading.RLock()

    def add(self, passed=0, failed=0, skipped=0, excused=0):
        with self.lock:
            self.passed += passed
            self.failed += failed
            self.skipped += skipped
            self.excused += excused

    def check(self, holds, fact):
        print(f"  {'ok    ' if holds else 'FAILED'} {fact}")
        self.add(bool(holds), not holds)
        return holds

    def fail(self, why):
        print(f"  FAILED {why}")
        self.add(failed=1)

    def skip(self, why, count=1):
        print(f"  skipped: {why}")
        self.add(skipped=count)

    def excuse(self, why, count=1):
        """Skips checks that the machine cannot run, for example without root. These do not fail the suite."""
        print(f"  skipped {count}, because of this machine: {why}")
        self.add(skipped=count, excused=count)

    def add_command(self, title, status, _output):
        """Adds a command that is one check."""
        if status:
            self.fail(f"{title} ended with exit code {status}")
        else:
            self.add(passed=1)

    def add_suite(self, title, status, output):
        self.add(excused=sum(map(int, EXCUSE_LINE.findall(output))))
        self.add_counts(title, status, LINE.findall(output)[-1:])

    def add_cargo_test(self, title, status, output):
        self.add_counts(title, status, CARGO_LINE.findall(output))

    def add_nextest(self, title, status, output):
        self.add_counts(
            title,
            status,
            [(passed, int(selected) - int(passed), 0) for selected, passed in NEXTEST_LINE.findall(output)[-1:]],
        )

    def add_counts(self, title, status, lines):
        """Adds the passed, failed and skipped checks of a command. A crash, or a run without a check, is a failure."""
        found = [tuple(map(int, counts)) for counts in lines]
        for counts in found:
            self.add(*counts)
        if (status and not any(failed for _, failed, _ in found)) or not any(map(sum, found)):
            self.fail(
                f"{title} ended with exit code {status} and no failed test: a build error, a crash, the time limit, or no test"
            )

    def refuse_skips(self):
        """Adds a failure if there is none, and a check was skipped without an excuse."""
        if self.skipped > self.excused and not self.failed and not os.environ.get(ALLOW_SKIPS):
            self.fail(
                f"{self.skipped - self.excused} skipped, although the machine can run them; --allow-skips accepts this"
            )

    def end(self):
        """Prints the last line of the suite. Returns its exit code."""
        self.refuse_skips()
        print(f"{self.passed} passed, {self.failed} failed, {self.skipped} skipped")
        return int(self.failed > 0)

    @contextlib.contextmanager
    def directory(self, name, keep, place=None):
        """Makes a directory for data and logs, which stays if a check fails. An unexpected exception is a failed check,
        so that the last line of the suite is always printed.
        """
        made = tempfile.mkdtemp(prefix=f"ouzel-{name}-", dir=place)
        try:
            yield made
        except Exception as error:
            traceback.print_exc()
            self.check(False, f"all steps end: {str(error) or type(error).__name__}")
        if self.failed or keep:
            print(f"data and logs: {made}")
        else:
            shutil.rmtree(made, ignore_errors=True)


class Steps(Results):
    """The results of other commands, added up."""

    def __init__(self):
        super().__init__()
        self.started = time.monotonic()

    def seconds(self):
        return time.monotonic() - self.started

    def heading(self, title):
        print(f"\n== {title} (after {self.seconds():.0f} s)")

    def run(self, command, within_s=None, **options):
        """Runs a command and prints its output. Returns its exit code and its output."""
        limit = ["timeout", "--kill-after=10", str(within_s)] if within_s else []
        child = subprocess.Popen(
            [*limit, *map(str, command)],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            errors="replace",
            **options,
        )
        lines = []

        def read():
            with child.stdout:
                for line in child.stdout:
                    lines.append(line)
                    print(line, end="")

        reader = threading.Thread(target=read, daemon=True)
        reader.start()
        try:
            child.wait()
        except KeyboardInterrupt:
            # `timeout` has a process group of its own, which Ctrl-C does not reach.
            child.send_signal(signal.SIGINT)
            child.wait()
            raise
        reader.join(OUTPUT_S_MAX)
        if within_s and child.returncode == OVERRUN:
            print(f"the time limit of {within_s} s is exceeded")
        return child.returncode, "".join(lines)

    def step(self, title, *command, count=Results.add_command, **options):
        """Runs a command, adds its results with the method `count`, and prints its times. Returns whether it passes."""
        self.heading(title)
        before = os.times()
        status, output = self.run(command, **options)
        after = os.times()

        count(self, title, status, output)
        cpu_s = after.children_user + after.children_system - before.children_user - before.children_system
        print(f"{title}: {after.elapsed - before.elapsed:.0f} s, with {cpu_s:.0f} s of CPU")
        return status == 0

    def suite(self, title, *command, **options):
        self.step(title, *command, count=Results.add_suite, **options)

    def cargo_test(self, title, *command, within_s=TESTS_S_MAX, **options):
        """Runs `cargo test`, with all of its tests even after a failure."""
        self.step(
            title, *command, "--locked", "--no-fail-fast", count=Results.add_cargo_test, within_s=within_s, **options
        )


def until(expected, look, within_s=WITHIN_S, every_s=0.2):
    """Returns the first result of `look` that equals `expected`, or the last result before the time limit."""
    end = time.monotonic() + within_s
    found = look()
    while found != expected and time.monotonic() < end:
        time.sleep(every_s)
        found = look()
    return found


def table(rows):
    """Returns a table in Markdown. The first row has the headings."""
    widths = [max(map(len, column)) for column in zip(*rows)]
    lines = ["| " + " | ".join(cell.ljust(width) for cell, width in zip(row, widths)) + " |" for row in rows]
    return "\n".join([lines[0], "|" + "|".join("-" * (width + 2) for width in widths) + "|", *lines[1:]])


def some(faults):
    """Returns the first fault and the number of all, or an empty text."""
    return f"{faults[0]} ({len(faults)} such)" if len(faults) > 1 else "".join(faults)
