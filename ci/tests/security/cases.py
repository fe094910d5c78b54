"""The requests that `permissions` compares, and the permissions that each one needs."""

import collections
import itertools

from harness import queues, schemas, wire
from harness.connections import acl, fetch_fields, produce_fields
from harness.results import until

# The ACLs of the users are for all topics, groups and transactional ids with this prefix.
PREFIX = "guarded-"
TOPIC, ABSENT, GROUP, TRANSACTION = f"{PREFIX}topic", f"{PREFIX}absent", f"{PREFIX}group", f"{PREFIX}transaction"
# Everybody may read this topic, so that a request can have an allowed row next to a denied one.
PUBLIC = "public"
# The name of a topic, of a group and of a transactional id for which nobody has an ACL.
PRIVATE = "nobodys-business"
RECORD = b"a confidential record"
NODE = "1"
TRANSACTION_TIMEOUT_MS = 600_000
# The types of resources that have settings.
OF_TOPIC, OF_BROKER, OF_GROUP = 2, 4, 32

# `needs` is a text such as `Read Group, Read Topic`. `fields(resources)` returns the request. `shown` matches the names
# of the fields of the response that are compared in addition to the errors.
Case = collections.namedtuple("Case", "api about needs fields shown versions", defaults=["", "0+"])


class Resources:
    """The topics and groups of one broker. `admin` is the connection of a superuser."""

    def __init__(self, admin):
        self.admin, self.numbers = admin, itertools.count()
        self.topic_id, self.public_id = admin.create_topic(TOPIC), admin.create_topic(PUBLIC)
        self.settle(lambda: admin.append(TOPIC, wire.batch(RECORD, timestamp=-1)))
        self.settle(lambda: admin.append(PUBLIC, wire.batch(b"for all", timestamp=-1)))
        self.settle(lambda: admin.request("FindCoordinator", 3, Key=GROUP))
        self.settle(lambda: admin.request("InitProducerId", 4, TransactionalId=None))
        self.committed(GROUP)
        self.committed(PRIVATE)
        admin.create_topic(PRIVATE)
        self.settle(lambda: admin.request("FindCoordinator", 3, Key=TRANSACTION, KeyType=1))
        for name in (TRANSACTION, PRIVATE):
            self.producer(name)

    def settle(self, ask):
        if errors := until([], lambda: schemas.errors(ask())):
            raise RuntimeError(f"the resources cannot be set up: errors {errors}")

    def fresh(self):
        """Returns a name that nothing has yet."""
        return f"{PREFIX}fresh-{next(self.numbers)}"

    def doomed(self, by_id=False):
        """Creates a topic. Returns the request that deletes it."""
        name = self.fresh()
        topic_id = self.admin.create_topic(name)
        return {
            "TopicNames": [name],
            "Topics": [{"TopicId": topic_id} if by_id else {"Name": name}],
            "TimeoutMs": 30_000,
        }

    def rows(self, **partition):
        """Returns partition 0 of the guarded topic and of the public one, with the field names of all requests."""
        return [
            {
                "Name": name,
                "Topic": name,
                "TopicName": name,
                "TopicId": topic_id,
                "Partitions": [partition],
                "PartitionIndexes": [0],
            }
            for name, topic_id in [(TOPIC, self.topic_id), (PUBLIC, self.public_id)]
        ]

    def committed(self, group):
        """Gives a group offsets of both topics. Returns its name."""
        self.settle(lambda: self.admin.request("OffsetCommit", 8, GroupId=group, Topics=self.rows(CommittedOffset=1)))
        return group

    def producer(self, name=None):
        """Returns the fields that name a new transactional producer."""
        fields = {"TransactionalId": name or self.fresh(), "TransactionTimeoutMs": TRANSACTION_TIMEOUT_MS}

        def ask():
            fields.update(self.admin.request("InitProducerId", 2, **fields))
            return fields

        self.settle(ask)
        return {name: fields[name] for name in ("TransactionalId", "ProducerId", "ProducerEpoch")}

    def transaction(self):
        """Returns the same as `producer`, with an open transaction that has the guarded topic and group."""
        producer = self.producer()
        self.settle(lambda: self.admin.request("AddPartitionsToTxn", 3, **additions(producer, TOPIC)))
        self.settle(lambda: self.admin.request("AddOffsetsToTxn", 3, GroupId=GROUP, **producer))
        return producer

    def joining(self, **subscription):
        return {
            "GroupId": self.fresh(),
            "MemberId": "member",
            "RebalanceTimeoutMs": 60_000,
            "TopicPartitions": [],
            **subscription,
        }

    def assigned(self, api="ConsumerGroupHeartbeat"):
        """Returns a new group whose member has the guarded topic."""
        fields = self.joining(SubscribedTopicNames=[TOPIC])

        def has_partitions():
            response = self.admin.expect(api, 1, **fields)
            fields["MemberEpoch"] = response["MemberEpoch"]
            return bool(schemas.values(response, "Partitions"))

        until(True, has_partitions, every_s=0.02)
        return fields["GroupId"]

    def queue(self):
        """Returns a new share group without members, which is at the start of both topics."""
        group = self.fresh()
        self.settle(lambda: self.admin.request("AlterShareGroupOffsets", 0, GroupId=group, Topics=self.rows()))
        return group


