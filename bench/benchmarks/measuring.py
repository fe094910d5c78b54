"""Tools that the benchmarks share: runs of `ouzel bench` and fio, our own broker, and figures from /proc and /sys. Ends
every process that it starts, and judges nothing."""

import argparse
import contextlib
import glob
import json
import os
import shutil
import signal
import subprocess
import tempfile
import time

from harness import brokers, command, install, volumes, wire

BROKER_CORE = 0
GENERATOR_CORE = 1
# A core with a higher share of use is the bottleneck (docs/rules.md M1).
BOUND_SHARE = 0.9
# If the rounds of the reference differ by more than this factor, a comparison is void (docs/rules.md M4).
REFERENCE_SPREAD_MAX = 1.5
RUN_S_MAX = 1800
SETTLE_S_MAX = 60
QUIET_S = 0.25
# The fio job that shows how fast the disk syncs small writes.
FIO_SYNC = ("--size=16M", "--bs=4k", "--rw=write", "--fdatasync=1")


class Missing(Exception):
    """The reason why a sample cannot be taken: a program is missing, or a run failed. The bar is then not measured."""


# The failures that end a benchmark with a message instead of a traceback.
ERRORS = (Missing, install.Unavailable, wire.Refused, OSError, RuntimeError)


def parser(name, text):
    """Returns a parser with the options that the benchmarks share."""
    made = command.parser(name, text, keep=False, profile=False, skips=False)
    made.add_argument(
        "--rounds",
        type=int,
        choices=range(1, 100),
        metavar="N",
        default=3,
        help="rounds of which medians are taken (default: 3)",
    )
    made.add_argument(
        "--quick",
        action="store_true",
        help="short windows, a small journal, less data: to see that it runs, not to judge by",
    )
    made.add_argument("--json", action="store_true", help="one object of JSON with every sample instead of the table")
    made.add_argument(
        "--dir",
        type=os.path.abspath,
        default="/var/tmp",
        help="where data are kept while it runs; on a real disk (default: /var/tmp)",
    )
    made.add_argument(
        "--ouzel", type=os.path.abspath, metavar="BIN", help="measure this binary instead of the release build"
    )
    return made


def names_of(known):
    """Returns the type of an argument that has some of the known names, with commas between them."""

    def parse(text):
        names = list(dict.fromkeys(text.split(",")))
        if unknown := [name for name in names if name not in known]:
            raise argparse.ArgumentTypeError(f"{unknown[0]!r} is none of {', '.join(known)}")
        return names

    return parse


@contextlib.contextmanager
def prepared(asked):
    """Yields the machine for the options of `parser`."""
    if not command.prepared("install_programs", "fio:fio", "taskset:util-linux"):
        raise SystemExit(1)
    command.refuse_memory(asked.dir)
    # These signals end the servers and remove their data.
    for ending in (signal.SIGINT, signal.SIGTERM):
        signal.signal(ending, signal.default_int_handler)
    try:
        with tempfile.TemporaryDirectory(prefix="ouzel-bench-", dir=asked.dir) as directory:
            yield Machine(asked.ouzel or command.built("ouzel", "ouzel", "release"), directory, asked.quick)
    except KeyboardInterrupt:
        raise SystemExit("interrupted") from None


def spread(values):
    return max(values) / min(values)


def number(value):
    """Formats a figure, with decimals only if it is small."""
    return f"{value:,.0f}" if value >= 20 else f"{value:.2f}"


def pinned(core):
    """Returns a function for Popen that keeps the child on one core."""
    return lambda: os.sched_setaffinity(0, {core})


def behind_others(core):
    """Returns a function for Popen that keeps the child on one core, where it runs only while the core is idle."""

    def prepare():
        os.sched_setaffinity(0, {core})
        os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))

    return prepare


def run(program, core=None, **kwargs):
    """Runs a command that must succeed, and returns its stdout."""
    done = subprocess.run(
        [str(word) for word in program],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        preexec_fn=None if core is None else pinned(core),
        cwd=command.ROOT,
        check=False,
        timeout=RUN_S_MAX,
        **kwargs,
    )
    if done.returncode != 0:
        last = (done.stderr.strip().splitlines() or ["no message"])[-1]
        raise Missing(f"{os.path.basename(str(program[0]))} {program[1] if len(program) > 1 else ''} failed: {last}")
    return done.stdout


def kernel_workers():
    """Returns a function that returns the CPU seconds of the kernel's workers since this call. They complete the writes
    that sync themselves, and no process is charged for that."""
    before = kernel_worker_times()
    return lambda: sum(seconds - before.get(worker, 0) for worker, seconds in kernel_worker_times().items())


def kernel_worker_times():
    """Returns the CPU seconds of each of the kernel's workers."""
    return thread_times("/proc", "kworker/")


def thread_times(parent, prefixes):
    """Returns the CPU seconds of each thread in a directory of /proc whose name has one of the prefixes."""
    times = {}
    for directory in glob.glob(f"{parent}/[0-9]*"):
        with contextlib.suppress(OSError), open(f"{directory}/comm") as name, open(f"{directory}/schedstat") as stat:
            if name.read().startswith(prefixes):
                times[directory] = int(stat.read().split()[0]) / 1e9
    return times


