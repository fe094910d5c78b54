"""The legal requests that cost a node the most time, for each API of both protocols.

Most follow from Kafka's schemas: each array of a request in turn has as many rows as the node accepts. The others are
written by hand, because their cost lies in their content.
"""

import dataclasses
import functools
import itertools
import os
import pathlib
import random
import re
import struct

from harness import command, connections, queues, schemas, wire
from harness.connections import fetch_fields, native_frame, native_id, native_text, produce_fields

from . import costly_batches

# Rows of a whole request, a little below REQUEST_ROW_COUNT_MAX. So many bytes of strings count as one more.
ROW_COUNT_MAX, ROW_TEXT_BYTES = 390_000, 64
NATIVE_ROW_COUNT_MAX = 262_144
STRING_BYTES_MAX = 32_767
PATTERN = "[ab]*a[ab]{2000}c"
# Topics that compress each batch again, at the highest level of their codec.
RECOMPRESSING = {
    "gzip": {"compression.type": "gzip", "compression.gzip.level": "9"},
    "snappy": {"compression.type": "snappy"},
    "lz4": {"compression.type": "lz4", "compression.lz4.level": "17"},
    "zstd": {"compression.type": "zstd", "compression.zstd.level": "22"},
    "uncompressed": {"compression.type": "uncompressed"},
}
# The version for each API: the newest one that names topics.
VERSIONS = {
    "Produce": 12,
    "Fetch": 12,
    "ListOffsets": 11,
    "Metadata": 9,
    "OffsetCommit": 9,
    "OffsetFetch": 9,
    "FindCoordinator": 6,
    "JoinGroup": 9,
    "Heartbeat": 4,
    "LeaveGroup": 5,
    "SyncGroup": 5,
    "DescribeGroups": 6,
    "ListGroups": 5,
    "SaslHandshake": 1,
    "ApiVersions": 4,
    "CreateTopics": 7,
    "DeleteTopics": 5,
    "DeleteRecords": 2,
    "InitProducerId": 5,
    "OffsetForLeaderEpoch": 4,
    "AddPartitionsToTxn": 3,
    "AddOffsetsToTxn": 4,
    "TxnOffsetCommit": 5,
    "EndTxn": 4,
    "WriteTxnMarkers": 2,
    "DescribeConfigs": 4,
    "AlterConfigs": 2,
    "DescribeLogDirs": 5,
    "SaslAuthenticate": 2,
    "CreatePartitions": 3,
    "ElectLeaders": 2,
    "IncrementalAlterConfigs": 1,
    "AlterPartitionReassignments": 1,
    "ListPartitionReassignments": 0,
    "OffsetDelete": 0,
    "DeleteGroups": 3,
    "DescribeQuorum": 2,
    "UpdateFeatures": 2,
    "DescribeCluster": 2,
    "DescribeProducers": 0,
    "UnregisterBroker": 0,
    "DescribeTransactions": 0,
    "ListTransactions": 2,
    "ConsumerGroupHeartbeat": 1,
    "ConsumerGroupDescribe": 1,
    "ListConfigResources": 1,
    "DescribeTopicPartitions": 0,
    "AlterClientQuotas": 1,
    "DescribeClientQuotas": 1,
    "AlterUserScramCredentials": 0,
    "DescribeUserScramCredentials": 0,
    "CreateAcls": 3,
    "DescribeAcls": 3,
    "DeleteAcls": 3,
    "ShareGroupHeartbeat": 1,
    "ShareGroupDescribe": 1,
    "ShareFetch": 2,
    "ShareAcknowledge": 2,
    "AlterShareGroupOffsets": 0,
    "DescribeShareGroupOffsets": 1,
    "DeleteShareGroupOffsets": 0,
    "AlterReplicaLogDirs": 2,
    "CreateDelegationToken": 3,
    "RenewDelegationToken": 2,
    "ExpireDelegationToken": 2,
    "DescribeDelegationToken": 3,
}
# Values that pass the first checks of a handler, by a pattern for `Api.Field`. The first match counts.
VALUES = {
    r".*\.[tT]imeoutMs|.*(Session|Rebalance|Transaction)TimeoutMs": 60_000,
    r".*[vV]alidateOnly|.*\.Include.*": True,
    r".*AllowAutoTopicCreation": False,
    r".*\.(Acks|ReplicaId|ReplicationFactor|Timestamp)": -1,
    r".*PartitionMaxBytes": 1 << 20,
    r".*\.(NumPartitions|Count)": 10_000,
    r".*\.ResourceType(s|Filter)?": 2,
    r".*(PatternType.*|\.Operation|PermissionType)": 3,
    r".*\.Principal.*": "User:nobody",
    r".*\.Host.*": "*",
    r".*ProtocolType": "consumer",
    r".*EntityType": "user",
    r".*Quotas\.Key": "producer_byte_rate",
    r".*Quotas\.Value": 1e6,
    r".*Credentials\.Mechanism": 1,
    r".*Iterations": 4096,
    r".*\.Salt.*": bytes(32),
    r".*\.BrokerId": 99,
    r".*\.Records": wire.batch(b"x"),
    r"Produce\.TransactionalId": None,
    r"InitProducerId\.Producer.*": -1,
    r".*States?Filters?": "Empty",
    r"(ConsumerGroupHeartbeat|Share.*|LeaveGroup|SyncGroup)\.MemberId|JoinGroup\.GroupInstanceId": "member",
    r"ApiVersions\.Client.*": "suites",
    r"ShareFetch\.MaxRecords": 2**31 - 1,
    r"SyncGroup\.ProtocolName": "range",
}
# Arrays that stay empty unless they are the long one, because a row would end the request early.
OPTIONAL = (
    r"Create.*\.Assignments|.*\.(Configs|ConfigurationKeys|ForgottenTopicsData|Deletions|Upsertions)|ConsumerGroupHeartbeat\.TopicPartitions"
    r"|ShareFetch\.AcknowledgementBatches"
)
# The fields in which distinct rows differ.
NUMBERED = r"Index|Partitions?|PartitionIndex(es)?|BrokerIds|Replicas|ProducerIdFilters"
TEXT_MARK, NUMBER_MARK = "#######", 0x7A7B7C7D


