"""Fills a new installation with some of everything that ouzel stores.

There are two rounds of writes with a clean restart in between. The first round therefore ends up in segments and
checkpoints, while the second is only in the journals when the nodes are killed.
"""

import json
import struct
from pathlib import Path

from harness import connections, kafka, queues, registry, schemas, wire
from harness.connections import acl
from harness.mirror_sides import Mirror, Side, start_side
from harness.results import until
from harness.tiered_topic import EARLIEST_LOCAL
from harness.transactions import records
from harness.transactions.client import OF_GROUP, eventually, only
from harness.transactions.producer import Producer

from . import contents

CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
TOPICS = {
    "kafka": {},
    "native": {},
    "large": {"message.timestamp.type": "LogAppendTime"},
    "idempotent": {},
    "transactions": {},
    "jobs": {},
    "trimmed": {"ouzel.durability": "written", "compression.type": "zstd"},
    "tiered": {"remote.storage.enable": "true", "local.retention.ms": 1, "segment.ms": 100},
    contents.COMPACTED_TOPIC: {
        "cleanup.policy": "compact",
        "segment.ms": 100,
        "min.cleanable.dirty.ratio": 0,
        "delete.retention.ms": "3650d",
    },
}
PARTITION_COUNTS = {"kafka": 2, "native": 2, "transactions": 2}
PASSWORDS = {"alice": "alice-password", "bob": "bob-password"}
# No member expires during a test.
SESSION_MS = 1_800_000
# A batch of this size bypasses the journal, as a direct write.
LARGE_BYTES = 700_000
# The journal carries at most 64 KiB of a partition past a checkpoint.
FILLER_BYTES = 100_000


def write(installation):
    """Writes everything, makes a backup and kills the nodes. Returns the description of the fixture."""
    installation.create()
    client = installation.client()
    write_metadata(installation, client)
    restore_topic(installation, client)
    mirror_topics(installation)
    write_round(installation, client, "first")
    compact(installation, client)
    outgrow_journal(client)
    tier(client)
    client.delete_records("trimmed", 1)

    wait_for_followers(installation)
    assert installation.broker.stop()
    check_segments(installation)
    installation.broker.start()
    client = installation.client()
    contents.topics_of(client)
    write_round(installation, client, "second")
    # What clients would remember across an upgrade.
    clients = {
        "passwords": PASSWORDS,
        "last_batch": write_idempotently(client),
        "classic_member": join_classic_group(client),
        "consumer_member": join_consumer_group(client),
        "unfinished_jobs": work_on_queue(client),
        "open_transactions": [open_transaction(client, protocol) for protocol in (1, 2)],
    }

    installation.run("backup", "create")
    found = contents.read(installation, client)
    installation.broker.kill()
    return {"clients": clients, "contents": found}


def write_metadata(installation, client):
    installation.run("cluster", "config", "log.retention.ms=-1", "backup.retention.ms=3650d", "num.partitions=5")
    for name, config in TOPICS.items():
        client.create(PARTITION_COUNTS.get(name, 1), config, name)
    client.append(client.create(name="deleted"), "gone")
    client.delete("deleted")
    for node, address in contents.addresses_of(client).items():
        resource = {
            "ResourceType": contents.BROKER_RESOURCE,
            "ResourceName": node,
            "Configs": [{"Name": "log.cleaner.threads", "Value": "2"}],
        }
        client.must(lambda: address, "IncrementalAlterConfigs", 1, Resources=[resource])

    admin = installation.log_in()
    admin.set_passwords(PASSWORDS)
    admin.grant(
        acl("alice", "Read", "Topic", "kafka"),
        acl("alice", "All", "Group", "team-", connections.PREFIXED),
        acl("bob", "Write", "TransactionalId", "*", permission=connections.DENY, host="192.0.2.1"),
        acl("bob", "Describe", "Cluster"),
    )
    for kind, name, key in [
        ("user", "alice", "producer_byte_rate"),
        ("user", None, "consumer_byte_rate"),
        ("client-id", "batch", "consumer_byte_rate"),
    ]:
        admin.expect(
            "AlterClientQuotas",
            1,
            Entries=[{"Entity": [{"EntityType": kind, "EntityName": name}], "Ops": [{"Key": key, "Value": 1e9}]}],
        )


def restore_topic(installation, client):
    """Takes a topic back to a backup, which leaves a gap in its offsets and keeps the old topic under another name."""
    topic = client.create(name="restored")
    client.append(topic, "in the backup")
    installation.run("backup", "create")
    client.append(topic, "after the backup")

    source = ["--from", installation.bucket_url, "--backup", 1]
    installation.run("backup", "restore", *source, "--topic", topic, "--replace", "--yes")
    client.routes.clear()
    contents.topics_of(client)
    assert eventually(2, lambda: client.end_offset(topic, 0)) == 2
    client.append(topic, "after the restore")


