"""The cut and the packs of a backup (rules K1 to K6), as a restored node shows them."""

import concurrent.futures
import contextlib
import itertools
import json
import signal
import threading
import time

import pytest

from harness import nodes, wire
from harness.results import until
from harness.transactions import launch, records
from harness.transactions.client import Client
from harness.transactions.producer import PROTOCOLS, Producer

ACCOUNTS = 4
# A round trip takes six such turns, and a cut takes eight round trips. That is longer than the first hold.
TURN_S = 0.06
SETTINGS = {"log.retention.check.interval.ms": 100, "remote.storage.upload.interval.ms": 200}
COMPACTED = {
    "cleanup.policy": "compact",
    "segment.ms": 100,
    "max.compaction.lag.ms": 100,
    "delete.retention.ms": 1,
    "min.cleanable.dirty.ratio": 0.01,
}


@pytest.fixture
def start(testbed, backups):
    """A function that starts nodes with the bucket. It returns them and a client, once they have a backup."""

    def started(count=1, shards=2, **settings):
        broker = testbed.enter_context(
            launch.started(
                testbed.binary, testbed.mkdir("broker"), count, shards, settings=SETTINGS | backups.settings | settings
            )
        )
        backups.create(broker)
        return broker, testbed.enter_context(connected(broker))

    return started


def connected(broker):
    client = Client(broker.bootstrap)
    client.reconnects = True
    return contextlib.closing(client)


@contextlib.contextmanager
def running(*workers):
    """Runs generators in threads. Yields a function that returns their last values, once each has made a step."""
    ending, latest = threading.Event(), [0] * len(workers)

    def run(index):
        with contextlib.closing(workers[index]) as worker:
            while not ending.is_set():
                latest[index] = next(worker)

    def progress():
        before = list(latest)
        assert until(True, lambda: all(map(int.__gt__, latest, before, strict=True)), every_s=0.01), "the clients go on"
        return list(latest)

    with concurrent.futures.ThreadPoolExecutor(len(workers)) as pool:
        threads = [pool.submit(run, index) for index in range(len(workers))]
        try:
            yield progress
        finally:
            ending.set()
            for thread in threads:
                thread.result()


def transfers(broker, protocol):
    """Commits each number to two accounts, a compacted topic and a group. Aborts other transactions in between."""
    name = f"teller-{protocol}"
    with connected(broker) as client:
        producer = Producer(client, protocol, name).init()
        for number in itertools.count(1):
            if number % 5 == 0:
                producer.send("totals", (name, "aborted"))
                producer.send("accounts", "aborted")
                producer.abort()
            producer.send_to_all("accounts", [number % ACCOUNTS, (number + 1) % ACCOUNTS], f"{name} {number}")
            producer.send("totals", (name, str(number)))
            producer.send_offset(name, "accounts", number)
            producer.commit()
            yield number


def copies(broker):
    """Commits an offset after each record, without transactions."""
    with connected(broker) as client:
        while True:
            end = client.append("copies", "copy") + 1
            client.commit("copier", "copies", end)
            yield end


def deletions(broker):
    """Creates topics, and deletes their records and the topics."""
    with connected(broker) as client:
        for number in itertools.count(1):
            topic = client.create()
            client.delete_records(topic, client.append(topic, "first", "second") + 1)
            client.delete(topic)
            yield number


def replacements(broker):
    """Fills a topic that needs many packs, and deletes the one before it."""
    batches = dict.fromkeys(range(200), records.build([("key", "x" * 3000)]))
    with connected(broker) as client:
        topic = client.create()
        for number in itertools.count(1):
            earlier, topic = topic, client.create(len(batches), config={"cleanup.policy": "compact"})
            client.must(client.leader(topic), "Produce", 11, **client.produce_fields(topic, batches))
            client.delete(earlier)
            yield number


def turns(cluster):
    """Lets only one node run at a time, with a pause before each, as an overloaded host does."""
    try:
        for number, node in enumerate(itertools.cycle(cluster.nodes), 1):
            node.process.send_signal(signal.SIGCONT)
            time.sleep(TURN_S)
            node.process.send_signal(signal.SIGSTOP)
            time.sleep(TURN_S)
            yield number
    finally:
        for node in cluster.nodes:
            node.process.send_signal(signal.SIGCONT)


def bookings(client):
    """Returns the sorted values of all accounts. A fetch that does not wait for a chunk would look like the end."""
    values = []
    for account in range(ACCOUNTS):
        client.settle("accounts", account)
        end = client.end_offset("accounts", account)
        for response in client.responses("accounts", account, MaxWaitMs=wire.WITHIN_MS) if end else ():
            values += [record.value.decode() for record in records.delivered(response)]
            if response.batches[-1].end == end:
                break
    return sorted(values)


def table(client, topic):
    """Returns the last value of each key that has one."""
    client.settle(topic)
    last = {record.key.decode(): record.value for record in client.read(topic)}
    return {key: value.decode() for key, value in last.items() if value is not None}


