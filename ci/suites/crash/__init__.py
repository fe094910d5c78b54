"""Kills a loaded broker with -9 at random moments, restarts it with other shard counts, and reads everything back.

Workload `records`: nothing that was acknowledged may be missing, moved or changed. The work is `ouzel bench verify`.
Workload `compaction`: a compacted topic keeps the latest value of every key, and deleted keys stay deleted. That one
also cuts the power on a simulated disk, for ten seeds a round, which counts as one more round.
With --secure, the broker has a token, and all clients use TLS and log in.

The last line is `N passed, N failed, N skipped`, in rounds. A failure keeps the data directory and names it.
"""
import os
import random
import re
import subprocess
import tempfile
import threading
import time

from harness import brokers, command, install, logins
from harness.results import Steps
from suites.crash import power_cuts, self_test

# Share of kills that wait for a compaction, and the longest time that they wait.
AIMED, AIMED_S_MAX = 0.8, 5
# A compacted segment. Its second number is its generation.
COMPACTED_FILE = re.compile(r"([0-9a-f]{16})-[0-9a-f]{8}\.segment")


class Failed(Exception):
    """A rule that the broker broke."""


class Run:
    """A broker under load that is killed again and again."""

    def __init__(self, binary, directory, shards, rng):
        # Only the interpreter of the environment has confluent-kafka.
        from suites.crash import load
        self.load, self.shards, self.rng = load, shards, rng
        self.broker = brokers.Ouzel(binary, directory, shards=max(shards), settings={"log.retention.check.interval.ms": 50})
        self.starts = self.log_bytes = self.compactions = self.removed = self.hits = 0
        self.topics = []

    @property
    def ledgers(self):
        return [log for topic in self.topics for log in topic.ledgers]

    def begin(self):
        self.start()
        self.load.create(self.broker.bootstrap)
        self.topics = [self.load.Topic(name, self.broker.bootstrap, self.rng) for name in self.load.TOPICS]

    def start(self):
        """Starts the broker with the next shard count."""
        self.broker.shards = self.shards[self.starts % len(self.shards)]
        self.starts += 1
        self.broker.start()

    def start_and_kill(self):
        """Kills the broker while it starts, or just after."""
        timer = threading.Timer(self.rng.uniform(0.02, 0.4), self.broker.kill)
        timer.start()
        try:
            self.start()
        except RuntimeError:
            if self.broker.process.returncode != -9:
                raise
        timer.join()
        self.broker.kill()

    def compacting(self):
        """Returns a directory with two generations of a segment, or None. A compaction writes or has just written the
        second.
        """
        for partition in os.scandir(os.path.join(self.broker.data, "partitions")):
            names = set(os.listdir(partition.path))
            bases = [match[1] for match in map(COMPACTED_FILE.fullmatch, names) if match]
            if len(set(bases)) < len(bases) or any(f"{base}.segment" in names for base in bases):
                return partition.name
        return None

    def send_until(self, holds):
        """Sends records until the condition holds."""
        while not holds():
            sent = 0
            for topic in self.topics:
                sent += topic.send()
                topic.producer.poll(0)
            if not sent:
                time.sleep(0.001)

    def kill(self):
        """Kills the broker under load, if possible while it compacts. Returns a partition where it did, or None."""
        is_aimed, earliest = self.rng.random() < AIMED, time.monotonic() + self.rng.uniform(0.2, 1)
        latest = earliest + AIMED_S_MAX * is_aimed
        self.send_until(lambda: time.monotonic() >= earliest and (time.monotonic() >= latest or self.compacting()))
        if is_aimed:
            # Mostly short: a compaction takes from a few milliseconds to a few hundred.
            time.sleep(0.1 * self.rng.random() ** 3)
        self.broker.kill()
        return self.compacting()

    def round(self):
        """Kills the broker once or twice and checks all partitions. Returns a summary."""
        if self.rng.random() < 0.2:
            # Reads from memory as well, where compacted records may still be.
            end = time.monotonic() + self.rng.uniform(0.2, 1)
            self.send_until(lambda: time.monotonic() >= end)
            self.check()
        hit = self.kill()
        self.hits += hit is not None
        given_up = [topic for topic in self.topics if self.rng.random() < 0.5]
        for topic in given_up:
            topic.give_up()
        is_killed_twice = self.rng.random() < 0.25
        if is_killed_twice:
            self.start_and_kill()
        self.start()
        reader = self.load.Reader(self.broker.bootstrap)
        for log in (log for topic in given_up for log in topic.ledgers):
            log.end_at(reader.range(log)[1])
        reader.close()
        kept = self.check()
        sent = sum(len(log.records) for log in self.ledgers)
        moment = f"while it compacted partition {int(hit, 16)}" if hit else "between compactions"
        return f"killed {moment}{', and in its start' * is_killed_twice}; shard count {self.broker.shards}; {kept} of {sent} records are left"

    def check(self):
        """Checks all partitions once everything is acknowledged. Returns the number of records in them."""
        for topic in self.topics:
            topic.flush()
        reader, kept = self.load.Reader(self.broker.bootstrap), 0
        try:
            for log in self.ledgers:
                count, fault = reader.check(log)
                if log.faults or fault:
                    raise Failed(f"{log.name}: {(log.faults + [fault])[0]}")
                kept += count
        finally:
            reader.close()
        self.read_log()
        return kept

    def read_log(self):
        """Counts the compactions that the broker logged since the last call, and fails at an error."""
        with open(self.broker.log, errors="replace") as log:
            log.seek(self.log_bytes)
            for line in log:
                if " ERROR " in line or "panicked" in line:
                    raise Failed(f"the broker logged: {line.strip()}")
                removed = re.search(r" compacted .*records_removed=(\d+)", line)
                self.compactions += removed is not None
                self.removed += int(removed[1]) if removed else 0
            self.log_bytes = log.tell()

    def inspect(self):
        """Checks the data directory beside the running broker."""
        command = [self.broker.binary, "inspect", "--verify", self.broker.data]
        done = subprocess.run(command, capture_output=True, text=True, timeout=120)
        if done.returncode:
            raise Failed(f"ouzel inspect --verify: {(done.stdout + done.stderr)[-2000:]}")

    def check_work(self, rounds):
        """Checks that the run was a test: that the broker compacted, removed tombstones, and was killed while it
        compacted.
        """
        forgotten = sum(log.forgotten for log in self.ledgers)
        print(f"{self.compactions} compactions removed {self.removed} records, and {forgotten} deleted keys with their tombstones; "
              f"{self.hits} of {rounds} kills hit a compaction")
        if self.compactions < rounds or self.removed == 0:
            raise Failed("the broker compacted too little for a test")
        if rounds >= 10 and (forgotten == 0 or self.hits < rounds / 10):
            raise Failed("the broker removed no tombstone, or too few kills hit a compaction")


