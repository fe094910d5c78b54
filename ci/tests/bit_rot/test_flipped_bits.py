"""Flips a bit in every kind of structure in a data directory, starts a broker on it, and reads everything back. A case
fails if the broker does not start, if it serves a wrong byte, or if records are missing without an error or a log line.
"""

import os
import random
import re
import time

import pytest

from harness import wire
from harness.results import WITHIN_S, until

from . import places
from .copies import SETTINGS, SHARDS, broker_on_copy
from .places import SNAPSHOTS, files

pytestmark = pytest.mark.xdist_group("flipped-bits")

CODECS = ["none", "zstd", "lz4", "snappy", "gzip"]
GROUPS = [f"group-{number}" for number in range(12)]
COORDINATOR_WITHIN_S = 20
# Retention would delete records with the timestamp 0 during a slow test.
NOW_MS = int(time.time() * 1000)
# A shard takes a snapshot after 64 MiB of commits. These requests have twice as many bytes.
WIDE_PARTITIONS = 64
WIDE_COMMITS_MAX = 512
# Log lines about lost records or commits, and about losses that only the broker can notice.
TOLD = re.compile(
    r"damaged records|the log that stores groups is damaged|torn tail cut|commit discarded|records are being discarded"
)
NOTED = re.compile(r"damaged|repaired|corrected|torn tail|second copy|skipped an invalid")
# The places in the directory of each fixture.
PLACES = {"stopped": places.AFTER_A_STOP, "killed": places.IN_A_JOURNAL, "snapshotted": places.AFTER_A_SNAPSHOT}


@pytest.mark.parametrize("draw", [1, *[pytest.param(draw, marks=pytest.mark.slow) for draw in (2, 3, 4)]])
@pytest.mark.parametrize(
    ("state", "structure"), [(state, structure) for state in PLACES for structure in PLACES[state]]
)
def test_a_flipped_bit_is_repaired_or_reported(request, testbed, rng, state, structure, draw):
    original = request.getfixturevalue(state)
    broker = broker_on_copy(testbed, original.data_dir)
    path, first, end = PLACES[state][structure](original.layout)
    flip_a_bit(os.path.join(broker.data, path), first, end, rng)

    broker.start()
    found = read_everything(broker, original.content[0])

    with open(broker.log, errors="replace") as log:
        loss, faults = judge(original.content, found, log.read())
    print(f"lost: {loss}")
    assert faults == []


def test_a_segment_counts_as_damaged_across_restarts_until_its_file_is_restored(testbed, stopped, rng):
    broker = broker_on_copy(testbed, stopped.data_dir)
    path = os.path.join(broker.data, stopped.layout.segment)
    flip_a_bit(path, 61, 1000, rng)
    broker.start()
    read_everything(broker, stopped.content[0])
    assert broker.stop()

    broker.shards = 1
    for _ in range(2):
        broker.start()
        assert broker.metric("ouzel_damaged_segments") == 1
        broker.kill()

    with open(os.path.join(stopped.data_dir, stopped.layout.segment), "rb") as sound, open(path, "r+b") as file:
        file.write(sound.read(1000))
    broker.start()
    assert until(0, lambda: broker.metric("ouzel_damaged_segments")) == 0


@pytest.fixture(scope="module")
def stopped(module_testbed):
    """A data directory after a clean stop."""
    broker = module_testbed.ouzel(shards=SHARDS, settings=SETTINGS)
    fill(broker)
    assert broker.stop()
    return Original(module_testbed, broker.data)


@pytest.fixture(scope="module")
def killed(module_testbed, stopped):
    """A data directory with records that only the journal has."""
    broker = broker_on_copy(module_testbed, stopped.data_dir)
    broker.start()
    with wire.Client(broker.bootstrap) as client:
        for number in range(40):
            client.produce("kafka", bytes([number]) * 500, timestamp=NOW_MS)
    broker.kill()
    return Original(module_testbed, broker.data)


@pytest.fixture(scope="module")
def snapshotted(module_testbed, stopped):
    """A data directory with a snapshot of groups."""
    broker = broker_on_copy(module_testbed, stopped.data_dir)
    broker.start()
    commit_until_snapshot(broker)
    assert broker.stop()
    return Original(module_testbed, broker.data)


class Original:
    """An undamaged data directory, and the content that a broker serves from it."""

    def __init__(self, testbed, data_dir):
        self.data_dir = data_dir
        self.layout = places.Layout(testbed.binary, data_dir)

        broker = broker_on_copy(testbed, data_dir)
        broker.start()
        self.content = read_everything(broker)
        broker.kill()
        assert self.content[2] == [], "damage before a bit was flipped"


