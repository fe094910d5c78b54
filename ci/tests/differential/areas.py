"""The requests and boundary values of each area, and the requests that read its state."""

import struct

from harness import queues, schemas, wire
from harness.queues import ACCEPT, GAP, REJECT, RELEASE, RENEW
from tests.differential.compare import MEMBER_ID_REQUIRED
from tests.differential.sequence import Sequence, nested

INT_MAX, LONG_MAX = 2**31 - 1, 2**63 - 1
UNKNOWN_ID = b"unknown-topic-id"
# With the ten characters of `$`, the long names have 249 and 250.
NAMES = ["", ".", "..", "$ x", "$ä", "$-new", "$" + "x" * 239, "$" + "x" * 240]
ABSENT = ["", "$-absent"]
INDEXES = [-1, 1, 2, INT_MAX]
TIME_MS = 1_700_000_000_000
FETCH = {"PartitionMaxBytes": 1 << 20, "ForgottenTopicsData": [], "ReplicaId": -1}
COMMIT = {"CommittedOffset": 5, "CommittedMetadata": "note"}


def batch(fields):
    records = [(b"key", b"v" * fields.get("Size", 5))] * fields.get("RecordCount", 2)
    producer = [fields.get(name, -1) for name in ("ProducerId", "ProducerEpoch", "Sequence")]
    data = wire.batch(
        *records, timestamp=fields.get("Time", TIME_MS), producer=producer, attributes=fields.get("Attributes", 0)
    )
    forms = {"whole": data, "empty": b"", "cut": data[:-1], "flipped": data[:-2] + b"?\0", "double": data * 2}
    return forms[fields.get("Form", "whole")]


def configs(*pairs):
    return [[{"Name": name, "Value": value}] for name, value in pairs]


class Topics(Sequence):
    boundaries = {
        "CreateTopics": {
            "Name": [*NAMES, "$", "__consumer_offsets", "__cluster_metadata"],
            "Topics": [[]],
            "NumPartitions": [-2, -1, 0, {"Name": "$-huge", "NumPartitions": INT_MAX}],
            "ReplicationFactor": [-2, -1, 0, 2, 32767],
            "validateOnly": [True],
            "Twice": ["Topics"],
            "Configs": configs(
                ("unknown", "1"), ("retention.ms", None), ("retention.ms", "x"), ("cleanup.policy", "compact")
            ),
            "Assignments": [
                [{"BrokerIds": [0]}],
                *(
                    {
                        "NumPartitions": -1,
                        "ReplicationFactor": -1,
                        "Assignments": [{"PartitionIndex": index, "BrokerIds": nodes}],
                    }
                    for index, nodes in [(0, [0]), (1, [0]), (-1, [0]), (0, []), (0, [0, 0]), (0, [9]), (0, [-1])]
                ),
            ],
        },
        "CreatePartitions": {
            "Name": ABSENT,
            "Count": [-1, 0, 1, 2],
            "ValidateOnly": [True],
            "Twice": ["Topics"],
            "Assignments": [[], [{"BrokerIds": [0]}], [{"BrokerIds": [9]}], [{"BrokerIds": []}]],
        },
        "DeleteTopics": {
            "TopicNames": [[], [""], ["$", "$"], ["$"], ["$ x"]],
            "Name": [None, *ABSENT],
            "Twice": ["Topics"],
            "TopicId": [UNKNOWN_ID, {"Name": None, "TopicId": UNKNOWN_ID}],
        },
        "Metadata": {
            "Name": NAMES,
            "Twice": ["Topics"],
            "IncludeTopicAuthorizedOperations": [True],
            "IncludeClusterAuthorizedOperations": [True],
        },
        "DescribeTopicPartitions": {
            "Name": NAMES,
            "ResponsePartitionLimit": [-1, 0, 1, 2],
            "Twice": ["Topics"],
            "Cursor": [
                {"Cursor": {"TopicName": name, "PartitionIndex": index}}
                for name, index in [("$", 1), ("$", -1), ("$", 99), ("$-absent", 0)]
            ],
        },
        "ElectLeaders": {"Topic": ABSENT, "Partitions": [[], [-1], [99]], "ElectionType": [1]},
        "AlterPartitionReassignments": {
            "Name": ABSENT,
            "PartitionIndex": [-1, 99],
            "Replicas": [None, [], [9], [0, 0]],
        },
    }
    # Earlier versions create the topic, which Kafka does in the background.
    versions = {"Metadata": range(4, 14)}
    scripts = [
        [("CreateTopics", "Name", "$.b"), ("CreateTopics", "Name", "$_b")],
        [("CreateTopics", "validateOnly", True)] * 8,
    ]

    def usual(self):
        other = self.chance.choice(["$-a", "$-b"])
        return {
            "CreateTopics": {
                "Name": other,
                "NumPartitions": 1,
                "ReplicationFactor": 1,
                "Assignments": [],
                "Configs": [],
            },
            "CreatePartitions": {"Count": self.chance.choice([3, 4]), "Assignments": None},
            "DeleteTopics": {"Name": other, "TopicNames": [other], "TopicId": schemas.NO_ID},
            "Metadata": {"AllowAutoTopicCreation": False, "TopicId": schemas.NO_ID},
            "DescribeTopicPartitions": {},
            "ElectLeaders": {"Partitions": [0]},
            "AlterPartitionReassignments": {"Replicas": [0]},
        }

    def read_state(self):
        self.send(
            "Metadata", 12, Topics=[{"Name": name} for name in ("$", "$-a", "$-b", "$-new")], **self.usual()["Metadata"]
        )


