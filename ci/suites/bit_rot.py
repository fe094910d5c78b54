"""Flips one bit in every kind of structure in the data directory of a stopped broker, starts a broker on it, reads
everything back, and prints the loss of each case. A case fails if the broker does not start, if it serves a wrong byte,
or if records are missing without an error or a log line. Then destroys each commit of a journal in turn, and goes on
with --accept-loss (destroyed_commits.py).

The last line is `N passed, N failed, N skipped`, in cases. A case that fails keeps its data directory and log.
"""
import json
import os
import random
import re
import shutil
import subprocess
import tempfile
import time

from harness import brokers, command, wire
from harness.results import Results, until
from suites import destroyed_commits

CODECS = ["none", "zstd", "lz4", "snappy", "gzip"]
GROUPS = [f"group-{number}" for number in range(12)]
SETTINGS = {"journal.bytes.max": "32MiB", "memory.bytes.max": "128MiB"}
SNAPSHOTS = r"groups/.*\.snapshot"
# A shard takes a snapshot after 64 MiB of commits. These requests have twice as many bytes.
WIDE_PARTITIONS = 64
WIDE_COMMITS_MAX = 512
# Log lines about lost records or commits, and about losses that only the broker can notice.
TOLD = re.compile(r"damaged records|damaged log of groups|torn tail cut|commit discarded|records are discarded")
NOTED = re.compile(r"damaged|repaired|corrected|torn tail|second copy|was skipped|clean stop is invalid")


def fill(broker):
    """Creates topics with every codec, one with Kafka's own records, groups, and idempotent producers."""
    client = wire.Client(broker.bootstrap)
    for codec in CODECS:
        broker.run("topic", "create", codec, "--partitions", "2")
        for part in range(3):
            lines = "".join(f"line {part} {number} {random.random()}\n" for number in range(8000))
            broker.run("produce", codec, "--compression", codec, lines=lines)
    # Large enough for an index of its own.
    broker.run("topic", "create", "kafka", "--partitions", "1")
    for _ in range(7 * 64):
        client.produce("kafka", *[random.randbytes(1 << 12)] * 4)
    for group in GROUPS:
        while client.find_coordinator(group) or client.committed(group, "kafka")[1]:
            time.sleep(0.1)
        for offset in range(50):
            assert client.commit(group, "kafka", offset + 1, "x" * 4000) == 0


def commit_until_snapshot(broker):
    """Commits offsets of one group, and so on one shard, until the broker has taken a snapshot of groups."""
    broker.run("topic", "create", "wide", "--partitions", WIDE_PARTITIONS)
    with wire.Client(broker.bootstrap) as client:
        assert until(0, lambda: client.find_coordinator(GROUPS[0]) or client.committed(GROUPS[0], "kafka")[1]) == 0, "no coordinator"
        for offset in range(WIDE_COMMITS_MAX):
            assert client.commit(GROUPS[0], "wide", offset, "x" * 4000, WIDE_PARTITIONS) == 0
            if files(broker.data, SNAPSHOTS):
                break
    assert until(True, lambda: bool(files(broker.data, SNAPSHOTS))), "the broker takes no snapshot of groups"


def read_everything(broker, expected=None):
    """Returns ({(topic, partition): {base offset: batch}}, {group: offset}, damaged batches). A batch is damaged if
    clients get an error for it.
    """
    client = wire.Client(broker.bootstrap)
    found, told = {}, []
    for topic, partition in client.partitions():
        stored, offset = found.setdefault((topic, partition), {}), 0
        while True:
            error, high, records = client.fetch(topic, partition, offset)
            if error == wire.CORRUPT_MESSAGE:
                told.append((topic, partition, offset))
                known = (expected or {}).get((topic, partition), {})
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
    groups = {}
    for group in GROUPS:
        deadline = time.monotonic() + 20
        while client.find_coordinator(group) or client.committed(group, "kafka")[1]:
            assert time.monotonic() < deadline, f"{group} has no coordinator"
            time.sleep(0.05)
        groups[group] = client.committed(group, "kafka")[0]
    return found, groups, told