def drop_pages(directory):
    """Drops the files below a directory from the page cache, unless they are dirty."""
    for path in glob.glob(f"{directory}/**", recursive=True):
        with contextlib.suppress(IsADirectoryError, FileNotFoundError), open(path, "rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


class Machine:
    """The binaries, the directory, and the length of the measurements."""

    def __init__(self, ouzel, directory, is_quick):
        self.binary, self.directory, self.is_quick = ouzel, directory, is_quick
        self.journal_mib = 64 if is_quick else 512
        self.journal = {"journal.bytes.max": f"{self.journal_mib}MiB"}
        self.seconds = 1 if is_quick else 5

    def new_directory(self, gigabytes=1):
        """Returns a directory that is deleted at the end of its `with`, if the disk has this much room."""
        free = self.free_bytes() / 1e9
        if free < gigabytes and not self.is_quick:
            raise Missing(f"needs {gigabytes:.0f} GB of free disk, there are {free:.0f}")
        return tempfile.TemporaryDirectory(prefix="data-", dir=self.directory)

    def free_bytes(self):
        return shutil.disk_usage(self.directory).free

    def device_counters(self):
        """Returns the counters of the directory's disk, or None if it has none, as on btrfs."""
        device = os.stat(self.directory).st_dev
        path = f"/sys/dev/block/{os.major(device)}:{os.minor(device)}"
        if not os.path.exists(path):
            return None
        return volumes.counters(f"{path}/.." if os.path.exists(f"{path}/partition") else path)

    def device_bytes(self):
        """Returns the bytes read from and written to that disk, or None."""
        counters = self.device_counters()
        return (counters.read_bytes, counters.written_bytes) if counters else None

    def settle(self, *servers):
        """Writes the page cache back, and waits until the servers are idle and the disk gets no more free space."""

        def look():
            return (
                sum(server.cpu_s() for server in servers),
                sum(sum(server.device_bytes()) for server in servers),
                self.free_bytes(),
            )

        for _ in range(int(SETTLE_S_MAX / QUIET_S)):
            run(["sync", "--file-system", self.directory])
            before = look()
            time.sleep(QUIET_S)
            cpu_s, moved, freed = (now - earlier for now, earlier in zip(look(), before))
            if cpu_s <= 0.1 * QUIET_S and max(moved, freed) < 1 << 20:
                return
        raise Missing(f"the server or the disk is still busy after {SETTLE_S_MAX} s")

    def bench(self, kind, *words):
        """Runs `ouzel bench` and returns its JSON report."""
        return json.loads(run([self.binary, "bench", kind, *words, "--json"]))

    def suite(self, servers, *words):
        """Runs `ouzel bench` against servers that take turns, and returns its JSON report. `servers` maps names to
        them.
        """
        targets = [
            word
            for name, server in servers.items()
            for word in ("--target", f"{name}={server.bootstrap}", "--broker-pid", f"{name}={server.process.pid}")
        ]
        quick = (
            ["--seconds", 0.5, "--warmup", 0.2, "--warmup-max", 0, "--stored-bytes", "32MiB"] if self.is_quick else []
        )
        command = [str(word) for word in (self.binary, "bench", *words, *targets, *quick, "--json")]
        # The progress goes to our stderr, because warming up a JVM can take minutes.
        done = subprocess.run(
            command,
            stdout=subprocess.PIPE,
            text=True,
            preexec_fn=pinned(GENERATOR_CORE),
            check=False,
            timeout=RUN_S_MAX,
        )
        if done.returncode != 0:
            raise Missing(f"ouzel bench exited with {done.returncode}")
        return json.loads(done.stdout)

    def fio(self, *words, seconds, **environment):
        """Runs a fio job on the broker's core. Jobs share a file whose blocks are written."""
        path = os.path.join(self.directory, "fio")
        job = [
            "fio",
            "--name=f",
            f"--filename={path}",
            "--direct=1",
            "--ioengine=io_uring",
            f"--size={256 if self.is_quick else 1024}M",
        ]
        if not os.path.exists(path):
            run([*job, "--bs=1M", "--rw=write", "--end_fsync=1"])
        text = run(
            [*job, "--time_based", f"--runtime={int(1000 * seconds)}ms", "--output-format=json", *words],
            core=BROKER_CORE,
            env={**os.environ, **environment},
        )
        return json.loads(text[text.index("{") :])["jobs"][0]


class Serve(brokers.Ouzel):
    """A broker on core 0. It is killed at the end of the block, but its data directory remains."""

    def __init__(self, machine, directory, settings=None):
        super().__init__(machine.binary, directory, cpus=BROKER_CORE, settings=settings)
        try:
            self.ready_s = self.start()
        except RuntimeError as error:
            raise Missing(str(error)) from error

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.kill()

    def run(self, *words):
        """Runs an `ouzel` command against this broker, on the generator's core. Returns its stdout."""
        return run([self.binary, *words, "--bootstrap", self.native], core=GENERATOR_CORE)

    def bench(self, kind, *words):
        """Runs `ouzel bench` against this broker."""
        pid = ["--broker-pid", self.process.pid]
        return json.loads(self.run("bench", kind, *words, *pid, "--json"))

    def warm_up(self, machine):
        """Fills the journal three times (rule M2), with little data for each partition in a commit."""
        self.bench(
            "produce",
            "--topic",
            "warm-up",
            "--partitions",
            32,
            "--in-flight",
            128,
            "--records",
            3 * machine.journal_mib * 1024,
        )
        machine.settle(self)

    def bench_beside(self, kind, *words):
        """Starts `ouzel bench` in the background. It uses only the idle time of the generator's core, so that it does
        not delay the load that is measured at the same time. The caller must end it."""
        command = [self.binary, "bench", kind, *words, "--bootstrap", self.native, "--json"]
        return subprocess.Popen(
            [str(word) for word in command],
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            preexec_fn=behind_others(GENERATOR_CORE),
        )

    def idle_cpu(self, seconds):
        """Returns the share of a core that the broker uses while it gets no requests."""
        before = self.cpu_s()
        time.sleep(seconds)
        return (self.cpu_s() - before) / seconds
