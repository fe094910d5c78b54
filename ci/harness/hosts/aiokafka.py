"""aiokafka. Arguments: bootstrap address."""

import asyncio
import sys
import threading
import time

import aiokafka
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, ConsumerRebalanceListener, TopicPartition
from aiokafka.abc import AbstractTokenProvider
from aiokafka.admin import AIOKafkaAdminClient, NewPartitions, NewTopic, RecordsToDelete
from aiokafka.admin.config_resource import ConfigResource, ConfigResourceType
from aiokafka.coordinator.assignors.range import RangePartitionAssignor
from aiokafka.coordinator.assignors.roundrobin import RoundRobinPartitionAssignor
from aiokafka.errors import KafkaError

from harness import logins
from harness.hosts.member import POLL_S, Members, parts_of, place_of
from harness.hosts.records import Digests, record
from harness.hosts.serve import Refused, Unsupported, serve

BOOTSTRAP = sys.argv[1]


def blocking(method):
    """Makes a coroutine block the calling thread."""
    return lambda self, *words, **arguments: asyncio.run_coroutine_threadsafe(
        method(self, *words, **arguments), self.loop
    ).result()


ASSIGNORS = {"range": RangePartitionAssignor, "roundrobin": RoundRobinPartitionAssignor}


class Listener(ConsumerRebalanceListener):
    def __init__(self, member):
        self.member = member

    async def on_partitions_assigned(self, assigned):
        generation = self.member.consumer._coordinator.generation
        self.member.ledger.owns(self.member.ledger.owned | {place_of(*p) for p in assigned}, generation)

    async def on_partitions_revoked(self, revoked):
        gone = {place_of(*p) for p in revoked}
        await self.member.commit(gone)
        self.member.ledger.owns(self.member.ledger.owned - gone)


class Member:
    def __init__(self, settings, ledger):
        self.settings, self.ledger, self.consumer = settings, ledger, None
        # Only one commit at a time, so that an older one is never written to the ledger after a newer one.
        self.committing = asyncio.Lock()

    async def commit(self, places):
        async with self.committing:
            offsets = self.ledger.uncommitted(places)
            if not offsets:
                return
            try:
                await self.consumer.commit({TopicPartition(*parts_of(place)): at for place, at in offsets.items()})
                self.ledger.acked(offsets)
            except KafkaError as error:
                self.ledger.say("refused", why=f"{type(error).__name__}: {error}")

    async def run(self, closing):
        settings = self.settings
        self.consumer = AIOKafkaConsumer(
            bootstrap_servers=BOOTSTRAP,
            group_id=settings["group"],
            client_id=settings["name"],
            enable_auto_commit=False,
            auto_offset_reset="earliest",
            session_timeout_ms=settings["session_ms"],
            heartbeat_interval_ms=500,
            fetch_max_wait_ms=100,
            metadata_max_age_ms=2000,
            group_instance_id=settings.get("instance"),
            partition_assignment_strategy=(ASSIGNORS[settings.get("assignor") or "range"],),
        )
        self.consumer.subscribe(settings["topics"], listener=Listener(self))
        await self.consumer.start()
        committed_at = time.monotonic()
        while not closing.is_set():
            for records in (await self.consumer.getmany(timeout_ms=int(POLL_S * 1000), max_records=500)).values():
                for one in records:
                    # The client may return a record just after its partition was revoked. The next owner reads that
                    # record.
                    if place_of(one.topic, one.partition) in self.ledger.owned:
                        self.ledger.record(one.topic, one.partition, one.offset)
            self.ledger.flush()
            if time.monotonic() - committed_at >= settings["commit_ms"] / 1000:
                await self.commit(self.ledger.owned)
                committed_at = time.monotonic()
        await self.commit(self.ledger.owned)
        self.ledger.owns([])
        await self.consumer.stop()
        if self.ledger.owned:
            # A rebalance in progress assigned partitions, which the member left at once.
            self.ledger.owns([])


