"""Everything that clients can read from an installation, as JSON values.

The fixtures hold the results of these functions, so a function's result must keep its shape. To compare more, add a
section, which older fixtures simply do not have.
"""

import hashlib
import json

from confluent_kafka import OFFSET_BEGINNING, TopicPartition

from harness import kafka, schemas
from harness.queues import GROUP_RESOURCE
from harness.registry import Registry
from harness.transactions.client import EARLIEST, OF_GROUP, only

from .installation import SETTINGS

COMPACTED_TOPIC = "compacted"
TOPIC_RESOURCE, BROKER_RESOURCE = 2, 4
# The source of a setting that was changed for the resource itself. For brokers, that means for all of them.
OWN_SOURCES = {TOPIC_RESOURCE: 1, BROKER_RESOURCE: 3, GROUP_RESOURCE: 8}
# The source of a setting that was changed for a single node.
NODE_SOURCE = 2
ANY = 1
TEXT_BYTES_MAX = 40


def read(installation, client, sections=None):
    """Returns section -> contents, for these sections or for all."""
    topics, admin = topics_of(client), installation.log_in()
    places = [(topic, index) for topic, found in topics.items() for index in range(found["partitions"])]
    readers = {
        "cluster_id": lambda: client.must(client.any_node, "DescribeCluster", 0)["ClusterId"],
        "cluster_settings": lambda: {
            name: value for name, value in settings_of(client, BROKER_RESOURCE, "").items() if name not in SETTINGS
        },
        "node_settings": lambda: {node: settings_of(client, BROKER_RESOURCE, node) for node in addresses_of(client)},
        "topics": lambda: topics,
        "ranges": lambda: {name_of(place): range_of(client, place) for place in places},
        "committed_records": lambda: kafka_records(installation, places, "read_committed"),
        "all_records": lambda: kafka_records(installation, places, "read_uncommitted"),
        "producers": lambda: {name_of(place): producers_of(client, place) for place in places},
        "transactions": lambda: {
            row["TransactionalId"]: transaction(client, row["TransactionalId"])
            for row in listed(client, "ListTransactions", 0, "TransactionStates")
        },
        "groups": lambda: {
            row["GroupId"]: group(client, row["GroupId"], row["GroupType"].lower())
            for row in listed(client, "ListGroups", 5, "Groups")
        },
        "users": lambda: users(admin),
        "acls": lambda: acls(admin),
        "quotas": lambda: quotas(admin),
        "mirrors": lambda: mirrors(installation),
        "schemas": lambda: registered_schemas(installation),
    }
    return {section: readers[section]() for section in sections or readers}


def topics_of(client):
    rows = [row for row in client.must(client.any_node, "Metadata", 12, Topics=None)["Topics"] if not row["IsInternal"]]
    client.topic_ids.update({row["Name"]: row["TopicId"] for row in rows})
    return {
        row["Name"]: {
            "id": row["TopicId"].hex(),
            "partitions": len(row["Partitions"]),
            "settings": settings_of(client, TOPIC_RESOURCE, row["Name"]),
        }
        for row in rows
    }


def addresses_of(client):
    """Returns node id -> address. The ids are strings, like the names of broker resources."""
    rows = client.must(client.any_node, "Metadata", 12, Topics=[])["Brokers"]
    return {str(row["NodeId"]): f"{row['Host']}:{row['Port']}" for row in rows}


def settings_of(client, kind, name):
    route, source = client.any_node, OWN_SOURCES[kind]
    if kind == BROKER_RESOURCE and name:
        # Only a node itself describes its settings.
        route, source = (lambda: addresses_of(client)[name]), NODE_SOURCE
    response = client.must(
        route, "DescribeConfigs", 4, Resources=[{"ResourceType": kind, "ResourceName": name, "ConfigurationKeys": None}]
    )
    return {row["Name"]: row["Value"] for row in only(response, "Configs") if row["ConfigSource"] == source}


def listed(client, api, version, field):
    """Returns the rows of a list that each node has a part of."""
    return [row for address in client.addresses for row in client.must(lambda: address, api, version)[field]]


def kafka_records(installation, places, isolation):
    """Returns the records of each partition as librdkafka reads them, with their checksums verified."""
    consumer = kafka.Client(installation.broker.bootstrap).consumer(
        **{"isolation.level": isolation, "check.crcs": True, "fetch.wait.max.ms": 10}
    )
    found, ended = {place: [] for place in places}, set()
    try:
        consumer.assign([TopicPartition(*place, OFFSET_BEGINNING) for place in places])
        while len(ended) < len(places):
            message = consumer.poll(kafka.WITHIN_S)
            assert message is not None, f"{set(places) - ended} cannot be read to the end"
            place = message.topic(), message.partition()
            if message.error():
                assert message.error().name() == "_PARTITION_EOF", (place, message.error())
                ended.add(place)
            else:
                found[place].append(
                    record(
                        message.offset(),
                        message.timestamp()[1],
                        message.key(),
                        message.value(),
                        message.headers() or [],
                    )
                )
    finally:
        consumer.close()
    return by_name(found)


def native_records(installation, topics):
    """Returns the committed records of each partition as the native client reads them."""
    found = {(topic, index): [] for topic, described in topics.items() for index in range(described["partitions"])}
    for row in map(json.loads, installation.run("consume", *topics, "-e", "--format", "json").splitlines()):
        headers = [(header["name"], header["value"]) for header in row["headers"]]
        found[row["topic"], row["partition"]].append(
            record(row["offset"], row["timestamp"], row["key"], row["value"], headers)
        )
    return by_name(found)


def record(offset, timestamp, key, value, headers):
    return [offset, timestamp, text(key), text(value), [[name, text(header)] for name, header in headers]]


