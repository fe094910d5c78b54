"""Plants differences between Kafka and its copy, one at a time. `ouzel migration check` must fail for each loss, and
pass for each difference that loses nothing.
"""

import concurrent.futures
import dataclasses
import time

import confluent_kafka
import pytest

from harness import kafka
from harness.migration_clusters import Migration, add_acl, delete_acls, delete_records
from harness.mirror import BROKER_SETTINGS, COMPACTED, GROUP, TOPIC
from harness.options import only_if
from harness.queues import Queue
from harness.results import until
from harness.security.deployment import Deployment
from harness.transactions import errors
from harness.transactions.client import Client

from .migration_guide import AUDIT, PAYMENTS, RETENTION_MS, follow

pytestmark = [
    pytest.mark.full,
    pytest.mark.xdist_group("migration"),
    only_if(lambda options: options.broker == "ouzel"),
]

NOW_MS, HOUR_MS = int(time.time() * 1000), 3_600_000
COMPACT = {"cleanup.policy": "compact"}
# Fewer than a compacted case has, so that the check needs several passes. The guide's compacted topic would
# need many, so the cases leave it out.
KEYS_MAX = 3
READER = "reader"


def records(text, **rest):
    """Returns a record for each word. `k=v` has a key, and `k=` is a tombstone. Equal words make equal records."""
    parts = [word.rpartition("=") for word in text.split()]
    return [
        {"partition": 0, "key": key or None, "value": value or None, "timestamp": NOW_MS - sum(value.encode()), **rest}
        for key, _, value in parts
    ]


@dataclasses.dataclass
class Case:
    """A topic in both clusters. `finding` is the start of the only finding that forbids the switch, if there is one.
    The pairs have a value for Kafka and one for ouzel.
    """

    fact: str
    kafka: list
    ouzel: list
    finding: str = ""
    config: dict = dataclasses.field(default_factory=dict)
    starts: tuple = (0, 0)
    positions: tuple = (None, None)


ABCD, KEYS = records("a b c d"), records("a=1 b=1 c=1 d=1 e=1 f=1 g=1 h=1")
OLD = records("x y", timestamp=NOW_MS - 3 * HOUR_MS)
LARGE = [records("a", value=bytes([number]) * 500_000)[0] for number in range(20)]
CHANGED = "records: the record at Kafka's offset 1 is missing, changed"
SKIPS = "position: would skip records"
CASES = [
    Case(
        "the last records are missing",
        ABCD,
        ABCD[:2],
        "records: the record at Kafka's offset 2 and all later ones are missing",
    ),
    Case(
        "a record is missing after more bytes than one fetch has",
        LARGE + ABCD,
        LARGE + ABCD[1:],
        "records: the record at Kafka's offset 20 is missing",
    ),
    Case("a record is missing", ABCD, records("a c d"), CHANGED),
    Case("a value differs, with equal offsets", ABCD, records("a x c d"), CHANGED),
    Case("a key differs", ABCD, records("a k=b c d"), CHANGED),
    Case("a header is lost", ABCD[:1] + records("b", headers={"h": "1"}), ABCD[:2], CHANGED),
    Case(
        "an empty value has become null",
        ABCD[:1] + records("b", value=b""),
        ABCD[:1] + records("b", value=None),
        CHANGED,
    ),
    Case(
        "a timestamp differs",
        ABCD[:1],
        records("a", timestamp=NOW_MS),
        "records: the record at Kafka's offset 0 is missing on ouzel, or has a different",
    ),
    Case("two records are swapped", ABCD, records("a c b d"), "records: the record at Kafka's offset 2 is missing"),
    Case(
        "records are copied twice",
        ABCD,
        records("a b c b c d"),
        "extra-records: only ouzel has 2 records, starting at offset 3",
    ),
    Case("Kafka's log start has moved", ABCD, ABCD, starts=(2, 0)),
    Case(
        "Kafka's log starts among equal records",
        records("a a a b"),
        records("a a a b"),
        starts=(2, 0),
        positions=(2, 2),
    ),
    Case(
        "ouzel's log start has moved", ABCD, ABCD, "records: the record at Kafka's offset 0 is missing", starts=(0, 2)
    ),
    Case(
        "ouzel has deleted expired records",
        OLD + ABCD,
        OLD + ABCD,
        "expired-records: ouzel is missing 2 records",
        {"retention.ms": str(2 * HOUR_MS)},
        (0, 2),
    ),
    Case("a group is one record ahead", ABCD, ABCD, SKIPS, positions=(2, 3)),
    Case(
        "a group has Kafka's number, which means another record", ABCD, ABCD[2:], SKIPS, starts=(2, 0), positions=(2, 2)
    ),
    Case(
        "a group has no position",
        ABCD,
        ABCD,
        "position: has no committed offset on ouzel, and needs offset 4",
        positions=(4, None),
    ),
    Case("a group is beyond the end", ABCD, ABCD, "position: is at offset 9, which is out of range", positions=(4, 9)),
    Case("a group is behind", ABCD, ABCD, positions=(3, 1)),
    Case("only ouzel has compacted", KEYS + records("a=2 b="), KEYS[2:] + records("a=2"), config=COMPACT),
    Case("only Kafka has compacted", KEYS[2:] + records("a=2"), KEYS + records("a=2 b="), config=COMPACT),
    Case(
        "keys are missing or stale",
        KEYS + records("a=2"),
        KEYS[:6],
        "records: ouzel is missing the last record of 3 keys, the first at Kafka's offset 6",
        COMPACT,
    ),
    Case(
        "a tombstone is missing",
        KEYS + records("a="),
        KEYS,
        "records: ouzel is missing the last record of 1 key",
        COMPACT,
    ),
    Case("a deleted key is back", KEYS[1:], KEYS, "extra-records: only ouzel has 1 record", COMPACT),
    Case(
        "a record within the compaction lag is missing",
        records("a=1 a=2"),
        records("a=2"),
        "records: the record at Kafka's offset 0",
        COMPACT | {"min.compaction.lag.ms": str(HOUR_MS)},
    ),
    Case(
        "a group would skip a key", KEYS + records("a=2"), KEYS[1:] + records("a=2"), SKIPS, COMPACT, positions=(4, 4)
    ),
    Case(
        "a group would miss a tombstone",
        KEYS + records("a="),
        KEYS[1:],
        "position: has unread records",
        COMPACT,
        positions=(8, 7),
    ),
]