def transactional_produce(resources):
    producer = resources.transaction()
    stamp = (producer["ProducerId"], producer["ProducerEpoch"], 0)
    batch = wire.batch(RECORD, timestamp=-1, producer=stamp, attributes=wire.TRANSACTIONAL)
    return {**produce_fields(TOPIC, batch, topic_id=resources.topic_id), **producer}


def additions(producer, topic):
    fields = {**producer, "Topics": [{"Name": topic, "Partitions": [0]}]}
    return {f"V3AndBelow{name}": value for name, value in fields.items()}


def abort_marker(resources):
    return {"Markers": [{**resources.transaction(), "Topics": [{"Name": TOPIC, "PartitionIndexes": [0]}]}]}


def offsets(topics):
    return {"GroupId": GROUP, "Topics": topics, "Groups": [{"GroupId": GROUP, "Topics": topics}]}


def share_request(resources, epoch):
    return queues.share_fields(resources.queue(), "member", epoch, resources.topic_id, {0: []}) | {"MaxWaitMs": 20_000}


def settings(kind, name, key, value):
    return {
        "Resources": [
            {
                "ResourceType": kind,
                "ResourceName": name,
                "ConfigurationKeys": [key],
                "Configs": [{"Name": key, "Value": value}],
            }
        ],
        "ValidateOnly": True,
    }


def of_topic(_):
    return settings(OF_TOPIC, TOPIC, "retention.ms", "86400000")


def of_broker(_):
    return settings(OF_BROKER, NODE, "log.retention.ms", "604800000")


def of_group(_):
    return settings(OF_GROUP, GROUP, "consumer.session.timeout.ms", "50000")


def new_topic(resources):
    return {"Topics": [{"Name": resources.fresh(), "NumPartitions": 1, "ReplicationFactor": 1}], "validateOnly": True}


def member(_):
    return {
        "GroupId": GROUP,
        "MemberId": "stranger",
        "GenerationId": 1,
        "Members": [{"MemberId": "stranger"}],
        "SessionTimeoutMs": 30_000,
        "RebalanceTimeoutMs": 30_000,
        "ProtocolType": "consumer",
        "ProtocolName": "range",
        "Protocols": [{"Name": "range"}],
    }


