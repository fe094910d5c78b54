"""The results of a suite. Every suite ends with the line `N passed, N failed, N skipped`."""
import contextlib
import re
import shutil
import subprocess
import tempfile
import threading
import time
import traceback

# Time limit for a result that a check waits for.
WITHIN_S = 90
# Time limit for a run of `cargo test`.
TESTS_S_MAX = 1500
LINE = re.compile(r"^(\d+) passed, (\d+) failed, (\d+) skipped$", re.MULTILINE)
# A test that runs its own binary again with a filter prints such a line as well. Those lines have tests that were
# filtered out.
CARGO_LINE = re.compile(r"^test result: .*\. (\d+) passed; (\d+) failed; (\d+) ignored; .* 0 filtered out;", re.MULTILINE)


class Results:
    def __init__(self):
        self.passed = self.failed = self.skipped = 0
        # Several threads may add results.
        self.lock = threading.RLock()

    def add(self, passed=0, failed=0, skipped=0):
        with self.lock:
            self.passed, self.failed, self.skipped = self.passed + passed, self.failed + failed, self.skipped + skipped

    def check(self, holds, fact):
        print(f"  {'ok    ' if holds else 'FAILED'} {fact}")
        self.add(bool(holds), not holds)
        return holds

    def equal(self, fact, found, expected):
        holds = found == expected
        return self.check(holds, fact if holds else f"{fact}: {found!r}, expected {expected!r}")

    def skip(self, why, count=1):
        print(f"  skipped: {why}")
        self.add(skipped=count)

    def end(self):
        """Prints the last line of the suite. Returns its exit code."""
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
        lines = []
        with subprocess.Popen([*limit, *map(str, command)], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, errors="replace",
                              **options) as child:
            for line in child.stdout:
                print(line, end="")
                lines.append(line)
        return child.returncode, "".join(lines)

    def step(self, title, *command, **options):
        """Runs a command that is one check."""
        self.heading(title)
        status, _ = self.run(command, **options)
        self.add(status == 0, status != 0)
        if status:
            print(f"{title} failed")
        return status == 0

    def suite(self, title, *command, **options):
        """Adds the results of a suite. A suite that crashes is one failure. Returns its output."""
        self.heading(title)
        status, output = self.run(command, **options)
        found = [tuple(map(int, counts)) for counts in LINE.findall(output)[-1:]]
        self.ended(title, status, found)
        return output

    def cargo_test(self, command, *words, **options):
        """Runs tests, all of them even after a failure, and adds their results."""
        self.heading(command)
        status, output = self.run([*command.split(), "--locked", "--no-fail-fast", *words], within_s=TESTS_S_MAX, **options)
        self.ended(command, status, [tuple(map(int, counts)) for counts in CARGO_LINE.findall(output)])

    def ended(self, title, status, found):
        for counts in found:
            self.add(*counts)
        if (status and not any(failed for _, failed, _ in found)) or not any(map(sum, found)):
            print(f"{title} ended with exit code {status} and no failed test: a build error, a crash, the time limit, or no test")
            self.add(failed=1)


class Cells(Results):
    """The results of a table, and the first fault of each failed cell."""

    def __init__(self):
        super().__init__()
        self.cells, self.failures = {}, []

    def judge(self, row, column, fault):
        """Counts one check of a cell. A cell that failed once stays failed."""
        with self.lock:
            self.add(not fault, bool(fault))
            if fault:
                self.failures.append(f"{row}, {column}: {fault}")
                self.cells[row, column] = "fails"
                print(f"FAILED  {self.failures[-1]}")
            else:
                self.cells.setdefault((row, column), "yes")

    def check(self, holds, fact):
        self.judge("run", "run", "" if holds else fact)

    def end(self):
        print("\n".join(self.failures), end="\n" * bool(self.failures))
        return super().end()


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