def mirror_topics(installation):
    """Copies two topics and a group from another cluster, and promotes one of the topics."""
    testbed = installation.testbed
    source, target = start_side(testbed), Side(installation.broker)
    testbed.callback(target.close)
    for topic in ("mirror", "promoted"):
        source.create(name=topic)
        # The aborted transactions leave a gap in the middle of the mirror, and a filler at its end.
        producer = Producer(source, 2).init()
        for value in ("before the log start", "copied"):
            source.append(topic, value, value)
            producer.send(topic, "aborted")
            producer.end(False)
            source.settle(topic)
        source.delete_records(topic, 1)
        source.commit("copied", topic, 2)

    mirror = Mirror(testbed, source, target, target_flags=["--token-file", installation.token])
    copier = mirror.run()
    for topic in ("mirror", "promoted"):
        # An import raises the log start only after its records have become visible.
        assert eventually({0: 1}, lambda: target.starts(topic)) == {0: 1}
        mirror.expect_equal(topic)
    mirror.expect_position("copied", "mirror", 2)
    mirror.promote("promoted")
    target.append("promoted", "after the promotion")
    # This gives the report a problem.
    source.delete("mirror")
    mirror.expect_problem("mirror", "deleted")
    copier.kill()
    source.broker.kill()


def register_schemas(installation, label):
    """Registers schemas of all three types and one with a reference, deletes some, and changes a subject's settings."""
    client = registry.Registry.of_admin_port(installation.nodes[0])
    for version in ("soft-deleted", "kept"):
        client.register(f"{label}-avro", registry.labelled(f"{label} {version}"))
    client.ok("DELETE", f"/subjects/{label}-avro/versions/1")
    client.register(f"{label}-purged", registry.labelled(f"{label} purged"))
    client.purge(f"/subjects/{label}-purged")

    referring = registry.record({"name": "order", "type": "Order"}, name="Invoice")
    references = [registry.reference("Order", f"{label}-avro", 2)]
    client.register(f"{label}-referring", registry.avro(referring, references=references))
    client.register(f"{label}-json", registry.json_schema({"type": "object", "title": label}))
    client.register(f"{label}-protobuf", registry.protobuf(f'syntax = "proto3"; message M {{ string {label} = 1; }}'))
    client.ok("PUT", f"/config/{label}-json", {"compatibility": "NONE"})
    client.ok("PUT", f"/mode/{label}-protobuf", {"mode": "READONLY"})


def write_round(installation, client, label):
    producer = kafka.Client(installation.broker.bootstrap)
    for number, codec in enumerate(CODECS):
        # Producers only compress a batch if that makes it smaller.
        long = f"{label} {codec} " * 50
        batch = [
            {"key": codec, "value": long, "headers": [("round", label), ("null", None)]},
            {"key": "tombstone", "value": None},
            {"value": ""},
        ]
        assert not producer.produce(
            "kafka", [{**row, "partition": number % 2} for row in batch], **{"compression.type": codec}
        )
        installation.run(
            "produce",
            "native",
            "--partition",
            number % 2,
            "--compression",
            codec,
            "--key-separator",
            ":",
            "--empty-as-tombstone",
            "--header",
            f"round={label}",
            "--header",
            "null",
            lines=f"{codec}:{long}\ntombstone:\n",
        )

    client.append("large", label.ljust(LARGE_BYTES, "."))
    client.append("trimmed", f"{label} 0", f"{label} 1")
    client.append("tiered", f"{label} 0", f"{label} 1")
    client.append(
        contents.COMPACTED_TOPIC,
        ("overwritten", label),
        (label, "kept"),
        (f"deleted {label}", "value"),
        (f"deleted {label}", None),
    )
    client.commit(f"without-members-{label}", "kafka", 2)
    register_schemas(installation, label)

    for protocol in (1, 2):
        transactional = Producer(client, protocol, f"{label}-{protocol}").init()
        for outcome in ("aborted", "committed"):
            for partition in (0, 1):
                transactional.send("transactions", f"{outcome} {transactional.name}", partition=partition)
            transactional.send_offset("pipeline", "kafka", protocol if outcome == "committed" else 9)
            transactional.end(outcome == "committed")
        transactional.wait_for("CompleteCommit")


def compact(installation, client):
    """Waits until every node has rewritten a segment, which adds a generation to its name."""
    client.append(contents.COMPACTED_TOPIC, ("overwritten", "again"))
    assert eventually(
        True, lambda: all(any(Path(node.data).glob("partitions/*/*-*.segment")) for node in installation.nodes)
    )


def outgrow_journal(client):
    """Adds enough bytes for the batches so far to reach their segments. Even a clean stop leaves small partitions in
    the journal.
    """
    for topic, count in PARTITION_COUNTS.items():
        for partition in range(count):
            error, _ = client.produce(topic, records.build(["filler".ljust(FILLER_BYTES, ".")]), partition)
            assert not error


def wait_for_followers(installation):
    """Waits until every replica has applied the filler, because a stop only writes applied batches into segments."""

    def end_offsets(node):
        return tuple(
            json.loads(node.get(f"/api/v1/topics/{topic}/partitions/{partition}/records?limit=1")[1])["end_offset"]
            for topic, count in PARTITION_COUNTS.items()
            for partition in range(count)
        )

    assert until(1, lambda: len({end_offsets(node) for node in installation.nodes})) == 1


