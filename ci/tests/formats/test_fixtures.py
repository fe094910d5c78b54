"""Starts the binary under test on the files of each release, and writes the files of the next one."""

import lzma
import struct
from pathlib import Path

import pytest

from harness import brokers, connections, queues
from harness.program import execute
from harness.registry import Registry, labelled
from harness.transactions import errors, records
from harness.transactions.client import OF_GROUP, eventually
from harness.transactions.producer import Producer

from . import contents, writing
from .installation import FIXTURES, NODE_COUNTS, Fixture, Installation

# A restore makes a new cluster, and aborts open transactions.
NOT_IN_A_BACKUP = {"cluster_id", "node_settings", "ranges", "producers", "transactions"}
ARCHIVE_BYTES_MAX = 200_000
# The real time is in the nodes' future, so they would reject it.
TIMESTAMP = 1
MIRROR_GROUP_API, COPIED = 30, b"\0"

each_fixture = pytest.mark.parametrize(
    "fixture",
    [pytest.param(one, id=one.name, marks=[pytest.mark.slow] if one.node_count > 1 else []) for one in Fixture.all()],
)


@each_fixture
def test_the_data_directories_of_a_release_are_read_and_written_to(testbed, fixture):
    check_data_directories(testbed, fixture)


@each_fixture
def test_the_backup_of_a_release_is_restored(testbed, fixture):
    check_backup(testbed, fixture)


@pytest.mark.slow
@pytest.mark.parametrize("kind", NODE_COUNTS)
def test_this_version_reads_its_own_fixture(testbed, options, kind):
    """Keeps the writer working between releases. With --record, the fixture goes into the repository."""
    version = execute(testbed.binary, "--version").split()[1]
    fixture = Fixture((FIXTURES if options.record else Path(testbed.mkdir("fixtures"))) / version / kind)
    assert not fixture.archive.exists(), (
        f"{fixture.archive} exists: delete it first, but only if {version} has not been published"
    )

    installation = Installation(testbed, testbed.binary, fixture.node_count)
    fixture.save(installation, writing.write(installation))
    assert fixture.archive.stat().st_size <= ARCHIVE_BYTES_MAX
    assert testbed.directory.encode() not in lzma.decompress(fixture.archive.read_bytes())

    check_data_directories(testbed, fixture)
    check_backup(testbed, fixture)


def check_data_directories(testbed, fixture):
    installation, described = fixture.unpack(testbed), fixture.description()
    for node in installation.nodes:
        installation.run_offline("inspect", "--verify", node.data)
    installation.resume()
    client, clients = installation.client(), described["clients"]
    expect_contents(installation, client, described["contents"])

    # The clients from before the upgrade carry on.
    log_in(installation, clients)
    client.must(client.coordinator("classic", OF_GROUP), "Heartbeat", 4, **clients["classic_member"])
    client.must(client.coordinator("consumer", OF_GROUP), "ConsumerGroupHeartbeat", 1, **clients["consumer_member"])
    retry_and_continue(client, clients["last_batch"])
    # The client may have connected before the coordinators had loaded. Rule X8 closes such a connection at EndTxn.
    client.close()
    for known in clients["open_transactions"]:
        commit(client, **known)
    finish_jobs(client, clients["unfinished_jobs"])
    write_on(installation, client, described["contents"])


def check_backup(testbed, fixture):
    installation, described = fixture.unpack(testbed, node_count=1), fixture.description()
    expected, source = (
        described["contents"],
        ["--from", installation.bucket_url, f"--cluster={described['contents']['cluster_id']}"],
    )
    brokers.remove(installation.broker.data)
    installation.run_offline("backup", "verify", *source, "--token-file", installation.token)
    installation.run_offline(
        "backup", "restore", *source, "--token-file", installation.token, "--data-dir", installation.broker.data
    )
    installation.broker.start()
    client = installation.client()
    expect_contents(installation, client, {section: expected[section] for section in expected.keys() - NOT_IN_A_BACKUP})

    log_in(installation, described["clients"])
    for known in described["clients"]["open_transactions"]:
        client.settle("transactions", known["partition"])
    finish_jobs(client, described["clients"]["unfinished_jobs"])
    write_on(installation, client, expected)

    # Restoring a single topic reads the packs and chunks with other code.
    for topic in ("tiered", "transactions"):
        installation.run(
            "backup", "restore", *source, "--topic", topic, "--as", f"{topic}-copy", "--replication-factor", 1
        )
        copy = contents.native_records(installation, {f"{topic}-copy": expected["topics"][topic]})
        assert copy == {name: expected["committed_records"][name.replace("-copy", "")] for name in copy}


