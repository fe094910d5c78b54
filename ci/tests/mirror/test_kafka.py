"""Mirrors Apache Kafka with TLS, SCRAM and ACLs into three secured nodes."""

import collections
import glob
import itertools
import os
import pathlib
import subprocess
import threading

import confluent_kafka
import pytest

from harness import brokers, kafka, logins
from harness.migration_clusters import MIRROR, Migration, add_acl
from harness.mirror_sides import SETTINGS, Mirror, Side, eventually
from harness.program import execute
from harness.results import WITHIN_S, until
from harness.security.ca import CA
from harness.security.deployment import ADMIN, output_of

pytestmark = pytest.mark.full

CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
COMPACTED, TRANSACTIONAL, APPEND_TIME, HIGH = "compacted", "transactional", "append-time", "high"
TOPICS = (*CODECS, COMPACTED, TRANSACTIONAL, APPEND_TIME, HIGH)
CONFIGS = {
    COMPACTED: {"cleanup.policy": "compact", "segment.ms": 1000, "min.cleanable.dirty.ratio": 0},
    APPEND_TIME: {"message.timestamp.type": "LogAppendTime"},
}
PARTITIONS = 3
HIGH_START = (1 << 32) + 1000
TURN_RECORDS, TURN_S = 12, 0.2

Line = collections.namedtuple("Line", "topic partition offset timestamp key value headers")


@pytest.fixture
def move(deployment):
    return Migration(deployment, [{"transaction.abort.timed.out.transaction.cleanup.interval.ms": 500}, SETTINGS])


def mirror_of(testbed, move, user=MIRROR):
    """Returns the commands that log in at Kafka as `user`."""
    target = Side(move.cluster, admin_login(move))
    token = ["--token-file", move.deployment.token_file]
    return Mirror(testbed, Side(move.apache), target, ["--source-profile", user], token)


def admin_login(move):
    return logins.Login(move.deployment.ca_file, ADMIN, move.deployment.admin_password)


def test_java_and_librdkafka_read_the_same_from_both_sides_after_kills(testbed, move):
    mirror = mirror_of(testbed, move)
    for topic in TOPICS:
        mirror.source.create(PARTITIONS, CONFIGS.get(topic), topic)
    raise_log_start(mirror.source, HIGH, HIGH_START)
    load = Load(move.source.settings)
    load.start()
    testbed.callback(load.stop)
    assert until(True, lambda: has_gaps(move.source.messages(COMPACTED)[0])), "Kafka compacts before the first copy"

    copier = mirror.run()
    expect_progress(mirror)
    for node in move.cluster.nodes:
        copier.kill()
        copier.start()
        expect_progress(mirror)
        node.kill()
        expect_progress(mirror)
        move.cluster.start()
    move.apache.restart()
    expect_progress(mirror)

    load.stop()
    for topic in TOPICS:
        for partition in range(PARTITIONS):
            mirror.source.settle(topic, partition)
        ends = mirror.source.ends(topic)
        assert eventually(ends, lambda: mirror.target.ends(topic)) == ends, mirror.status()
    assert copier.runs()
    assert mirror.target.starts(HIGH) == dict.fromkeys(range(PARTITIONS), HIGH_START)

    expected = comparable(lines_of_librdkafka(move.source))
    assert {line.topic for line in expected} == set(TOPICS)
    readers = {
        "librdkafka from ouzel": lines_of_librdkafka(move.target),
        "Java from Kafka": lines_of_java(move, move.secure_port, move.login(MIRROR)),
        "Java from ouzel": lines_of_java(move, move.cluster.bootstrap, admin_login(move)),
    }
    for reader, lines in readers.items():
        differences = [pair for pair in itertools.zip_longest(comparable(lines), expected) if pair[0] != pair[1]]
        assert differences[:1] == [], reader

    print(mirror.promote("*"))
    end = mirror.source.ends(HIGH)[0]
    assert move.target.send(HIGH, [{"partition": 0, "value": "ours"}]) == [end]


