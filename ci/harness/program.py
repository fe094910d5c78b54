"""Programs that a suite starts and ends."""

import os
import subprocess

from harness.command import ROOT


def execute(*words, status=0, **options):
    """Runs a command in the repository. Returns its output. It must succeed with `status` 0, and fail with 1."""
    options = {"stdin": subprocess.DEVNULL, "stderr": subprocess.STDOUT, "cwd": ROOT, **options}
    done = subprocess.run(list(map(str, words)), stdout=subprocess.PIPE, text=True, **options)
    assert status is None or (done.returncode == 0) == (status == 0), (
        f"{words[0]} ended with {done.returncode}: {done.stdout[-3000:]}"
    )
    return done.stdout


class Child:
    """A child process: `start` of a subclass puts it into `process`."""

    process, stopped_within_s = None, 30

    def runs(self):
        return self.process is not None and self.process.poll() is None

    def cpu_s(self):
        """Returns the user and system time of all threads."""
        with open(f"/proc/{self.process.pid}/stat") as stat:
            fields = stat.read().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def memory_bytes(self, field="VmRSS"):
        """Returns a field of /proc/PID/status."""
        with open(f"/proc/{self.process.pid}/status") as status:
            return next(int(line.split()[1]) for line in status if line.startswith(field + ":")) * 1024

    def kill(self):
        """Sends SIGKILL and waits for the end."""
        if self.runs():
            self.process.kill()
            self.process.wait()

    def ask_to_end(self):
        self.process.terminate()

    def stop(self):
        """Asks the process to end, and kills it if it does not end in time. Returns whether it ends with status 0."""
        if not self.runs():
            return False
        self.ask_to_end()
        try:
            return self.process.wait(self.stopped_within_s) == 0
        except subprocess.TimeoutExpired:
            self.kill()
            return False


class Program(Child):
    """A program with its log. If it `responds`, `ask` reads its standard output. Otherwise the output goes to the log."""

    def __init__(self, command, log, responds=False):
        self.command, self.log, self.responds = command, log, responds

    def start(self):
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(
                self.command,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE if self.responds else log,
                stderr=log,
                text=True,
            )

    def ask(self):
        """Sends an empty line and returns the lines up to `end`."""
        try:
            self.process.stdin.write("\n")
            self.process.stdin.flush()
        except BrokenPipeError:
            return []
        return list(iter(lambda: self.process.stdout.readline().strip() or "end", "end"))


class Jvm(Program):
    """A Java program in a small JVM of its own."""

    def __init__(self, main, class_path, log, arguments=(), heap="256M", flags=(), responds=False):
        super().__init__(
            [
                "java",
                f"-Xmx{heap}",
                "-XX:TieredStopAtLevel=1",
                "-XX:+UseSerialGC",
                "-Dorg.slf4j.simpleLogger.showDateTime=true",
                "-Dorg.slf4j.simpleLogger.dateTimeFormat=HH:mm:ss.SSS",
                *flags,
                "-cp",
                class_path,
                main,
                *arguments,
            ],
            log,
            responds,
        )