@dataclasses.dataclass(frozen=True)
class Costly:
    """A request, or `count` pipelined ones. `frame` is for a connection of the class `kind` that has logged in."""

    name: str
    frame: bytes = dataclasses.field(repr=False)
    kind: type = connections.Kafka
    count: int = 1

    def send(self, connection):
        """Sends the frame. Returns the last response."""
        connection.socket.sendall(self.frame)
        receive = connection.next_frame if self.kind is connections.Native else connection.next_message
        return [receive() for _ in range(self.count)][-1]


@dataclasses.dataclass
class Scope:
    """The topics, groups and transactional ids of the sender. All their names begin with `prefix`."""

    prefix: str
    partition_count: int = 1000
    # Lower limits, for a node with less than 1 GiB of memory.
    row_count_max: int = ROW_COUNT_MAX
    unpacked_bytes_max: int = 60 << 20
    topic_ids: dict = dataclasses.field(default_factory=dict)
    # The id and the epoch of the producer with the transactional id `prefix + "id"`.
    producer: tuple = (0, 0)

    def create_topics(self, connection):
        for name, settings in {"wide": {}, "plain": {}, "idle": {}, "native": {}, **RECOMPRESSING}.items():
            topic = {
                "Name": self.prefix + name,
                "NumPartitions": self.partition_count if name == "wide" else 1,
                "ReplicationFactor": -1,
                "Configs": [{"Name": key, "Value": value} for key, value in {"retention.ms": "-1", **settings}.items()],
            }
            self.topic_ids[name] = connection.expect("CreateTopics", 7, Topics=[topic])["Topics"][0]["TopicId"]

    def init_producer(self, connection):
        """Returns whether the node has given the transactional id a producer."""
        connection.request("FindCoordinator", 3, Key=self.prefix + "id", KeyType=1)
        response = connection.request(
            "InitProducerId", 4, TransactionalId=self.prefix + "id", TransactionTimeoutMs=600_000
        )
        self.producer = response["ProducerId"], response["ProducerEpoch"]
        return not response["ErrorCode"]

    def long_name(self, length, seed=0):
        """Returns a name that is costly for PATTERN."""
        return self.prefix + "".join(random.Random(seed).choices("ab", k=length - len(self.prefix)))