def test_access_copies_acls_and_quotas_and_lists_the_missing_users(testbed, move):
    for user in ("reader", "alice"):
        move.add_user(user)
    # These are the permissions that the migration guide asks for.
    for operation, resource, name in (
        ("DESCRIBE", "BROKER", "kafka-cluster"),
        ("DESCRIBE_CONFIGS", "BROKER", "kafka-cluster"),
        ("READ", "TOPIC", "*"),
        ("DESCRIBE_CONFIGS", "TOPIC", "*"),
        ("DESCRIBE", "GROUP", "*"),
    ):
        add_acl(move.source, "reader", operation, resource, name)
    add_acl(move.source, "alice", "READ", "TOPIC", "ord", pattern="PREFIXED")
    add_acl(move.source, "alice", "READ", "TOPIC", "orders-secret", "DENY")
    add_acl(move.source, "alice", "ALTER", "BROKER", "kafka-cluster")
    mirror = mirror_of(testbed, move, "reader")
    source, target = mirror.source, mirror.target
    source.set_quota("user", "alice", "producer_byte_rate", 1 << 20)
    source.create(name="orders")
    source.write("orders", "a", "b")
    source.commit("billing", "orders", 1)

    mirror.run("--access")

    mirror.expect_equal("orders")
    mirror.expect_position("billing", "orders", 1)
    expected = sorted((acl for acl in source.acls() if acl["ResourceName"] != "kafka-cluster"), key=str)
    assert len(expected) == 5
    copied = eventually(expected, lambda: sorted(target.acls(), key=str))
    assert copied == expected, "ACLs on the cluster itself are left out"
    assert eventually(source.quotas(), target.quotas) == {("user", "alice"): {"producer_byte_rate": 1 << 20}}
    assert eventually(True, lambda: "alice" in mirror.problem_text("orders", "access")), mirror.status()
    mirror.promote("orders")


def test_a_source_that_requires_a_client_certificate_is_copied_and_promoted(testbed, deployment, target):
    ca, secure_port = CA(deployment, "kafka-ca"), f"127.0.0.1:{brokers.free_ports()}"
    apache = brokers.Kafka(testbed.installed.jars(), testbed.mkdir("kafka"), heap="512M")
    ports = f"PLAINTEXT://{apache.bootstrap},SSL://{secure_port}"
    secured = {
        "listeners": f"{ports},CONTROLLER://127.0.0.1:{apache.controller}",
        "advertised.listeners": ports,
        "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL",
        "ssl.keystore.type": "PEM",
        "ssl.keystore.location": ca.issue("kafka"),
        "ssl.truststore.type": "PEM",
        "ssl.truststore.location": ca.file,
        "ssl.client.auth": "required",
        "offsets.topic.num.partitions": 1,
    }
    with open(apache.config, "a") as config:
        config.writelines(f"{name}={value}\n" for name, value in secured.items())
    source = Side(testbed.start(apache))
    source.create(name="orders")
    source.write("orders", "a", "b")
    source.commit("billing", "orders", 1)

    def mirror_with(profile, *flags):
        output_of(deployment.ouzel("profile", "set", profile, "-b", secure_port, "--ca-file", ca.file, *flags))
        return Mirror(testbed, source, target, ["--source-profile", profile])

    identity = ca.issue(MIRROR)
    mirror = mirror_with("certified", "--cert-file", identity, "--key-file", identity)

    mirror.run()

    mirror.expect_equal("orders")
    mirror.expect_position("billing", "orders", 1)
    assert "certificate" in mirror_with("anonymous").refusal("orders")
    mirror.promote("orders")


def raise_log_start(side, topic, offset):
    """Makes an empty topic on Kafka start at `offset`, by replacing its segments while the broker is down."""
    apache = side.broker
    side.ends(topic)
    apache.stop()
    for directory in glob.glob(os.path.join(apache.data, f"{topic}-*")):
        for path in pathlib.Path(directory).glob("0*"):
            path.unlink()
        pathlib.Path(directory, f"{offset:020}.log").touch()
    apache.start()

    starts = dict.fromkeys(range(PARTITIONS), offset)
    assert eventually(starts, lambda: side.starts(topic)) == starts