@pytest.fixture(scope="module")
def move(module_testbed, binary):
    """Both clusters, after the steps of the guide. Only the last test leaves a difference behind."""
    plain = kafka.Client(module_testbed.ouzel(shards=2, settings=BROKER_SETTINGS).bootstrap)
    deployment = module_testbed.enter_context(Deployment(binary, module_testbed.directory, module_testbed.installed))
    made = Migration(deployment, [{"log.retention.ms": RETENTION_MS}, BROKER_SETTINGS])
    follow(made, plain)
    return made


@pytest.fixture
def topic(move):
    """The name of a new topic, which later tests leave out."""
    name = f"case-{len(move.skipped_topics)}"
    yield name
    move.skipped_topics.append(name)


def expect(move, fact, findings, *words, **rest):
    """Checks that the findings which forbid the switch start with these texts. A change takes a moment to reach all
    nodes.
    """

    def starts():
        status, found = move.verdict("--keys-max", KEYS_MAX, "--skip-topic", COMPACTED, *words, **rest)
        return status, [next((start for start in findings if text.startswith(start)), text) for text in found]

    expected = (int(bool(findings)), findings)
    assert until(expected, starts, 5) == expected, f"the check {'fails' if findings else 'passes'} if {fact}"


def plant_topic(move, topic, of_kafka, of_ouzel, **config):
    for client, sent in ((move.source, of_kafka), (move.target, of_ouzel)):
        client.create(topic, **config)
        if refusals := client.produce(topic, sent, **{"enable.idempotence": True}):
            raise RuntimeError(f"topic {topic} refuses a record: {refusals[0]}")


@pytest.mark.parametrize("case", CASES, ids=lambda case: case.fact)
def test_the_check_fails_only_for_a_loss(move, topic, case):
    plant_topic(move, topic, case.kafka, case.ouzel, **case.config)
    for client, start, position in zip((move.source, move.target), case.starts, case.positions):
        if start:
            delete_records(client, topic, start)
        if position is not None:
            # The name needs quotes in the command that mends the position.
            client.commit("Ann's group", topic, 0, position, "")
    expect(move, case.fact, [case.finding] if case.finding else [])
    kind = case.finding.partition(":")[0]
    if kind in ("extra-records", "expired-records"):
        expect(move, "that is accepted", [], "--accept", kind)
    elif kind == "position" and "has unread" not in case.finding:
        move.mend()
        expect(move, "the printed command has run", [])


def test_the_check_finds_missing_topics_partitions_and_settings(move):
    # MirrorMaker leaves out the topics with such a name.
    move.source.create("__own", 2)
    expect(move, "a topic is missing", ["topic: is missing on ouzel"])
    move.target.create("__own", 1)
    expect(move, "a partition is missing", ["topic: has 2 partitions on Kafka but 1 on ouzel"])
    move.target.grow("__own", 2)
    move.source.configure("__own", "cleanup.policy", "delete,compact")
    expect(move, "a setting differs", ["setting: cleanup.policy is delete,compact on Kafka and delete on ouzel"])
    expect(move, "that setting is left out", [], "--skip-setting", "cleanup.*")
    move.mend()
    expect(move, "the printed command has run", [])


def test_the_check_passes_after_real_compaction(move):
    topic, versions = (
        "cleaned",
        [
            record
            for version in range(5)
            for record in records(f"a={version} b={version} c=", timestamp=NOW_MS - HOUR_MS)
        ],
    )
    plant_topic(move, topic, versions, versions, **COMPACT, **{"segment.ms": "1000", "min.cleanable.dirty.ratio": "0"})
    # A later record rolls the segment.
    for client in (move.source, move.target):
        client.produce(topic, records("d=1"))
    assert until(4, lambda: len(move.source.read(topic))) == 4, "Kafka compacts a topic"
    expect(move, "the clusters have compacted by themselves", [])