@pytest.mark.parametrize(("count", "backup_count"), [(1, 2), pytest.param(3, 20, marks=pytest.mark.slow)])
def test_each_backup_has_whole_transactions_and_no_group_is_ahead(backups, start, count, backup_count):
    broker, client = start(count, **{"remote.storage.chunk.bytes": 2048})
    client.create(ACCOUNTS, name="accounts")
    client.create(config=COMPACTED, name="totals")
    client.create(name="copies")
    with running(copies(broker), *(transfers(broker, protocol) for protocol in PROTOCOLS)) as progress:
        assert until(True, lambda: bool(backups.objects("chunks")))
        made = [(progress(), backups.create(broker)) for _ in range(backup_count)]

    for (copied, *acknowledged), backup in made:
        with backups.restored(backup) as node, connected(node) as client:
            totals = {name: int(total) for name, total in table(client, "totals").items()}
            assert all(totals[f"teller-{protocol}"] >= least for protocol, least in zip(PROTOCOLS, acknowledged))
            expected = [f"{name} {number + 1}" for name, total in totals.items() for number in range(total)]
            assert bookings(client) == sorted(2 * expected)
            assert {name: client.stable_offset(name, "accounts") for name in totals} == totals
            assert copied <= client.stable_offset("copier", "copies") <= client.end_offset("copies")


@pytest.mark.slow
def test_a_slow_cluster_gets_a_backup_and_goes_on_committing(backups, start):
    cluster, client = start(3)
    client.create(ACCOUNTS, name="accounts")
    client.create(config=COMPACTED, name="totals")
    with running(*(transfers(cluster, protocol) for protocol in PROTOCOLS)) as progress:
        progress()
        with running(turns(cluster)):
            progress()
            backups.create(cluster)
            progress()


def test_a_key_stays_deleted_if_its_tombstone_expires_between_two_backups(backups, start):
    broker, client = start()
    topic = client.create(config=COMPACTED)
    client.append(topic, *((str(key), "old") for key in range(5000)))
    backups.create(broker)
    client.append(topic, ("7", None))

    def has_key():
        client.append(topic, ("8", "new"))
        return any(record.key == b"7" for record in client.read(topic))

    assert until(False, has_key) is False

    with backups.restored(backups.create(broker)) as node, connected(node) as restored:
        assert table(restored, topic) == table(client, topic)


def test_quiet_partitions_of_all_shards_share_one_pack(backups, start):
    broker, client = start(shards=16)
    topic = client.create(1000)
    batches = dict.fromkeys(range(1000), records.build(["quiet"]))
    client.must(client.leader(topic), "Produce", 11, **client.produce_fields(topic, batches))
    for _ in range(2):
        backup = backups.create(broker)
        assert [len(backups.objects(folder)) for folder in ("packs", "chunks")] == [1, 0]

    with backups.restored(backup) as node, connected(node) as restored:
        assert all(restored.values(topic, partition) == ["quiet"] for partition in range(0, 1000, 37))


def test_a_backup_packs_only_new_records_and_a_full_one_needs_no_earlier_pack(backups, start):
    broker, client = start()
    topic = client.create(config={"ouzel.durability": "written"})
    client.append(topic, *["old"] * 100)
    backups.create(broker)
    [first] = backups.objects("packs")
    client.append(topic, "new")
    backups.create(broker)
    [second] = backups.objects("packs") - {first}
    assert [value in second.read_bytes() for value in (b"old", b"new")] == [False, True]

    first.unlink()
    client.delete_records(topic, 99)
    with backups.restored(backups.create(broker, "--full")) as node, connected(node) as restored:
        assert restored.values(topic, 0, 99) == ["old", "new"]
        with pytest.raises(wire.Refused):
            restored.values(topic, 0, 98)


def test_clients_that_keep_deleting_prevent_no_backup(backups, start):
    broker, client = start(**{"remote.storage.chunk.bytes": 1024})
    topic = client.create(config={"cleanup.policy": "compact"})
    # Each batch fills a pack, and the last one takes several turns.
    kept = {str(size): "x" * size for size in [*range(3000, 3005), 600_000]}
    for pair in kept.items():
        client.append(topic, pair)
    with running(deletions(broker), deletions(broker)) as progress:
        for _ in range(5):
            progress()
            backup = backups.create(broker, "--full")

    with backups.restored(backup) as node, connected(node) as restored:
        assert table(restored, topic) == kept


def test_each_view_of_a_backup_says_that_it_lacks_deleted_records(testbed, backups, start):
    def backup(command):
        return json.loads(backups.run("backup", command, "--json", OUZEL_ADMIN=broker.admin))

    def status():
        return backups.run("cluster", "status", OUZEL_ADMIN=broker.admin)

    words = "were deleted while it was running"
    broker, _ = start(**{"remote.storage.chunk.bytes": 1024})
    with running(replacements(broker)) as progress:
        progress()
        assert until(True, lambda: backup("create")["overtaken_partitions"] > 0)

    assert words in status()
    assert backup("list")["backups"][-1]["overtaken_partitions"] > 0
    with pytest.raises(RuntimeError, match=words):
        backup("verify")
    assert words in backups.run("backup", "restore", "--from", backups.url, "--data-dir", testbed.path("restored"))
    broker.restart()
    assert until(True, lambda: words in status())

    assert backup("create")["overtaken_partitions"] == 0
    assert words not in status()


def test_a_new_leader_of_the_metadata_continues_the_schedule(backups, start):
    cluster, client = start(3, 1, **{"backup.interval.ms": 500})
    topic = client.create()
    client.append(topic, "kept")
    [leader] = [
        cluster.node(one["leader"]) for one in cluster.nodes[0].replica_sets() if one["id"] == nodes.METADATA_SET
    ]
    leader.end()
    before = backups.objects("backups")
    assert until(True, lambda: len(backups.objects("backups") - before) >= 2)

    with backups.restored(backups.create(cluster.others(leader)[0])) as node, connected(node) as restored:
        assert restored.values(topic) == ["kept"]
