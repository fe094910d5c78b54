"""Runs the steps of a tier side by side, as far as their loads allow."""

import contextlib
import os
import shlex
import signal
import subprocess
import time

from harness.results import OVERRUN, Results
from programs.tier.history import Outcome
from programs.tier.step import Load

# The loads that share the machine, each with the number of its steps at a time. A phase begins when the last has ended.
# On two cores, a second nemesis would itself cause the stalls that the first one looks for.
PHASES = (
    {Load.COMPUTES: 1, Load.WAITS: 3},
    {Load.STALLS: 2 if os.process_cpu_count() >= 4 else 1},
    {Load.TIMED: 1},
)
POLL_S = 0.02


class Scheduler:
    def __init__(self, history):
        self.history = history
        self.started = time.monotonic()
        self.running = []
        self.outcomes = {}

    def run(self, steps):
        """Returns name -> outcome. If it is interrupted, it ends the running steps and records none of them."""
        try:
            for slots in PHASES:
                self.run_phase([step for step in steps if step.load in slots], slots)
        finally:
            for running in self.running:
                running.process.send_signal(signal.SIGINT)
            for running in self.running:
                running.process.wait()
                running.kill_leftovers()
        return self.outcomes

    def run_phase(self, pending, slots):
        while pending or self.running:
            if step := next((step for step in pending if self.can_start(step, slots)), None):
                pending.remove(step)
                self.start(step)
            else:
                assert self.running, f"{pending[0].name} needs a step that does not run before it"
                self.wait_for_one()

    def can_start(self, step, slots):
        busy = sum(running.step.load == step.load for running in self.running)
        return busy < slots[step.load] and all(name in self.outcomes for name in step.needs)

    def start(self, step):
        if failed := [name for name in step.needs if self.outcomes[name].failed]:
            self.report(f"{step.name}: FAILED, because it needs {failed[0]}")
            self.outcomes[step.name] = Outcome(failed=1)
            return
        self.report(f"{step.name}: {step.shown()}")
        self.running.append(RunningStep(step, self.history.log_of(step)))

    def wait_for_one(self):
        while not (ended := next((running for running in self.running if running.has_ended()), None)):
            time.sleep(POLL_S)
        self.running.remove(ended)
        ended.kill_leftovers()

        outcome = self.outcomes[ended.step.name] = ended.outcome()
        self.history.record(ended.step, outcome)
        verdict = "FAILED" if outcome.failed else "ok"
        self.report(f"{ended.step.name}: {verdict} in {outcome.wall_s:.0f} s, with {outcome.cpu_s:.0f} s of CPU")

    def report(self, text):
        minutes, seconds = divmod(int(time.monotonic() - self.started), 60)
        print(f"[{minutes:2}:{seconds:02}] {text}")


class RunningStep:
    def __init__(self, step, log):
        self.step = step
        self.log = log
        self.started = time.monotonic()
        self.cpu_s = 0
        with open(log, "wb") as output:
            # `timeout` gives the step a process group, and passes signals on to it. SIGINT lets a suite clean up.
            self.process = subprocess.Popen(
                ["timeout", "--signal=INT", "--kill-after=60", str(step.within_s()), *shlex.split(step.command)],
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                env=os.environ | step.environment,
            )

    def has_ended(self):
        pid, status, usage = os.wait4(self.process.pid, os.WNOHANG)
        if pid:
            self.process.returncode = os.waitstatus_to_exitcode(status)
            self.cpu_s = usage.ru_utime + usage.ru_stime
        return pid != 0

    def kill_leftovers(self):
        """Ends the rest of the step's process group, which would disturb the timed steps."""
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.killpg(self.process.pid, signal.SIGKILL)

    def outcome(self):
        """Judges the step after its end. Prints its output if a check has failed or was skipped."""
        output = self.log.read_text(errors="replace")
        results = Results()
        self.step.count(results, self.step.name, self.process.returncode, output)
        results.refuse_skips()

        if results.failed or results.skipped:
            print(f"\n== the output of {self.step.name}, from {self.log}\n{output}")
        if self.process.returncode == OVERRUN:
            print(f"{self.step.name} has exceeded its time limit of {self.step.within_s()} s")
        return Outcome(
            results.passed,
            results.failed,
            results.skipped,
            results.excused,
            time.monotonic() - self.started,
            self.cpu_s,
            str(self.log),
        )