def requests(scope):
    """Yields the costly requests of all APIs."""
    for api in VERSIONS:
        yield from of_kafka(api, scope)
    for api in NATIVE:
        yield from of_native(api, scope)


def of_kafka(api, scope):
    layout = Filled(api, scope)
    yield layout.request("plain")
    for path in layout.arrays(layout.schema["fields"]):
        for rows in ("equal", "distinct"):
            yield Filled(api, scope, path, is_distinct=rows == "distinct").request(f"{rows} {'.'.join(path)}")
    deepest = max(layout.arrays(layout.schema["fields"]), key=len, default=())
    yield Filled(api, scope, deepest, is_distinct=True, has_long_names=True).request("long names")
    yield from BY_HAND.get(api, lambda _: [])(scope)


def of_native(api, scope):
    for name, body, count in NATIVE[api](scope):
        yield Costly(f"native {api}: {name}", native_frame(native_apis()[api], body) * count, connections.Native, count)


def source(*path):
    return pathlib.Path(os.path.join(command.ROOT, *path)).read_text()


@functools.cache
def native_apis():
    """Returns name -> number of each API of the native protocol."""
    return {
        name: int(number)
        for name, number in re.findall(
            r"(?m)^## (\w+) \((\d+)\)$", source("docs", "internals", "formats", "native-protocol.md")
        )
    }


@functools.cache
def elements_max(api):
    """Returns the most rows that the node accepts in one array."""
    limit = re.search(rf"(?m)^ +{api} *=.* (\w+);$", source("protocol", "src", "kafka", "api.rs"))[1]
    return int(re.search(rf"const {limit}: usize = ([\d_]+);", source("protocol", "src", "kafka", "limits.rs"))[1])