class Settings(Sequence):
    NUMBERS = """delete.retention.ms file.delete.delay.ms flush.messages flush.ms index.interval.bytes local.retention.bytes local.retention.ms
        max.compaction.lag.ms max.message.bytes message.timestamp.after.max.ms message.timestamp.before.max.ms min.compaction.lag.ms
        min.insync.replicas retention.bytes retention.ms segment.bytes segment.index.bytes segment.jitter.ms segment.ms
        compression.gzip.level compression.lz4.level compression.zstd.level""".split()
    VALUES = [
        *((name, [-2, -1, 0, 1, INT_MAX, LONG_MAX]) for name in NUMBERS),
        ("retention.ms", ["", " 5 ", "+5", "05", "1.0", "1e3", "0x10", LONG_MAX + 1]),
        ("segment.bytes", [2**20 - 1, 2**20]),
        ("cleanup.policy", ["", "compact,delete", "delete, compact", "delete,delete", "Compact", "compact,"]),
        ("compression.type", ["zstd", "uncompressed", "none", "GZIP"]),
        ("message.timestamp.type", ["LogAppendTime", "createtime"]),
        ("min.cleanable.dirty.ratio", [0, 1, -0.1, 1.1, ".5", "1e-1"]),
        ("preallocate", ["TRUE", "1", ""]),
        ("unclean.leader.election.enable", ["true"]),
        ("remote.storage.enable", ["true", "false"]),
        ("leader.replication.throttled.replicas", ["*", "0:1", "0", ""]),
        ("message.format.version", ["3.0"]),
        ("", [1]),
    ]
    RESOURCES = {"ResourceName": [*ABSENT, "$ x"], "ResourceType": [0, 3]}
    boundaries = {
        "IncrementalAlterConfigs": {
            **RESOURCES,
            "ValidateOnly": [True],
            "Twice": ["Resources", "Configs"],
            "Configs": [[]],
            "Value": [None, *({"Name": name, "Value": str(value)} for name, values in VALUES for value in values)],
            "ConfigOperation": [
                1,
                2,
                3,
                4,
                {"ConfigOperation": 1, "Name": "unknown"},
                *(
                    {"ConfigOperation": operation, "Name": "cleanup.policy", "Value": value}
                    for operation in (2, 3)
                    for value in ("compact", "delete", "x")
                ),
            ],
        },
        # Kafka never responds if this request has a resource twice.
        "AlterConfigs": {
            **RESOURCES,
            "ValidateOnly": [True],
            "Twice": ["Configs"],
            "Configs": [[]],
            "Value": [None, "x"],
            "Name": ["unknown"],
        },
        "DescribeConfigs": {
            **RESOURCES,
            "ConfigurationKeys": [None, [], ["unknown"]],
            "IncludeSynonyms": [True],
            "Twice": ["Resources"],
        },
    }
    scripts = [
        [
            ("IncrementalAlterConfigs", "Value", {"Name": f"{end}.compaction.lag.ms", "Value": value})
            for end, value in [("min", "2"), ("max", "1")]
        ]
    ]

    def advance(self):
        if self.chance.random() < 0.1:
            super().advance()

    def usual(self):
        topic = {"ResourceType": 2, "ResourceName": "$"}
        change = {
            **topic,
            "Name": self.chance.choice(["retention.ms", "segment.ms"]),
            "Value": str(self.chance.randrange(10**6, 10**9)),
        }
        return {
            "IncrementalAlterConfigs": change,
            "AlterConfigs": change,
            "DescribeConfigs": {**topic, "ConfigurationKeys": ["retention.ms"]},
        }

    def read_state(self):
        self.send("DescribeConfigs", 4, ResourceType=2, ResourceName="$", ConfigurationKeys=None)


