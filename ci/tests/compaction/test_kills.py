"""Kills a broker while it compacts, restarts it with other shard counts, and reads everything back."""

import os
import random
import re
import subprocess
import threading
import time

import pytest

from harness import brokers, logins

from . import load

# Share of kills that wait for a compaction, and the longest time that they wait.
AIMED, AIMED_S_MAX = 0.8, 5
# A compacted segment. Its second number is its generation.
COMPACTED_FILE = re.compile(r"([0-9a-f]{16})-[0-9a-f]{8}\.segment")


@pytest.fixture
def run(testbed, options, seed):
    """A running broker with compacted topics and their producers."""
    if options.secure:
        logins.secure(testbed.binary, testbed.directory)

    made = Run(
        testbed.binary, testbed.mkdir("broker"), [options.shards] if options.shards else [4, 1, 3], random.Random(seed)
    )
    testbed.callback(made.end)
    made.begin()
    return made


# Each wait has a time limit of its own, and --rounds has no bound.
@pytest.mark.timeout(0)
@pytest.mark.slow
def test_a_kill_during_a_compaction_keeps_the_latest_state_of_every_key(run, options):
    rounds = options.rounds or 20
    for number in range(1, rounds + 1):
        print(f"round {number}: {run.round()}")

    inspection = subprocess.run(
        [run.broker.binary, "inspect", "--verify", run.broker.data],
        capture_output=True,
        text=True,
        timeout=brokers.COMMAND_WITHIN_S,
    )
    assert inspection.returncode == 0, (inspection.stdout + inspection.stderr)[-2000:]

    forgotten = sum(log.forgotten for log in run.ledgers)
    print(
        f"{run.compactions} compactions removed {run.removed} records, and {forgotten} deleted keys with their tombstones; "
        f"{run.hits} of {rounds} kills hit a compaction"
    )
    assert run.compactions >= rounds and run.removed > 0, "the broker compacted too little for a test"
    if rounds >= 10:
        assert forgotten > 0, "the broker removed no tombstone"
        assert run.hits >= rounds / 10, "too few kills hit a compaction"


class Run:
    """A broker under load that is killed again and again."""

    def __init__(self, binary, directory, shards, rng):
        self.shards, self.rng = shards, rng
        self.broker = brokers.Ouzel(
            binary, directory, shards=max(shards), settings={"log.retention.check.interval.ms": 50}
        )
        self.starts = self.log_bytes = self.compactions = self.removed = self.hits = 0
        self.topics = []

    @property
    def ledgers(self):
        return [log for topic in self.topics for log in topic.ledgers]

    def begin(self):
        self.start()
        load.create(self.broker.bootstrap)
        self.topics = [load.Topic(name, self.broker.bootstrap, self.rng) for name in load.TOPICS]

    def end(self):
        # The broker is killed and not stopped, so that the data directory stays as a fault left it.
        self.broker.kill()
        for topic in self.topics:
            topic.close()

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
        reader = load.Reader(self.broker.bootstrap)
        for log in (log for topic in given_up for log in topic.ledgers):
            log.end_at(reader.range(log)[1])
        reader.close()
        kept = self.check()
        sent = sum(len(log.records) for log in self.ledgers)
        moment = f"while it compacted partition {int(hit, 16)}" if hit else "between compactions"
        return f"killed {moment}{(', and in its start' if is_killed_twice else '')}; shard count {self.broker.shards}; {kept} of {sent} records are left"

    def check(self):
        """Checks all partitions once everything is acknowledged. Returns the number of records in them."""
        for topic in self.topics:
            topic.flush()
        reader, kept = load.Reader(self.broker.bootstrap), 0
        try:
            for log in self.ledgers:
                count, fault = reader.check(log)
                assert log.faults == [], log.name
                assert fault is None, log.name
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
                assert " ERROR " not in line and "panicked" not in line, line
                removed = re.search(r" compacted .*records_removed=(\d+)", line)
                self.compactions += removed is not None
                self.removed += int(removed[1]) if removed else 0
            self.log_bytes = log.tell()