class Filled(schemas.Layout):
    """A request whose array at `path` has the most rows. Its other arrays have one."""

    def __init__(self, api, scope, path=(), is_distinct=False, has_long_names=False):
        super().__init__(f"{api}Request", VERSIONS[api])
        self.api, self.scope, self.path, self.is_distinct, self.has_long_names = (
            api,
            scope,
            path,
            is_distinct,
            has_long_names,
        )

    def request(self, name):
        header = (
            struct.pack(">hhi", self.schema["apiKey"], self.version, 1)
            + schemas.text("suites")
            + (b"\0" if self.is_flexible else b"")
        )
        return Costly(f"{self.api}: {name}", framed(header + self.row(self.schema["fields"], ())))

    def arrays(self, fields, at=()):
        """Yields the path of each array."""
        for field in self.present(fields):
            if field["type"].startswith("[]"):
                yield (*at, field["name"])
                yield from self.arrays(self.columns(field), (*at, field["name"]))

    def columns(self, field):
        kind = field["type"][2:]
        return self.parts(field, kind) if kind[0].isupper() else []

    def row(self, fields, at):
        encode = lambda field: (
            self.array(field, (*at, field["name"])) if field["type"].startswith("[]") else self.cell(field, at)
        )
        return b"".join(encode(field) for field in self.present(fields) if "tag" not in field) + (
            b"\0" if self.is_flexible else b""
        )

    def array(self, field, at):
        if at != self.path[: len(at)] and re.fullmatch(OPTIONAL, f"{self.api}.{field['name']}"):
            return self.length(None if self.api == "CreatePartitions" else [], "i")
        columns = self.columns(field)
        row = self.row(columns, at) if columns else self.cell({"name": field["name"], "type": field["type"][2:]}, at)
        if at != self.path:
            return self.length([row], "i") + row

        weight = 1 + len(list(self.arrays(columns))) + len(row) / ROW_TEXT_BYTES
        count = min(elements_max(self.api), int(self.scope.row_count_max / weight))
        return self.length(range(count), "i") + numbered(row, count)

    def cell(self, field, at):
        value = self.value_of(field)
        is_marked = self.is_distinct and at and at == self.path
        if is_marked and re.fullmatch(NUMBERED, field["name"]):
            value = NUMBER_MARK
        elif isinstance(value, str) and value.startswith((self.scope.prefix, "member")):
            value += TEXT_MARK if is_marked else ""
            # With a long group or transactional id, the rows would not be looked at.
            if self.has_long_names and (at or not self.path):
                value = value.ljust(STRING_BYTES_MAX, "a")
        return self.value(field, field["type"], value)

    def value_of(self, field):
        if field["name"] == "NumPartitions" and "Assignments" in self.path:
            return -1

        prefix = self.scope.prefix
        of_scope = {
            r".*ProducerId": self.scope.producer[0],
            r".*ProducerEpoch": self.scope.producer[1],
            r"(DeleteTopics\.TopicNames|CreateTopics\.Name|InitProducerId\.TransactionalId)": prefix + "other",
            r"(Join|Sync|Leave)Group\.GroupId|Heartbeat\.GroupId": prefix + "classic",
            r"ConsumerGroup.*\.GroupIds?": prefix + "consumer",
            r"Share.*\.GroupIds?": prefix + "share",
            r".*ShareGroupOffsets\.GroupId": prefix + "idle-share",
            r".*\.(GroupIds?|Groups|GroupsNames|CoordinatorKeys)": prefix + "group",
            r".*TransactionalIds?": prefix + "id",
            r".*(\.Topic|Names?|NameFilter)": prefix + "wide",
            r".*TopicId": self.scope.topic_ids["wide"],
        }
        matches = (
            value
            for pattern, value in (VALUES | of_scope).items()
            if re.fullmatch(pattern, f"{self.api}.{field['name']}")
        )
        return next(matches, schemas.default(field))


def numbered(row, count):
    """Returns `count` copies of a row, with descending numbers in place of its mark."""
    for mark, encode in (
        (TEXT_MARK.encode(), b"%07d".__mod__),
        (struct.pack(">i", NUMBER_MARK), struct.Struct(">i").pack),
    ):
        if mark in row:
            return b"".join(map(bytes.join, map(encode, reversed(range(count))), itertools.repeat(row.split(mark))))
    return row * count


def framed(message):
    return struct.pack(">i", len(message)) + message


def written(api, name, count=1, **fields):
    return Costly(f"{api}: {name}", framed(schemas.request(api, VERSIONS[api], fields)) * count, count=count)


def recompression(scope, codec, unpacked_bytes):
    batch = costly_batches.two_letters(unpacked_bytes, "zstd" if codec == "lz4" else "lz4")
    return written("Produce", f"{unpacked_bytes} bytes for {codec}", **produce_fields(scope.prefix + codec, batch))


def produce(scope):
    for codec in RECOMPRESSING:
        yield recompression(scope, codec, 256 << 10)
        yield recompression(scope, codec, scope.unpacked_bytes_max)
    for name, batch in costly_batches.to_unpack(scope.unpacked_bytes_max):
        yield written("Produce", name, **produce_fields(scope.prefix + "plain", batch))
    yield written(
        "Produce", "pipelined", 500, **produce_fields(scope.prefix + "plain", costly_batches.many_records(1000, "zstd"))
    )


