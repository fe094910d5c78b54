"""The steps of docs/guides/migration.md: MirrorMaker 2 moves topics and groups from a secured Apache Kafka into three secured
nodes, with the shipped file, and `ouzel migration check` proves the result.
"""
import os
import subprocess
import time

import confluent_kafka

from harness import install, mirror
from harness.mirror import BROKER_SETTINGS, COMPACTED, GROUP, PREFIX, SHIPPED, TOPIC
from harness.results import until
from harness.security.stage import Stage
from suites.ecosystem import migration_differences
from suites.ecosystem.migration_stage import Migration, add_acl, delete_records

# Kafka's brokers keep records longer than ouzel does by default. MirrorMaker does not copy that setting.
RETENTION_MS = 60 * 86_400_000
PRICES = [(b"key %d" % number, b"price") for number in range(100)]
# A topic with transactions and a moved log start, so that its copies have other offsets. Its group lags.
PAYMENTS, AUDIT, USER = "payments", "audit", "alice"
TRANSACTIONS, TRANSACTION_RECORDS, DELETED = 6, 100, 50
PAID = TRANSACTIONS // 2 * TRANSACTION_RECORDS - DELETED
# MirrorMaker may give a group that lags an earlier position, or none.
WITHOUT_AUDIT = ("--skip-group", AUDIT)


def run(plain, found, checks, directory):
    with Stage(plain.broker.binary, directory, found) as stage:
        move = Migration(stage, [{"log.retention.ms": RETENTION_MS}, BROKER_SETTINGS])
        orders = fill(move, checks)
        status, report = move.check()
        missing = [finding["topic"] for finding in report["findings"] if finding["kind"] == "topic"]
        checks.equal("before the copy, the check misses each topic", (status, missing), (1, [TOPIC, PAYMENTS, COMPACTED]))
        done = stage.ouzel("migration", "check", "--source-profile", "mirror", "--bootstrap", plain.bootstrap, "--watch", "0s")
        checks.check("ouzel has no token" in done.stdout, "a target without security is a finding")
        plain.create(TOPIC)
        if not copy(move, orders, checks):
            return
        done = stage.ouzel("migration", "check", "--source", plain.bootstrap, "--bootstrap", move.source.bootstrap, "--watch", "0s")
        checks.check(done.returncode == 1 and "is not ouzel" in done.stderr, "swapped addresses are refused")
        check_and_mend(move, checks)
        migration_differences.run(move, checks)
        move.cluster.nodes[0].kill()
        checks.equal("the check passes while a node is down", move.verdict(), (0, []))
        move.cluster.start()
        checks.equal("the group that lags gets the same records in both clusters", move.target.read_as(AUDIT, PAYMENTS),
                     move.source.read_as(AUDIT, PAYMENTS))
        checks.equal("producers go on at ouzel", move.target.produce(TOPIC, [{"partition": 0, "value": b"new"}]), [])
        checks.equal("the group goes on there, without a gap or a repetition", move.target.read_as(GROUP, TOPIC), {0: [(None, b"new")]})


def fill(move, checks):
    """Gives Kafka topics, groups, a user, an ACL and a quota. Returns the topic `orders`."""
    source, orders = move.source, mirror.Cluster("kafka", move.source, 3)
    source.configure(TOPIC, "retention.ms", "86400000")
    source.create(COMPACTED, **{"cleanup.policy": "compact", "max.message.bytes": str(1 << 30)})
    month_ago = int((time.time() - 30 * 86_400) * 1000)
    prices = [{"key": key, "value": value, "timestamp": month_ago} for key, value in PRICES]
    checks.equal("Kafka acknowledges old records in a compacted topic", source.produce(COMPACTED, prices), [])
    checks.equal("Kafka acknowledges records", orders.produce(), [])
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
    subprocess.run(["java", "-Xmx256M", "-XX:TieredStopAtLevel=1", "-cp", os.path.join(move.stage.installed.jars(), "*"),
                    "org.apache.kafka.tools.ConfigCommand", "--bootstrap-server", source.bootstrap, "--alter", "--user", USER,
                    "--add-config", "producer_byte_rate=1048576"], capture_output=True, timeout=120, check=True)
    return orders