def fill(broker):
    """Creates topics with every codec, one with Kafka's own records, groups, and idempotent producers."""
    # The values are the same in each run, so that the seed of a test is enough to repeat it.
    rng = random.Random(1)
    for codec in CODECS:
        broker.run("topic", "create", codec, "--partitions", "2")
        for part in range(3):
            lines = "".join(f"line {part} {number} {rng.random()}\n" for number in range(8000))
            broker.run("produce", codec, "--compression", codec, lines=lines)
    # Large enough for an index of its own.
    broker.run("topic", "create", "kafka", "--partitions", "1")
    with wire.Client(broker.bootstrap) as client:
        for _ in range(7 * 64):
            client.produce("kafka", *[rng.randbytes(1 << 12)] * 4, timestamp=NOW_MS)
        for group in GROUPS:
            wait_for_coordinator(client, group)
            for offset in range(50):
                assert client.commit(group, "kafka", offset + 1, "x" * 4000) == 0


def commit_until_snapshot(broker):
    """Commits offsets of one group, and so on one shard, until the broker has taken a snapshot of groups."""
    broker.run("topic", "create", "wide", "--partitions", WIDE_PARTITIONS)
    with wire.Client(broker.bootstrap) as client:
        wait_for_coordinator(client, GROUPS[0])
        for offset in range(WIDE_COMMITS_MAX):
            assert client.commit(GROUPS[0], "wide", offset, "x" * 4000, WIDE_PARTITIONS) == 0
            if files(broker.data, SNAPSHOTS):
                break
    assert until(True, lambda: bool(files(broker.data, SNAPSHOTS))), "the broker takes no snapshot of groups"


def read_everything(broker, expected=None):
    """Returns ({(topic, partition): {base offset: batch}}, {group: offset}, damaged batches). A batch is damaged if
    clients get an error for it.
    """
    with wire.Client(broker.bootstrap) as client:
        found, told = read_batches(client, expected or {})
        groups = {}
        for group in GROUPS:
            wait_for_coordinator(client, group, COORDINATOR_WITHIN_S)
            groups[group] = client.committed(group, "kafka")[0]
    return found, groups, told


def read_batches(client, expected):
    found, told = {}, []
    for topic, partition in client.partitions():
        stored, offset = found.setdefault((topic, partition), {}), 0
        while True:
            error, high, records = client.fetch(topic, partition, offset)
            if error == wire.CORRUPT_MESSAGE:
                told.append((topic, partition, offset))
                known = expected.get((topic, partition), {})
                offset = min((base for base in known if base > offset), default=offset + 1)
                continue
            if error == wire.OFFSET_OUT_OF_RANGE and offset >= high:
                break
            assert error == 0, f"fetch of {topic}-{partition} at {offset}: error {error}"
            if offset >= high:
                break
            before = offset
            for base, end, batch in wire.batches(records):
                stored[base], offset = batch, end
            assert offset > before, f"{topic}-{partition} cannot be read from {offset} on"
    return found, told


def wait_for_coordinator(client, group, within_s=WITHIN_S):
    error = until(
        0, lambda: client.find_coordinator(group) or client.committed(group, "kafka")[1], within_s, every_s=0.05
    )
    assert error == 0, f"{group} has no coordinator"


def judge(sound, found, log_text):
    """Returns the loss of a case, and the rules that the broker broke."""
    (records, groups, _), (records_now, groups_now, told) = sound, found
    wrong, lost = [], {}
    for place, batches in records.items():
        now = records_now.get(place)
        if now is None:
            wrong.append(f"{place[0]}-{place[1]} is gone")
            continue
        wrong += [
            f"{place[0]}-{place[1]}: other bytes at {base}"
            for base, batch in now.items()
            if base in batches and batches[base] != batch
        ]
        missing = [base for base in batches if base not in now]
        if missing:
            lost[place] = missing
    is_told = TOLD.search(log_text) is not None
    for (topic, partition), missing in lost.items():
        clients_told = any((topic, partition, base) in told for base in missing)
        if not clients_told and not is_told:
            wrong.append(f"{topic}-{partition}: {len(missing)} batches are missing without a report")
    commits = [group for group, offset in groups.items() if groups_now[group] != offset]
    if commits and not is_told:
        wrong.append(f"the commits of {len(commits)} groups are lost without a report")
    cost = [f"{len(missing)} batch of {topic}-{partition}" for (topic, partition), missing in lost.items()]
    cost += [f"the last commits of {len(commits)} groups"] if commits else []
    noted = "logged" if NOTED.search(log_text) else "not noticed"
    return ", ".join(cost) or f"nothing ({noted})", wrong


def flip_a_bit(path, first, end, rng):
    at = rng.randrange(first, min(end, os.path.getsize(path)))
    bit = rng.randrange(8)
    print(f"bit {bit} of byte {at} of {path}")

    with open(path, "r+b") as file:
        file.seek(at)
        byte = file.read(1)[0]
        file.seek(at)
        file.write(bytes([byte ^ 1 << bit]))
