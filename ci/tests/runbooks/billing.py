"""A transactional id of librdkafka, whose coordinator loses records while its topic stays healthy."""

import confluent_kafka

from harness import kafka, logins
from harness.results import until

TOPIC = "billing"
STATE_TOPIC = "__transaction_state"
WITHIN_S = 60


class Billing:
    """Its coordinator is on the nodes `lost_ids` and on the node `behind`. Its partition is only on the node `healthy`."""

    def __init__(self, cluster, lost_ids):
        self.cluster = cluster
        self.committed = []
        cluster.run("topic", "create", TOPIC, "--partitions", len(cluster.nodes), "--replication-factor=1")
        self.producer("creates-the-topic")

        index, ids = next(one for one in enumerate(cluster.replicas_of(STATE_TOPIC)) if set(lost_ids) <= set(one[1]))
        # The hash of one character is its code, and the topic has 50 partitions.
        self.name = chr(50 + index)
        self.behind = cluster.node(min(set(ids) - set(lost_ids)))
        self.partition, [healthy] = next(one for one in enumerate(cluster.replicas_of(TOPIC)) if one[1][0] not in ids)
        self.healthy = cluster.node(healthy)
        self.commit()

    def producer(self, name):
        producer = confluent_kafka.Producer(
            {
                "bootstrap.servers": self.cluster.bootstrap,
                "transactional.id": name,
                "transaction.timeout.ms": 900_000,
                "log_level": 0,
                **logins.librdkafka(),
            }
        )
        producer.list_topics(TOPIC, WITHIN_S)
        producer.init_transactions(WITHIN_S)
        return producer

    def begin(self, value):
        producer = self.producer(self.name)
        producer.begin_transaction()
        producer.produce(TOPIC, value, partition=self.partition)
        producer.flush(WITHIN_S)
        return producer

    def commit(self):
        self.committed.append((None, b"%d" % len(self.committed)))
        self.begin(self.committed[-1][1]).commit_transaction(WITHIN_S)

    def go_ahead(self):
        """Stops the node `behind`, and uses further epochs. The last transaction stays open."""
        self.behind.end(is_clean=True)
        self.commit()
        self.commit()
        self.begin(b"never committed")

    def expect_working(self):
        self.commit()
        client = kafka.Client(self.cluster.bootstrap)
        read = until(self.committed, lambda: client.read(TOPIC), WITHIN_S)
        assert read == self.committed, "the transactional id works, and its open transaction is aborted"
        assert client.read_as("auditors", TOPIC)[self.partition] == self.committed, "a group reads these records"