def play(asked, seed, directory):
    """Plays the rounds. Returns how many passed, and the fault of the next one or None."""
    run, passed = Run(asked.ouzel, directory, [int(count) for count in asked.shards.split(",")], random.Random(seed)), 0
    try:
        run.begin()
        for passed in range(asked.rounds):
            started = time.monotonic()
            print(f"round {passed + 1}: {run.round()} ({time.monotonic() - started:.1f} s)")
        # The last round counts as failed if one of these does not hold.
        run.inspect()
        run.check_work(asked.rounds)
        return asked.rounds, None
    except Exception as fault:  # Any exception that ends a round early is its fault.
        return passed, fault if isinstance(fault, Failed) else f"{type(fault).__name__}: {fault}"
    finally:
        # The broker is killed and not stopped, so that the data directory stays as the fault left it.
        if run.broker.process:
            run.broker.kill()


def main():
    parser = command.parser("ci/crash", __doc__)
    parser.add_argument("--workload", choices=["records", "compaction"], default="records", help="default: records")
    parser.add_argument("--rounds", type=int, default=20, help="kills in this run (default: 20)")
    parser.add_argument("--shards", default="4,1,3", help="shard counts of consecutive starts, round and round (default: 4,1,3)")
    parser.add_argument("--seed", type=int, help="the seed of an earlier run; the load and the moments of the kills follow from it")
    parser.add_argument("--data-dir", help="where the data directory is made (default: a directory beside the build, which is seldom in memory)")
    parser.add_argument("--mutation", help="take one rule out of the broker, to see this suite fail; builds in a directory of its own")
    parser.add_argument("--secure", action="store_true", help="give the broker a token; clients use TLS and log in")
    asked, steps = parser.parse_args(), Steps()
    asked.data_dir = os.path.abspath(asked.data_dir or os.path.join(command.TARGET, "crash"))
    if asked.workload == "compaction":
        command.prepare_clients()
        compaction(asked, steps)
    else:
        seed = [] if asked.seed is None else ["--seed", asked.seed]
        ouzel = binary(asked)
        with tempfile.TemporaryDirectory(prefix="ouzel-token-") as directory:
            if asked.secure:
                logins.secure(ouzel, directory)
            steps.suite("ouzel bench verify", ouzel, "bench", "verify", "--rounds", asked.rounds, "--shards", asked.shards,
                        "--data-dir", asked.data_dir, *seed, *["--keep"] * asked.keep)
    return steps.end()


def binary(asked):
    if not asked.mutation:
        return command.ouzel(asked.profile)
    os.environ["OUZEL_MUTATION"] = asked.mutation
    return command.mutated(asked.profile)


def compaction(asked, steps):
    seed = random.randrange(1 << 32) if asked.seed is None else asked.seed
    try:
        install.Installed().use()
    except install.Unavailable as why:
        steps.fail(f"kills: {why}")
    else:
        kills(asked, seed, steps)
    # The simulated disk is no part of a run with a mutation: the real broker must notice it.
    if not asked.mutation:
        steps.check(power_cuts.run(seed, 10 * asked.rounds), "the storage survives power cuts while it compacts")


def kills(asked, seed, steps):
    """Plays the rounds and adds them up."""
    wrong = self_test.faults()
    if wrong:
        print("FAILED: the self-test of the ledger:", *wrong, sep="\n  ")
        steps.add(failed=1, skipped=asked.rounds - 1)
        return
    os.makedirs(asked.data_dir, exist_ok=True)
    asked.ouzel = binary(asked)
    print(f"kills while the broker compacts, seed {seed}")
    with steps.directory("compaction", asked.keep, asked.data_dir) as directory:
        if asked.secure:
            logins.secure(asked.ouzel, directory)
        passed, fault = play(asked, seed, directory)
        steps.add(passed)
        if fault:
            steps.add(failed=1, skipped=asked.rounds - passed - 1)
            print(f"FAILED: round {passed + 1}: {fault}\nseed {seed}")