class Offsets(Sequence):
    boundaries = {
        "Produce": {
            "Name": ABSENT,
            "TopicId": [UNKNOWN_ID],
            "Index": INDEXES,
            "Acks": [-2, 1, 2],
            "Time": [-2, -1, 0, LONG_MAX],
            "RecordCount": [0, 1],
            "Form": ["empty", "cut", "flipped", "double"],
            "Attributes": [5, wire.CONTROL],
            "Size": [0, 530_000],
        },
        "Fetch": {
            "Topic": ABSENT,
            "TopicId": [UNKNOWN_ID],
            "Partition": INDEXES,
            "FetchOffset": [-1, 1, 2, 99, LONG_MAX],
            "MaxBytes": [0, 1],
            "PartitionMaxBytes": [0, 1],
            "CurrentLeaderEpoch": [-2, 0, 1],
            "IsolationLevel": [1],
            "SessionEpoch": [1],
            "Topics": [[]],
        },
        "ListOffsets": {
            "Name": ABSENT,
            "PartitionIndex": INDEXES,
            "Timestamp": [*range(-7, 1), TIME_MS + 1, LONG_MAX],
            "CurrentLeaderEpoch": [-2, 0, 1],
            "IsolationLevel": [1],
            "Twice": ["Partitions"],
        },
        "DeleteRecords": {"Name": ABSENT, "PartitionIndex": INDEXES, "Offset": [-2, -1, 0, 2, 99, LONG_MAX]},
        "OffsetForLeaderEpoch": {
            "Topic": ABSENT,
            "Partition": INDEXES,
            "LeaderEpoch": [-1, 1],
            "CurrentLeaderEpoch": [0, 1],
        },
        "OffsetCommit": {
            "Name": ABSENT,
            "TopicId": [UNKNOWN_ID],
            "PartitionIndex": INDEXES,
            "CommittedOffset": [-2, -1, 0, LONG_MAX],
            "CommittedMetadata": [None, "", "x" * 4096, "x" * 4097, "ä" * 4096],
            "CommittedLeaderEpoch": [-2, 0, INT_MAX],
            "GenerationIdOrMemberEpoch": [-2, 0, 1],
            "MemberId": ["stranger"],
            "GroupInstanceId": ["stranger"],
            "GroupId": ["", "$ ä"],
            "Twice": ["Partitions"],
            "Topics": [[]],
        },
        "OffsetFetch": {
            "Name": ABSENT,
            "TopicId": [UNKNOWN_ID],
            "GroupId": ABSENT,
            "PartitionIndexes": [[], [-1], [2], [0, 0]],
            "RequireStable": [True],
        },
        "OffsetDelete": {"Name": ABSENT, "GroupId": ABSENT, "PartitionIndex": INDEXES, "Topics": [[]]},
    }
    # Kafka lists the versions 0 to 2, but refuses them.
    versions = {"Produce": range(3, 14)}
    scripts = [
        ["DeleteRecords", ("ListOffsets", "Timestamp", 0), *[("ListOffsets", "Timestamp", -3)] * 4],
        ["OffsetCommit", "OffsetDelete", "OffsetDelete"],
        [("OffsetCommit", "CommittedMetadata", "x" * 4097), "OffsetDelete"],
    ]

    def begin(self):
        super().begin()
        self.step("Produce")

    def usual(self):
        return {
            "Produce": {"Acks": -1, "Records": batch, "Time": TIME_MS + self.chance.randrange(3)},
            "Fetch": FETCH,
            "ListOffsets": {"ReplicaId": -1, "Timestamp": -1},
            "DeleteRecords": {"Offset": 1},
            "OffsetForLeaderEpoch": {},
            "OffsetCommit": COMMIT,
            "OffsetFetch": {"PartitionIndexes": [0, 1]},
            "OffsetDelete": {},
        }

    def read_state(self):
        [first] = schemas.values(self.send("ListOffsets", 9, ReplicaId=-1, Timestamp=-2), "Offset")
        self.send("Fetch", 12, FetchOffset=first, **FETCH)
        self.send("OffsetFetch", 8, Topics=None)


