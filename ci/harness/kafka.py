"""A broker's topics, records and groups, seen with confluent-kafka. Only the interpreter of `install.use_confluent` has
it.
"""

import collections
import contextlib
import functools
import time

import confluent_kafka
from confluent_kafka import TopicPartition, admin

from harness import logins, wire

WITHIN_S = 90


# A group's coordinator responds with these errors for a moment after its broker has started.
STARTING = (
    confluent_kafka.KafkaError.COORDINATOR_LOAD_IN_PROGRESS,
    confluent_kafka.KafkaError.COORDINATOR_NOT_AVAILABLE,
    confluent_kafka.KafkaError.NOT_COORDINATOR,
)


def of_group(method):
    """Repeats a request about a group until its coordinator is ready."""

    @functools.wraps(method)
    def asked(client, *words):
        end = time.monotonic() + WITHIN_S
        while True:
            try:
                return method(client, *words)
            except confluent_kafka.KafkaException as error:
                if error.args[0].code() not in STARTING or time.monotonic() > end:
                    raise
                time.sleep(0.1)
                if error.args[0].code() == confluent_kafka.KafkaError.NOT_COORDINATOR:
                    client.reconnect()

    return asked


class Client:
    def __init__(self, bootstrap, replicas=1, login=None):
        """`login` has the settings of a login. Without it, the client uses the login of this process, if any."""
        self.bootstrap, self.replicas = bootstrap, replicas
        # Otherwise the library reports each lost connection, also when a check kills the broker. Without rebootstrap:
        # after the loss of its last broker, librdkafka 2.16 would use a coordinator that it has given up, and every
        # request about a group would time out.
        self.settings = {
            "bootstrap.servers": bootstrap,
            "log_level": 2,
            "reconnect.backoff.max.ms": 500,
            "metadata.recovery.strategy": "none",
            **(login or logins.librdkafka()),
        }
        # Replaced admin clients stay, because other threads may wait for their responses.
        self.admins = []
        self.reconnect()

    def reconnect(self):
        """Replaces the admin client, which caches the coordinator of a group and keeps waiting for a dead one."""
        self.admin = admin.AdminClient(self.settings)
        self.admins.append(self.admin)

    def send(self, topic, records, **settings):
        """Produces records, each a dictionary with a `value` and optionally a `key`, `partition` and `timestamp`.
        Returns the offset of each, or the name of its error.
        """
        outcomes = []
        producer = confluent_kafka.Producer({**self.settings, "linger.ms": 20, **settings})
        for record in records:
            producer.produce(
                topic,
                **record,
                on_delivery=lambda error, sent: outcomes.append(error.name() if error else sent.offset()),
            )
            producer.poll(0)
        unsent_count = producer.flush(WITHIN_S)
        return outcomes + ["_TIMED_OUT"] * unsent_count

    def produce(self, topic, records, **settings):
        """Produces records. Returns the errors."""
        return [outcome for outcome in self.send(topic, records, **settings) if isinstance(outcome, str)]

    def consumer(self, group="suites", **settings):
        return confluent_kafka.Consumer(
            {
                **self.settings,
                "group.id": group,
                "enable.auto.commit": False,
                "enable.partition.eof": True,
                "auto.offset.reset": "earliest",
                **settings,
            }
        )

    def create(self, topic, partitions=1, **config):
        only(self.admin.create_topics([admin.NewTopic(topic, partitions, self.replicas, config=config)]))

    def grow(self, topic, partitions):
        only(self.admin.create_partitions([admin.NewPartitions(topic, partitions)]))

    def configure(self, topic, name, value):
        """Changes one setting of a topic."""
        entry = admin.ConfigEntry(name, value, incremental_operation=admin.AlterConfigOpType.SET)
        only(
            self.admin.incremental_alter_configs(
                [admin.ConfigResource(admin.ConfigResource.Type.TOPIC, topic, incremental_configs=[entry])]
            )
        )

    def topics(self):
        return set(self.admin.list_topics(timeout=WITHIN_S).topics)

    def partitions(self, topic):
        return [
            TopicPartition(topic, partition)
            for partition in self.admin.list_topics(topic, WITHIN_S).topics[topic].partitions
        ]

    def config(self, topic, name):
        return only(self.admin.describe_configs([admin.ConfigResource(admin.ConfigResource.Type.TOPIC, topic)]))[
            name
        ].value

    def range(self, topic):
        """Returns the sums of the first and of the next offsets of all partitions."""
        consumer = self.consumer()
        try:
            ranges = [
                consumer.get_watermark_offsets(partition, WITHIN_S, cached=False)
                for partition in self.partitions(topic)
            ]
            return sum(low for low, _ in ranges), sum(high for _, high in ranges)
        finally:
            consumer.close()

    def lag(self, group, topics):
        """Returns the number of records after the committed offsets, or None if a partition has no committed offset."""
        consumer, lag = self.consumer(group), 0
        try:
            for partition in consumer.committed(
                [partition for topic in topics for partition in self.partitions(topic)], WITHIN_S
            ):
                high = consumer.get_watermark_offsets(partition, WITHIN_S, cached=False)[1]
                if high and partition.offset < 0:
                    return None
                lag += high - max(partition.offset, 0)
            return lag
        finally:
            consumer.close()

    def messages(self, topic):
        """Returns all messages of each partition."""
        consumer, partitions = self.consumer(), self.partitions(topic)
        try:
            consumer.assign(
                [
                    TopicPartition(topic, partition.partition, confluent_kafka.OFFSET_BEGINNING)
                    for partition in partitions
                ]
            )
            return read_to_end(consumer, len(partitions))
        finally:
            consumer.close()

    def read_partitions(self, topic):
        """Returns the records of each partition, as pairs of key and value."""
        return pairs(self.messages(topic))

    def read(self, topic):
        """Returns all records, as pairs of key and value."""
        return [record for records in self.read_partitions(topic).values() for record in records]

    def read_as(self, group, topic):
        """Reads a topic from the group's committed offsets to the end, and commits. Returns the records of each
        partition.
        """
        consumer = self.consumer(group)
        try:
            consumer.subscribe([topic])
            records = read_to_end(consumer, len(self.partitions(topic)))
            consumer.commit(asynchronous=False)
            return pairs(records)
        finally:
            consumer.close()

    def groups(self):
        return {
            group.group_id for group in self.admin.list_consumer_groups(request_timeout=WITHIN_S).result(WITHIN_S).valid
        }

    @of_group
    def committed(self, group):
        """Returns all committed offsets of a group: place -> [offset, metadata]."""
        if self.replicas > 1:
            return committed_in_cluster(self.bootstrap, group)
        found = only(
            self.admin.list_consumer_group_offsets(
                [confluent_kafka.ConsumerGroupTopicPartitions(group)], request_timeout=WITHIN_S
            )
        )
        return {f"{p.topic}/{p.partition}": [p.offset, p.metadata] for p in found.topic_partitions}

    @of_group
    def commit_zeros(self, group, topics):
        """Commits offset 0 for a group without members. `topics` is topic -> number of partitions."""
        offsets = [TopicPartition(topic, partition, 0) for topic, count in topics.items() for partition in range(count)]
        request = confluent_kafka.ConsumerGroupTopicPartitions(group, offsets)
        for done in only(self.admin.alter_consumer_group_offsets([request])).topic_partitions:
            if done.error:
                raise confluent_kafka.KafkaException(done.error)

    @of_group
    def commit(self, group, topic, partition, offset, metadata):
        """Commits an offset without a member, as tools do."""
        consumer = self.consumer(group)
        try:
            [done] = consumer.commit(offsets=[TopicPartition(topic, partition, offset, metadata)], asynchronous=False)
            if done.error:
                raise confluent_kafka.KafkaException(done.error)
        finally:
            consumer.close()

    @of_group
    def describe(self, group):
        """Returns the state of a group, and the places of each member."""
        found = only(self.admin.describe_consumer_groups([group], request_timeout=WITHIN_S))
        return found.state.name, {
            member.client_id: sorted(
                f"{p.topic}/{p.partition}" for p in (member.assignment.topic_partitions if member.assignment else [])
            )
            for member in found.members
        }