def expect_contents(installation, client, expected):
    # A list of groups or transactions is incomplete while a coordinator is moving to another node.
    found = eventually(expected, lambda: contents.read(installation, client, expected))
    for section in expected:
        assert found[section] == expected[section], section
    if "committed_records" in expected:
        assert contents.native_records(installation, expected["topics"]) == expected["committed_records"]


def log_in(installation, clients):
    for user, password in clients["passwords"].items():
        assert installation.log_in(user, password).is_served()


def retry_and_continue(client, last):
    """Repeats the last batch of an idempotent producer, which must not be stored again, and sends the next one."""
    assert client.produce("idempotent", bytes.fromhex(last["hex"])) == (errors.NONE, last["offset"])
    assert client.produce("idempotent", records.build(["next"], last["next_producer"], timestamp=TIMESTAMP)) == (
        errors.NONE,
        last["offset"] + 1,
    )


def commit(client, name, protocol, partition, **identity):
    """Adds a record to a transaction that was open, and commits it."""
    producer = Producer(client, protocol, name).but(**identity, added={("transactions", partition)})
    producer.send("transactions", "added", partition=partition, sequence=1, timestamp=TIMESTAMP)
    producer.commit()
    assert client.settled("transactions", partition)[-2:] == [f"open {protocol}", "added"]
    assert client.stable_offset("pipeline", "native", partition) == 5


def finish_jobs(client, expected):
    queue = queues.Queue(client, "jobs", "share")
    session = queue.session()
    assert sorted(map(list, session.settle(session.take(len(expected))))) == expected
    queue.expect_finished()
    queue.close()


def copy_group_and_promote(installation, client, old):
    """Checks that the mirror still rejects producers and lets a copier move its group, and then promotes it."""
    assert client.produce("mirror", records.build(["new"], timestamp=TIMESTAMP))[0] == errors.POLICY_VIOLATION

    # The coordinator only accepts this if it still knows that the group's offset is a copy.
    topic_id = connections.native_id(bytes.fromhex(old["topics"]["mirror"]["id"]))
    offsets = struct.pack("<IIQ", 1, 0, 4) + connections.native_text("")
    request = connections.native_text("copied") + struct.pack("<??I16sI", False, False, 1, topic_id, 0) + offsets
    with connections.Native(installation.nodes[0].native) as connection:
        assert not connection.hello()
        assert eventually((0, COPIED), lambda: connection.native(MIRROR_GROUP_API, request)) == (0, COPIED)
    assert client.committed("copied", "mirror") == (errors.NONE, 4)

    installation.run("mirror", "promote", "--topic", "mirror", "--accept-loss", "--yes")


def register_again(installation, versions):
    """Checks that an old schema is recognized, and that a new one gets an unused id."""
    registry, ids = Registry.of_admin_port(installation.nodes[0]), {tuple(row[:2]): row[2] for row in versions}
    assert registry.register("new", labelled("first kept")) == ids["first-avro", 2]
    assert registry.register("new", labelled("new")) > max(ids.values())


def write_on(installation, client, old):
    """Appends to each topic, and checks that old and new data make an intact backup and survive a kill together."""
    # Release 0.1.0 had neither mirrors nor schemas.
    if "mirrors" in old:
        copy_group_and_promote(installation, client, old)
        register_again(installation, old["schemas"]["versions"])
    for topic in old["topics"]:
        client.append(topic, ("new", "new"), timestamp=TIMESTAMP)
    client.commit("new", "kafka", 1)
    installation.run("backup", "create")
    installation.run("backup", "verify")

    installation.broker.kill()
    installation.broker.start()
    client = installation.client()
    expect_contents(installation, client, {section: old[section] for section in ("topics", "users", "acls", "quotas")})
    assert client.committed("new", "kafka") == (errors.NONE, 1)
    found = contents.read(installation, client, ["committed_records"])["committed_records"]
    assert {name: found[name][: len(kept)] for name, kept in old["committed_records"].items()} == old[
        "committed_records"
    ]
    for topic in old["topics"]:
        assert found[f"{topic}/0"][-1][2:] == ["new", "new", []], topic
