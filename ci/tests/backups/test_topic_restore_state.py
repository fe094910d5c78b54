"""What clients, groups and queues see during and after the restore of a topic, request by request."""

import contextlib
import json
import struct

import pytest

from harness import nodes, schemas, wire
from harness.connections import Native, native_id, native_text
from harness.queues import ORDER, RELEASE, Queue
from harness.transactions import errors
from harness.transactions.client import OF_GROUP, Client, only
from harness.transactions.producer import Producer
from tests.backups.sites import TOPIC, missing

LEADER_NOT_AVAILABLE = 5
COORDINATOR_LOAD_IN_PROGRESS = 14
IMPORT, BEGIN_RESTORE, RESTORE_GROUP, FINISH_RESTORE = range(24, 28)
ONE_OR_THREE_NODES = pytest.mark.parametrize("production", [1, pytest.param(3, marks=pytest.mark.slow)], indirect=True)


@pytest.fixture
def client(testbed, production):
    client = testbed.enter_context(contextlib.closing(Client(production.broker.bootstrap)))
    client.reconnects = True
    client.look_up(TOPIC)
    return client


def restore(site, topic, *flags):
    """Restores a topic, and returns the JSON report."""
    lines = site.restore_topic(topic, *flags, "--json").splitlines()
    return json.loads("\n".join(line for line in lines if not line.startswith('{"progress"')))


def leader_epoch(client, topic):
    return only(client.must(client.any_node, "Metadata", 12, Topics=[{"Name": topic}]), "LeaderEpoch")


def epoch_end(client, topic, epoch):
    rows = [{"Topic": topic, "Partitions": [{"Partition": 0, "CurrentLeaderEpoch": -1, "LeaderEpoch": epoch}]}]
    return only(client.must(client.leader(topic), "OffsetForLeaderEpoch", 4, ReplicaId=-1, Topics=rows), "EndOffset")


@ONE_OR_THREE_NODES
def test_a_restored_topic_continues_exactly_where_the_deleted_one_ended(production, client):
    for group, offset in ("behind", 40), ("current", 103):
        client.commit(group, TOPIC, offset)
    production.back_up()
    production.produce(range(103, 110))
    client.commit("behind", TOPIC, 105)
    old_epoch = leader_epoch(client, TOPIC)
    client.delete(TOPIC)

    report = restore(production, TOPIC)
    assert (report["gaps"], report["groups"]) == ([{"partition": 0, "start": 103, "end": 110}], ["behind", "current"])
    assert [client.committed(group, TOPIC) for group in ("behind", "current")] == [(0, 40), (0, 110)]
    assert client.append(TOPIC, "new") == 110
    assert [message.offset() for message in production.client.messages(TOPIC)[0]] == [*range(103), 110]
    assert leader_epoch(client, TOPIC) > old_epoch
    assert epoch_end(client, TOPIC, old_epoch) == 110


@pytest.mark.slow
def test_the_end_of_a_deleted_topic_is_still_known_after_a_restart_and_a_second_restore(production, client):
    *_, number = production.back_up()
    for end in 104, 105:
        client.append(TOPIC, "after the backup")
        client.delete(TOPIC)
        assert restore(production, TOPIC, "--backup", number)["gaps"][0]["end"] == end
        production.broker.kill()
        production.broker.start()


@pytest.mark.slow
@pytest.mark.parametrize("production", [3], indirect=True)
def test_a_partition_whose_end_nobody_reported_continues_after_a_large_gap(production, client):
    production.broker.run("topic", "create", "single", "--partitions", 1, "--replication-factor", 1)
    client.wait_for_partitions("single", 1)
    client.look_up("single")
    client.append("single", "kept")
    queue = Queue(client, "single").start()
    production.back_up()
    client.append("single", "lost")

    [leader] = [node for node in nodes.nodes_of(production.broker) if node.bootstrap == client.leader("single")()]
    leader.kill()
    client.addresses.remove(leader.bootstrap)
    client.close()
    client.delete("single")
    leader.start()

    [gap] = restore(production, "single")["gaps"]
    client.look_up("single")
    assert gap["start"] == 1 and gap["end"] > 1 << 32
    assert client.append("single", "new") == gap["end"]
    assert queue.progress() == (0, 2)
    assert [job.value for job in queue.session().take(2)] == ["kept", "new"]