class ClassicGroups(Sequence):
    """A group has at most one member, because a second one would wait for a rebalance."""

    MEMBER = {"GroupId": ABSENT, "MemberId": ["", "stranger"], "GroupInstanceId": ["stranger"]}
    boundaries = {
        "FindCoordinator": {"Key": [""], "CoordinatorKeys": [[], [""], ["$", "$"]], "KeyType": [1, 9]},
        "JoinGroup": {
            "GroupId": [""],
            "MemberId": ["stranger"],
            "SessionTimeoutMs": [-1, 0, 5999, 1_800_000, 1_800_001],
            "Protocols": [[]],
            "ProtocolType": ["", "connect"],
            "Name": ["other"],
            "Twice": ["Protocols"],
            "RebalanceTimeoutMs": [INT_MAX],
        },
        "SyncGroup": {
            **MEMBER,
            "GenerationId": [-1, 0, 99],
            "ProtocolType": [None, "other"],
            "ProtocolName": [None, "other"],
            "Assignments": [[]],
        },
        "Heartbeat": {**MEMBER, "GenerationId": [-1, 0, 99]},
        "LeaveGroup": {**MEMBER, "Members": [[]], "Twice": ["Members"]},
        "OffsetCommit": {**MEMBER, "GroupId": ["$-absent"], "GenerationIdOrMemberEpoch": [-1, 0, 99]},
        "OffsetDelete": {"PartitionIndex": [1, 2]},
        "DescribeGroups": {"Groups": [[], ["$-absent"], ["$", "$"]], "IncludeAuthorizedOperations": [True]},
        "ListGroups": {
            "StatesFilter": [["Stable"], ["empty"], ["unknown"]],
            "TypesFilter": [["Classic"], ["consumer"], ["unknown"]],
        },
        "DeleteGroups": {"GroupsNames": [[], ["$-absent"], ["$", "$"]]},
        "ConsumerGroupDescribe": {"GroupIds": [["$"]]},
    }
    scripts = [
        [
            "JoinGroup",
            "SyncGroup",
            ("OffsetDelete", "PartitionIndex", 2),
            "JoinGroup",
            "LeaveGroup",
            ("DeleteGroups", "GroupsNames", ["$", "$"]),
        ],
        ["OffsetCommit", "OffsetDelete"],
    ]

    def advance(self):
        if not self.common.get("MemberId") and self.chance.random() < 0.8:
            self.step("JoinGroup")
        self.step(self.chance.choice(["SyncGroup", self.chance.choice(list(self.usual()))]))

    def usual(self):
        subscription = b"\0\0" + wire.array([schemas.text(self.name)]) + struct.pack(">i", -1)
        return {
            "FindCoordinator": {"Key": "$", "CoordinatorKeys": ["$"]},
            "JoinGroup": {
                "SessionTimeoutMs": 600_000,
                "RebalanceTimeoutMs": 600_000,
                "ProtocolType": "consumer",
                "Name": "range",
                "Metadata": subscription,
            },
            "SyncGroup": {"ProtocolType": "consumer", "ProtocolName": "range", "Assignment": b"share"},
            "Heartbeat": {},
            "LeaveGroup": {},
            "OffsetCommit": COMMIT,
            "OffsetDelete": {},
            "DescribeGroups": {"Groups": ["$"]},
            "ListGroups": {},
            "DeleteGroups": {"GroupsNames": ["$"]},
            "ConsumerGroupDescribe": {"GroupIds": ["$"]},
        }

    def learn(self, api, version, fields, response):
        if api == "JoinGroup" and response["ErrorCode"] == MEMBER_ID_REQUIRED:
            self.send(api, version, **fields | {"MemberId": response["MemberId"]})
        elif api == "JoinGroup" and not response["ErrorCode"]:
            self.common.update(
                MemberId=response["MemberId"],
                GenerationId=response["GenerationId"],
                GenerationIdOrMemberEpoch=response["GenerationId"],
            )

    def read_state(self):
        if not schemas.values(self.send("DescribeGroups", 5, Groups=["$"]), "MemberId"):
            self.common.update(MemberId="", GenerationIdOrMemberEpoch=-1)
        self.send("OffsetFetch", 8, Topics=None)


class ConsumerGroups(Sequence):
    """The groups of KIP-848. A group has at most one member, because an assignor is free in its choices."""

    boundaries = {
        "ConsumerGroupHeartbeat": {
            "GroupId": ["", " "],
            "MemberId": ["", {"MemberId": "stranger", "MemberEpoch": 1}, {"MemberId": "stranger", "MemberEpoch": -1}],
            "MemberEpoch": [-3, -2, -1, 0, 99, {"MemberEpoch": 0, "TopicPartitions": []}],
            "InstanceId": [""],
            "RackId": ["", "rack"],
            "RebalanceTimeoutMs": [-1, INT_MAX],
            "SubscribedTopicNames": [
                None,
                [],
                ["$-absent"],
                ["$", "$"],
                {"SubscribedTopicNames": [], "TopicPartitions": []},
            ],
            "SubscribedTopicRegex": ["("],
            "ServerAssignor": ["", "range", "uniform", "unknown"],
            "TopicPartitions": [None, []],
        },
        "OffsetCommit": {"MemberId": ["", "stranger"], "GenerationIdOrMemberEpoch": [-1, 0, 99]},
        "OffsetFetch": {"MemberId": [None, "stranger"], "MemberEpoch": [-1, 0, 99]},
        "ConsumerGroupDescribe": {
            "GroupIds": [[], [""], ["$-absent"], ["$", "$"]],
            "IncludeAuthorizedOperations": [True],
        },
        "ListGroups": {"StatesFilter": [["Stable"], ["Empty"]], "TypesFilter": [["classic"], ["Consumer"]]},
        "DescribeGroups": {"Groups": [["$"]]},
        "DeleteGroups": {"GroupsNames": [["$"]]},
        "OffsetDelete": {"PartitionIndex": [1]},
    }
    versions = {"ConsumerGroupHeartbeat": [1]}

    def begin(self):
        super().begin()
        self.common.update(MemberId="member", MemberEpoch=0, TopicPartitions=[])
        self.step("ConsumerGroupHeartbeat")

    def usual(self):
        return {
            "ConsumerGroupHeartbeat": {"RebalanceTimeoutMs": 600_000, "SubscribedTopicNames": ["$"]},
            "OffsetCommit": COMMIT,
            "OffsetFetch": {"PartitionIndexes": [0]},
            "ConsumerGroupDescribe": {"GroupIds": ["$"]},
            "ListGroups": {},
            "DescribeGroups": {"Groups": ["$"]},
            "DeleteGroups": {"GroupsNames": ["$"]},
            "OffsetDelete": {},
        }

    def learn(self, api, version, fields, response):
        if api == "ConsumerGroupHeartbeat" and not response["ErrorCode"]:
            self.common.update(
                MemberEpoch=max(response["MemberEpoch"], 0), GenerationIdOrMemberEpoch=response["MemberEpoch"]
            )
            if response["Assignment"] or response["MemberEpoch"] < 0:
                self.common.update(response["Assignment"] or {"TopicPartitions": []})

    def read_state(self):
        self.send("ConsumerGroupDescribe", 1, GroupIds=["$"])
        self.send("OffsetFetch", 8, Topics=None)


