"""Five secure nodes lose all their disks while a bank books transfers. The bank goes on from the bucket."""

import collections
import concurrent.futures
import contextlib
import json
import random
import shutil
import threading

import confluent_kafka
import pytest

from harness import kafka
from harness.results import until
from harness.security.deployment import Deployment, output_of

pytestmark = pytest.mark.full

USER, ORDERS, BOOKINGS, BALANCES = "bank", "bank-orders", "bank-bookings", "bank-balances"
ACCOUNT_COUNT, ORDER_COUNT = 10, 3000
# The orders in each transaction under load.
STEP = 4
WITHIN_S = 120


class Teller:
    """An exactly-once application. It books each order on two accounts, and keeps the balances in a compacted topic."""

    def __init__(self, client):
        self.producer = confluent_kafka.Producer(
            {**client.settings, "transactional.id": USER, "linger.ms": 0, "retry.backoff.ms": 10}
        )
        self.producer.init_transactions(WITHIN_S)
        self.consumer = client.consumer(USER, **{"enable.partition.eof": False})
        [committed] = self.consumer.committed(client.partitions(ORDERS), WITHIN_S)
        self.consumer.assign([committed])
        self.position, self.balances = max(committed.offset, 0), stored_balances(client)

    def book(self, count):
        """Books the next orders in a transaction, and leaves it open."""
        self.producer.begin_transaction()
        for message in self.consumer.consume(min(count, ORDER_COUNT - self.position), WITHIN_S):
            for account, amount in json.loads(message.value()):
                self.balances[account] += amount
                self.producer.produce(BOOKINGS, json.dumps([message.offset(), account, amount]), partition=account)
                self.producer.produce(BALANCES, str(self.balances[account]), str(account), account)
        offsets = self.consumer.position(self.consumer.assignment())
        self.producer.send_offsets_to_transaction(offsets, self.consumer.consumer_group_metadata(), WITHIN_S)
        self.producer.flush(WITHIN_S)
        return offsets[0].offset

    def work(self, count, is_over):
        while not is_over():
            position = self.book(count)
            self.producer.commit_transaction(WITHIN_S)
            self.position = position

    def close(self):
        self.consumer.close()
        self.producer.close()


def stored_balances(client):
    return collections.Counter({int(account): int(balance) for account, balance in client.read(BALANCES)})


def check_books(client, orders):
    """Checks that exactly these orders are booked, each one once and on both accounts."""
    bookings = sorted([number, account, amount] for number, order in enumerate(orders) for account, amount in order)
    balances = collections.Counter()
    for _, account, amount in bookings:
        balances[account] += amount
    assert sorted(json.loads(value) for _, value in client.read(BOOKINGS)) == bookings
    assert stored_balances(client) == balances


def open_bank(deployment, cluster, orders):
    deployment.create_user(cluster, USER)
    cluster.run(
        "acl",
        "add",
        "--user",
        USER,
        "--operation",
        "all",
        "--topic-prefix",
        USER,
        "--group",
        "*",
        "--transactional-id",
        USER,
    )
    cluster.run("quota", "set", "--user", USER, "--produce", "100MiB")
    cluster.run("cluster", "config", "offsets.retention.minutes=99999")
    client = kafka.Client(cluster.bootstrap, 3, deployment.librdkafka(cluster, USER))
    client.create(ORDERS)
    client.create(BOOKINGS, ACCOUNT_COUNT, **{"remote.storage.enable": "true", "local.retention.ms": 1000})
    client.create(
        BALANCES, ACCOUNT_COUNT, **{"cleanup.policy": "compact", "segment.ms": 500, "min.cleanable.dirty.ratio": 0.01}
    )
    assert (
        client.produce(ORDERS, [{"value": json.dumps(order)} for order in orders], **{"enable.idempotence": True}) == []
    )
    return client


def back_up_under_load(cluster, teller):
    """Returns the time of a backup, and the positions that it may have."""
    ending = threading.Event()
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        working = pool.submit(teller.work, STEP, lambda: ending.is_set() or teller.position > ORDER_COUNT // 2)
        try:
            assert until(True, lambda: teller.position > 100, WITHIN_S)
            before = teller.position
            return json.loads(cluster.run("backup", "create", "--json"))["time"], range(
                before, teller.position + STEP + 1, STEP
            )
        finally:
            ending.set()
            working.result()


def rules_of(cluster):
    return [cluster.run(subject, "list") for subject in ("user", "acl", "quota")], "99999" in cluster.run(
        "cluster", "config"
    )


def test_five_secure_nodes_return_from_the_bucket_with_whole_transfers(testbed, seed):
    rng = random.Random(seed)
    orders = [list(zip(rng.sample(range(ACCOUNT_COUNT), 2), (amount, -amount))) for amount in range(1, ORDER_COUNT + 1)]
    deployment = testbed.enter_context(Deployment(testbed.binary, testbed.directory, testbed.installed))
    url = f"file://{testbed.mkdir('bucket')}"
    settings = {
        "remote.storage.url": url,
        "remote.storage.chunk.bytes": 2048,
        "remote.storage.upload.interval.ms": 1000,
        "remote.storage.delete.interval.ms": 1000,
        "log.retention.check.interval.ms": 1000,
    }
    cluster = deployment.cluster(5, settings=settings)
    client = open_bank(deployment, cluster, orders)
    rules = rules_of(cluster)

    with contextlib.closing(Teller(client)) as teller:
        time, positions = back_up_under_load(cluster, teller)
        teller.book(20)
        cluster.run("backup", "create")
    cluster.kill()
    for node in cluster.nodes:
        shutil.rmtree(node.data)

    def recover(node, *flags):
        return deployment.ouzel("backup", "restore", "--from", url, "--data-dir", node.data, *flags)

    drill = deployment.node(start=False, settings={"remote.storage.url": url, "remote.storage.read.only": "true"})
    assert "needs the token" in recover(drill).stderr
    advice = output_of(recover(drill, "--token-file", deployment.token_file, "--backup", time))
    assert f"--token-file {deployment.token_file}" in advice
    drill.start()
    client = kafka.Client(drill.bootstrap, 1, deployment.librdkafka(drill, USER))
    with contextlib.closing(Teller(client)) as earlier:
        assert earlier.position in positions
        check_books(client, orders[: earlier.position])
    drill.kill()

    output_of(recover(cluster.nodes[0], "--token-file", deployment.token_file, "--node-id", 1))
    cluster.start()
    assert rules_of(cluster) == rules
    client = kafka.Client(cluster.bootstrap, 3, deployment.librdkafka(cluster, USER))
    with contextlib.closing(Teller(client)) as successor:
        assert successor.position == teller.position, "the open transaction is aborted"
        check_books(client, orders[: successor.position])
        successor.work(500, lambda: successor.position == ORDER_COUNT)

    assert until(
        {3}, lambda: set(map(len, cluster.replicas_of(BOOKINGS) + cluster.replicas_of(BALANCES))), WITHIN_S
    ) == {3}
    cluster.order("status", "--wait", WITHIN_S)
    cluster.order("verify")
    check_books(client, orders)
    cluster.run("backup", "create")
    cluster.run("backup", "verify")