def text(data):
    """Returns a short value as it is, and the digest of a long one."""
    data = data.encode() if isinstance(data, str) else data
    if data is None:
        return None
    if len(data) <= TEXT_BYTES_MAX:
        return data.decode()
    return f"{len(data)} bytes, sha256 {hashlib.sha256(data).hexdigest()[:16]}"


def by_name(partitions):
    """Names the partitions. Of the compacted topic, keeps the last record of each key, as compaction may do at any
    time.
    """

    def latest(records):
        return sorted({record[2]: record for record in records}.values())

    return {
        name_of(place): latest(records) if place[0] == COMPACTED_TOPIC else records
        for place, records in partitions.items()
    }


def name_of(place):
    return "{}/{}".format(*place)


def range_of(client, place):
    """Returns the log start offset, the last stable offset and the end offset."""
    return [client.offset(*place, timestamp=EARLIEST), client.offset(*place), client.end_offset(*place)]


def producers_of(client, place):
    return sorted(
        columns(row, "ProducerId", "ProducerEpoch", "LastSequence", "CurrentTxnStartOffset")
        for row in client.producers(*place).values()
    )


def transaction(client, name):
    row = client.describe(name)
    places = sorted(name_of((topic["Topic"], index)) for topic in row["Topics"] for index in topic["Partitions"])
    return [*columns(row, "TransactionState", "ProducerId", "ProducerEpoch", "TransactionTimeoutMs"), places]


def group(client, name, kind):
    """Returns the type, the settings, the offsets and the members of a group."""
    route, every_topic = client.coordinator(name, OF_GROUP), [{"GroupId": name, "Topics": None}]
    if kind == "share":
        topics = only(client.must(route, "DescribeShareGroupOffsets", 1, Groups=every_topic), "Topics")
        offsets = {
            name_of((topic["TopicName"], row["PartitionIndex"])): columns(row, "StartOffset", "Lag")
            for topic in topics
            for row in topic["Partitions"]
        }
    else:
        topics = only(client.must(route, "OffsetFetch", 8, Groups=every_topic), "Topics")
        offsets = {
            name_of((topic["Name"], row["PartitionIndex"])): columns(
                row, "CommittedOffset", "CommittedLeaderEpoch", "Metadata"
            )
            for topic in topics
            for row in topic["Partitions"]
        }
    return {
        "type": kind,
        "settings": settings_of(client, GROUP_RESOURCE, name),
        "offsets": offsets,
        "members": members(client, name, kind),
    }


def members(client, name, kind):
    route = client.coordinator(name, OF_GROUP)
    if kind == "classic":
        rows = only(client.must(route, "DescribeGroups", 5, Groups=[name]), "Members")
        return [
            [
                *columns(row, "MemberId", "GroupInstanceId", "ClientId"),
                row["MemberMetadata"].hex(),
                row["MemberAssignment"].hex(),
            ]
            for row in rows
        ]
    rows = only(client.must(route, f"{kind.title()}GroupDescribe", 1, GroupIds=[name]), "Members")
    # The assignment of a share group's member is not stored.
    return [
        [
            *columns(row, "MemberId", "RackId", "ClientId", "SubscribedTopicNames"),
            kind == "consumer" and schemas.values(row["Assignment"], "Partitions"),
        ]
        for row in rows
    ]


def users(admin):
    rows = admin.expect("DescribeUserScramCredentials", 0, Users=None)["Results"]
    return {
        row["User"]: sorted(columns(info, "Mechanism", "Iterations") for info in row["CredentialInfos"]) for row in rows
    }


def acls(admin):
    response = admin.expect(
        "DescribeAcls",
        3,
        ResourceTypeFilter=ANY,
        ResourceNameFilter=None,
        PatternTypeFilter=ANY,
        PrincipalFilter=None,
        HostFilter=None,
        Operation=ANY,
        PermissionType=ANY,
    )
    return sorted(
        columns(resource, "ResourceType", "ResourceName", "PatternType")
        + columns(row, "Principal", "Host", "Operation", "PermissionType")
        for resource in response["Resources"]
        for row in resource["Acls"]
    )


def quotas(admin):
    rows = admin.expect("DescribeClientQuotas", 1)["Entries"]
    return {
        ",".join(sorted(f"{part['EntityType']}={part['EntityName'] or '<default>'}" for part in row["Entity"])): {
            value["Key"]: value["Value"] for value in row["Values"]
        }
        for row in rows
    }


def mirrors(installation):
    """Returns the state and the last report of each mirror and each promoted topic."""
    return {
        row["topic"]: [
            *columns(row, "state", "source_cluster", "lag", "reported_ms", "synced_ms"),
            [columns(problem, "kind", "partition", "text") for problem in row["problems"]],
        ]
        for row in json.loads(installation.nodes[0].get("/api/v1/mirrors")[1])["mirrors"]
    }


def registered_schemas(installation):
    """Returns every version of a schema, and the versions that are not soft-deleted and the settings of each subject."""
    registry = Registry.of_admin_port(installation.nodes[0])
    return {
        "versions": sorted(
            [*columns(row, "subject", "version", "id", "schema"), row.get("schemaType"), row.get("references", [])]
            for row in registry.versions()
        ),
        "subjects": {
            subject: [
                registry.get(f"/subjects/{subject}/versions"),
                registry.get(f"/config/{subject}?defaultToGlobal=true")["compatibilityLevel"],
                registry.get(f"/mode/{subject}?defaultToGlobal=true")["mode"],
            ]
            for subject in registry.get("/subjects")
        },
    }


def columns(row, *names):
    return [row[name] for name in names]