def files(data_dir, pattern):
    found = []
    for directory, _, names in os.walk(data_dir):
        paths = (os.path.relpath(os.path.join(directory, name), data_dir) for name in names)
        found += [path for path in paths if re.fullmatch(pattern, path)]
    return sorted(found, key=lambda path: (-os.path.getsize(os.path.join(data_dir, path)), path))


def blocks(data_dir, path, magic):
    """Returns the positions of the blocks with this magic."""
    with open(os.path.join(data_dir, path), "rb") as file:
        content = file.read()
    return [at for at in range(0, len(content), 4096) if content[at:at + 4] == magic]


def last_start(data_dir):
    """Returns the number of the last start, as it stands in the names of the journals."""
    return max(path.split("/")[1].split("-")[0] for path in files(data_dir, r"journals/.*/checkpoint\.\d"))


def journal_places(data_dir, state):
    """Yields (kind of structure, file, first byte, byte after the last one) in a journal of the last start."""
    start = last_start(data_dir)
    for path in files(data_dir, r"journals/.*\.journal"):
        commits = blocks(data_dir, path, b"OZJC") if start in path else []
        if not commits:
            continue
        yield f"{state}: first commit, header", path, commits[0], commits[0] + 64
        yield f"{state}: first commit, entries", path, commits[0] + 64, commits[0] + 600
        yield f"{state}: commit in the middle", path, commits[len(commits) // 2], commits[len(commits) // 2] + 300
        yield f"{state}: last commit", path, commits[-1], commits[-1] + 300
        return
    raise AssertionError(f"{state}: there is no commit")


def killed_places(data_dir, _):
    return journal_places(data_dir, "journal of a killed broker")


def snapshot_places(data_dir, of_groups):
    yield "snapshot of groups", files(data_dir, SNAPSHOTS)[0], 0, 100000
    yield "log of groups: records before a snapshot", files(data_dir, of_groups + r".*\.segment")[0], 0, 100000


def stopped_places(data_dir, of_groups):
    yield from journal_places(data_dir, "journal of a stopped broker")
    start = last_start(data_dir)
    segments = [path for path in files(data_dir, r"partitions/.*\.segment") if not path.startswith(of_groups)]
    yield "segment: offset and length of a batch", segments[0], 0, 12
    yield "segment: leader epoch of a batch", segments[0], 12, 16
    yield "segment: rest of a batch's header", segments[0], 16, 61
    yield "segment: records", segments[0], 61, 200000
    yield "log of groups: records", of_groups + "0" * 16 + ".segment", 0, 100000
    check = segments[0].replace(".segment", ".check")
    yield "side file: header", check, 0, 16
    yield "side file: slot", check, 16, 160
    for kind, pattern, end in [
            ("index: header", r"partitions/.*\.index", 32), ("index: slot", r"partitions/.*\.index", 640),
            ("checkpoint, one slot", rf"journals/{start}-0000/checkpoint\.0", 400),
            ("checkpoint, the other slot", rf"journals/{start}-0000/checkpoint\.1", 400),
            ("copy of the metadata log", r"metadata/.*\.copy", 8192),
            ("node state", "node-state", 8192), ("mark of a clean stop", "clean-stop", 24), ("reserve", "reserve/.*", 4096)]:
        found = files(data_dir, pattern)
        first = 32 if kind == "index: slot" else 0
        yield kind, found[0] if found else None, first, end
    log = files(data_dir, r"metadata/.*\.log")[0]
    entries = blocks(data_dir, log, b"OZML")
    yield "metadata log: snapshot", log, 0, 68
    yield "metadata log: entry", log, entries[len(entries) // 2], entries[len(entries) // 2] + 120
    yield "metadata log: last entry", log, entries[-2], entries[-2] + 120
    yield "metadata log: seal", log, entries[-1], entries[-1] + 64


def judge(sound, found, log_text):
    """Returns the loss of a case, and the rules that the broker broke."""
    (records, groups, _), (records_now, groups_now, told) = sound, found
    wrong, lost = [], {}
    for place, batches in records.items():
        now = records_now.get(place)
        if now is None:
            wrong.append(f"{place[0]}-{place[1]} is gone")
            continue
        wrong += [f"{place[0]}-{place[1]}: other bytes at {base}" for base, batch in now.items()
                  if base in batches and batches[base] != batch]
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


def copy_of(binary, source, directory):
    """Returns a broker with a copy of a data directory."""
    broker = brokers.Ouzel(binary, directory, shards=2, settings=SETTINGS)
    shutil.copytree(source, broker.data)
    return broker


def flip(path, at, bit):
    with open(path, "r+b") as file:
        file.seek(at)
        byte = file.read(1)[0]
        file.seek(at)
        file.write(bytes([byte ^ 1 << bit]))


def main():
    parser = command.parser("ci/bit-rot", __doc__)
    parser.add_argument("--short", action="store_true", help="one bit for each kind of structure, and a few commits (default: four bits, and all)")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32), help="the seed of an earlier run: the bits follow from it")
    parser.add_argument("--data-dir", help="where the data directories are made (default: a directory beside the build)")
    asked = parser.parse_args()
    random.seed(asked.seed)
    print(f"seed {asked.seed}")
    place, results = os.path.abspath(asked.data_dir or os.path.join(command.TARGET, "bit-rot")), Results()
    binary = command.ouzel(asked.profile)
    os.makedirs(place, exist_ok=True)
    with results.directory("bit-rot", asked.keep, place) as directory:
        run(binary, asked, results, directory)
        destroyed_commits.on_one_node(binary, asked, results, directory)
        destroyed_commits.on_a_cluster(binary, asked, results, directory)
    return results.end()