class Verbs(Members):
    """All commands and all members share one event loop, so that many members cost little."""

    def __init__(self):
        super().__init__()
        self.loop, self.started_admin, self.producers = asyncio.new_event_loop(), None, {}
        threading.Thread(target=self.loop.run_forever, daemon=True).start()

    async def admin(self):
        if self.started_admin is None:
            self.started_admin = AIOKafkaAdminClient(bootstrap_servers=BOOTSTRAP)
            await self.started_admin.start()
        return self.started_admin

    @blocking
    async def member(self, settings, ledger, closing):
        await Member(settings, ledger).run(closing)

    def do_hello(self):
        return {"name": "aiokafka", "version": aiokafka.__version__, "codecs": ["gzip", "snappy", "lz4", "zstd"]}

    @blocking
    async def do_create(self, topic, partitions, replicas=1, configs=None):
        found = await (await self.admin()).create_topics(
            [NewTopic(topic, partitions, replicas, topic_configs=configs or {})]
        )
        refuse(found.topic_errors[0])

    @blocking
    async def do_delete(self, topic):
        refuse((await (await self.admin()).delete_topics([topic])).topic_error_codes[0])

    @blocking
    async def do_list(self):
        return sorted(await (await self.admin()).list_topics())

    @blocking
    async def do_describe(self, topic):
        [found] = await (await self.admin()).describe_topics([topic])
        if found["error_code"]:
            raise Refused(found["error_code"], "describe")
        return {
            "partitions": [
                {"id": p["partition"], "leader": p["leader"], "replicas": len(p["replicas"]), "isr": len(p["isr"])}
                for p in sorted(found["partitions"], key=lambda p: p["partition"])
            ]
        }

    @blocking
    async def do_grow(self, topic, partitions):
        await (await self.admin()).create_partitions({topic: NewPartitions(partitions)})

    @blocking
    async def do_config_get(self, topic, name):
        [found] = await (await self.admin()).describe_configs([ConfigResource(ConfigResourceType.TOPIC, topic)])
        code, message, _, _, entries = found.resources[0]
        refuse((topic, code, message))
        entry = next(entry for entry in entries if entry[0] == name)
        return {"value": entry[1], "source": entry[3]}

    @blocking
    async def do_config_replace(self, topic, name, value):
        [found] = await (await self.admin()).alter_configs(
            [ConfigResource(ConfigResourceType.TOPIC, topic, {name: value})]
        )
        code, message, *_ = found.resources[0]
        refuse((topic, code, message))

    @blocking
    async def do_delete_records(self, topic, partition, before):
        found = await (await self.admin()).delete_records({TopicPartition(topic, partition): RecordsToDelete(before)})
        return {"low": found[TopicPartition(topic, partition)]}

    @blocking
    async def do_offset(self, topic, partition, at):
        if at == "max":
            raise Unsupported("max timestamp")
        place = TopicPartition(topic, partition)
        consumer = self.consumer(request_timeout_ms=8000)
        await consumer.start()
        try:
            if at == "earliest":
                return (await consumer.beginning_offsets([place]))[place]
            if at == "latest":
                return (await consumer.end_offsets([place]))[place]
            found = (await consumer.offsets_for_times({place: int(at)}))[place]
            return -1 if found is None else found.offset
        finally:
            await consumer.stop()

    @blocking
    async def do_cluster(self):
        found = await (await self.admin()).describe_cluster()
        return {
            "brokers": len(found["brokers"]),
            "controller_is_a_broker": found["controller_id"] in [b["node_id"] for b in found["brokers"]],
            "has_id": bool(found["cluster_id"]),
        }

    @blocking
    async def do_produce(
        self, topic, count, seed, base, partitions, codec="none", profile="full", acks="all", idempotent=False
    ):
        producer = AIOKafkaProducer(
            bootstrap_servers=BOOTSTRAP,
            compression_type=None if codec == "none" else codec,
            linger_ms=20,
            max_batch_size=100_000,
            acks="all" if acks == "all" else int(acks),
            enable_idempotence=idempotent,
        )
        await producer.start()
        futures = []
        for index in range(count):
            key, value, headers, timestamp, partition = record(seed, index, base, partitions, profile)
            futures.append(
                await producer.send(
                    topic, value=value, key=key, headers=headers, partition=partition, timestamp_ms=timestamp
                )
            )
        await producer.stop()
        for future in futures:
            await future
        return {"acked": len(futures)}

    @blocking
    async def do_send(self, topic, partition=None, size=10, timestamp=None):
        producer = AIOKafkaProducer(bootstrap_servers=BOOTSTRAP, max_request_size=10_000_000, request_timeout_ms=8000)
        await producer.start()
        try:
            placed = await asyncio.wait_for(
                producer.send_and_wait(topic, value=b"x" * size, partition=partition, timestamp_ms=timestamp or None),
                20,
            )
            return {"partition": placed.partition, "offset": placed.offset}
        finally:
            await asyncio.wait_for(producer.stop(), 10)

    @blocking
    async def do_transaction_init(self, name, id, codec="none", timeout_ms=60_000, **_):
        self.producers[name] = AIOKafkaProducer(
            bootstrap_servers=BOOTSTRAP,
            transactional_id=id,
            transaction_timeout_ms=timeout_ms,
            compression_type=None if codec == "none" else codec,
        )
        await asyncio.wait_for(self.producers[name].start(), 20)

    @blocking
    async def do_transaction_begin(self, name):
        await self.producers[name].begin_transaction()

    @blocking
    async def do_transaction_send(self, name, topic, values):
        futures = [await self.producers[name].send(topic, value.encode()) for value in values]
        await asyncio.wait_for(asyncio.gather(*futures), 30)

    @blocking
    async def do_transaction_offset(self, name, group, input, offset):
        await self.producers[name].send_offsets_to_transaction({TopicPartition(input, 0): offset}, group)

    @blocking
    async def do_transaction_commit(self, name):
        await self.producers[name].commit_transaction()

    @blocking
    async def do_transaction_abort(self, name):
        await self.producers[name].abort_transaction()

    @blocking
    async def do_transaction_close(self, name):
        await asyncio.wait_for(self.producers.pop(name).stop(), 10)

    @blocking
    async def do_values(self, topic, isolation, last):
        async with AIOKafkaConsumer(
            topic,
            bootstrap_servers=BOOTSTRAP,
            isolation_level=isolation,
            auto_offset_reset="earliest",
            fetch_max_wait_ms=100,
        ) as consumer:
            found = []
            while not found or found[-1][1] != last:
                message = await asyncio.wait_for(consumer.getone(), 30)
                found.append([message.offset, message.value.decode()])
            return found

    @blocking
    async def do_send_as(self, login, topic, value):
        async with AIOKafkaProducer(bootstrap_servers=BOOTSTRAP, enable_idempotence=True, **secured(login)) as producer:
            await asyncio.wait_for(producer.send_and_wait(topic, value.encode()), 30)

    @blocking
    async def do_read_as(self, login, topic, group):
        async with AIOKafkaConsumer(
            topic,
            bootstrap_servers=BOOTSTRAP,
            group_id=group,
            auto_offset_reset="earliest",
            enable_auto_commit=False,
            **secured(login),
        ) as consumer:
            message = await asyncio.wait_for(consumer.getone(), 30)
            await consumer.commit()
            return message.value.decode()

    def consumer(self, **settings):
        return AIOKafkaConsumer(
            **settings, bootstrap_servers=BOOTSTRAP, group_id=None, enable_auto_commit=False, auto_offset_reset="none"
        )

    @blocking
    async def do_read(self, topic, partitions, dump=None):
        consumer, digests = self.consumer(), Digests(partitions, dump)
        await consumer.start()
        places = [TopicPartition(topic, p) for p in range(partitions)]
        first, last = await consumer.beginning_offsets(places), await consumer.end_offsets(places)
        wanted = sum(last[p] - first[p] for p in places)
        consumer.assign(places)
        for place in places:
            consumer.seek(place, first[place])
        got, deadline = 0, time.monotonic() + 90
        while got < wanted and time.monotonic() < deadline:
            for place, records in (await consumer.getmany(timeout_ms=1000, max_records=5000)).items():
                for r in records:
                    digests.add(place.partition, r.offset, r.key, r.value, r.headers, r.timestamp)
                got += len(records)
        await consumer.stop()
        return digests.result()

    @blocking
    async def do_fetch(self, topic, partition, offset):
        consumer = self.consumer()
        await consumer.start()
        try:
            place = TopicPartition(topic, partition)
            consumer.assign([place])
            consumer.seek(place, offset)
            found = await asyncio.wait_for(consumer.getone(place), 20)
            return {
                "offset": found.offset,
                "time_type": {0: "create", 1: "append"}[found.timestamp_type],
                "timestamp": found.timestamp,
            }
        finally:
            await consumer.stop()


def refuse(entry):
    _, code, *text = entry
    if code:
        raise Refused(code, str(text))


class Bearer(AbstractTokenProvider):
    def __init__(self, login):
        self.login = login

    async def token(self):
        return self.login.bearer_token()


def secured(fields):
    """Returns the arguments for the fields of a login."""
    login = logins.Login(**fields)
    return {**login.python(), "sasl_oauth_token_provider": Bearer(login)}


def refusal(error):
    code = getattr(error, "errno", None)
    return code if isinstance(code, int) and code >= 0 else None


serve(Verbs(), refusal)
