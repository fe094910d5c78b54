"""kafka-python. Arguments: bootstrap address."""

import functools
import logging
import re
import sys
import time

import kafka
from kafka import KafkaAdminClient, KafkaConsumer, KafkaProducer, OffsetAndMetadata, TopicPartition
from kafka.admin import ConfigFilterType, ConfigResource, ConfigResourceType, OffsetSpec
from kafka.consumer.subscription_state import AsyncConsumerRebalanceListener
from kafka.coordinator.assignors.cooperative_sticky import CooperativeStickyAssignor
from kafka.coordinator.assignors.range import RangePartitionAssignor
from kafka.coordinator.assignors.roundrobin import RoundRobinPartitionAssignor
from kafka.errors import KafkaConnectionError, KafkaError
from kafka.net.sasl.oauth import AbstractTokenProvider

from harness import logins
from harness.hosts.member import Members, parts_of, place_of
from harness.hosts.records import Digests, record
from harness.hosts.serve import Refused, serve

BOOTSTRAP = sys.argv[1]


# The client's own messages explain its behaviour in a group best. They go to the log of the process.
logging.basicConfig(format="%(relativeCreated)d %(threadName)s %(message)s")
logging.getLogger("kafka.coordinator").setLevel(logging.INFO)

# If a join does not end within a poll, the client begins a new one. A leader that joins twice makes all members rejoin.
POLL_MS = 1000

ASSIGNORS = {
    "range": RangePartitionAssignor,
    "roundrobin": RoundRobinPartitionAssignor,
    "cooperative": CooperativeStickyAssignor,
}


class Listener(AsyncConsumerRebalanceListener):
    """The client awaits this listener within its own loop. A commit must be awaited there too, but the client has no
    public call for that.
    """

    def __init__(self, consumer, ledger):
        self.consumer, self.ledger = consumer, ledger

    async def on_partitions_assigned(self, assigned):
        self.ledger.owns(
            self.ledger.owned | {place_of(*p) for p in assigned}, self.consumer.group_metadata().generation_id
        )

    async def on_partitions_revoked(self, revoked):
        gone = {place_of(*p) for p in revoked}
        offsets = self.ledger.uncommitted(gone)
        if offsets:
            try:
                await self.consumer._coordinator._commit_offsets_sync_async(spelled(offsets), 10_000)
                self.ledger.acked(offsets)
            except KafkaError as error:
                self.ledger.say("refused", why=f"{type(error).__name__}: {error}")
        self.ledger.owns(self.ledger.owned - gone)

    async def on_partitions_lost(self, lost):
        self.ledger.owns(self.ledger.owned - {place_of(*p) for p in lost})


def spelled(offsets):
    return {TopicPartition(*parts_of(place)): OffsetAndMetadata(at, "", -1) for place, at in offsets.items()}