NOBODYS_ACLS = {
    "ResourceTypeFilter": 1,
    "ResourceNameFilter": None,
    "PatternTypeFilter": 1,
    "PrincipalFilter": "User:absent",
    "HostFilter": None,
    "Operation": 1,
    "PermissionType": 1,
}
ABSENT_ROWS = [{"Name": ABSENT, "Partitions": [{}], "PartitionIndexes": [0], "Count": 2, "Assignments": None}]
QUOTA = {
    "Entity": [{"EntityType": "user", "EntityName": "absent"}],
    "Ops": [{"Key": "producer_byte_rate", "Value": 1e6}],
}
CREDENTIAL = {"Name": "newcomer", "Mechanism": 1, "Iterations": 4096, "Salt": bytes(16), "SaltedPassword": bytes(32)}
RIGHTS = ".*AuthorizedOperations"
# The APIs of a login need no permission. `strangers` checks them.
OF_LOGIN = {"SaslHandshake", "SaslAuthenticate"}
# These fail for every user, because there are no delegation tokens.
DISABLED = {f"{verb}DelegationToken" for verb in ("Create", "Renew", "Expire", "Describe")}

CASES = [
    Case("ApiVersions", "", "", lambda _: {"ClientSoftwareName": "suites", "ClientSoftwareVersion": "1"}),
    Case("DescribeCluster", "", "", lambda _: {}),
    Case(
        "DescribeCluster",
        "operations",
        "Describe Cluster",
        lambda _: {"IncludeClusterAuthorizedOperations": True},
        RIGHTS,
    ),
    Case(
        "Produce",
        "",
        "Write Topic",
        lambda s: produce_fields(TOPIC, wire.batch(RECORD, timestamp=-1), topic_id=s.topic_id),
        versions="3+",
    ),
    Case(
        "Produce",
        "absent topic",
        "Write Topic",
        lambda _: produce_fields(ABSENT, wire.batch(RECORD, timestamp=-1)),
        versions="3-12",
    ),
    Case("Produce", "transaction", "Write TransactionalId, Write Topic", transactional_produce, versions="9+"),
    Case("Fetch", "", "Read Topic", lambda s: {"Topics": s.rows(PartitionMaxBytes=100)}),
    Case("Fetch", "absent topic", "Read Topic", lambda _: fetch_fields(ABSENT), versions="4-12"),
    Case("ListOffsets", "", "Describe Topic", lambda s: {"ReplicaId": -1, "Topics": s.rows(Timestamp=-2)}, "Offset"),
    Case("OffsetForLeaderEpoch", "", "Describe Topic", lambda s: {"ReplicaId": -1, "Topics": s.rows()}),
    # A denial comes before all errors that tell something about a topic.
    *(
        Case(
            api,
            about,
            f"{operation} Topic",
            lambda s, rows=rows: {"ReplicaId": -1, "Topics": rows(s), "TimeoutMs": 30_000},
            versions=versions,
        )
        for api, operation, versions in [
            ("Fetch", "Read", "12-13"),
            ("ListOffsets", "Describe", "7"),
            ("OffsetForLeaderEpoch", "Describe", "4"),
        ]
        for about, rows in [
            ("future epoch", lambda s: s.rows(CurrentLeaderEpoch=99)),
            ("absent partition", lambda s: s.rows(Partition=99, PartitionIndex=99)),
        ]
    ),
    *(
        Case(
            api,
            "absent topic",
            needs,
            lambda _: {"GroupId": GROUP, "ReplicaId": -1, "Topics": ABSENT_ROWS, "TimeoutMs": 30_000},
            versions=versions,
        )
        for api, needs, versions in [
            ("ListOffsets", "Describe Topic", "7"),
            ("DeleteRecords", "Delete Topic", "2"),
            ("CreatePartitions", "Alter Topic", "3"),
            ("DescribeProducers", "Read Topic", "0"),
            ("DescribeTopicPartitions", "Describe Topic", "0"),
            ("OffsetCommit", "Read Group, Read Topic", "8"),
            ("OffsetDelete", "Delete Group, Read Topic", "0"),
        ]
    ),
    *(
        Case(api, "absent topic", f"{operation} Topic", lambda _: settings(OF_TOPIC, ABSENT, "retention.ms", "1"))
        for api, operation in [("DescribeConfigs", "DescribeConfigs"), ("IncrementalAlterConfigs", "AlterConfigs")]
    ),
    Case("DescribeProducers", "", "Read Topic", lambda s: {"Topics": s.rows()}),
    Case(
        "Metadata",
        "",
        "Describe Topic",
        lambda _: {"Topics": [{"Name": TOPIC}, {"Name": PUBLIC}], "IncludeTopicAuthorizedOperations": True},
        RIGHTS,
    ),
    Case(
        "Metadata",
        "by id",
        "Describe Topic",
        lambda s: {"Topics": [{"TopicId": s.topic_id, "Name": None}]},
        versions="12+",
    ),
    Case("Metadata", "all topics", "Describe Topic", lambda _: {"Topics": None}, versions="1+"),
    Case(
        "Metadata",
        "absent topic",
        "Describe Topic",
        lambda _: {"Topics": [{"Name": ABSENT}], "AllowAutoTopicCreation": False},
        versions="4+",
    ),
    Case(
        "Metadata",
        "creation",
        "Describe Topic, Create Topic",
        lambda s: {"Topics": [{"Name": s.fresh()}]},
        versions="12",
    ),
    Case(
        "Metadata",
        "operations",
        "Describe Cluster",
        lambda _: {"IncludeClusterAuthorizedOperations": True},
        RIGHTS,
        "8-10",
    ),
    Case("DescribeTopicPartitions", "", "Describe Topic", lambda s: {"Topics": s.rows()}, RIGHTS),
    Case("DescribeTopicPartitions", "all topics", "Describe Topic", lambda _: {}),
    Case("CreateTopics", "", "Create Topic", new_topic),
    Case("CreateTopics", "by the cluster", "Create Cluster", new_topic),
    Case(
        "CreateTopics",
        "existing topic",
        "Create Topic",
        lambda _: {"Topics": [{"Name": TOPIC, "NumPartitions": 1, "ReplicationFactor": 1}]},
    ),
    Case("CreateTopics", "settings", "Create Topic, DescribeConfigs Topic", new_topic, "NumPartitions", "5+"),
    Case("DeleteTopics", "", "Delete Topic", lambda s: s.doomed(), versions="5+"),
    Case("DeleteTopics", "by the cluster", "Delete Cluster", lambda s: s.doomed(), versions="6"),
    Case("DeleteTopics", "by id", "Delete Topic", lambda s: s.doomed(by_id=True), versions="6+"),
    Case(
        "DeleteTopics",
        "absent topic",
        "Delete Topic",
        lambda _: {"TopicNames": [ABSENT], "Topics": [{"Name": ABSENT}], "TimeoutMs": 30_000},
    ),
    Case("DeleteRecords", "", "Delete Topic", lambda s: {"Topics": s.rows(), "TimeoutMs": 30_000}),
    Case(
        "CreatePartitions",
        "",
        "Alter Topic",
        lambda _: {
            "Topics": [{"Name": TOPIC, "Count": 2, "Assignments": None}],
            "ValidateOnly": True,
            "TimeoutMs": 30_000,
        },
    ),
    Case("DescribeConfigs", "topic", "DescribeConfigs Topic", of_topic),
    Case("DescribeConfigs", "broker", "DescribeConfigs Cluster", of_broker),
    Case("DescribeConfigs", "group", "DescribeConfigs Group", of_group),
    *(
        Case(api, about, f"AlterConfigs {kind}", fields)
        for api in ("AlterConfigs", "IncrementalAlterConfigs")
        for about, kind, fields in [
            ("topic", "Topic", of_topic),
            ("broker", "Cluster", of_broker),
            ("group", "Group", of_group),
        ]
    ),
    Case("ListConfigResources", "", "DescribeConfigs Cluster", lambda _: {"ResourceTypes": [OF_TOPIC]}),
    Case("InitProducerId", "", "Write Topic", lambda _: {"TransactionalId": None}),
    Case("InitProducerId", "by the cluster", "IdempotentWrite Cluster", lambda _: {"TransactionalId": None}),
    Case(
        "InitProducerId",
        "transaction",
        "Write TransactionalId",
        lambda s: {"TransactionalId": s.fresh(), "TransactionTimeoutMs": TRANSACTION_TIMEOUT_MS},
    ),
    Case(
        "InitProducerId",
        "bad timeout",
        "Write TransactionalId",
        lambda _: {"TransactionalId": TRANSACTION, "TransactionTimeoutMs": -1},
        versions="4",
    ),
    Case("AddPartitionsToTxn", "", "Write TransactionalId, Write Topic", lambda s: additions(s.producer(), TOPIC)),
    Case(
        "AddPartitionsToTxn",
        "absent topic",
        "Write TransactionalId, Write Topic",
        lambda s: additions(s.producer(), ABSENT),
        versions="3",
    ),
    Case("AddOffsetsToTxn", "", "Write TransactionalId, Read Group", lambda s: {**s.producer(), "GroupId": GROUP}),
    Case(
        "TxnOffsetCommit",
        "",
        "Write TransactionalId, Read Group, Read Topic",
        lambda s: {**s.transaction(), "GroupId": GROUP, "Topics": s.rows(CommittedOffset=1)},
    ),
    Case(
        "TxnOffsetCommit",
        "absent topic",
        "Write TransactionalId, Read Group, Read Topic",
        lambda s: {**s.transaction(), "GroupId": GROUP, "Topics": ABSENT_ROWS},
        versions="3",
    ),
    Case("EndTxn", "", "Write TransactionalId", lambda s: {**s.transaction(), "Committed": True}),
    Case("WriteTxnMarkers", "", "Alter Cluster", abort_marker),
    Case(
        "DescribeTransactions",
        "",
        "Describe TransactionalId, Describe Topic",
        lambda s: {"TransactionalIds": [s.transaction()["TransactionalId"]]},
        "Topic",
    ),
    Case("DescribeTransactions", "absent id", "Describe TransactionalId", lambda _: {"TransactionalIds": [ABSENT]}),
    Case("ListTransactions", "", "Describe TransactionalId", lambda _: {}),
    Case("FindCoordinator", "", "Describe Group", lambda _: {"Key": GROUP, "CoordinatorKeys": [GROUP]}),
    Case(
        "FindCoordinator",
        "transaction",
        "Describe TransactionalId",
        lambda _: {"Key": TRANSACTION, "CoordinatorKeys": [TRANSACTION], "KeyType": 1},
        versions="1+",
    ),
    *(Case(api, "", "Read Group", member) for api in ("JoinGroup", "SyncGroup", "Heartbeat", "LeaveGroup")),
    Case("ConsumerGroupHeartbeat", "", "Read Group, Describe Topic", lambda s: s.joining(SubscribedTopicNames=[TOPIC])),
    Case(
        "OffsetCommit", "", "Read Group, Read Topic", lambda s: {"GroupId": GROUP, "Topics": s.rows(CommittedOffset=1)}
    ),
    Case("OffsetFetch", "", "Describe Group, Describe Topic", lambda s: offsets(s.rows()), "CommittedOffset"),
    Case(
        "OffsetFetch", "all topics", "Describe Group, Describe Topic", lambda _: offsets(None), "CommittedOffset", "2+"
    ),
    Case(
        "OffsetDelete",
        "",
        "Delete Group, Read Topic",
        lambda s: {"GroupId": s.committed(s.fresh()), "Topics": s.rows()},
    ),
    Case(
        "DescribeGroups",
        "",
        "Describe Group",
        lambda _: {"Groups": [GROUP], "IncludeAuthorizedOperations": True},
        RIGHTS,
    ),
    Case(
        "ConsumerGroupDescribe",
        "",
        "Describe Group, Describe Topic",
        lambda s: {"GroupIds": [s.assigned()], "IncludeAuthorizedOperations": True},
        RIGHTS,
    ),
    # Kafka's first response has an assignment only if the group has its start offsets.
    Case(
        "ShareGroupHeartbeat",
        "",
        "Read Group, Describe Topic",
        lambda s: s.joining(GroupId=s.queue(), SubscribedTopicNames=[TOPIC]),
    ),
    Case(
        "ShareGroupDescribe",
        "",
        "Describe Group, Describe Topic",
        lambda s: {"GroupIds": [s.assigned("ShareGroupHeartbeat")], "IncludeAuthorizedOperations": True},
        RIGHTS,
    ),
    Case("ShareFetch", "", "Read Group, Read Topic", lambda s: share_request(s, queues.OPENING)),
    # Only a request in a session reaches the check of its topics. ci/tests/queues has that case.
    Case("ShareAcknowledge", "", "Read Group", lambda s: share_request(s, 1)),
    *(
        Case(
            "DescribeShareGroupOffsets",
            about,
            "Describe Group, Describe Topic",
            lambda s, topics=topics: {"Groups": [{"GroupId": s.queue(), "Topics": topics}]},
            "StartOffset",
        )
        for about, topics in [
            ("", [{"TopicName": name, "Partitions": [0]} for name in (TOPIC, PUBLIC)]),
            ("all topics", None),
        ]
    ),
    Case("AlterShareGroupOffsets", "", "Read Group, Read Topic", lambda s: {"GroupId": s.queue(), "Topics": s.rows()}),
    Case(
        "DeleteShareGroupOffsets", "", "Delete Group, Read Topic", lambda s: {"GroupId": s.queue(), "Topics": s.rows()}
    ),
    Case("ListGroups", "", "Describe Group", lambda _: {}),
    Case("ListGroups", "by the cluster", "Describe Cluster", lambda _: {}),
    Case("DeleteGroups", "", "Delete Group", lambda s: {"GroupsNames": [s.committed(s.fresh())]}),
    Case("DescribeAcls", "", "Describe Cluster", lambda _: NOBODYS_ACLS),
    Case("CreateAcls", "", "Alter Cluster", lambda _: {"Creations": [acl("newcomer", "Read", "Topic", "other")]}),
    Case("DeleteAcls", "", "Alter Cluster", lambda _: {"Filters": [NOBODYS_ACLS]}),
    Case("DescribeUserScramCredentials", "", "Describe Cluster", lambda _: {"Users": [{"Name": "absent"}]}),
    Case("AlterUserScramCredentials", "", "Alter Cluster", lambda _: {"Upsertions": [CREDENTIAL]}),
    Case("DescribeClientQuotas", "", "DescribeConfigs Cluster", lambda _: {}),
    Case("AlterClientQuotas", "", "AlterConfigs Cluster", lambda _: {"Entries": [QUOTA], "ValidateOnly": True}),
    Case(
        "AlterReplicaLogDirs",
        "",
        "Alter Cluster",
        lambda _: {"Dirs": [{"Path": "/absent", "Topics": [{"Name": TOPIC, "Partitions": [0]}]}]},
    ),
    Case("DescribeLogDirs", "", "Describe Cluster", lambda _: {"Topics": None}),
    Case(
        "DescribeQuorum",
        "",
        "Describe Cluster",
        lambda _: {"Topics": [{"TopicName": "__cluster_metadata", "Partitions": [{}]}]},
    ),
    Case("ListPartitionReassignments", "", "Describe Cluster", lambda _: {}),
    Case("AlterPartitionReassignments", "", "Alter Cluster", lambda s: {"Topics": s.rows()}),
    Case("ElectLeaders", "", "Alter Cluster", lambda _: {"TopicPartitions": [{"Topic": TOPIC, "Partitions": [0]}]}),
    Case(
        "UpdateFeatures",
        "",
        "Alter Cluster",
        lambda _: {"FeatureUpdates": [{"Feature": "absent", "MaxVersionLevel": 1}]},
    ),
    Case("UnregisterBroker", "", "Alter Cluster", lambda _: {"BrokerId": 77}),
]