@ONE_OR_THREE_NODES
def test_a_queue_comes_back_with_its_unfinished_jobs_and_its_settings(production, client):
    topic = client.create()
    queue = Queue(client, topic, group=topic).start({ORDER: "key"})
    # So many separate runs of unfinished jobs are stored in pages.
    queue.add(*map(str, range(410)))
    session = queue.session()
    jobs = session.take(400)
    session.settle(jobs[::2])
    session.settle(jobs[1::2], RELEASE)
    session.disconnect()
    production.back_up()
    queue.add("lost", "lost")
    production.broker.run("queue", "delete", topic, "--yes")
    client.delete(topic)

    production.restore_topic(topic)
    client.look_up(topic)
    queue.add("new")
    assert queue.settings()[ORDER] == "key"
    assert queue.progress() == (1, 200 + 10 + 1), "the gap has no jobs"

    expected = [(offset, 2) for offset in range(1, 400, 2)] + [(offset, 1) for offset in (*range(400, 410), 412)]
    session = queue.session()
    taken = []
    while len(taken) < len(expected):
        taken += session.settle(session.take())
    assert sorted((job.offset, job.count) for job in taken) == expected
    queue.expect_finished()


@pytest.mark.slow
def test_a_copy_leaves_groups_alone_unless_asked(production, client):
    client.commit("billing", TOPIC, 40)
    production.back_up()
    production.restore_topic(TOPIC, "--as", "alone")
    production.restore_topic(TOPIC, "--as", "together", "--groups")
    assert [client.committed("billing", topic)[1] for topic in (TOPIC, "alone", "together")] == [40, -1, 40]


@ONE_OR_THREE_NODES
def test_replace_keeps_the_records_of_a_recreated_topic_and_continues_above_them(production, client):
    client.commit("billing", TOPIC, 40)
    production.back_up()
    assert "--backup" in production.restore_topic(TOPIC, "--replace", status=1), "no backup has an earlier topic"

    client.delete(TOPIC)
    client.create(name=TOPIC)
    client.append(TOPIC, *map(str, range(150)))
    client.commit("billing", TOPIC, 150)
    production.back_up()
    assert "--replace" in production.restore_topic(TOPIC, status=1)

    report = restore(production, TOPIC, "--replace")
    assert production.numbers() == list(range(103))
    assert client.values(report["kept_as"]) == list(map(str, range(150)))
    assert client.committed("billing", TOPIC) == (0, 40)
    assert client.append(TOPIC, "new") == 150
    assert "already been restored" in production.restore_topic(TOPIC, "--replace", status=1)

    production.broker.kill()
    production.broker.start()
    assert len(client.values(report["kept_as"])) == 150


@pytest.mark.parametrize("protocol", [1, 2])
@pytest.mark.slow
def test_a_transaction_that_is_open_in_a_replaced_topic_still_ends(production, client, protocol):
    *_, number = production.back_up()
    producer = Producer(client, protocol).init()
    producer.send(TOPIC, ("open", "x"))
    kept = restore(production, TOPIC, "--replace", "--backup", number)["kept_as"]

    producer.end(True)
    assert client.settled(kept, offset=103) == ["x"]
    production.back_up()


@pytest.mark.slow
def test_partitions_that_were_added_after_the_backup_come_back_without_reusing_offsets(production, client):
    client.commit("billing", TOPIC, 40)
    production.back_up()
    production.broker.run("topic", "alter", TOPIC, "--partitions", 3)
    client.wait_for_partitions(TOPIC, 3)
    assert client.produce(TOPIC, wire.batch(b"a", b"b"), partition=1) == (errors.NONE, 0)
    client.delete(TOPIC)

    assert [(gap["start"], gap["end"]) for gap in restore(production, TOPIC)["gaps"]] == [(103, 103), (0, 2), (0, 0)]
    assert [client.committed("billing", TOPIC, partition)[1] for partition in range(3)] == [40, 2, 0]
    assert client.produce(TOPIC, wire.batch(b"c"), partition=1) == (errors.NONE, 2)


@pytest.mark.slow
def test_the_restore_of_a_deleted_queue_points_to_its_dead_letters(production, client):
    production.broker.run("queue", "create", "mail")
    production.back_up()
    production.broker.run("queue", "delete", "mail", "--yes")
    assert "`ouzel backup restore --topic dlq.mail`" in production.restore_topic("mail")


@pytest.mark.slow
def test_a_fresh_backup_of_old_records_warns_that_retention_will_delete_them_again(production):
    production.broker.run("topic", "create", "old", "--config", "cleanup.policy=compact")
    production.broker.run("produce", "old", "--format", "json", lines='{"key": "k", "value": "v", "timestamp": 1000}\n')
    production.back_up()
    assert "retention will soon delete" not in production.restore_topic("old", "--as", "kept")
    flags = ["--as", "doomed", "--config", "cleanup.policy=delete", "--config", "retention.ms=1d"]
    assert "retention will soon delete" in production.restore_topic("old", *flags)


@pytest.mark.slow
def test_a_restore_ignores_a_size_limit_that_was_lowered_later(production, client):
    production.client.configure(TOPIC, "max.message.bytes", "100")
    production.back_up()
    production.restore_topic(TOPIC, "--as", "copy")
    assert production.numbers("copy") == list(range(103))
    assert client.produce("copy", wire.batch(bytes(200)))[0] != errors.NONE