def committed_in_cluster(bootstrap, group):
    """Asks each node for the offsets of a group until one coordinates it. The admin client of librdkafka 2.16 can crash
    in this request after the coordinator has moved.
    """
    end = time.monotonic() + WITHIN_S
    while time.monotonic() < end:
        for address in bootstrap.split(","):
            with contextlib.suppress(ConnectionRefusedError), wire.Client(address) as client:
                found, error = client.all_committed(group)
                if not error:
                    # confluent-kafka commits the metadata with the NUL of a C string.
                    return {
                        place: [offset, metadata.removesuffix("\0") or None]
                        for place, (offset, metadata) in found.items()
                    }
                if error not in wire.NO_COORDINATOR_HERE:
                    raise wire.Refused(f"OffsetFetch of group {group} has error {error}")
        time.sleep(0.1)
    raise RuntimeError(f"group {group} has no coordinator for {WITHIN_S} s")


def only(futures):
    """Waits for the only future. Returns its result."""
    [future] = futures.values()
    return future.result(WITHIN_S)


def pairs(partitions):
    return {
        partition: [(message.key(), message.value()) for message in messages]
        for partition, messages in partitions.items()
    }


def read_to_end(consumer, partitions):
    """Returns the messages of each partition once the consumer has reached the end of `partitions` partitions."""
    found, ended = collections.defaultdict(list), set()
    while len(ended) < partitions:
        message = consumer.poll(WITHIN_S)
        if message is None:
            raise RuntimeError(f"reading takes longer than {WITHIN_S} s")
        if not message.error():
            found[message.partition()].append(message)
        elif message.error().code() == confluent_kafka.KafkaError._PARTITION_EOF:
            ended.add(message.partition())
        else:
            raise RuntimeError(f"reading {message.topic()}: {message.error()}")
    return found