def check_segments(installation):
    for node in installation.nodes:
        stored = b"".join(path.read_bytes() for path in Path(node.data).glob("partitions/*/*.segment"))
        assert stored.count(b"aborted first-1") == PARTITION_COUNTS["transactions"]


def tier(client):
    """Writes records to the tiered topic, and waits until some are only in the bucket."""
    for number in range(4):
        client.append("tiered", f"chunk {number}".ljust(40_000, "."))

    def is_tiered():
        rows = [{"Name": "tiered", "Partitions": [{"Timestamp": EARLIEST_LOCAL}]}]
        return only(client.must(client.leader("tiered"), "ListOffsets", 9, ReplicaId=-1, Topics=rows), "Offset") > 0

    assert eventually(True, is_tiered)


def write_idempotently(client):
    """Returns the last batch of an idempotent producer, and its offset."""
    identity = contents.columns(
        client.must(client.any_node, "InitProducerId", 4, TransactionalId=None), "ProducerId", "ProducerEpoch"
    )
    for sequence in range(3):
        batch = records.build([f"sequence {sequence}"], (*identity, sequence))
        assert client.produce("idempotent", batch) == (0, sequence)
    return {"hex": batch.hex(), "offset": sequence, "next_producer": [*identity, sequence + 1]}


def join_classic_group(client):
    """Returns the fields of the heartbeat of a static member, which has committed an offset."""
    route, member = client.coordinator("classic", OF_GROUP), {"GroupId": "classic", "GroupInstanceId": "instance"}
    topics = struct.pack(">h", 0) + wire.array([schemas.text("kafka")])
    joined = client.must(
        route,
        "JoinGroup",
        7,
        **member,
        SessionTimeoutMs=SESSION_MS,
        RebalanceTimeoutMs=SESSION_MS,
        ProtocolType="consumer",
        Protocols=[{"Name": "range", "Metadata": topics + struct.pack(">i", -1)}],
    )
    member |= {"MemberId": joined["MemberId"], "GenerationId": joined["GenerationId"]}
    assignment = topics + struct.pack(">iiii", 2, 0, 1, -1)
    client.must(
        route, "SyncGroup", 4, **member, Assignments=[{"MemberId": member["MemberId"], "Assignment": assignment}]
    )
    commit_as(client, member, member["GenerationId"], "kafka")
    return member


def join_consumer_group(client):
    """Returns the fields of the heartbeat of a KIP-848 member, which has committed an offset."""
    route, member = (
        client.coordinator("consumer", OF_GROUP),
        {"GroupId": "consumer", "MemberId": "member", "MemberEpoch": 0},
    )
    queues.Queue(client, "native", "consumer").configure({"consumer.session.timeout.ms": SESSION_MS})
    owned = []

    def is_assigned():
        response = client.must(
            route,
            "ConsumerGroupHeartbeat",
            1,
            **member,
            RackId="rack",
            RebalanceTimeoutMs=SESSION_MS,
            SubscribedTopicNames=["native"],
            TopicPartitions=owned,
        )
        member["MemberEpoch"], was_assigned = response["MemberEpoch"], bool(owned)
        owned[:] = response["Assignment"]["TopicPartitions"] if response["Assignment"] else owned
        return was_assigned

    assert eventually(True, is_assigned)
    commit_as(client, member, member["MemberEpoch"], "native")
    return member


def commit_as(client, member, generation, topic):
    rows = [
        {"PartitionIndex": index, "CommittedOffset": 3 + index, "CommittedLeaderEpoch": 0, "CommittedMetadata": "note"}
        for index in (0, 1)
    ]
    client.must(
        client.coordinator(member["GroupId"], OF_GROUP),
        "OffsetCommit",
        9,
        **member,
        GenerationIdOrMemberEpoch=generation,
        Topics=[{"Name": topic, "Partitions": rows}],
    )


def work_on_queue(client):
    """Leaves a share group with finished jobs on both sides of a failed one. Returns the next deliveries."""
    queue = queues.Queue(client, "jobs", "share").start({"share.session.timeout.ms": SESSION_MS})
    queue.join()
    queue.add("accepted", "released", "accepted later", "rejected")
    session = queue.session()
    session.take(4)
    assert not session.acknowledge((0, 3, queues.ACCEPT, queues.RELEASE, queues.ACCEPT, queues.REJECT))
    queue.add("never delivered")
    return [queues.Job(1, 2, "released"), queues.Job(4, 1, "never delivered")]


def open_transaction(client, protocol):
    """Leaves a transaction open with a record and an offset. Returns what its producer knows."""
    producer, partition = Producer(client, protocol, f"open-{protocol}", timeout_ms=900_000).init(), protocol - 1
    producer.send("transactions", f"open {protocol}", partition=partition)
    producer.send_offset("pipeline", "native", 5, partition=partition)
    return {
        "name": producer.name,
        "protocol": protocol,
        "id": producer.id,
        "epoch": producer.epoch,
        "partition": partition,
    }