class GroupSettings(Sequence):
    VALUES = {
        queues.START: [
            "earliest",
            "none",
            "by_duration:PT1H",
            "by_duration:P1DT1.5S",
            "by_duration:1h",
            "by_duration:-PT1H",
            "by_duration",
        ],
        queues.LOCK_MS: [0, 1000, 15_000, 60_000, 60_001, "x"],
        queues.ATTEMPTS: [0, 2, 10, 100],
        queues.LOCKS: [99, 100, 4000, 4001],
        queues.ISOLATION: ["read_committed", "other"],
        queues.RENEWS: ["false", "1"],
        "share.heartbeat.interval.ms": [0, 1000, 15_000],
        queues.DEAD_LETTERS: ["", "dlq.absent", "other", "__internal"],
        queues.COPIES_RECORDS: ["true"],
        "streams.num.standby.replicas": [1],
        "unknown": [1],
    }
    GROUP = {"ResourceType": queues.GROUP_RESOURCE, "ResourceName": "$"}
    boundaries = {
        "IncrementalAlterConfigs": {
            "Value": [
                None,
                *({"Name": name, "Value": str(value)} for name, values in VALUES.items() for value in values),
            ],
            "ConfigOperation": [1, 2],
            "ValidateOnly": [True],
            "Twice": ["Configs"],
            "Configs": [[]],
        }
    }

    def begin(self):
        """Needs no topic."""

    def usual(self):
        return {
            "IncrementalAlterConfigs": {
                **self.GROUP,
                "Name": queues.LOCK_MS,
                "Value": str(self.chance.randrange(15_000, 60_000)),
            }
        }

    def read_state(self):
        self.send("DescribeConfigs", 4, ConfigurationKeys=list(self.VALUES), **self.GROUP)


class ShareGroups(Sequence):
    """A group has at most one member. It begins with start offsets, which Kafka would set in the background."""

    boundaries = {
        "ShareGroupHeartbeat": {
            "MemberId": ["", {"MemberId": "stranger", "MemberEpoch": 1}],
            "MemberEpoch": [-2, 99],
            "RackId": [""],
            "GroupId": [{"GroupId": "$-absent", "MemberEpoch": 1}],
            "SubscribedTopicNames": [None, {"SubscribedTopicNames": [], "MemberEpoch": 0}],
        },
        "ShareGroupDescribe": {"GroupIds": [[], ["$-absent"]], "IncludeAuthorizedOperations": [True]},
        "DescribeShareGroupOffsets": {"GroupId": ["$-absent"], "TopicName": ["$-absent"], "Topics": [None, []]},
        "AlterShareGroupOffsets": {"StartOffset": [0, 2], "TopicName": ["$-absent"], "PartitionIndex": [2]},
        "DeleteShareGroupOffsets": {"GroupId": ["$-absent"], "TopicName": ["$-absent"]},
        "ListGroups": {"StatesFilter": [["Stable"], ["Empty"]], "TypesFilter": [["Share"], ["consumer"]]},
    }
    scripts = [
        [
            "ShareGroupHeartbeat",
            "AlterShareGroupOffsets",
            "DeleteShareGroupOffsets",
            "DeleteGroups",
            "OffsetCommit",
            "DescribeGroups",
            "ConsumerGroupDescribe",
            ("ShareGroupHeartbeat", "MemberEpoch", -1),
            "DeleteShareGroupOffsets",
            "DeleteGroups",
        ],
        ["ShareGroupHeartbeat", ("ShareGroupHeartbeat", "MemberEpoch", 1)],
        *([("AlterShareGroupOffsets", "StartOffset", offset)] for offset in (-1, 3)),
    ]

    def begin(self):
        super().begin()
        self.common.update(TopicName="$", MemberId="member", MemberEpoch=0)
        self.send("Produce", 12, Acks=-1, Records=batch)
        self.send("AlterShareGroupOffsets", 0, Partitions=[{"PartitionIndex": 0}, {"PartitionIndex": 1}])

    def advance(self):
        self.step(self.chance.choice(["ShareGroupHeartbeat", "AlterShareGroupOffsets", "ListGroups"]))

    def usual(self):
        return {
            "ShareGroupHeartbeat": {"SubscribedTopicNames": ["$"]},
            "ShareGroupDescribe": {"GroupIds": ["$"]},
            "ListGroups": {},
            "DescribeShareGroupOffsets": {"Partitions": [0]},
            "AlterShareGroupOffsets": {"StartOffset": 1},
            "DeleteShareGroupOffsets": {},
            "DeleteGroups": {"GroupsNames": ["$"]},
            "OffsetCommit": COMMIT,
            "DescribeGroups": {"Groups": ["$"]},
            "ConsumerGroupDescribe": {"GroupIds": ["$"]},
        }

    def learn(self, api, version, fields, response):
        if api == "ShareGroupHeartbeat" and not response["ErrorCode"]:
            self.common["MemberEpoch"] = max(response["MemberEpoch"], 0)

    def read_state(self):
        self.send("ShareGroupDescribe", 1, GroupIds=["$"])
        self.send("DescribeShareGroupOffsets", 1, Topics=None)