def has_gaps(messages):
    return bool(messages) and len(messages) <= messages[-1].offset()


def expect_progress(mirror):
    """Waits until every partition of the mirror has something that the source does not have yet."""
    before = {}
    for topic in TOPICS:
        assert eventually(True, lambda: bool(mirror.source.ends(topic)))
        before[topic] = mirror.source.ends(topic)

    def behind():
        ends = {topic: mirror.target.ends(topic) or {} for topic in TOPICS}
        return [topic for topic in TOPICS if any(ends[topic].get(at, 0) <= end for at, end in before[topic].items())]

    assert until([], behind) == [], mirror.status()


class Load(threading.Thread):
    """Keeps producing to every topic on Kafka, and aborts every third transaction."""

    def __init__(self, settings):
        super().__init__(daemon=True)
        self.settings, self.ending, self.numbers = settings, threading.Event(), itertools.count()
        self.producers = {
            codec: confluent_kafka.Producer({**settings, "compression.type": codec, "enable.idempotence": True})
            for codec in CODECS
        }
        self.transactor = None

    def run(self):
        for turn in itertools.count():
            for topic in TOPICS:
                if topic != TRANSACTIONAL:
                    self.send(self.producers.get(topic, self.producers["lz4"]), topic)
            self.transact(commits=turn % 3 > 0)
            if self.ending.wait(TURN_S) and self.transactor:
                break
        for producer in self.producers.values():
            assert producer.flush(WITHIN_S) == 0

    def stop(self):
        self.ending.set()
        self.join(WITHIN_S)

    def transact(self, commits):
        try:
            if not self.transactor:
                own = {"transactional.id": "load", "compression.type": "zstd"}
                self.transactor = confluent_kafka.Producer(self.settings | own)
                self.transactor.init_transactions(WITHIN_S)
            self.transactor.begin_transaction()
            self.send(self.transactor, TRANSACTIONAL)
            self.transactor.flush(WITHIN_S)
            (self.transactor.commit_transaction if commits else self.transactor.abort_transaction)(WITHIN_S)
        except confluent_kafka.KafkaException:
            # Kafka was killed. The next producer aborts what this one has left open.
            self.transactor = None

    def send(self, producer, topic):
        for number in itertools.islice(self.numbers, TURN_RECORDS):
            value = None if number % 11 == 0 else f"value {number} " * 10
            producer.produce(topic, value, f"key {number % 50}", number % PARTITIONS, headers={"number": str(number)})
        producer.poll(0)


def lines_of_librdkafka(client):
    def shown(data):
        return "-" if data is None else f"x{data.hex()}"

    return [
        f"{topic} {message.partition()} {message.offset()} {message.timestamp()[1]} {shown(message.key())} "
        + " ".join([shown(message.value()), *(f"{name}={shown(value)}" for name, value in message.headers())])
        for topic in TOPICS
        for messages in client.messages(topic).values()
        for message in messages
    ]


def lines_of_java(move, bootstrap, login):
    source = os.path.join(os.path.dirname(__file__), "ReadCommitted.java")
    classes = move.deployment.installed.compiled("mirror-reader", source)
    settings = {"bootstrap.servers": bootstrap, **login.java()}
    path = move.deployment.write("reader.properties", "".join(f"{name}={value}\n" for name, value in settings.items()))
    java = ["java", "-Xmx256M", "-XX:TieredStopAtLevel=1", "-cp", classes, "ReadCommitted"]
    return execute(*java, path, *TOPICS, stderr=subprocess.DEVNULL, timeout=2 * kafka.WITHIN_S).splitlines()


def comparable(lines):
    """Groups the records by partition, in the order in which they were read. Each side compacts on its own schedule, so
    only the latest record of each key counts in the compacted topic.
    """
    records = sorted((Line(*line.split(" ", 6)) for line in lines), key=lambda line: (line.topic, line.partition))
    latest = {(line.partition, line.key): line for line in records if line.topic == COMPACTED}
    return [line for line in records if line.topic != COMPACTED or latest[line.partition, line.key] is line]