def copy(move, orders, checks):
    """Runs MirrorMaker until all has arrived. Returns whether the records have."""
    source, target, topics = move.source, move.target, move.source.topics()
    text = install.contents(os.path.join(SHIPPED, "mirror.properties")).replace("kafka.example:9092", move.secure_port)
    exported = move.cluster.run("profile", "export", "--for", "java")
    text += move.mirror_login() + subprocess.run(PREFIX, input=exported, stdout=subprocess.PIPE, text=True, check=True).stdout
    maker = mirror.MirrorMaker(text, move.stage.installed.jars(*mirror.JARS), move.stage.directory)

    def copied():
        return until(True, lambda: TOPIC in target.topics() and target.read_partitions(TOPIC) == orders.records, every_s=1)

    def lacking():
        """Returns the findings that the fourth step of the guide waits for."""
        return [finding for finding in move.verdict(*WITHOUT_AUDIT)[1] if finding.startswith(("topic", "records", "position", "activity"))]

    maker.program.start()
    try:
        if not checks.check(copied(), "the topic arrives with its name, partitions and order"):
            return False
        checks.equal("it has its settings", target.config(TOPIC, "retention.ms"), "86400000")
        checks.equal("producers go on at Kafka, and then stop", orders.produce(), [])
        source.read_as(GROUP, TOPIC)
        checks.equal("the check sees the last records and positions arrive", until([], lacking, every_s=1), [])
        checks.check(copied(), "a stock client reads the same records")
        checks.equal("the group has read all at Kafka, and its lag at ouzel falls to 0", until(0, lambda: target.lag(GROUP, [TOPIC]), every_s=1), 0)
        checks.equal("the compacted topic has all its keys", target.read(COMPACTED), PRICES)
        checks.equal("the committed transactions have arrived, at other offsets", target.range(PAYMENTS), (0, PAID))
        checks.equal("MirrorMaker logs no error", maker.errors(), [])
    finally:
        maker.program.stop()
    checks.equal("Kafka has no new topic", source.topics(), topics)
    return True


def check_and_mend(move, checks):
    """Runs the fifth step of the guide."""
    retention = f"setting: retention.ms is {RETENTION_MS} at Kafka (a default of its brokers) and -1 at ouzel"
    access = [f"access: ouzel lacks the ACL: allow User:{USER} read on topic {TOPIC}",
              f"access: ouzel lacks the quota producer_byte_rate=1048576 of user {USER}",
              f"access: ouzel lacks the user {USER} with SCRAM-SHA-512"]
    checks.equal("the check finds what MirrorMaker does not copy", move.verdict(*WITHOUT_AUDIT), (1, [retention] * 2 + access))
    move.cluster.run("cluster", "config", f"log.retention.ms={RETENTION_MS}")
    checks.equal("differences in access alone fail the check", until((1, access), lambda: move.verdict(*WITHOUT_AUDIT), 10), (1, access))
    move.mend()
    checks.equal("they can be accepted", move.verdict("--accept", "access"), (0, []))
    move.stage.create_user(move.cluster, USER)
    move.cluster.run("acl", "add", "--user", USER, "--operation", "read", "--topic", TOPIC)
    move.cluster.run("quota", "set", "--user", USER, "--produce", "1MiB")
    checks.equal("the check passes when all is mended", until((0, []), move.verdict, 10), (0, []))
    done = move.run_check()
    checks.equal("it says what it has compared", (done.returncode, done.stdout.splitlines()[-2:]),
                 (0, [f"compared 3 topics, 5 partitions, {2 * mirror.RECORDS + len(PRICES) + PAID:,} records, 2 groups, 1 ACL", "nothing would be lost"]))
