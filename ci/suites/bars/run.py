"""Tools for the samples: runs of `ouzel bench` and fio, our own broker, and its figures from /proc. Ends every process
that it starts, and judges nothing."""

import contextlib
import glob
import json
import os
import re
import shutil
import signal
import subprocess
import tempfile
import time

from suites import brokers, command, install

BROKER_CORE = 0
GENERATOR_CORE = 1


class Missing(Exception):
    """The reason why a sample cannot be taken: a program is missing, or a run failed. The bar is then not measured."""


def pinned(core):
    """Returns a function for Popen that keeps the child on one core."""
    return lambda: os.sched_setaffinity(0, {core})


def behind_others(core):
    """Returns a function for Popen that keeps the child on one core, where it runs only while the core is idle."""
    def prepare():
        os.sched_setaffinity(0, {core})
        os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))
    return prepare


@contextlib.contextmanager
def staying_on(core):
    """Keeps this process on one core during the block, so that a client in Python uses no time of the broker's core."""
    before = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {core})
    try:
        yield
    finally:
        os.sched_setaffinity(0, before)


def run(program, core=None, **kwargs):
    """Runs a command that must succeed, and returns its stdout."""
    done = subprocess.run([str(word) for word in program], stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True,
                          preexec_fn=None if core is None else pinned(core), cwd=command.ROOT, check=False, **kwargs)
    if done.returncode != 0:
        last = (done.stderr.strip().splitlines() or ["no message"])[-1]
        raise Missing(f"{os.path.basename(str(program[0]))} {program[1] if len(program) > 1 else ''} failed: {last}")
    return done.stdout


def kernel_workers():
    """Returns a function that returns the CPU seconds of the kernel's workers since this call. They complete the writes
    that sync themselves, and no process is charged for that."""
    def read():
        times = {}
        for directory in glob.glob("/proc/[0-9]*"):
            with contextlib.suppress(OSError), open(f"{directory}/comm") as name, open(f"{directory}/schedstat") as stat:
                if name.read().startswith("kworker/"):
                    times[directory] = int(stat.read().split()[0]) / 1e9
        return times
    before = read()
    return lambda: sum(seconds - before.get(worker, 0) for worker, seconds in read().items())


class Machine:
    """The binaries, the directory, and the length of the measurements."""

    def __init__(self, ouzel, directory, is_quick, examples):
        self.binary, self.directory, self.is_quick = ouzel, directory, is_quick
        self.journal_mib = 64 if is_quick else 512
        self.seconds = 1 if is_quick else 5
        self.examples = examples

    def bench(self, kind, *words):
        """Runs `ouzel bench` and returns its JSON report."""
        return json.loads(run([self.binary, "bench", kind, *words, "--json"]))

    def embedded(self, kind, *words):
        """Runs `ouzel bench` with its own broker: one shard on core 0, the generator on core 1."""
        return self.bench(kind, *words, "--embedded", "--shards", 1, "--dir", self.directory, "--broker-cpu", BROKER_CORE,
                          "--cpu", GENERATOR_CORE, "--set", f"journal.bytes.max={self.journal_mib}MiB")

    def produce(self, *words):
        """Measures durable produce over rounds of the journal (rule M2)."""
        wraps = ["--warmup-wraps", 1, "--wraps", 1] if self.is_quick else ["--warmup-wraps", 3, "--wraps", 2]
        return self.embedded("produce", "--durability", "disk", *wraps, *words)

    def fio(self, *words, seconds=None):
        """Runs a fio job in its own directory, on the broker's core."""
        directory = tempfile.mkdtemp(prefix="fio-", dir=self.directory)
        try:
            text = run(["fio", "--name=f", f"--directory={directory}", "--direct=1", "--ioengine=io_uring", "--time_based",
                        f"--runtime={seconds or self.seconds}", "--output-format=json", *words], core=BROKER_CORE)
            return json.loads(text[text.index("{"):])["jobs"][0]
        finally:
            shutil.rmtree(directory)

    def confluent(self):
        """Returns an interpreter that has confluent-kafka."""
        try:
            return install.Installed().python()
        except install.Unavailable as why:
            raise Missing(str(why)) from why

    def example(self, package, name, *features):
        """Returns the path of an example's release build. Builds it once."""
        key = (package, name, features)
        if key not in self.examples:
            flags = ["--features", ",".join(features)] if features else []
            run(["cargo", "build", "--release", "--locked", "-p", package, "--example", name, *flags])
            # A build with other features replaces the file, so each build is copied.
            built = os.path.join(self.directory, "-".join([name, *features]))
            shutil.copy(os.path.join(command.TARGET, "release", "examples", name), built)
            self.examples[key] = built
        return self.examples[key]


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

    def bench_beside(self, kind, *words):
        """Starts `ouzel bench` in the background. It uses only the idle time of the generator's core, so that it does
        not delay the load that is measured at the same time. The caller must end it."""
        command = [self.binary, "bench", kind, *words, "--bootstrap", self.native, "--json"]
        return subprocess.Popen([str(word) for word in command], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL,
                                preexec_fn=behind_others(GENERATOR_CORE))

    def bench_during(self, work, kind, *words):
        """Runs `ouzel bench` until `work` returns. Returns the result of `work` and the report of the run."""
        command = [self.binary, "bench", kind, *words, "--seconds", 3600, "--bootstrap", self.native, "--json"]
        child = subprocess.Popen([str(word) for word in command], stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True,
                                 preexec_fn=pinned(GENERATOR_CORE))
        try:
            done = work()
            child.send_signal(signal.SIGINT)
            report, _ = child.communicate(timeout=60)
        finally:
            child.kill()
            child.wait()
        if not report:
            raise Missing(f"ouzel bench {kind} ended without a report")
        return done, json.loads(report)

    def partition(self, topic):
        """Returns bytes, segments and offsets of partition 0 of a topic."""
        return json.loads(self.get(f"/api/v1/topics/{topic}")[1])["partitions"][0]

    def metric(self, name):
        """Returns a metric of the only shard."""
        found = re.search(rf'^{name}\{{shard="0"\}} (.+)$', self.get("/metrics")[1], re.MULTILINE)
        if not found:
            raise Missing(f"there is no metric {name}")
        return float(found[1])

    def reset_memory_max(self):
        """Resets VmHWM to the resident memory of now."""
        with open(f"/proc/{self.process.pid}/clear_refs", "w") as file:
            file.write("5")

    def idle_cpu(self, seconds):
        """Returns the share of a core that the broker uses while it gets no requests."""
        before = self.cpu_s()
        time.sleep(seconds)
        return (self.cpu_s() - before) / seconds