def run(binary, asked, results, directory):
    stopped = brokers.Ouzel(binary, os.path.join(directory, "stopped"), shards=2, settings=SETTINGS)
    stopped.start()
    fill(stopped)
    assert stopped.stop(), "the broker did not stop in good order"
    killed = copy_of(binary, stopped.data, os.path.join(directory, "killed"))
    killed.start()
    with wire.Client(killed.bootstrap) as client:
        for number in range(40):
            client.produce("kafka", bytes([number]) * 500)
    killed.kill()
    snapshotted = copy_of(binary, stopped.data, os.path.join(directory, "snapshotted"))
    snapshotted.start()
    commit_until_snapshot(snapshotted)
    assert snapshotted.stop(), "the broker did not stop in good order"
    for source, places in ((stopped.data, stopped_places), (killed.data, killed_places), (snapshotted.data, snapshot_places)):
        broker = copy_of(binary, source, tempfile.mkdtemp(dir=directory))
        broker.start()
        sound = read_everything(broker)
        broker.kill()
        assert not sound[2], f"damage before a bit was flipped: {sound[2]}"
        described = json.loads(subprocess.run([binary, "inspect", source, "--json"], check=True, capture_output=True).stdout)
        of_groups = {row["partition_id"]: row["segment_bytes"] for row in described["partitions"]
                     if (row["partition"] or "").startswith("__consumer_offsets")}
        for kind, path, first, end in places(source, f"partitions/{max(of_groups, key=of_groups.get):016x}/"):
            if path is None or not os.path.exists(os.path.join(source, path)):
                results.fail(f"{kind}: there is no such file")
                continue
            end = min(end, os.path.getsize(os.path.join(source, path)))
            for _ in range(1 if asked.short else 4):
                play(binary, asked, results, source, sound, kind, path, random.randrange(first, end),
                     os.path.join(directory, f"case-{results.passed + results.failed}"))


def play(binary, asked, results, source, sound, kind, path, at, directory):
    """Flips a random bit of one byte, and judges the loss."""
    bit, broker = random.randrange(8), copy_of(binary, source, directory)
    flip(os.path.join(broker.data, path), at, bit)
    cost, wrong = "the whole broker", []
    try:
        broker.start()
        cost = "?"
        found = read_everything(broker, sound[0])
        with open(broker.log, errors="replace") as log:
            cost, wrong = judge(sound, found, log.read())
    except (AssertionError, RuntimeError, OSError) as error:
        wrong = [str(error)]
    finally:
        if broker.process.poll() is None:
            broker.kill()
    details = f"; bit {bit} of byte {at} of {path}: {'; '.join(wrong[:5])}; see {broker.log}" if wrong else ""
    results.check(not wrong, f"{kind:45} {cost}{details}")
    if not wrong and not asked.keep:
        shutil.rmtree(directory)
