"""The steps of docs/guides/migration.md: MirrorMaker 2 moves topics and groups from a secured Apache Kafka into three
secured nodes, with the shipped file, and `ouzel migration check` proves the result.
"""

import os
import subprocess
import time

import confluent_kafka

from harness import install, mirror
from harness.migration_clusters import add_acl, delete_records
from harness.mirror import COMPACTED, GROUP, PREFIX, SHIPPED, TOPIC
from harness.results import until

# Kafka's brokers keep records longer than ouzel does by default. MirrorMaker does not copy that setting.
RETENTION_MS = 60 * 86_400_000
PRICES = [(b"key %d" % number, b"price") for number in range(100)]
# A topic with transactions and a moved log start, so that its copies have other offsets. Its group lags.
PAYMENTS, AUDIT, USER = "payments", "audit", "alice"
TRANSACTIONS, TRANSACTION_RECORDS, DELETED = 6, 100, 50
PAID = TRANSACTIONS // 2 * TRANSACTION_RECORDS - DELETED
# MirrorMaker may give a group that lags an earlier position, or none.
WITHOUT_AUDIT = ("--skip-group", AUDIT)


def follow(move, plain):
    """Follows the guide up to the switch. `plain` is the client of an ouzel without security."""
    orders = fill(move)
    status, report = move.check()
    missing = [finding["topic"] for finding in report["findings"] if finding["kind"] == "topic"]
    assert (status, missing) == (1, [TOPIC, PAYMENTS, COMPACTED]), "before the copy, the check misses each topic"
    done = move.deployment.ouzel(
        "migration", "check", "--source-profile", "mirror", "--bootstrap", plain.bootstrap, "--watch", "0s"
    )
    assert "ouzel is running without a token" in done.stdout, "a target without security is a finding"
    plain.create(TOPIC)

    copy(move, orders)
    done = move.deployment.ouzel(
        "migration", "check", "--source", plain.bootstrap, "--bootstrap", move.source.bootstrap, "--watch", "0s"
    )
    assert done.returncode == 1 and "is not ouzel" in done.stderr, "swapped addresses are refused"
    check_and_mend(move)


def fill(move):
    """Gives Kafka topics, groups, a user, an ACL and a quota. Returns the topic `orders`."""
    source, orders = move.source, mirror.Cluster("kafka", move.source, 3)
    source.configure(TOPIC, "retention.ms", "86400000")
    source.create(COMPACTED, **{"cleanup.policy": "compact", "max.message.bytes": str(1 << 30)})
    month_ago = int((time.time() - 30 * 86_400) * 1000)
    prices = [{"key": key, "value": value, "timestamp": month_ago} for key, value in PRICES]
    assert source.produce(COMPACTED, prices) == []
    assert orders.produce() == []
    source.read_as(GROUP, TOPIC)
    source.create(PAYMENTS)
    producer = confluent_kafka.Producer({**source.settings, "transactional.id": "shop", "compression.type": "zstd"})
    producer.init_transactions()
    for transaction in range(TRANSACTIONS):
        producer.begin_transaction()
        for number in range(TRANSACTION_RECORDS):
            producer.produce(PAYMENTS, b"payment %d" % number, headers={"transaction": str(transaction)})
        producer.flush()
        (producer.abort_transaction if transaction % 2 else producer.commit_transaction)()
    delete_records(source, PAYMENTS, DELETED)
    source.commit(AUDIT, PAYMENTS, 0, 2 * TRANSACTION_RECORDS + 30, "")
    move.add_user(USER)
    add_acl(source, USER, "READ", "TOPIC", TOPIC)
    subprocess.run(
        [
            "java",
            "-Xmx256M",
            "-XX:TieredStopAtLevel=1",
            "-cp",
            os.path.join(move.deployment.installed.jars(), "*"),
            "org.apache.kafka.tools.ConfigCommand",
            "--bootstrap-server",
            source.bootstrap,
            "--alter",
            "--user",
            USER,
            "--add-config",
            "producer_byte_rate=1048576",
        ],
        capture_output=True,
        timeout=120,
        check=True,
    )
    return orders


def copy(move, orders):
    """Runs MirrorMaker until all has arrived."""
    source, target, topics = move.source, move.target, move.source.topics()
    text = install.contents(os.path.join(SHIPPED, "mirror.properties")).replace("kafka.example:9092", move.secure_port)
    exported = move.cluster.run("profile", "export", "--for", "java")
    text += (
        move.mirror_login()
        + subprocess.run(PREFIX, input=exported, stdout=subprocess.PIPE, text=True, check=True).stdout
    )
    maker = mirror.MirrorMaker(text, move.deployment.installed.jars(*mirror.JARS), move.deployment.directory)

    def copied():
        return until(
            True, lambda: TOPIC in target.topics() and target.read_partitions(TOPIC) == orders.records, every_s=1
        )

    def lacking():
        """Returns the findings that the fourth step of the guide waits for."""
        return [
            finding
            for finding in move.verdict(*WITHOUT_AUDIT)[1]
            if finding.startswith(("topic", "records", "position", "activity"))
        ]

    maker.program.start()
    try:
        assert copied(), "the topic arrives with its name, partitions and order"
        assert target.config(TOPIC, "retention.ms") == "86400000", "the topic has its settings"
        assert orders.produce() == [], "producers go on at Kafka, and then stop"
        source.read_as(GROUP, TOPIC)
        assert until([], lacking, every_s=1) == [], "the check sees the last records and positions arrive"
        assert copied(), "a stock client reads the same records"
        assert until(0, lambda: target.lag(GROUP, [TOPIC]), every_s=1) == 0, (
            "the group has read all at Kafka, and its lag at ouzel falls to 0"
        )
        assert target.read(COMPACTED) == PRICES, "the compacted topic has all its keys"
        assert target.range(PAYMENTS) == (0, PAID), "the committed transactions have arrived, at other offsets"
        assert maker.errors() == [], "MirrorMaker logs no error"
    finally:
        maker.program.stop()
    assert source.topics() == topics, "Kafka has no new topic"


def check_and_mend(move):
    """Runs the fifth step of the guide."""
    retention = f"setting: retention.ms is {RETENTION_MS} on Kafka (broker default) and -1 on ouzel"
    access = [
        f"access: ouzel is missing the ACL: allow User:{USER} read on topic {TOPIC}",
        f"access: ouzel is missing the quota producer_byte_rate=1048576 of user {USER}",
        f"access: ouzel is missing the user {USER} with SCRAM-SHA-512",
    ]
    assert move.verdict(*WITHOUT_AUDIT) == (1, [retention] * 2 + access), (
        "the check finds what MirrorMaker does not copy"
    )
    move.cluster.run("cluster", "config", f"log.retention.ms={RETENTION_MS}")
    assert until((1, access), lambda: move.verdict(*WITHOUT_AUDIT), 10) == (1, access), (
        "differences in access alone fail the check"
    )
    move.mend()
    assert move.verdict("--accept", "access") == (0, []), "these differences can be accepted"
    move.deployment.create_user(move.cluster, USER)
    move.cluster.run("acl", "add", "--user", USER, "--operation", "read", "--topic", TOPIC)
    move.cluster.run("quota", "set", "--user", USER, "--produce", "1MiB")
    assert until((0, []), move.verdict, 10) == (0, []), "the check passes when all is mended"
    done = move.run_check()
    compared = f"compared 3 topics, 5 partitions, {2 * mirror.RECORDS + len(PRICES) + PAID:,} records, 2 groups, 1 ACL"
    assert (done.returncode, done.stdout.splitlines()[-2:]) == (0, [compared, "nothing would be lost"])
