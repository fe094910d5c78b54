"""A transactional producer that a test drives request by request."""

import collections
import copy

from harness import schemas, wire
from harness.transactions import records
from harness.transactions.client import OF_GROUP, by_topic, error_of, eventually, fresh, only

# The versions of each transaction protocol. Protocol 2 is KIP-890.
VERSIONS = {
    protocol: {"InitProducerId": 4, "AddPartitionsToTxn": 3, "AddOffsetsToTxn": 3, **own}
    for protocol, own in [
        (1, {"Produce": 11, "TxnOffsetCommit": 4, "EndTxn": 3}),
        (2, {"Produce": 12, "TxnOffsetCommit": 5, "EndTxn": 5}),
    ]
}
PROTOCOLS = tuple(VERSIONS)
TIMEOUT_MS = 600_000


class Producer:
    """The methods that begin with `try_` send one request and return its error. The others act as a correct client
    does, and raise `wire.Refused` at an error.
    """

    def __init__(self, client, protocol, name=None, timeout_ms=TIMEOUT_MS):
        self.client, self.protocol, self.name, self.timeout_ms = client, protocol, name or fresh("id"), timeout_ms
        self.id, self.epoch, self.versions = -1, -1, VERSIONS[protocol]
        self.sequences, self.added = collections.Counter(), set()

    def but(self, **changes):
        """Returns a copy with other attributes or versions. Without changes, the copy sends delayed requests."""
        other = copy.copy(self)
        other.sequences, other.added = self.sequences.copy(), self.added.copy()
        other.versions = {api: changes.pop(api, version) for api, version in self.versions.items()}
        vars(other).update(changes)
        return other

    @property
    def identity(self):
        return self.id, self.epoch

    def init(self):
        """Sends InitProducerId, with the id and the epoch that the producer has. Returns the producer."""
        error, *identity = self.try_init()
        refuse(error, "InitProducerId")
        self.adopt(identity)
        return self

    def successor(self):
        """Returns a new producer with the same transactional id, which fences this one."""
        return self.but(id=-1, epoch=-1).init()

    def send(self, topic, *values, partition=0, **rest):
        """Returns the offset of the batch."""
        if self.protocol == 1 and (topic, partition) not in self.added:
            self.add((topic, partition))
        error, offset = self.try_batch(topic, values, partition, **rest)
        refuse(error, "Produce")
        self.sequences[topic, partition] += len(values)
        return offset

    def add(self, *places):
        refuse(max(self.try_add(*places)), "AddPartitionsToTxn")
        self.added.update(places)

    def send_offset(self, group, topic, offset, **rest):
        if self.protocol == 1:
            refuse(self.try_add_group(group), "AddOffsetsToTxn")
        refuse(self.try_offset(group, topic, offset, **rest), "TxnOffsetCommit")

    def end(self, commit):
        error, *identity = self.end_response(commit)
        refuse(error, "EndTxn")
        self.added = set()
        if self.versions["EndTxn"] >= 5:
            self.adopt(identity)

    def commit(self):
        self.end(True)

    def abort(self):
        self.end(False)

    def adopt(self, identity):
        (self.id, self.epoch), self.sequences, self.added = identity, collections.Counter(), set()

    def state(self):
        return self.client.describe(self.name)["TransactionState"]

    def wait_for(self, state):
        if (found := eventually(state, self.state)) != state:
            raise wire.Refused(f"the state stays {found} and does not become {state}")

    def fields(self, **more):
        return {"TransactionalId": self.name, "ProducerId": self.id, "ProducerEpoch": self.epoch, **more}

    def ask(self, api, **fields):
        return self.client.ask(self.client.coordinator(self.name), api, self.versions[api], **fields)

    def try_init(self):
        """Returns the error, the id and the epoch."""
        response = self.ask("InitProducerId", **self.fields(TransactionTimeoutMs=self.timeout_ms))
        return response["ErrorCode"], response["ProducerId"], response["ProducerEpoch"]

    def add_fields(self, places):
        rows = [{"Name": topic, "Partitions": partitions} for topic, partitions in by_topic(places).items()]
        return {f"V3AndBelow{name}": value for name, value in self.fields(Topics=rows).items()}

    def try_add(self, *places):
        """Returns the error of each pair of topic and partition."""
        response = self.ask("AddPartitionsToTxn", **self.add_fields(places))
        found = {
            (topic["Name"], row["PartitionIndex"]): row["PartitionErrorCode"]
            for topic in only(response, "ResultsByTopicV3AndBelow")
            for row in topic["ResultsByPartition"]
        }
        return [found[place] for place in places]

    def try_add_group(self, group):
        return error_of(self.ask("AddOffsetsToTxn", **self.fields(GroupId=group)))

    def batch(self, topic, values, partition=0, sequence=None, attributes=wire.TRANSACTIONAL, **rest):
        sequence = self.sequences[topic, partition] if sequence is None else sequence
        return records.build(values, (*self.identity, sequence), attributes, **rest)

    def try_batch(self, topic, values, partition=0, **rest):
        """Returns the error and the offset."""
        batch = self.batch(topic, values, partition, **rest)
        return self.client.produce(topic, batch, partition, self.name, self.versions["Produce"])

    def try_send(self, topic, *values, **rest):
        return self.try_batch(topic, values, **rest)[0]

    def send_to_all(self, topic, partitions, value):
        """Sends a batch to each partition, with one request for each leader."""
        places = [(topic, partition) for partition in partitions]
        if self.protocol == 1:
            self.add(*places)
        for _, led in by_topic((self.client.leader(*place)(), place[1]) for place in places).items():
            batches = {partition: self.batch(topic, [value], partition) for partition in led}
            fields = self.client.produce_fields(topic, batches, self.name)
            self.client.must(self.client.leader(topic, led[0]), "Produce", self.versions["Produce"], **fields)
        self.sequences.update(places)

    def offset_fields(self, topic, offset, partition=0, generation=-1, member="", metadata=""):
        row = {"PartitionIndex": partition, "CommittedOffset": offset, "CommittedMetadata": metadata}
        rows = [{"Name": topic, "TopicId": self.client.topic_ids.get(topic, schemas.NO_ID), "Partitions": [row]}]
        return self.fields(GenerationIdOrMemberEpoch=generation, MemberId=member, Topics=rows)

    def try_offset(self, group, topic, offset, **rest):
        route, fields = self.client.coordinator(group, OF_GROUP), self.offset_fields(topic, offset, **rest)
        return error_of(
            self.client.ask(route, "TxnOffsetCommit", self.versions["TxnOffsetCommit"], GroupId=group, **fields)
        )

    def end_response(self, commit):
        """Sends EndTxn. Returns the error, and the next id and epoch. These are None below version 5."""
        response = self.ask("EndTxn", **self.fields(Committed=commit))
        return response["ErrorCode"], response.get("ProducerId"), response.get("ProducerEpoch")

    def try_end(self, commit):
        return self.end_response(commit)[0]

    def try_marker(self, topic, commit=False, version=1, route=None):
        """Sends WriteTxnMarkers for partition 0, as `kafka-transactions abort` does."""
        row = self.fields(TransactionResult=commit, Topics=[{"Name": topic, "PartitionIndexes": [0]}])
        return error_of(self.client.ask(route or self.client.leader(topic), "WriteTxnMarkers", version, Markers=[row]))


def refuse(error, api):
    if error:
        raise wire.Refused(f"{api} has error {error}")