def test_no_request_of_an_ordinary_client_reaches_an_unfinished_topic(production, client):
    client.commit("billing", TOPIC, 40)
    production.back_up()
    client.delete(TOPIC)
    with missing(production.objects("chunks")[2]):
        production.restore_topic(TOPIC, status=1)

    def errors_of(api, version, **fields):
        return set(schemas.errors(client.at(client.any_node()).request(api, version, **fields)))

    # The old AlterConfigs removes every setting that it leaves out.
    assert not errors_of("AlterConfigs", 2, Resources=[{"ResourceType": 2, "ResourceName": TOPIC, "Configs": []}])

    listed = client.must(client.any_node, "Metadata", 12, Topics=None)["Topics"]
    [named] = client.at(client.any_node()).request("Metadata", 12, Topics=[{"Name": TOPIC}])["Topics"]
    assert TOPIC not in [row["Name"] for row in listed]
    assert (named["ErrorCode"], named["Partitions"]) == (LEADER_NOT_AVAILABLE, [])
    assert errors_of("DescribeTopicPartitions", 0, Topics=[{"Name": TOPIC}]) == {LEADER_NOT_AVAILABLE}

    rows = [{"Name": TOPIC, "Topic": TOPIC, "Partitions": [{"CurrentLeaderEpoch": -1}], "PartitionIndexes": [0]}]
    for api, version, fields in [
        ("Produce", 11, client.produce_fields(TOPIC, {0: wire.batch(b"x")})),
        ("Fetch", 12, client.fetch_fields(TOPIC)),
        ("ListOffsets", 7, {"Topics": rows}),
        ("OffsetForLeaderEpoch", 4, {"Topics": rows}),
        ("DeleteRecords", 2, {"Topics": rows}),
    ]:
        assert errors_of(api, version, **fields) == {errors.NOT_LEADER_OR_FOLLOWER}, api

    assert production.broker.get(f"/api/v1/topics/{TOPIC}/partitions/0/records")[0] == 503

    client.coordinator("billing", OF_GROUP)()
    assert errors_of("OffsetCommit", 8, GroupId="billing", Topics=rows) == {errors.UNKNOWN_TOPIC_OR_PARTITION}
    assert errors_of("OffsetFetch", 7, GroupId="billing", Topics=rows) == {COORDINATOR_LOAD_IN_PROGRESS}
    heartbeat = {"MemberId": "m", "RebalanceTimeoutMs": 60_000, "SubscribedTopicNames": [TOPIC], "TopicPartitions": []}
    for api in "ConsumerGroupHeartbeat", "ShareGroupHeartbeat":
        assignment = client.must(client.any_node, api, 1, GroupId=api, **heartbeat)["Assignment"]
        assert not (assignment or {}).get("TopicPartitions"), api

    production.restore_topic(TOPIC)
    assert production.numbers() == list(range(103))


def test_an_import_only_appends_where_it_expects_the_log_to_end(production, client):
    connection = Native(production.broker.native)
    assert connection.hello() == errors.NONE
    plan = native_text("test") + bytes(2)
    error, begun = connection.native(BEGIN_RESTORE, native_text("raw") + struct.pack("<IHI", 1, 1, 0) + plan + bytes(1))
    topic_id = begun[:16]
    assert error == errors.NONE

    def send(previous_end, *offsets, topic=topic_id):
        batches = b"".join(struct.pack(">q", offset) + wire.batch(b"%d" % offset)[8:] for offset in offsets)
        error, response = connection.native(IMPORT, topic + struct.pack("<IQQ", 0, previous_end, 0) + batches)
        return error or struct.unpack("<?Q", response)

    assert send(0, 0, 5) == (True, 6)
    assert [send(0, 0, 5), send(0, 0, 5, 6), send(3, 9), send(7, 7), send(0)] == [(False, 6)] * 5
    assert [send(6), send(6, 1 << 33)] == [(True, 6), (True, (1 << 33) + 1)]
    assert send(103, 103, topic=native_id(client.topic_ids[TOPIC])) == errors.POLICY_VIOLATION

    position = (
        topic_id + native_text("billing") + native_text("") + struct.pack("<IIQ", 1, 0, 5) + native_text("") + bytes(4)
    )
    assert connection.native(RESTORE_GROUP, position) == (errors.NONE, b"\0")
    assert connection.native(FINISH_RESTORE, topic_id + bytes(4))[0] == errors.NONE
    assert client.values("raw") == ["0", "5", str(1 << 33)]
    assert send((1 << 33) + 1) == errors.POLICY_VIOLATION
    assert connection.native(RESTORE_GROUP, position)[0] == errors.INVALID_REQUEST
