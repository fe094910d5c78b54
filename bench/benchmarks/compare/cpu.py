"""The use of the cores during a window of time, and the signs that a side was starved of CPU or is still cold."""

import collections
import contextlib
import os
import time
from pathlib import Path
from statistics import mean

from benchmarks import measuring

# The least idle share of the cores over a run. The choice of the rate asks for more, so that noise does not void a run.
IDLE_MIN, IDLE_MIN_FOR_CHOICE = 0.25, 0.35
# More windows than this share without idle time would decide the p99.
SATURATED_SHARE_MAX = 0.02
# The largest share of the cores that the hypervisor may withhold.
STOLEN_MAX = 0.05
# A JVM is warm if its compilers take less than this share of its CPU time.
COMPILING_MAX = 0.05

Thread = collections.namedtuple("Thread", "name ran_s waited_s")


class Meter:
    """The CPU of the brokers, of the clients' JVM and of the machine."""

    def __init__(self, brokers, clients):
        self.parts = {"brokers": brokers, "clients": [clients]}
        self.last = self.look()

    def read(self):
        """Returns the mean number of cores for each use since the last call. `waiting` is the run queue."""
        before, self.last = self.last, self.look()
        spent = collections.Counter(dict.fromkeys(["brokers_compiling", "clients_compiling", "kernel"], 0))
        for (use, source), seconds in self.last.items():
            spent[use] += seconds - before.get((use, source), 0)

        elapsed_s = spent.pop("clock")
        return {"all": len(os.sched_getaffinity(0)), **{use: seconds / elapsed_s for use, seconds in spent.items()}}

    def look(self):
        """Returns (use, source) -> seconds so far. Each thread is a source of its own, because threads end."""
        found = {(use, "machine"): seconds for use, seconds in {"clock": time.monotonic(), **machine_s()}.items()}
        found |= {("kernel", worker): seconds for worker, seconds in measuring.kernel_worker_times().items()}
        for part, children in self.parts.items():
            found[part, "processes"] = sum(child.cpu_s() for child in children)
            for path, thread in threads(child.process.pid for child in children).items():
                found["waiting", path] = thread.waited_s
                if "CompilerThre" in thread.name:
                    found[f"{part}_compiling", path] = thread.ran_s
        return found


def average(windows):
    return {name: mean(window["cores"][name] for window in windows) for name in windows[0]["cores"]}


def starvation(windows, idle_min=IDLE_MIN):
    """Returns the evidence that a side lacked CPU during these windows, or None."""
    cores = average(windows)
    saturated = sum(window["cores"]["idle"] < (1 - measuring.BOUND_SHARE) * cores["all"] for window in windows)
    if cores["idle"] < idle_min * cores["all"]:
        return f"the cores were idle for only {cores['idle'] / cores['all']:.0%} of the time"
    if saturated > SATURATED_SHARE_MAX * len(windows):
        return f"the cores were saturated in {saturated} of {len(windows)} windows"
    if cores["stolen"] > STOLEN_MAX * cores["all"]:
        return f"the hypervisor withheld the cores for {cores['stolen'] / cores['all']:.0%} of the time"
    # Threads also wait beside idle cores, for example if they are pinned.
    if cores["waiting"] > cores["all"]:
        return f"on average, {cores['waiting']:.1f} threads waited for a core"
    return None


def is_warm(windows, part):
    cores = average(windows)
    return cores[f"{part}_compiling"] <= COMPILING_MAX * cores[part]


def machine_s():
    """Returns the idle and the stolen time of the cores that this process may use."""
    names = {f"cpu{core}" for core in os.sched_getaffinity(0)}
    rows = [fields for name, *fields in map(str.split, Path("/proc/stat").read_text().splitlines()) if name in names]
    _, _, _, idle, iowait, _, _, stolen, *_ = (
        sum(map(int, column)) / os.sysconf("SC_CLK_TCK") for column in zip(*rows)
    )
    return {"idle": idle + iowait, "stolen": stolen}


def threads(pids):
    found = {}
    for path in (path for pid in pids for path in Path(f"/proc/{pid}/task").iterdir()):
        # A thread may end meanwhile.
        with contextlib.suppress(OSError):
            ran_ns, waited_ns, _ = map(int, (path / "schedstat").read_text().split())
            found[path] = Thread((path / "comm").read_text(), ran_ns / 1e9, waited_ns / 1e9)
    return found