class ShareSessions(Sequence):
    """One session. A new batch precedes each fetch. `Ranges` has acknowledgements, whose offsets count from the
    last acquired batch.
    """

    RANGES = [[(0, 1, kind)] for kind in (-1, GAP, REJECT, RENEW, 5)] + [
        [(0, 1)],
        [(1, 0, ACCEPT)],
        [(0, 0, ACCEPT, ACCEPT)],
        [(0, 1, ACCEPT, REJECT)],
        [(1, 1, ACCEPT), (0, 0, ACCEPT)],
        [(0, 0, ACCEPT), (9, 9, ACCEPT)],
    ]
    SESSION = {"ShareSessionEpoch": [0, 99], "MemberId": ["stranger"], "GroupId": ["$-absent"]}
    boundaries = {
        "ShareFetch": {**SESSION, "Ranges": RANGES},
        "ShareAcknowledge": {
            **SESSION,
            "Ranges": [*RANGES, [(0, 1, RELEASE)], [(0, 1, ACCEPT, RELEASE)]],
            "TopicId": [UNKNOWN_ID],
            "PartitionIndex": [-1, 2],
            "IsRenewAck": [{"IsRenewAck": True, "Ranges": [(0, 1, RENEW)]}],
        },
    }
    scripts = [
        [("ShareAcknowledge", "Ranges", [(offset, offset, ACCEPT)]) for offset in (1, 1, 0, 0)],
        [("ShareAcknowledge", "ShareSessionEpoch", -1)],
    ]

    def begin(self):
        super().begin()
        self.common.update(TopicName="$", MemberId="member", ShareSessionEpoch=0)
        self.base_offset = 0
        self.send("AlterShareGroupOffsets", 0)
        self.advance()

    def advance(self):
        self.step("ShareFetch", "Ranges", [])

    def usual(self):
        accepted = {"Ranges": [(0, 1, ACCEPT)]}
        return {
            "ShareAcknowledge": accepted,
            "ShareFetch": {
                **accepted,
                "MaxWaitMs": 20_000,
                "MinBytes": 1,
                "MaxRecords": 500,
                "BatchSize": 500,
                "ForgottenTopicsData": [],
            },
        }

    def send(self, api, version, label="", **fields):
        if api == "ShareFetch":
            super().send("Produce", 12, Acks=-1, Records=batch)
        rows = [
            {"FirstOffset": self.base_offset + first, "LastOffset": self.base_offset + last, "AcknowledgeTypes": types}
            for first, last, *types in fields.get("Ranges", [])
        ]
        return super().send(api, version, label, AcknowledgementBatches=rows, **fields)

    def own_rows(self, response):
        """Reduces a fetch to its errors and jobs. A broker is free to cut the ranges, and to send further records."""
        if not schemas.values(response, "AcquiredRecords"):
            return response
        return response | {"Responses": schemas.errors(response), "Jobs": queues.jobs_of(response)}

    def learn(self, api, version, fields, response):
        if api in self.boundaries and not response["ErrorCode"]:
            self.common["ShareSessionEpoch"] += 1
        if response.get("Jobs"):
            self.base_offset = max(response["Jobs"]).offset - 1

    def read_state(self):
        """The next fetch shows the state. Kafka's stored start offset lags behind it."""


