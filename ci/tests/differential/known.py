"""The one list of the responses that differ from Kafka's. docs/getting-started/differences.md shows it.

The test writes a difference as `API vN BOUNDARY: FIELD is OURS, not KAFKAS`. A difference in the state has the request
that preceded it in front, and `, then `. A pattern matches a whole line, with or without that front. It has no version,
and `~` stands for any boundary value or none.
"""

import dataclasses
import re


@dataclasses.dataclass
class Known:
    request: str
    kafka: str
    ouzel: str
    reason: str
    patterns: list
    # Whether the states differ afterwards, although both brokers have accepted the request, or both have refused it.
    diverges: bool = False


def code(request, ouzel, kafka):
    """Returns the pattern of a different error code."""
    return rf"{request}: [\w.]*ErrorCode is ({ouzel}), not ({kafka})"


SETTING = r"(CreateTopics|DescribeConfigs)~: \w+.Configs."
COORDINATED = "(EndTxn|AddOffsetsToTxn|AddPartitionsToTxn) (V3AndBelow)?"

KNOWN = [
    Known(
        "Topic configs",
        "Kafka's own",
        "also `ouzel.*`",
        "Without them, Kafka's tools could not show you that a topic acknowledges records before they are fsynced.",
        [SETTING + r"(ouzel.durability|ouzel.flush.interval.ms) is present, not None"],
    ),
    Known(
        "Config source of `min.insync.replicas`",
        "dynamic default",
        "built-in default",
        "Kafka's controller creates that default by itself, and it would hide any later change to your configuration file.",
        [SETTING + r"min.insync.replicas.ConfigSource is 5, not 3"],
    ),
    Known(
        "`min.cleanable.dirty.ratio=.5`",
        "reported as `0.5`",
        "reported as you wrote it",
        "Tools that compare strings would see a change and apply it again on every run.",
        [SETTING + r"min.cleanable.dirty.ratio.Value is (0, not 0.0|1, not 1.0|.5, not 0.5|1e-1, not 0.1)"],
    ),
    Known(
        "gzip level 0, `message.format.version`, tiering without a bucket, or a malformed list of throttled replicas",
        "`INVALID_CONFIG`",
        "accepted",
        "One rejected setting [blocks the others in the request](../design/kafka-compatibility.md#topic-settings-are-accepted-with-a-warning), so a mirrored topic could lose its retention or compaction.",
        [
            code(f"IncrementalAlterConfigs Name={name} Value={value}", 0, 40)
            for name, value in [
                ("compression.gzip.level", 0),
                ("message.format.version", 3.0),
                ("remote.storage.enable", "true"),
                ("leader.replication.throttled.replicas", 0),
            ]
        ],
    ),
    Known(
        "The same resource twice in DescribeConfigs",
        "described twice",
        "`INVALID_REQUEST`",
        "A small request could otherwise trigger a huge response.",
        [code("DescribeConfigs Twice=Resources", 42, 0)],
    ),
    Known(
        "Creating topic `a_b` when `a.b` exists",
        "`INVALID_TOPIC_EXCEPTION`",
        "created",
        "The names only collide in Kafka's metrics, and checking would take a second index of all topic names.",
        [code(r"CreateTopics Name=\$_b", 0, 17)],
    ),
    Known(
        "Initial leader epoch of a topic",
        "0",
        "higher than that of any deleted topic",
        "Clients can't confuse a recreated topic with the old one.",
        [r"(Metadata|DescribeTopicPartitions)~: Topics.Partitions.LeaderEpoch is [1-9]\d*, not 0"],
    ),
    Known(
        "The same topic, partition or quota twice in a request",
        "one result, with `INVALID_REQUEST`",
        "one result per entry",
        "Five handlers would need another pass over each request, for duplicates that real clients don't send.",
        [
            r"(CreateTopics|CreatePartitions) Twice=Topics: \w+ is 2 rows with error 42, not 1 rows with error 42",
            r"DeleteTopics (Twice=Topics|TopicNames=\['\$', '\$'\]): Responses is 2 rows with error (3|42), not 1 rows with error 42",
            r"(ListOffsets Twice=Partitions|AlterClientQuotas Twice=Entries): \S+ is 2 rows, not 1 rows with error 42",
        ],
        diverges=True,
    ),
    Known(
        "Offset of the maximum timestamp after DeleteRecords",
        "may be a deleted offset",
        "always an existing offset",
        "A consumer that seeks to a deleted offset is reset, and may skip records.",
        [r"ListOffsets Timestamp=-3: Topics.Partitions.Offset is 1, not 0"],
    ),
    Known(
        "A leader epoch below -1",
        "treated as a real epoch",
        "treated as no epoch, like -1",
        "No leader can have such an epoch, and keeping it would take a signed epoch in every read and stored offset.",
        [
            code("(ListOffsets|Fetch) CurrentLeaderEpoch=-2", "0|1", 74),
            r"OffsetFetch~: \S+.CommittedLeaderEpoch is -1, not -2",
        ],
    ),
    Known(
        "A new group whose first commit is rejected",
        "kept until the next periodic cleanup",
        "not created",
        "Rejected requests cannot use up the memory for groups.",
        [code("OffsetDelete~", 69, 0)],
    ),
    Known(
        "A commit with an unknown topic ID",
        "`UNKNOWN_TOPIC_ID`",
        "`UNKNOWN_TOPIC_OR_PARTITION`",
        "After its topic is deleted, Java's KIP-848 consumer would retry the commit for five minutes, and read "
        "nothing meanwhile.",
        [code(r"OffsetCommit TopicId=\w+", 3, 100)],
    ),
    Known(
        "A group's partition in `__consumer_offsets`",
        "`abs(hash) % 50`",
        "`(hash & 0x7fffffff) % 50`",
        "Changing the hash would separate stored groups from their offsets. Clients look up the coordinator anyway.",
        [
            "DescribeTransactions~: TransactionStates.Topics.Partitions is ("
            + "|".join(f"{one}, not {(2**31 - one) % 50}" for one in range(50))
            + ")"
        ],
    ),
    Known(
        "Heartbeat interval in KIP-848 and share groups",
        "5 s",
        "starts at 1 s",
        "A partition that changes its owner is not consumed until the next heartbeat, so this shortens the pause.",
        [rf"{kind}GroupHeartbeat~: HeartbeatIntervalMs is 1000, not 5000" for kind in ("Consumer", "Share")],
    ),
    Known(
        "A full heartbeat omits partitions that the member has to give up",
        "frees the partitions",
        "resends the assignment first",
        "The member may still be taking them on, so two members could end up reading the same partition.",
        [
            r"ConsumerGroupHeartbeat SubscribedTopicNames=\[\] TopicPartitions=\[\]: "
            r"(Assignment.TopicPartitions is 1 rows, not 0 rows|MemberEpoch is \d+, not \d+)"
        ],
        diverges=True,
    ),
    Known(
        "Share group lock duration outside 15 to 60 s, delivery limit above 10, or a shorter heartbeat interval",
        "`INVALID_CONFIG` by default",
        "accepted",
        "With Kafka's limits instead of [ours](../reference/group-settings.md), a job that takes more than a minute would be delivered twice unless its worker renews the lock.",
        [
            code(f"IncrementalAlterConfigs Name=share.{setting}", 0, 40)
            for setting in (
                "record.lock.duration.ms Value=(1000|60001)",
                "delivery.count.limit Value=100",
                "heartbeat.interval.ms Value=1000",
            )
        ],
    ),
    Known(
        "Group configs that have no effect, such as `streams.*`",
        "always described",
        "only described once they are set",
        "We would have to maintain Kafka's defaults for features that ouzel doesn't have.",
        [SETTING + "streams.num.standby.replicas is None, not present"],
    ),
    Known(
        "A dead-letter topic without the `dlq.` prefix",
        "stored",
        "`INVALID_CONFIG`",
        "Kafka only notices when the first job fails, and then has nowhere to put it.",
        [code("IncrementalAlterConfigs Name=errors.deadletterqueue.topic.name Value=other", 40, 0)],
    ),
    Known(
        "A share group member with a stale epoch",
        "`FENCED_MEMBER_EPOCH`",
        "gets the current assignment",
        "Fencing would take a write for each member at every new epoch, and jobs are already protected by their locks.",
        [code("ShareGroupHeartbeat MemberEpoch=1", 0, 110)],
    ),
    Known(
        "Resetting a share group past the end, or below 0",
        "stored",
        "clamped to the end, or `INVALID_REQUEST` if negative",
        "Future jobs are never skipped.",
        [
            r"AlterShareGroupOffsets StartOffset=3, then DescribeShareGroupOffsets: \S+.(StartOffset is 2, not 3|Lag is 0, not -1)",
            code("AlterShareGroupOffsets StartOffset=-1", 42, 0),
        ],
        diverges=True,
    ),
    Known(
        "InitProducerId while the producer has an open transaction",
        "bumps the epoch by 1",
        "bumps the epoch by 2",
        "The abort gets an epoch of its own, which keeps its markers apart from the new producer's writes.",
        [r"InitProducerId~: ProducerEpoch is \d+, not \d+"],
        diverges=True,
    ),
    Known(
        "InitProducerId with a wrong epoch",
        "rejected, but aborts the open transaction",
        "rejected with no side effect",
        "A zombie must not abort its successor's transaction.",
        [
            r"InitProducerId ProducerEpoch=(0|99), then DescribeTransactions: TransactionStates."
            r"(ProducerEpoch is \d+, not \d+|Topics is . rows, not 0 rows|TransactionState is Ongoing, not CompleteAbort)"
        ],
        diverges=True,
    ),
    Known(
        "A write with the wrong transactional ID",
        "checked against that ID",
        "checked against the ID that owns the producer ID",
        "Nobody can write into another user's transaction.",
        [code(r"(Produce|TxnOffsetCommit) TransactionalId=(''|\$-absent)", "0|48|120", "42|49")],
    ),
    Known(
        "A malformed batch, or AddPartitionsToTxn with no partitions",
        "starts a transaction",
        "doesn't start one",
        "A transaction that the producer doesn't know about would time out and fence it.",
        [
            r"(Produce Sequence=-1|AddPartitionsToTxn Partitions=\[\]), then DescribeTransactions: TransactionStates."
            r"(Topics is . rows, not . rows|TransactionState is (Empty|Complete\w+), not Ongoing)"
        ],
        diverges=True,
    ),
    Known(
        "A negative sequence number before the partition is added to the transaction",
        "makes the next batch fail too",
        "`INVALID_RECORD`",
        "One bad batch must not fail the valid one after it.",
        [code("Produce Sequence=-1", 87, "48|120")],
        diverges=True,
    ),
    Known(
        "EndTxn retried after the next transaction has started",
        "`PRODUCER_FENCED`",
        "returns the original response",
        "A producer that is told it was fenced may repeat work that it has in fact committed.",
        [code("EndTxn ProducerEpoch=0( Committed=True)?", 0, 90)],
    ),
    Known(
        "A batch retried after its transaction has ended",
        "acknowledged",
        "rejected",
        "The producer would believe that the records belong to its open transaction, although they may have been aborted.",
        [code("Produce Sequence=0", "45|59", 0)],
    ),
    Known(
        "A non-member commits to a group that only has pending offsets",
        "`UNKNOWN_MEMBER_ID`",
        "the error for an unknown group",
        "The group only exists once the transaction commits, so aborted transactions cannot use up the memory for groups.",
        [code("TxnOffsetCommit (GenerationIdOrMemberEpoch=0|MemberId=stranger)", "22|69", 25)],
    ),
    Known(
        "Log append time of a duplicate batch",
        "the producer's timestamp",
        "-1",
        "The original response also had -1. Any other value makes clients report a wrong timestamp for the records.",
        [r"Produce Sequence=0: \S+.LogAppendTimeMs is -1, not 1700000000000"],
    ),
    Known(
        "A sequence number older than those that the partition remembers",
        "`OUT_OF_ORDER_SEQUENCE_NUMBER`",
        "may be `UNKNOWN_PRODUCER_ID`",
        "librdkafka can send this [after an abort](../reference/guarantees.md#retries). It recovers from our error, whereas Kafka's would be fatal.",
        [code("Produce Sequence=(0|2147483647)", 59, 45)],
    ),
    Known(
        "An ACL whose principal isn't `User:NAME`, or whose host is a hostname or subnet",
        "stored",
        "`INVALID_REQUEST`",
        "It would never match, so a deny rule would protect nothing.",
        [code("CreateAcls (Principal=(Group:a|:a|User:)|Host=(10.0.0.0/8|example.com))", 42, 0)],
    ),
    Known(
        "An unknown resource type in an ACL filter, or the same entity type twice in a quota",
        "accepted",
        "`INVALID_REQUEST`",
        "Otherwise a mistaken filter would look as if there were no ACLs, and a quota could apply to the wrong client.",
        [code("DescribeAcls ResourceTypeFilter=99", 42, 0), code("AlterClientQuotas Twice=Entity", 42, 0)],
    ),
    Known(
        "An empty name or ID, or a negative epoch",
        "rejected",
        "may get a different code, such as the one for an unknown name",
        "Each API would need a check of its own, only to choose another error for values that real clients don't send.",
        [
            code("DescribeProducers Name=''", 3, 17),
            code("OffsetDelete GroupId=''", "0|69", 24),
            code(r"ConsumerGroupDescribe GroupIds=\[''\]", 69, 24),
            code("ConsumerGroupHeartbeat GroupId=(''| )", "0|24|69", 42),
            code(COORDINATED + "TransactionalId=''", 49, 42),
            code(COORDINATED + "ProducerEpoch=-1", 49, "47|90"),
            code("TxnOffsetCommit ProducerEpoch=-1", 49, 47),
            code("(Incremental)?AlterConfigs ResourceName=''", 17, 42),
            code("Produce ProducerEpoch=-1", 87, 47),
        ],
    ),
    Known(
        "Some malformed requests",
        "`UNKNOWN_SERVER_ERROR` or a closed connection",
        "a specific response",
        "A closed connection also fails the client's other requests, and neither response tells you the cause.",
        [
            code(r"(Create|Describe|Delete)Acls \w+=(0|99|8|16)", 42, "disconnect"),
            code(r"CreateAcls \w+=[12]", 42, -1),
            code("DescribeTopicPartitions Name=''", 17, -1),
            code("Produce Attributes=5", 76, -1),
            code("JoinGroup Twice=Protocols", 0, -1),
            code("OffsetFetch MemberId=None", 25, -1),
            code("IncrementalAlterConfigs ConfigOperation=4", 42, -1),
            code(r"ShareAcknowledge TopicId=\w+", 0, -1),
        ],
    ),
]


def matches(pattern, line):
    return re.fullmatch("(.*, then )?" + pattern.replace("~", r"( \w+=((?!, then ).)*)?"), re.sub(r" v\d+\b", "", line))


def matching(line):
    return [entry for entry in KNOWN if any(matches(pattern, line) for pattern in entry.patterns)]


def table():
    rows = [f"| {entry.request} | {entry.kafka} | {entry.ouzel} | {entry.reason} |" for entry in KNOWN]
    return "\n".join(["| Case | Apache Kafka | ouzel | Reason |", "|---|---|---|---|", *rows])