class Verbs(Members):
    @functools.cached_property
    def admin(self):
        return KafkaAdminClient(bootstrap_servers=BOOTSTRAP)

    def do_hello(self):
        return {"name": "kafka-python", "version": kafka.__version__, "codecs": ["gzip", "snappy", "lz4", "zstd"]}

    def do_create(self, topic, partitions, replicas=1, configs=None):
        self.admin.create_topics(
            {topic: {"num_partitions": partitions, "replication_factor": replicas, "configs": configs or {}}}
        )

    def do_delete(self, topic):
        self.admin.delete_topics([topic])

    def do_list(self):
        return sorted(self.admin.list_topics())

    def do_describe(self, topic):
        [found] = self.admin.describe_topics([topic])
        if found["error_code"]:
            raise Refused(found["error_code"], "describe")
        return {
            "partitions": [
                {
                    "id": p["partition_index"],
                    "leader": p["leader_id"],
                    "replicas": len(p["replica_nodes"]),
                    "isr": len(p["isr_nodes"]),
                }
                for p in sorted(found["partitions"], key=lambda p: p["partition_index"])
            ]
        }

    def do_grow(self, topic, partitions):
        self.admin.create_partitions({topic: partitions})

    def do_config_get(self, topic, name):
        found = self.admin.describe_configs(
            [ConfigResource(ConfigResourceType.TOPIC, topic)], config_filter=ConfigFilterType.ALL
        )
        entry = found["topic"][topic][name]
        source = entry["config_source"]
        return {"value": entry["value"], "source": {"DYNAMIC_TOPIC_CONFIG": 1, "DEFAULT_CONFIG": 5}.get(source, source)}

    def do_config_set(self, topic, name, value):
        self.alter(topic, {name: value}, True)

    def do_config_replace(self, topic, name, value):
        self.alter(topic, {name: value}, False)

    def alter(self, topic, configs, incremental):
        """Changes settings. The client returns refusals as text and does not raise them. Names are not checked, so that
        the broker can refuse them.
        """
        found = self.admin.alter_configs(
            [ConfigResource(ConfigResourceType.TOPIC, topic, configs)], incremental=incremental, raise_on_unknown=False
        )["topic"][topic]
        if found != "OK":
            code = re.search(r"\[Error (\d+)\]", found)
            raise Refused(int(code[1]) if code else None, found)

    def do_delete_records(self, topic, partition, before):
        found = self.admin.delete_records({TopicPartition(topic, partition): before})
        return {"low": found[TopicPartition(topic, partition)]["low_watermark"]}

    def do_offset(self, topic, partition, at):
        spec = {"earliest": OffsetSpec.EARLIEST, "latest": OffsetSpec.LATEST, "max": OffsetSpec.MAX_TIMESTAMP}.get(
            at, at
        )
        place = TopicPartition(topic, partition)
        return self.admin.list_partition_offsets({place: spec if at in ("earliest", "latest", "max") else int(at)})[
            place
        ].offset

    def do_cluster(self):
        found = self.admin.describe_cluster()
        return {
            "brokers": len(found["brokers"]),
            "controller_is_a_broker": found["controller_id"] in [b["broker_id"] for b in found["brokers"]],
            "has_id": bool(found["cluster_id"]),
        }

    def producer(self, **settings):
        return KafkaProducer(bootstrap_servers=BOOTSTRAP, **settings)

    def do_produce(
        self, topic, count, seed, base, partitions, codec="none", profile="full", acks="all", idempotent=False
    ):
        producer = self.producer(
            compression_type=None if codec == "none" else codec,
            linger_ms=20,
            batch_size=65536,
            acks="all" if acks == "all" else int(acks),
            enable_idempotence=idempotent,
        )
        futures = []
        for index in range(count):
            key, value, headers, timestamp, partition = record(seed, index, base, partitions, profile)
            futures.append(
                producer.send(topic, value=value, key=key, headers=headers, partition=partition, timestamp_ms=timestamp)
            )
        producer.flush(timeout=90)
        for future in futures:
            future.get(timeout=1)
        producer.close()
        return {"acked": len(futures)}

    def do_send(self, topic, partition=None, size=10, timestamp=None):
        producer = self.producer(
            max_request_size=10_000_000, max_block_ms=8000, delivery_timeout_ms=8000, request_timeout_ms=4000
        )
        try:
            placed = producer.send(topic, value=b"x" * size, partition=partition, timestamp_ms=timestamp or None).get(
                timeout=20
            )
            return {"partition": placed.partition, "offset": placed.offset}
        finally:
            producer.close(timeout=1)

    @functools.cached_property
    def producers(self):
        return {}

    def do_transaction_init(self, name, id, codec="none", timeout_ms=60_000, **_):
        self.producers[name] = self.producer(
            transactional_id=id,
            compression_type=None if codec == "none" else codec,
            transaction_timeout_ms=timeout_ms,
            max_block_ms=20_000,
        )
        self.producers[name].init_transactions()

    def do_transaction_begin(self, name):
        self.producers[name].begin_transaction()

    def do_transaction_send(self, name, topic, values):
        for future in [self.producers[name].send(topic, value.encode()) for value in values]:
            future.get(30)

    def do_transaction_offset(self, name, group, input, offset):
        self.producers[name].send_offsets_to_transaction(
            {TopicPartition(input, 0): OffsetAndMetadata(offset, "", -1)}, group
        )

    def do_transaction_commit(self, name):
        self.producers[name].commit_transaction()

    def do_transaction_abort(self, name):
        self.producers[name].abort_transaction()

    def do_transaction_close(self, name):
        self.producers.pop(name).close(timeout=1)

    def do_values(self, topic, isolation, last):
        consumer = KafkaConsumer(
            bootstrap_servers=BOOTSTRAP,
            isolation_level=isolation,
            auto_offset_reset="earliest",
            fetch_max_wait_ms=100,
            consumer_timeout_ms=30_000,
        )
        consumer.assign([TopicPartition(topic, 0)])
        found = []
        try:
            while not found or found[-1][1] != last:
                message = next(consumer)
                found.append([message.offset, message.value.decode()])
            return found
        finally:
            consumer.close()

    def do_send_as(self, login, topic, value):
        producer = self.producer(**secured(login), bootstrap_timeout_ms=5000)
        try:
            producer.send(topic, value.encode()).get(30)
        finally:
            producer.close(timeout=1)

    def do_read_as(self, login, topic, group):
        consumer = KafkaConsumer(
            topic,
            bootstrap_servers=BOOTSTRAP,
            group_id=group,
            auto_offset_reset="earliest",
            enable_auto_commit=False,
            consumer_timeout_ms=30_000,
            **secured(login),
        )
        value = next(consumer).value
        consumer.commit()
        consumer.close()
        return value.decode()

    def consumer(self):
        return KafkaConsumer(
            bootstrap_servers=BOOTSTRAP,
            group_id=None,
            enable_auto_commit=False,
            auto_offset_reset="none",
            max_poll_records=5000,
        )

    def do_read(self, topic, partitions, dump=None):
        consumer, digests = self.consumer(), Digests(partitions, dump)
        places = [TopicPartition(topic, p) for p in range(partitions)]
        first, last = consumer.beginning_offsets(places), consumer.end_offsets(places)
        wanted = sum(last[p] - first[p] for p in places)
        consumer.assign(places)
        consumer.seek_to_beginning(*places)
        got, deadline = 0, time.monotonic() + 90
        while got < wanted and time.monotonic() < deadline:
            for place, records in consumer.poll(timeout_ms=1000).items():
                for r in records:
                    digests.add(place.partition, r.offset, r.key, r.value, r.headers, r.timestamp)
                got += len(records)
        consumer.close()
        return digests.result()

    def do_fetch(self, topic, partition, offset):
        consumer = self.consumer()
        place = TopicPartition(topic, partition)
        consumer.assign([place])
        consumer.seek(place, offset)
        try:
            deadline = time.monotonic() + 20
            while time.monotonic() < deadline:
                for records in consumer.poll(timeout_ms=1000, max_records=1).values():
                    return {
                        "offset": records[0].offset,
                        "time_type": {0: "create", 1: "append"}[records[0].timestamp_type],
                        "timestamp": records[0].timestamp,
                    }
            return None
        finally:
            consumer.close()

    def member(self, settings, ledger, closing):
        consumer = KafkaConsumer(
            bootstrap_servers=BOOTSTRAP,
            group_id=settings["group"],
            client_id=settings["name"],
            enable_auto_commit=False,
            auto_offset_reset="earliest",
            session_timeout_ms=settings["session_ms"],
            heartbeat_interval_ms=500,
            fetch_max_wait_ms=100,
            metadata_max_age_ms=2000,
            reconnect_backoff_max_ms=500,
            group_instance_id=settings.get("instance"),
            partition_assignment_strategy=(ASSIGNORS[settings.get("assignor") or "range"],),
        )

        def commit():
            offsets = ledger.uncommitted(ledger.owned)
            if not offsets:
                return
            try:
                consumer.commit(spelled(offsets))
                ledger.acked(offsets)
            except KafkaError as error:
                ledger.say("refused", why=f"{type(error).__name__}: {error}")

        consumer.subscribe(settings["topics"], listener=Listener(consumer, ledger))
        # Fetch the metadata after subscribing, but before the first poll joins the group. Otherwise the leader takes
        # its next metadata response for a change, and starts a rebalance that the test doesn't expect. During such a
        # rebalance, this client (3.0.12) sometimes stops for good between its SyncGroup response and its assignment.
        consumer.topics()
        committed_at = time.monotonic()
        while not closing.is_set():
            try:
                polled = consumer.poll(timeout_ms=POLL_MS)
            except KafkaConnectionError as error:
                # The client reports that the broker is away. Its user has to poll again.
                ledger.say("refused", why=f"{type(error).__name__}: {error}")
                time.sleep(POLL_MS / 1000)
                continue
            for records in polled.values():
                for one in records:
                    ledger.record(one.topic, one.partition, one.offset)
            ledger.flush()
            if time.monotonic() - committed_at >= settings["commit_ms"] / 1000:
                commit()
                committed_at = time.monotonic()
        commit()
        ledger.owns([])
        consumer.close()
        if ledger.owned:
            # A rebalance in progress assigned partitions, which the member left at once.
            ledger.owns([])


class Bearer(AbstractTokenProvider):
    def __init__(self, login):
        self.login = login

    def token(self):
        return self.login.bearer_token()


def secured(fields):
    """Returns the arguments for the fields of a login."""
    login = logins.Login(**fields)
    return {**login.python(), "sasl_oauth_token_provider": Bearer(login)}


def refusal(error):
    code = getattr(error, "errno", None)
    return code if isinstance(code, int) and code >= 0 else None


serve(Verbs(), refusal)