class Transactions(Sequence):
    """The protocol of KIP-890, in which each transaction has a new epoch."""

    PRODUCER = {"TransactionalId": ABSENT, "ProducerId": [LONG_MAX], "ProducerEpoch": [-1, 0, 99]}
    boundaries = {
        "InitProducerId": {
            "TransactionalId": [""],
            "TransactionTimeoutMs": [-1, 0, 900_000, 900_001],
            "ProducerId": [-1, LONG_MAX],
            "ProducerEpoch": [-1, 0, 99, {"ProducerId": -1, "ProducerEpoch": -1}],
        },
        "Produce": {
            **PRODUCER,
            "TransactionalId": [None, "$-absent"],
            "Sequence": [-1, 0, 99, INT_MAX],
            "Attributes": [0],
            "Index": [2],
        },
        "TxnOffsetCommit": {
            **PRODUCER,
            "Name": ABSENT,
            "PartitionIndex": INDEXES,
            "GenerationIdOrMemberEpoch": [0],
            "MemberId": ["stranger"],
            "CommittedMetadata": [None, "x" * 4097],
        },
        "EndTxn": {**PRODUCER, "Committed": [True, False]},
        "DescribeTransactions": {"TransactionalIds": [[], [""], ["$-absent"], ["$", "$"]]},
        "ListTransactions": {
            "StateFilters": [["Ongoing"], ["ongoing"], ["Empty", "Dead"]],
            "ProducerIdFilters": [[-1]],
            "DurationFilter": [LONG_MAX],
            "TransactionalIdPattern": ["", "n", "n.*", "("],
        },
        "DescribeProducers": {"Name": ABSENT, "PartitionIndexes": [[], [-1], [2]]},
    }
    versions = {"Produce": [12, 13], "TxnOffsetCommit": [5, 6], "EndTxn": [5]}
    scripts = [
        [
            "Produce",
            ("Produce", "Sequence", 0),
            ("EndTxn", "Committed", False),
            "Produce",
            ("Produce", "Sequence", INT_MAX),
        ],
        [
            "Produce",
            ("EndTxn", "Committed", True),
            "Produce",
            ("EndTxn", "ProducerEpoch", {"ProducerEpoch": 0, "Committed": True}),
        ],
        [
            "TxnOffsetCommit",
            ("TxnOffsetCommit", "GenerationIdOrMemberEpoch", 0),
            ("InitProducerId", "ProducerEpoch", 99),
        ],
        ["Produce", ("InitProducerId", "ProducerEpoch", 0)],
        [("Produce", "Sequence", -1)],
    ]

    def begin(self):
        super().begin()
        self.common["TransactionalId"] = "$"
        self.step("InitProducerId")

    def advance(self):
        self.step(self.chance.choice(["Produce", "Produce", "TxnOffsetCommit", "EndTxn"]))

    def usual(self):
        return {
            "InitProducerId": {"TransactionTimeoutMs": 600_000},
            "Produce": {"Acks": -1, "Records": batch, "Attributes": wire.TRANSACTIONAL},
            "TxnOffsetCommit": {"CommittedOffset": self.chance.randrange(100)},
            "EndTxn": {"Committed": self.chance.random() < 0.5},
            "DescribeTransactions": {"TransactionalIds": ["$"]},
            "ListTransactions": {},
            "DescribeProducers": {"PartitionIndexes": [0]},
        }

    def learn(self, api, version, fields, response):
        if schemas.errors(response):
            return
        if "ProducerEpoch" in response:
            self.common.update(ProducerId=response["ProducerId"], ProducerEpoch=response["ProducerEpoch"], Sequence=0)
        elif api == "Produce":
            self.common["Sequence"] = max(self.common["Sequence"], (fields["Sequence"] + 2) % 2**31)

    def read_state(self):
        self.send("DescribeTransactions", 0, TransactionalIds=["$"])
        self.send("Fetch", 12, IsolationLevel=1, **FETCH)
        self.send("OffsetFetch", 8, PartitionIndexes=[0, 1], RequireStable=True)


class OlderTransactions(Transactions):
    """The protocol in which the producer adds partitions and groups to its transaction."""

    boundaries = Transactions.boundaries | {
        "AddPartitionsToTxn": {
            **{f"V3AndBelow{name}": values for name, values in Transactions.PRODUCER.items()},
            "Name": ABSENT,
            "Partitions": [[], [-1], [0, 2], [0, 0]],
        },
        "AddOffsetsToTxn": Transactions.PRODUCER,
    }
    versions = {"Produce": range(3, 12), "TxnOffsetCommit": range(5), "EndTxn": range(5)}
    scripts = [
        [("Produce", "Sequence", -1)],
        *(
            [
                "AddPartitionsToTxn",
                "Produce",
                ("EndTxn", "Committed", commits),
                "AddPartitionsToTxn",
                "Produce",
                ("Produce", "Sequence", 0),
            ]
            for commits in (True, False)
        ),
    ]

    def advance(self):
        for api in self.chance.choice(
            [["AddPartitionsToTxn", "Produce"], ["AddOffsetsToTxn", "TxnOffsetCommit"], ["EndTxn"]]
        ):
            self.step(api)

    def usual(self):
        producer = {f"V3AndBelow{name}": self.common.get(name) for name in self.PRODUCER}
        return super().usual() | {"AddPartitionsToTxn": {**producer, "Partitions": [0]}, "AddOffsetsToTxn": {}}