def fetch(scope):
    yield from itertools.islice(of_native("Produce", scope), 1)
    for topic in ("plain", "native"):
        yield written("Fetch", f"{topic} batches", **fetch_fields(scope.prefix + topic, bytes_max=1 << 30))
    topics = [
        {
            "Topic": scope.prefix + "wide",
            "Partitions": [{"Partition": index} for index in range(min(scope.row_count_max, 65_536))],
        }
    ]
    yield written("Fetch", "a session", SessionEpoch=0, Topics=topics)
    topics[0]["Partitions"] = [{"PartitionMaxBytes": 1}] * len(topics[0]["Partitions"])
    yield written(
        "Fetch",
        "a long poll of one idle partition",
        MinBytes=1,
        MaxWaitMs=1000,
        Topics=[{**topics[0], "Topic": scope.prefix + "idle"}],
    )


def list_offsets(scope):
    # -3 asks for the newest timestamp.
    for topic, timestamp in itertools.product(("plain", "native"), (0, -3)):
        yield written(
            "ListOffsets",
            f"time {timestamp} in {topic} batches",
            ReplicaId=-1,
            Topics=[{"Name": scope.prefix + topic, "Partitions": [{"Timestamp": timestamp}] * 10}],
        )


def api_versions(scope):
    yield written("ApiVersions", "pipelined", 2000, ClientSoftwareName="suites", ClientSoftwareVersion="1")
    tags = b"".join(schemas.unsigned(tag) + b"\0" for tag in range(scope.row_count_max))
    yield Costly(
        "ApiVersions: tagged fields",
        framed(schemas.request("ApiVersions", 3, {})[:-1] + schemas.unsigned(scope.row_count_max) + tags),
    )


def join_group(scope):
    count = min(scope.row_count_max, 262_144)
    subscription = (
        struct.pack(">hi", 0, count) + numbered(schemas.text(scope.prefix + TEXT_MARK), count) + struct.pack(">i", -1)
    )
    yield written(
        "JoinGroup",
        "a long subscription",
        GroupId=scope.prefix + "subscribed",
        GroupInstanceId="member",
        SessionTimeoutMs=60_000,
        RebalanceTimeoutMs=1000,
        ProtocolType="consumer",
        Protocols=[{"Name": "range", "Metadata": subscription}],
    )


def list_transactions(scope):
    for seed in range(2):
        yield written(
            "InitProducerId",
            "an id for the pattern",
            TransactionalId=scope.long_name(STRING_BYTES_MAX, seed),
            TransactionTimeoutMs=60_000,
        )
    yield written("ListTransactions", "a pattern", TransactionalIdPattern=re.escape(scope.prefix) + PATTERN)


def consumer_heartbeat(scope):
    member = {"GroupId": scope.prefix + "named", "MemberId": "member", "RebalanceTimeoutMs": 60_000}
    names = [f"{scope.prefix}{index}" for index in range(min(scope.row_count_max, 65_535))]
    yield written(
        "ConsumerGroupHeartbeat",
        "a long subscription",
        **member,
        SubscribedTopicNames=[scope.prefix + "wide", *names],
        TopicPartitions=[],
    )

    topics = [{"Name": scope.long_name(249, seed), "NumPartitions": 1, "ReplicationFactor": -1} for seed in range(200)]
    yield written("CreateTopics", "topics for the pattern", Topics=topics)
    yield written(
        "ConsumerGroupHeartbeat",
        "a pattern",
        GroupId=scope.prefix + "pattern",
        MemberId="member",
        RebalanceTimeoutMs=60_000,
        SubscribedTopicRegex=re.escape(scope.prefix) + PATTERN.replace("2000", "200"),
        TopicPartitions=[],
    )


def share_heartbeat(scope):
    members = [
        written(
            "ShareGroupHeartbeat",
            "",
            GroupId=scope.prefix + "crowd",
            MemberId=str(number),
            SubscribedTopicNames=[scope.prefix + "wide"],
        )
        for number in range(200)
    ]
    yield in_turn("ShareGroupHeartbeat: many members", members)


