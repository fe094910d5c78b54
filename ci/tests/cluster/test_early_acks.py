"""The durability level `replicated` under librdkafka, on disks whose fsyncs are slow enough that every fault finds
acknowledged records that are only in memory."""

import contextlib
import threading
import time

import confluent_kafka
import pytest

from harness import kafka, vdisk, wire
from harness.tiered_topic import eventually

from . import faults

TOPIC = "early"
FLUSH_MS = 20


@pytest.fixture
def cluster(testbed):
    cluster = testbed.cluster(3, disks=[testbed.disk() for _ in range(3)], shards=1, settings=vdisk.SETTINGS)
    kafka.Client(cluster.bootstrap, replicas=3).create(TOPIC, **{"write.caching": "true"})
    cluster.wait_until_whole()
    for node in cluster.nodes:
        node.disk.send(f"latency flushes {FLUSH_MS}")
    return cluster


def leader_of(cluster):
    return cluster.node(cluster.nodes[0].leaders(TOPIC)[0])


def early_ack_count(cluster):
    return sum(node.metric("ouzel_early_acks_total") for node in cluster.nodes)


def stored(cluster):
    """Returns offset -> value for the whole log."""
    return {message.offset(): message.value() for message in kafka.Client(cluster.bootstrap).messages(TOPIC)[0]}


class Load:
    """An idempotent producer that waits for each record, and a consumer. Each keeps offset -> value."""

    def __init__(self, cluster):
        self.acknowledged, self.read, self.ending = {}, {}, threading.Event()
        settings = {"bootstrap.servers": cluster.bootstrap, "reconnect.backoff.max.ms": 200, "log_level": 0}
        self.producer = confluent_kafka.Producer({**settings, "enable.idempotence": True, "linger.ms": 0})
        self.consumer = confluent_kafka.Consumer({**settings, "group.id": "unused", "enable.auto.commit": False})
        self.consumer.assign([confluent_kafka.TopicPartition(TOPIC, 0, 0)])

    @contextlib.contextmanager
    def running(self):
        thread = threading.Thread(target=self.run)
        thread.start()
        try:
            yield self
        finally:
            self.ending.set()
            thread.join()
            self.consumer.close()
            self.producer.purge()

    def run(self):
        sent_count = 0
        while not self.ending.is_set():
            if not self.producer.flush(0.01):
                self.producer.produce(TOPIC, b"%d" % sent_count, partition=0, on_delivery=self.delivered)
                sent_count += 1
            self.read |= {
                message.offset(): message.value() for message in self.consumer.consume(100, 0) if not message.error()
            }

    def delivered(self, error, message):
        if not error:
            self.acknowledged[message.offset()] = message.value()

    def wait_for_early_acks(self, cluster):
        before = early_ack_count(cluster)
        assert eventually(lambda: early_ack_count(cluster) > before + 20)


def test_a_client_can_seek_to_just_after_its_own_record(cluster):
    with wire.Client(leader_of(cluster).bootstrap) as client:
        deadline = time.monotonic() + 60
        while early_ack_count(cluster) < 10:
            assert time.monotonic() < deadline, "nothing is acknowledged early"
            [(_, error, offset)] = client.produce_to_each(TOPIC, [0], wire.batch(b"fetch"))
            assert (error, *client.fetch(TOPIC, 0, offset + 1)) == (0, 0, offset + 1, b"")
            [(_, error, offset)] = client.produce_to_each(TOPIC, [0], wire.batch(b"list"))
            assert (error, client.high_watermarks([(TOPIC, 0)])) == (0, {(TOPIC, 0): offset + 1})
            [(_, error, offset)] = client.produce_to_each(TOPIC, [0], wire.batch(b"delete"))
            client.delete_records(TOPIC, [0], offset + 1)


def test_large_batches_are_acknowledged_early_too(cluster):
    with wire.Client(leader_of(cluster).bootstrap) as client:

        def is_early():
            [(_, error, _)] = client.produce_to_each(TOPIC, [0], wire.batch(bytes(300_000)))
            return error == 0 and early_ack_count(cluster) > 0

        assert eventually(is_early)


@pytest.mark.slow
def test_no_acknowledged_record_is_lost_when_the_nodes_lose_power_one_at_a_time(cluster):
    with Load(cluster).running() as load:
        for victim in [leader_of(cluster), *cluster.nodes]:
            load.wait_for_early_acks(cluster)
            victim.disk.send("cut")
            faults.lose_power([victim])
            victim.disk.send("power-on")
            cluster.start()
        load.wait_for_early_acks(cluster)
    log = stored(cluster)
    assert load.acknowledged.items() <= log.items() and load.read.items() <= log.items()
    assert list(log.values()) == [b"%d" % number for number in range(len(log))]


@pytest.mark.slow
def test_no_acknowledged_record_is_lost_when_all_nodes_are_stopped_under_load(cluster):
    with Load(cluster).running() as load:
        for _ in range(3):
            load.wait_for_early_acks(cluster)
            for node in cluster.nodes:
                node.ask_to_end()
            assert [node.process.wait(node.stopped_within_s) for node in cluster.nodes] == [0, 0, 0]
            for node in cluster.nodes:
                node.process = None
            cluster.start()
    log = stored(cluster)
    assert load.acknowledged.items() <= log.items()
    assert list(log.values()) == [b"%d" % number for number in range(len(log))]


@pytest.mark.slow
def test_when_all_nodes_lose_power_the_consumer_has_seen_nothing_that_is_lost(cluster):
    with Load(cluster).running() as load:
        load.wait_for_early_acks(cluster)
        for node in cluster.nodes:
            node.disk.send("cut")
        faults.lose_power(cluster.nodes)
    for node in cluster.nodes:
        node.disk.send("power-on")
    cluster.start()

    log = stored(cluster)
    assert load.read.items() <= log.items()
    assert list(log.values()) == [b"%d" % number for number in range(len(log))]
    assert cluster.nodes[0].ask("verify", within_s=60)[0] == 0
    for node in cluster.nodes:
        with open(node.log) as file:
            assert "the last acknowledged records may be lost" in file.read()