class Acls(Sequence):
    ALL = {
        "ResourceTypeFilter": 1,
        "ResourceNameFilter": None,
        "PatternTypeFilter": 1,
        "PrincipalFilter": None,
        "HostFilter": None,
        "Operation": 1,
        "PermissionType": 1,
    }
    FILTERS = {
        "ResourceTypeFilter": [0, 2, 3, 99],
        "ResourceNameFilter": ["", "*", "$"],
        "PrincipalFilter": ["", "User:*", "User:a"],
        "PatternTypeFilter": [0, 2, 3, 4, {"PatternTypeFilter": 2, "ResourceNameFilter": "$-longer"}],
        "HostFilter": ["", "*"],
        "Operation": [0, 2, 3],
        "PermissionType": [0, 2, 3],
    }
    boundaries = {
        "CreateAcls": {
            "ResourceType": [*range(9), {"ResourceType": 4, "ResourceName": "kafka-cluster"}],
            "ResourceName": ["", "*", "$ ä"],
            "ResourcePatternType": [0, 1, 2],
            "Principal": ["", "a", "User:", "User:*", "Group:a", ":a", "User:a:b"],
            "Host": ["", "10.0.0.1", "::1", "example.com", "10.0.0.0/8"],
            "Operation": range(17),
            "PermissionType": [0, 1, 2],
            "Twice": ["Creations"],
            "Creations": [[]],
        },
        "DescribeAcls": FILTERS,
        "DeleteAcls": {**FILTERS, "Twice": ["Filters"], "Filters": [[]]},
    }

    def begin(self):
        self.advance()

    def advance(self):
        self.send("CreateAcls", 3, Creations=[self.usual()["CreateAcls"] for _ in range(2)])

    def usual(self):
        pick = self.chance.choice
        return {
            "CreateAcls": {
                "ResourceType": pick([2, 3]),
                "ResourceName": "$",
                "ResourcePatternType": pick([3, 4]),
                "Host": "*",
                "Principal": pick(["User:a", "User:b"]),
                "Operation": pick([2, 3, 4]),
                "PermissionType": pick([2, 3]),
            },
            "DescribeAcls": self.ALL,
            "DeleteAcls": self.ALL,
        }

    def read_state(self):
        self.send("DescribeAcls", 3, **self.ALL)

    def end(self):
        for side in (self.kafka, self.ouzel):
            side.request("DeleteAcls", 3, {"Filters": [self.ALL]})


class Quotas(Sequence):
    BOTH = [{"EntityType": "user"}, {"EntityType": "client-id"}]
    boundaries = {
        "AlterClientQuotas": {
            "EntityType": [
                "",
                "unknown",
                "ip",
                {"EntityType": "ip", "EntityName": "192.0.2.2", "Key": "connection_creation_rate"},
            ],
            "EntityName": [None, "", "<default>", "$ ä/%"],
            "Entity": [[], BOTH],
            "Ops": [[]],
            "Twice": ["Entries", "Entity", "Ops"],
            "Key": ["", "unknown", "request_percentage", "controller_mutation_rate", "connection_creation_rate"],
            "Value": [-1, 0, 0.5, 1, 1.5, 2.0**53, 1e19, float("inf")],
            "Remove": [True, {"Remove": True, "Key": "unknown"}],
            "ValidateOnly": [True],
        },
        "DescribeClientQuotas": {
            "EntityType": ["", "unknown", "ip"],
            "Match": [None, "", "$-absent"],
            "Strict": [True],
            "Twice": ["Components"],
            "MatchType": [1, 2, 3, {"MatchType": 1, "Match": None}, {"MatchType": 2, "Match": None}],
            "Components": [BOTH, [{"EntityType": "user"}, {"EntityType": "ip"}]],
        },
    }

    def begin(self):
        self.step("AlterClientQuotas")

    def usual(self):
        pick = self.chance.choice
        entity = {**pick(self.BOTH), "EntityName": "$", "Match": "$"}
        return {
            "AlterClientQuotas": {
                **entity,
                "Key": pick(["producer_byte_rate", "consumer_byte_rate"]),
                "Value": pick([10**8, 10**9]),
            },
            "DescribeClientQuotas": entity,
        }

    def read_state(self):
        for kind in self.BOTH:
            self.send("DescribeClientQuotas", 1, MatchType=2, Match=None, **kind)

    def end(self):
        for side in (self.kafka, self.ouzel):
            entries = [
                {**entry, "Ops": entry["Values"]}
                for entry in side.request("DescribeClientQuotas", 1, {})["Entries"]
                if entry["Entity"][0]["EntityType"] != "ip"
            ]
            side.request("AlterClientQuotas", 1, nested("AlterClientQuotas", 1, {"Entries": entries, "Remove": True}))


AREAS = [
    Topics,
    Settings,
    Offsets,
    ClassicGroups,
    ConsumerGroups,
    GroupSettings,
    ShareGroups,
    ShareSessions,
    Transactions,
    OlderTransactions,
    Acls,
    Quotas,
]