def share_fetch(scope):
    for topic, order in itertools.product(("plain", "native"), ("none", "key")):
        group = f"{scope.prefix}{topic}-{order}"
        yield from new_queue(scope, group, topic, {queues.ORDER: order})
        fetches = [in_session("ShareFetch", scope, group, topic, epoch, {0: []}) for epoch in range(3)]
        yield in_turn(f"ShareFetch: parts of {topic} batches with the order {order}", fetches)


def share_acknowledge(scope):
    group = scope.prefix + "acknowledged"
    yield from new_queue(scope, group, "plain", {})
    count = min(scope.row_count_max // 4, elements_max("ShareAcknowledge"))
    cases = {
        "alternating types": {0: [(0, 3999, *[queues.ACCEPT, queues.RELEASE] * 2000)]},
        "the longest range": {0: [(0, 2**63 - 2, queues.ACCEPT)]},
        "the most ranges": {0: [(offset, offset, queues.RELEASE) for offset in range(1, 4000, 2)]},
        "too many ranges": {0: [(offset, offset, queues.RELEASE) for offset in range(count)]},
        "the most partitions": dict.fromkeys(range(16_384), [(0, 0, queues.ACCEPT)]),
        "too many partitions": dict.fromkeys(range(count // 2), [(0, 0, queues.ACCEPT)]),
    }
    for name, partitions in cases.items():
        yield in_turn(
            f"ShareAcknowledge: {name}",
            [
                in_session("ShareFetch", scope, group, "plain", 0, {0: []}),
                in_session("ShareAcknowledge", scope, group, "plain", 1, partitions),
            ],
        )


def new_queue(scope, group, topic, settings):
    yield written(
        "IncrementalAlterConfigs",
        "the settings of a queue",
        **queues.settings_fields(group, {queues.LOCKS: 4000, **settings}),
    )
    yield written(
        "AlterShareGroupOffsets",
        "the start of a queue",
        GroupId=group,
        Topics=[{"TopicName": scope.prefix + topic, "Partitions": [{}]}],
    )


def in_session(api, scope, group, topic, epoch, partitions):
    fields = queues.share_fields(group, "member", epoch, scope.topic_ids[topic], partitions)
    return written(api, "", **fields | {"MaxWaitMs": 1000, "MaxBytes": 1 << 30, "MaxRecords": 4000})


def in_turn(name, requests):
    return Costly(name, b"".join(request.frame for request in requests), count=len(requests))


def delete_topics(scope):
    yield written(
        "CreateTopics",
        "the most partitions",
        Topics=[{"Name": scope.prefix + "widest", "NumPartitions": 10_000, "ReplicationFactor": -1}],
    )
    yield written("Metadata", "all topics", Topics=None)
    yield from widest_queue(scope.prefix + "widest")
    yield written("DeleteTopics", "the most partitions", TopicNames=[scope.prefix + "widest"], TimeoutMs=60_000)


def widest_queue(name):
    topics = [{"TopicName": name, "Partitions": [{"PartitionIndex": index} for index in range(10_000)]}]
    yield written("AlterShareGroupOffsets", "the most partitions", GroupId=name, Topics=topics)
    for epoch in (0, -1):
        yield written(
            "ShareGroupHeartbeat",
            "the most partitions",
            GroupId=name,
            MemberId="member",
            MemberEpoch=epoch,
            SubscribedTopicNames=[name],
        )
    yield written("DescribeShareGroupOffsets", "the most partitions", Groups=[{"GroupId": name, "Topics": None}])
    yield written("DeleteShareGroupOffsets", "the most partitions", GroupId=name, Topics=topics)


BY_HAND = {
    "Produce": produce,
    "Fetch": fetch,
    "ListOffsets": list_offsets,
    "ApiVersions": api_versions,
    "JoinGroup": join_group,
    "ListTransactions": list_transactions,
    "ConsumerGroupHeartbeat": consumer_heartbeat,
    "DeleteTopics": delete_topics,
    "ShareGroupHeartbeat": share_heartbeat,
    "ShareFetch": share_fetch,
    "ShareAcknowledge": share_acknowledge,
}


def native_rows(scope, rest):
    """Returns a count, and as many rows of distinct partitions that end with `rest`."""
    count, topic = min(scope.row_count_max, NATIVE_ROW_COUNT_MAX), native_id(scope.topic_ids["wide"])
    return count, b"".join(topic + struct.pack("<I", index) + rest for index in range(count))


def native_produce(scope):
    head = lambda count: struct.pack("<bI?I", -1, 60_000, False, count)
    batch = costly_batches.native(scope.unpacked_bytes_max)
    for topic in ("native", "gzip"):
        yield (
            f"a compressed batch for {topic}",
            head(1) + native_id(scope.topic_ids[topic]) + struct.pack("<II", 0, len(batch)) + batch,
            1,
        )

    batch = wire.batch(b"x")
    count, rows = native_rows(scope, struct.pack("<I", len(batch)))
    yield "distinct partitions", head(count) + rows + batch * count, 1


def native_import(scope):
    head = native_id(scope.topic_ids["native"]) + struct.pack("<IQQ", 0, 0, 0)
    yield "a compressed batch", head + costly_batches.native(scope.unpacked_bytes_max), 1

    batch = wire.batch(b"x")
    count = min(scope.row_count_max, NATIVE_ROW_COUNT_MAX)
    yield "the most batches", head + b"".join(struct.pack(">q", offset) + batch[8:] for offset in range(count)), 1


def native_import_many(scope):
    one = struct.pack("<I", 36) + native_id(scope.topic_ids["native"]) + struct.pack("<IQQ", 0, 0, 0)
    yield "the most imports", struct.pack("<I", 1024) + one * 1024, 1


def native_fetch(scope):
    count, rows = native_rows(scope, struct.pack("<QI", 0, 1 << 20))
    head = struct.pack("<IIII", 0, 1, 1 << 30, count)
    yield "distinct partitions", head + rows, 1
    yield "equal partitions", head + rows[:32] * count, 1


def native_metadata(scope):
    count = min(scope.row_count_max, NATIVE_ROW_COUNT_MAX)
    for rows, name in (("equal", "wide"), ("distinct", TEXT_MARK)):
        yield f"{rows} topics", struct.pack("<?I", True, count) + numbered(native_text(scope.prefix + name), count), 1
    yield "all topics, pipelined", b"\0", 100


# Each function yields the name, the body and the count of requests.
NATIVE = {
    # Each connection sends its only Hello before its login, in a small frame.
    "Hello": lambda _: [],
    "Metadata": native_metadata,
    "Produce": native_produce,
    "Fetch": native_fetch,
    "DescribeTopic": lambda scope: [("pipelined", native_text(scope.prefix + "wide"), 100)],
    "Control": lambda scope: [
        ("distinct topics", Filled("Metadata", scope, ("Topics",), is_distinct=True).request("").frame[4:], 1),
        ("pipelined", schemas.request("ApiVersions", 0, {}), 2000),
    ],
    "Health": lambda _: [("pipelined", b"\1", 100)],
    "Purge": lambda _: [("pipelined", native_text("User:nobody") + b"\0", 100)],
    "Import": native_import,
    "BeginRestore": lambda _: [("pipelined", native_text("") + bytes(15), 100)],
    "RestoreGroup": lambda scope: [
        ("pipelined", native_id(scope.topic_ids["native"]) + native_text("nobody") + bytes(10), 100)
    ],
    "FinishRestore": lambda scope: [("pipelined", native_id(scope.topic_ids["native"]) + bytes(4), 100)],
    "DescribeMirrors": lambda _: [("pipelined", b"", 100)],
    "AlterMirrors": lambda _: [("pipelined", b"\4" + bytes(4), 100)],
    "MirrorGroup": lambda _: [("pipelined", native_text("nobody") + bytes(6), 100)],
    "ImportMany": native_import_many,
}
