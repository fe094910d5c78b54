"""Destroys a commit of a journal, starts with --accept-loss, writes, and restarts twice with other numbers of shards. A
case fails if a start fails, if the log does not name a lost offset, or if a retry of a lost batch counts as stored.
"""

import collections
import glob
import os
import random
import re
import shutil
import struct

import pytest

from harness import wire
from harness.options import only_if
from harness.results import until

from .copies import SETTINGS, SHARDS, SHARDS_MAX, broker_on_copy

BLOCK = 4096
GROUP = "group"
TOPICS = ["small", "half", "direct"]
DISCARDED = re.compile(r'records are being discarded.* topic="?([^" ]+)"? partition=(\d+) from=(\d+) end=(\d+)')
MAY_BE_LOST = re.compile(r'records may be lost.* topic="?([^" ]+)"? partition=(\d+) from=(\d+)')
DAMAGES = ["zeroed", "garbled"]

# An undamaged data directory, with the results of `journals`, `fill` and `read`.
Original = collections.namedtuple("Original", "data_dir journals sent content")

shares_the_original = pytest.mark.xdist_group("destroyed-commits")


@shares_the_original
@only_if(lambda options: options.short)
def test_a_broker_gets_past_the_first_commit_of_each_journal(testbed, original, rng):
    for commits in original.journals:
        check_destruction(testbed, original, commits[0], "zeroed", rng)


@shares_the_original
@only_if(lambda options: options.short)
def test_a_broker_gets_past_a_random_commit(testbed, original, rng):
    cases = [(commit, damage) for commits in original.journals for commit in commits for damage in DAMAGES]
    for commit, damage in rng.sample(cases, 2):
        check_destruction(testbed, original, commit, damage, rng)


@shares_the_original
@pytest.mark.slow
@pytest.mark.parametrize("damage", DAMAGES)
def test_a_broker_gets_past_every_commit(testbed, original, rng, damage):
    for commits in original.journals:
        for commit in commits:
            check_destruction(testbed, original, commit, damage, rng)


def test_a_node_with_a_zeroed_commit_rejoins_its_cluster(testbed, options, rng):
    cluster = testbed.cluster(settings=SETTINGS)
    cluster.run("topic", "create", "replicated", "--partitions", 3)
    cluster.run("topic", "create", "single", "--partitions", 3, "--replication-factor", 1)

    for share in [rng.random()] if options.short else [0, 0.25, 0.5, 0.75, 1]:
        node = rng.choice(cluster.nodes)
        print(f"the commit at {share:.0%} of the journal of node {node.id} is zeroed")
        rejoin(cluster, node, share)


@pytest.fixture(scope="module")
def original(module_testbed):
    broker = module_testbed.ouzel(shards=SHARDS, settings=SETTINGS)
    sent = fill(broker)
    written = [commits for commits in journals(broker.data) if commits]
    assert written, "there is no commit"

    undamaged = broker_on_copy(module_testbed, broker.data)
    undamaged.start()
    content = read(undamaged)
    undamaged.kill()
    return Original(broker.data, written, sent, content)


def check_destruction(testbed, original, commit, damage, rng):
    """Destroys a commit in a copy of the directory, and checks a broker on that copy."""
    broker = broker_on_copy(testbed, original.data_dir)
    if damage == "zeroed":
        commit.zero(broker.data)
    else:
        commit.garble(broker.data, rng)
    print(f"commit {commit.sequence} of {os.path.join(broker.data, commit.path)} is {damage}")

    loss = survive(broker, original.sent, original.content, rng)
    print(f"lost: {loss}")

    broker.kill()
    if not testbed.options.keep:
        shutil.rmtree(broker.directory)


class Commit:
    """A commit in its file. storage/src/format/commit.rs has the layout."""

    def __init__(self, data_dir, path, at, header):
        self.path, self.at = os.path.relpath(path, data_dir), at
        self.sequence, self.length = struct.unpack_from("<Q16xI", header, 24)

    def is_witnessed(self, data_dir):
        with open(os.path.join(data_dir, os.path.dirname(self.path), "witness"), "rb") as file:
            slots = file.read()
        return any(struct.unpack_from("<Q", slots, at + 32)[0] >= self.sequence for at in (0, BLOCK))

    def zero(self, data_dir):
        """Zeroes the first block, so that nothing names the commit's partitions."""
        self.overwrite(data_dir, 0, bytes(BLOCK))

    def garble(self, data_dir, rng):
        """Overwrites the last bytes of the entries."""
        self.overwrite(data_dir, self.length - 16, rng.randbytes(16))

    def overwrite(self, data_dir, at, content):
        with open(os.path.join(data_dir, self.path), "r+b") as file:
            file.seek(self.at + at)
            file.write(content)


def journals(data_dir):
    """Returns the commits of each journal of the last start, in order."""
    directories = sorted(glob.glob(os.path.join(data_dir, "journals", "*")))
    found = []
    for directory in (one for one in directories if one[:-4] == directories[-1][:-4]):
        commits = []
        for path in glob.glob(os.path.join(directory, "*.journal")):
            with open(path, "rb") as file:
                content = file.read()
            starts = (at for at in range(0, len(content), BLOCK) if content[at : at + 4] == b"OZJC")
            commits += [Commit(data_dir, path, at, content[at : at + 64]) for at in starts]
        found.append(sorted(commits, key=lambda commit: commit.sequence))
    return found


def kill_when_witnessed(broker):
    """Kills a broker once the witnesses prove all commits."""
    assert until(
        True, lambda: all(commits[-1].is_witnessed(broker.data) for commits in journals(broker.data) if commits)
    ), "no witness"
    broker.kill()


