"""A client that sends each request to the node that it belongs to, and repeats it after an error that passes."""

import collections
import itertools
import time

from harness import schemas, wire
from harness.connections import Kafka, fetch_fields
from harness.results import until
from harness.transactions import errors, records

WITHIN_S, PAUSE_S = 60, 0.03
OF_GROUP, OF_TRANSACTION = 0, 1
UNCOMMITTED, COMMITTED = 0, 1
LATEST, EARLIEST, NEWEST_TIME = -1, -2, -3
NAMES = itertools.count()


def fresh(kind):
    """Returns a name that is unique in this process."""
    return f"{kind}-{next(NAMES)}"


def eventually(expected, look):
    """Returns the first result of `look` that equals `expected`, or the last result before the time limit."""
    return until(expected, look, WITHIN_S / 2, PAUSE_S)


def only(response, name):
    """Returns the only field of this name, at any depth."""
    [value] = schemas.values(response, name)
    return value


def error_of(response):
    """Returns the only error code of a response, or 0."""
    [error] = schemas.errors(response) or [errors.NONE]
    return error


def by_topic(places):
    """Returns topic -> partitions, for pairs of topic and partition."""
    found = collections.defaultdict(list)
    for topic, partition in places:
        found[topic].append(partition)
    return found


class Client:
    """One connection to each node. A closed connection is a fault, unless the client `reconnects`."""

    def __init__(self, bootstrap):
        self.addresses, self.reconnects = bootstrap.split(","), False
        self.connections, self.routes, self.topic_ids = {}, {}, {}
        # The errors after which a request was repeated.
        self.repeated = collections.Counter()
        # The number of connections that a broker has closed or refused.
        self.closings = 0

    def close(self):
        """Closes all connections. The next request opens a new one."""
        for connection in self.connections.values():
            connection.socket.close()
        self.connections, self.routes = {}, {}

    def at(self, address):
        if address not in self.connections:
            self.connections[address] = self.connect(address)
        return self.connections[address]

    def connect(self, address):
        return Kafka(address, within_s=WITHIN_S)

    def ask(self, route, api, version, **fields):
        """Sends a request to the address that `route()` returns. Returns the response."""
        end = time.monotonic() + WITHIN_S
        while True:
            try:
                response = self.at(route()).request(api, version, **fields)
                passing = errors.PASSING.intersection(schemas.errors(response))
                if not passing or time.monotonic() > end:
                    return response
                self.repeated.update(passing)
                self.routes.clear()
            except ConnectionError:
                if not self.reconnects or time.monotonic() > end:
                    raise
                self.closings += 1
                self.close()
                self.addresses.append(self.addresses.pop(0))
            time.sleep(PAUSE_S)

    def must(self, *words, **fields):
        """Sends a request that must succeed."""
        response = self.ask(*words, **fields)
        if failed := schemas.errors(response):
            raise wire.Refused(f"{words[1]} {words[2]} has the errors {failed}")
        return response

    def any_node(self):
        return self.addresses[0]

    def leader(self, topic, partition=0):
        """Returns the route to the leader of a partition."""

        def route():
            if (topic, partition) not in self.routes:
                self.routes.update(self.leaders(topic, self.any_node()))
            return self.routes.get((topic, partition), self.any_node())

        return route

    def leaders(self, topic, address):
        """Returns (topic, partition) -> address of its leader, as the node at `address` knows them."""
        response = self.at(address).request("Metadata", 12, Topics=[{"Name": topic}], AllowAutoTopicCreation=False)
        nodes = {node["NodeId"]: f"{node['Host']}:{node['Port']}" for node in response["Brokers"]}
        return {
            (topic, one["PartitionIndex"]): nodes[one["LeaderId"]]
            for one in only(response, "Partitions")
            if one["LeaderId"] in nodes
        }

    def coordinator(self, key, kind=OF_TRANSACTION):
        """Returns the route to the coordinator of a transactional id or of a group."""

        def route():
            if (kind, key) not in self.routes:
                found = self.must(self.any_node, "FindCoordinator", 3, Key=key, KeyType=kind)
                self.routes[kind, key] = f"{found['Host']}:{found['Port']}"
            return self.routes[kind, key]

        return route

    def create(self, partitions=1, config=None, name=None):
        """Creates a topic, and waits until all nodes know it. Returns its name."""
        name, settings = (
            name or fresh("topic"),
            [{"Name": key, "Value": str(value)} for key, value in (config or {}).items()],
        )
        row = {"Name": name, "NumPartitions": partitions, "ReplicationFactor": -1, "Configs": settings}
        created = self.must(self.any_node, "CreateTopics", 7, Topics=[row], timeoutMs=wire.WITHIN_MS)
        self.topic_ids[name] = only(created, "TopicId")
        self.wait_for_partitions(name, partitions)
        return name

    def look_up(self, topic):
        """Learns the id of a topic that another client has created."""
        self.topic_ids[topic] = only(self.must(self.any_node, "Metadata", 12, Topics=[{"Name": topic}]), "TopicId")

    def delete(self, topic):
        self.must(self.any_node, "DeleteTopics", 5, TopicNames=[topic], TimeoutMs=wire.WITHIN_MS)
        self.wait_for_partitions(topic, 0)
        self.routes.clear()

    def wait_for_partitions(self, topic, count):
        for address in self.addresses:
            if eventually(count, lambda: len(self.leaders(topic, address))) != count:
                raise wire.Refused(f"the node at {address} does not list {count} partitions of {topic}")

    def configure(self, topic, name, value):
        resource = {"ResourceType": 2, "ResourceName": topic, "Configs": [{"Name": name, "Value": str(value)}]}
        self.must(self.any_node, "IncrementalAlterConfigs", 1, Resources=[resource])

    def produce_fields(self, topic, batches, name=None, acks=-1):
        """Returns the fields of a produce request. `batches` is partition -> batch."""
        rows = [{"Index": partition, "Records": batch} for partition, batch in batches.items()]
        return {
            "TransactionalId": name,
            "Acks": acks,
            "TimeoutMs": wire.WITHIN_MS // 2,
            "TopicData": [{"Name": topic, "TopicId": self.topic_ids.get(topic), "PartitionData": rows}],
        }

    def produce(self, topic, batch, partition=0, name=None, version=11):
        """Returns the error and the offset of a batch."""
        fields = self.produce_fields(topic, {partition: batch}, name)
        response = self.ask(self.leader(topic, partition), "Produce", version, **fields)
        return error_of(response), only(response, "BaseOffset")

    def append(self, topic, *values, timestamp=None):
        """Produces outside of transactions to partition 0. Returns the offset."""
        error, offset = self.produce(topic, records.build(values, timestamp=timestamp))
        if error:
            raise wire.Refused(f"a plain batch has error {error}")
        return offset

    def fetch_fields(self, topic, offset=0, partition=0, isolation=COMMITTED, bytes_max=1 << 20, **rest):
        fields = fetch_fields(topic, offset, self.topic_ids.get(topic), bytes_max, IsolationLevel=isolation, **rest)
        fields["Topics"][0]["Partitions"][0]["Partition"] = partition
        return fields

    def fetch(self, topic, offset=0, partition=0, version=12, **rest):
        fields = self.fetch_fields(topic, offset, partition, **rest)
        response = self.ask(self.leader(topic, partition), "Fetch", version, **fields)
        return records.fetched(only(response, "Partitions")[0])

    def responses(self, topic, partition=0, offset=0, **rest):
        """Yields the fetch responses of a consumer, up to the end."""
        while True:
            response = self.fetch(topic, offset, partition, **rest)
            if response.error:
                raise wire.Refused(f"a fetch at offset {offset} has error {response.error}")
            if not response.batches:
                return
            if response.batches[-1].end <= offset:
                raise wire.Refused(f"a fetch at offset {offset} has only earlier batches")
            yield response
            offset = response.batches[-1].end

    def read(self, topic, partition=0, offset=0, **rest):
        """Returns the records that a consumer delivers now."""
        return [
            record
            for response in self.responses(topic, partition, offset, **rest)
            for record in records.delivered(response)
            if record.offset >= offset
        ]

    def values(self, *where, **rest):
        return [record.value and record.value.decode() for record in self.read(*where, **rest)]

    def offset(self, topic, partition=0, isolation=COMMITTED, timestamp=LATEST):
        """Returns the result of ListOffsets. By default, that is the last stable offset."""
        rows = [{"Name": topic, "Partitions": [{"PartitionIndex": partition, "Timestamp": timestamp}]}]
        route = self.leader(topic, partition)
        return only(self.must(route, "ListOffsets", 7, ReplicaId=-1, IsolationLevel=isolation, Topics=rows), "Offset")

    def end_offset(self, topic, partition=0):
        return self.offset(topic, partition, UNCOMMITTED)

    def settle(self, topic, partition=0):
        """Waits until a partition has no open transaction."""
        if not eventually(True, lambda: self.offset(topic, partition) == self.end_offset(topic, partition)):
            raise wire.Refused(f"a transaction hangs at offset {self.offset(topic, partition)} of {topic}/{partition}")

    def settled(self, topic, partition=0, offset=0):
        """Returns the committed values of a partition once it has no open transaction."""
        self.settle(topic, partition)
        return self.values(topic, partition, offset)

    def delete_records(self, topic, offset):
        rows = [{"Name": topic, "Partitions": [{"Offset": offset}]}]
        return only(self.must(self.leader(topic), "DeleteRecords", 2, Topics=rows, TimeoutMs=30_000), "LowWatermark")

    def commit(self, group, topic, offset, partition=0):
        """Commits an offset outside of transactions."""
        rows = [{"Name": topic, "Partitions": [{"PartitionIndex": partition, "CommittedOffset": offset}]}]
        self.must(self.coordinator(group, OF_GROUP), "OffsetCommit", 8, GroupId=group, Topics=rows)

    def committed(self, group, topic, partition=0, stable=True, version=7):
        """Returns the error and the committed offset."""
        rows = [{"Name": topic, "TopicId": self.topic_ids.get(topic), "PartitionIndexes": [partition]}]
        response = self.ask(
            self.coordinator(group, OF_GROUP),
            "OffsetFetch",
            version,
            GroupId=group,
            Topics=rows,
            Groups=[{"GroupId": group, "Topics": rows}],
            RequireStable=stable,
        )
        return error_of(response), only(response, "CommittedOffset")

    def stable_offset(self, group, topic, partition=0):
        """Returns the committed offset once no offset is pending."""
        if error := eventually(errors.NONE, lambda: self.committed(group, topic, partition)[0]):
            raise wire.Refused(f"the offset of group {group} keeps error {error}")
        return self.committed(group, topic, partition)[1]

    def describe(self, name):
        """Returns the row of DescribeTransactions."""
        return self.ask(self.coordinator(name), "DescribeTransactions", 0, TransactionalIds=[name])[
            "TransactionStates"
        ][0]

    def listings(self, version=2, **filters):
        """Returns the response of each node to ListTransactions."""
        return [self.ask(lambda: address, "ListTransactions", version, **filters) for address in self.addresses]

    def producers(self, topic, partition=0):
        """Returns producer id -> its row of DescribeProducers."""
        rows = [{"Name": topic, "PartitionIndexes": [partition]}]
        response = self.must(self.leader(topic, partition), "DescribeProducers", 0, Topics=rows)
        return {row["ProducerId"]: row for row in only(response, "ActiveProducers")}