def test_the_check_finds_clients_that_still_use_kafka(move):
    topic = "busy"
    plant_topic(move, topic, ABCD, ABCD)
    producer = confluent_kafka.Producer({**move.source.settings, "transactional.id": "late"})
    producer.init_transactions()
    producer.begin_transaction()
    producer.produce(topic, **records("e")[0])
    producer.flush()
    expect(move, "a transaction is open", ["activity: a transaction is open on Kafka, starting at offset 4"])
    producer.abort_transaction()
    expect(move, "it is aborted", [])
    move.target.produce(topic, records("e"))
    expect(move, "its record was copied", ["extra-records: only ouzel has 1 record"])
    with concurrent.futures.ThreadPoolExecutor() as pool:
        verdict = pool.submit(move.verdict, watch="2s")
        while not verdict.done():
            move.source.produce(topic, records("e"))
    assert "activity: got new records on Kafka during the check" in verdict.result()[1], (
        "the check notices a producer that still runs"
    )
    move.skipped_topics.append(topic)
    consumer = move.source.consumer(GROUP)
    consumer.subscribe([TOPIC])
    consumer.poll(kafka.WITHIN_S)
    expect(move, "a consumer still runs", ["activity: still has members on Kafka"])
    expect(move, "its group is left out", [], "--skip-group", GROUP)
    consumer.close()


def test_the_check_finds_a_share_group(move):
    queue = Queue(Client(move.source.bootstrap), TOPIC)
    assert queue.try_reset(0) == errors.NONE
    expect(move, "Kafka has a share group", ["position: is a share group"])
    expect(move, "it is left out", [], "--skip-group", queue.group)
    assert queue.try_delete() == errors.NONE


def test_the_check_finds_different_denials(move):
    add_acl(move.source, "eve", "WRITE", "TOPIC", "pay", "DENY", "PREFIXED")
    expect(move, "a denial is lost", ["access: ouzel is missing the ACL: deny User:eve write on topic prefix pay"])
    delete_acls(move.source, "eve")
    add_acl(move.target, "eve", "READ", "GROUP", GROUP, "DENY")
    expect(move, "only ouzel has a denial", ["access: only ouzel has the ACL: deny User:eve read on group billing"])
    delete_acls(move.target, "eve")


def test_the_check_fails_if_its_login_may_not_see_everything(move):
    def allow(operation, resource, name, *rest):
        add_acl(move.source, READER, operation, resource, name, *rest)

    def allow_reading(topic):
        for operation, resource, name in (
            ("READ", "TOPIC", topic),
            ("DESCRIBE_CONFIGS", "TOPIC", topic),
            ("DESCRIBE", "GROUP", "*"),
        ):
            allow(operation, resource, name)

    def allow_cluster():
        for operation in ("DESCRIBE", "DESCRIBE_CONFIGS"):
            allow(operation, "BROKER", "kafka-cluster")

    def expect_of_reader(fact, findings):
        expect(move, fact, findings, "--skip-user", READER, "--accept", "access", user=READER)

    move.add_user(READER)
    allow_reading(TOPIC)
    expect_of_reader("the login may not describe the cluster", ["unchecked: Kafka may hide topics and groups"])
    allow_cluster()
    expect_of_reader(
        "the login sees only some topics", ["unchecked: the Kafka user is not allowed to describe every topic"]
    )
    allow_reading("*")
    expect(move, "the login has the rights that the guide names", [], "--skip-user", READER, user=READER)
    for fact, finding, denial in (
        (
            "a denial hides a topic",
            "the Kafka user is not allowed to describe the topics with the prefix pay",
            ("DESCRIBE", "TOPIC", "pay", "DENY", "PREFIXED"),
        ),
        ("the login may not read a topic", "cannot read offset 50 on Kafka", ("READ", "TOPIC", "payments", "DENY")),
        (
            "the login may not see settings",
            "its records were not compared",
            ("DESCRIBE_CONFIGS", "TOPIC", TOPIC, "DENY"),
        ),
        ("the login may not see a group", "cannot read its offsets on Kafka", ("DESCRIBE", "GROUP", GROUP, "DENY")),
    ):
        allow_cluster()
        allow_reading("*")
        allow(*denial)
        expect_of_reader(fact, [f"unchecked: {finding}"])
        delete_acls(move.source, READER)
    move.deployment.create_user(move.cluster, READER)


def test_the_check_passes_while_a_node_is_down(move):
    move.cluster.nodes[0].kill()
    assert move.verdict() == (0, [])
    move.cluster.start()


def test_clients_go_on_at_ouzel(move):
    assert move.target.read_as(AUDIT, PAYMENTS) == move.source.read_as(AUDIT, PAYMENTS), (
        "the group that lags gets the same records in both clusters"
    )
    assert move.target.produce(TOPIC, [{"partition": 0, "value": b"new"}]) == [], "producers go on at ouzel"
    assert move.target.read_as(GROUP, TOPIC) == {0: [(None, b"new")]}, (
        "the group goes on there, without a gap or a repetition"
    )