def commit_offset(client, offset):
    assert (
        until(0, lambda: client.find_coordinator(GROUP) or client.commit(GROUP, "small", offset, ""), every_s=0.02) == 0
    ), "no commit"


def send(client, topic, batch):
    """Returns (error, offset)."""
    client.socket.sendall(wire.produce_request(topic, batch))
    return client.produced()


def fill(broker):
    """Writes in two starts, so that the second journal begins with the rests of batches that segments have in part.
    Returns (topic, offset, batch) for each batch of an idempotent producer.
    """
    rng = random.Random(1)
    sent = []

    def produce(topic, size):
        sequence = sum(topic == other for other, _, _ in sent)
        batch = wire.batch(rng.randbytes(size), timestamp=-1, producer=(*producer, sequence))
        error, offset = send(client, topic, batch)
        assert error == 0, f"error {error}"
        sent.append((topic, offset, batch))

    for topic in TOPICS:
        broker.run("topic", "create", topic, "--partitions", 1)
    with wire.Client(broker.bootstrap) as client:
        [created] = client.init_producers([None])
        producer = created["ProducerId"], created["ProducerEpoch"]
        commit_offset(client, 0)
        for topic, size in [("small", 10), ("half", 100), ("half", 300_000), ("direct", 100)]:
            produce(topic, size)
    assert broker.stop(), "the broker did not stop in good order"
    broker.start()
    with wire.Client(broker.bootstrap) as client:
        for number in range(3):
            for topic, size in [("small", 10), ("half", 20_000), ("direct", 600_000 if number < 2 else 100)]:
                produce(topic, size)
            commit_offset(client, number + 1)
    kill_when_witnessed(broker)
    return sent


def read(broker):
    """Returns (topic, partition) -> [(base offset, end offset, batch)], up to each high watermark."""
    found = {}
    with wire.Client(broker.bootstrap) as client:
        for place in client.partitions():
            stored = found[place] = []
            while True:
                offset = stored[-1][1] if stored else 0
                error, high, records = client.fetch(*place, offset)
                assert error == 0, f"fetch of {place} at {offset}: error {error}"
                if offset == high:
                    break
                stored += wire.batches(records)
                assert stored and offset < stored[-1][1] <= high, f"{place} cannot be read from {offset} to {high}"
    return found


def check_losses(sound, found, log_text):
    """Checks that the log names exactly the missing batches. Returns their number."""
    discarded = {
        (topic, int(index)): range(int(first), int(end)) for topic, index, first, end in DISCARDED.findall(log_text)
    }
    unknown = {(topic, int(index)): int(first) for topic, index, first in MAY_BE_LOST.findall(log_text)}
    missing = 0
    for place, batches in sound.items():
        named = discarded.get(place, range(0))
        kept = [batch for batch in batches if batch[0] not in named and batch[0] < unknown.get(place, batch[1])]
        skipped = [(named.start, named.stop)] if named else []
        assert found[place][: len(kept)] == kept, f"{place}: a batch is missing or changed without a report"
        assert [batch[:2] for batch in found[place][len(kept) :]] == skipped, f"{place}: {named} is not skipped"
        missing += len(batches) - len(kept)
    return missing


def write(broker, sent, found):
    """Sends the lost batches again, then a new batch to each topic, and commits an offset."""
    with wire.Client(broker.bootstrap) as client:
        for topic, offset, batch in sent:
            if not any(base == offset and stored[16:] == batch[16:] for base, _, stored in found[topic, 0]):
                error, again = send(client, topic, batch)
                end = found[topic, 0][-1][1] if found[topic, 0] else 0
                assert error == 0 and again >= end, (
                    f"the retry of {topic} at {offset} gets error {error}, offset {again}"
                )
        for topic in TOPICS:
            client.produce(topic, b"new", timestamp=-1)
        commit_offset(client, 100)


def survive(broker, sent, sound, rng):
    """Starts a broker with a damaged journal. Returns a description of the loss."""
    try:
        broker.start()
        assert read(broker) == sound, "records are lost without --accept-loss"
        return "nothing"
    except RuntimeError:
        with open(broker.log, errors="replace") as log:
            assert "--accept-loss" in log.read(), "the refusal does not name the flag"
    broker.extra, broker.shards = ["--accept-loss"], rng.randint(1, SHARDS_MAX)
    broker.start()
    found = read(broker)
    with open(broker.log, errors="replace") as log:
        missing = check_losses(sound, found, log.read())
    write(broker, sent, found)
    expected = read(broker)
    for end in (broker.kill, broker.stop):
        end()
        broker.extra, broker.shards = [], rng.randint(1, SHARDS_MAX)
        broker.start()
        assert read(broker) == expected, "a restart has changed a partition"
        with wire.Client(broker.bootstrap) as client:
            assert until((100, 0), lambda: client.committed(GROUP, "small"), every_s=0.02) == (100, 0), (
                "a commit is lost"
            )
    return f"{missing} batches, all named"


def rejoin(cluster, node, share):
    """Destroys the commit at this share of a node's journal. The node must start with the flag, and twice without."""
    for topic in ("replicated", "single"):
        for size in (10, 20_000, 300_000, 10):
            cluster.run("produce", topic, lines="".join(f"{number}{'x' * size}\n" for number in range(3)))
    cluster.wait_until_whole()
    kill_when_witnessed(node)
    commits = journals(node.data)[0]
    commits[int(share * (len(commits) - 1))].zero(node.data)
    extra = node.extra
    for flags in (["--accept-loss"], [], []):
        node.kill()
        node.extra = extra + flags
        cluster.start()
