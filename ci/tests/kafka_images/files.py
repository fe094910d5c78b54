"""The services of Compose files for Kafka: their names, variables and published ports."""

import dataclasses


@dataclasses.dataclass
class File:
    title: str
    # The variables of each service, by its name.
    services: dict
    # The addresses that clients in other containers must be told, and those for clients on the host.
    inside: list
    outside: list = ()
    # The port of the containers behind the addresses for the host.
    published: int = 9092
    is_secure: bool = False


PROTOCOLS = "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT"
SMALL_TOPICS = {
    "KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR": 1,
    "KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS": 0,
    "KAFKA_TRANSACTION_STATE_LOG_MIN_ISR": 1,
    "KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR": 1,
}
KRAFT = {
    **SMALL_TOPICS,
    "KAFKA_NODE_ID": 1,
    "KAFKA_PROCESS_ROLES": "broker,controller",
    "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": PROTOCOLS,
    "KAFKA_INTER_BROKER_LISTENER_NAME": "PLAINTEXT",
    "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
    "KAFKA_CONTROLLER_QUORUM_VOTERS": "1@broker:29093",
    "KAFKA_LOG_DIRS": "/tmp/kraft-combined-logs",
}
APACHE = {
    **KRAFT,
    "CLUSTER_ID": "4L6g3nShT-eMCtK--X86sw",
    "KAFKA_LISTENERS": "CONTROLLER://:29093,PLAINTEXT_HOST://:9092,PLAINTEXT://:19092",
    "KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT_HOST://localhost:9092,PLAINTEXT://broker:19092",
}
CONFLUENT = {
    "KAFKA_BROKER_ID": 1,
    "KAFKA_JMX_PORT": 9101,
    "KAFKA_JMX_HOSTNAME": "localhost",
    "KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://broker:29092,PLAINTEXT_HOST://localhost:9092",
}
CONFLUENT_KRAFT = {
    **KRAFT,
    **CONFLUENT,
    "KAFKA_LISTENERS": "PLAINTEXT://broker:29092,CONTROLLER://broker:29093,PLAINTEXT_HOST://0.0.0.0:9092",
}
CONFLUENT_ZOOKEEPER = {
    **SMALL_TOPICS,
    **CONFLUENT,
    "KAFKA_ZOOKEEPER_CONNECT": "zookeeper:2181",
    "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT",
    "KAFKA_METRIC_REPORTERS": "io.confluent.metrics.reporter.ConfluentMetricsReporter",
    "KAFKA_CONFLUENT_LICENSE_TOPIC_REPLICATION_FACTOR": 1,
    "KAFKA_CONFLUENT_BALANCER_TOPIC_REPLICATION_FACTOR": 1,
    "KAFKA_CONFLUENT_SCHEMA_REGISTRY_URL": "http://schema-registry:8081",
}


def apache(node):
    return {
        **APACHE,
        "KAFKA_NODE_ID": node,
        "KAFKA_CONTROLLER_QUORUM_VOTERS": "1@kafka-1:9093,2@kafka-2:9093,3@kafka-3:9093",
        "KAFKA_LISTENERS": "PLAINTEXT://:19092,CONTROLLER://:9093,PLAINTEXT_HOST://:9092",
        "KAFKA_ADVERTISED_LISTENERS": f"PLAINTEXT://kafka-{node}:19092,PLAINTEXT_HOST://localhost:{node + 1}9092",
        "KAFKA_SHARE_COORDINATOR_STATE_TOPIC_REPLICATION_FACTOR": 1,
        "KAFKA_SHARE_COORDINATOR_STATE_TOPIC_MIN_ISR": 1,
    }


def bitnami(node, **changes):
    settings = {
        "NODE_ID": node,
        "PROCESS_ROLES": "controller,broker",
        "CONTROLLER_QUORUM_VOTERS": "0@kafka-0:9093,1@kafka-1:9093,2@kafka-2:9093",
        "LISTENERS": "PLAINTEXT://:9092,CONTROLLER://:9093",
        "ADVERTISED_LISTENERS": "PLAINTEXT://:9092",
        "LISTENER_SECURITY_PROTOCOL_MAP": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
        "CONTROLLER_LISTENER_NAMES": "CONTROLLER",
        "INTER_BROKER_LISTENER_NAME": "PLAINTEXT",
        "OFFSETS_TOPIC_REPLICATION_FACTOR": 3,
        "TRANSACTION_STATE_LOG_REPLICATION_FACTOR": 3,
        "TRANSACTION_STATE_LOG_MIN_ISR": 2,
        **changes,
    }
    return {
        "KAFKA_KRAFT_CLUSTER_ID": "abcdefghijklmnopqrstuv",
        **{f"KAFKA_CFG_{name}": value for name, value in settings.items()},
    }


def secured(node):
    """Returns a node whose second shard cannot have the port after that of the controller."""
    return bitnami(
        node,
        LISTENERS="INTERNAL://:9092,CONTROLLER://:9093,EXTERNAL://:9094",
        INTER_BROKER_LISTENER_NAME="INTERNAL",
        ADVERTISED_LISTENERS=f"INTERNAL://kafka-{node}:9092,EXTERNAL://localhost:{9094 + node}",
        LISTENER_SECURITY_PROTOCOL_MAP="INTERNAL:SASL_SSL,EXTERNAL:SASL_SSL,CONTROLLER:SSL",
        GROUP_INITIAL_REBALANCE_DELAY_MS=0,
        AUTHORIZER_CLASS_NAME="org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        INTER_BROKER_PASSWORD="a-secret",
    )


FILES = [
    File("apache/kafka, examples, single-node/plaintext", {"broker": APACHE}, ["broker:19092"], ["localhost:9092"]),
    File("Confluent, cp-all-in-one-kraft", {"broker": CONFLUENT_KRAFT}, ["broker:29092"], ["localhost:9092"]),
    File(
        "Confluent, cp-all-in-one with ZooKeeper", {"broker": CONFLUENT_ZOOKEEPER}, ["broker:29092"], ["localhost:9092"]
    ),
    File(
        "Bitnami, docker-compose-cluster.yml",
        {f"kafka-{node}": bitnami(node) for node in range(3)},
        [f"kafka-{node}:9092" for node in range(3)],
    ),
    File(
        "apache/kafka, examples, cluster/combined/plaintext",
        {f"kafka-{node}": apache(node) for node in (1, 2, 3)},
        [f"kafka-{node}:19092" for node in (1, 2, 3)],
        [f"localhost:{node + 1}9092" for node in (1, 2, 3)],
    ),
    File(
        "Bitnami's cluster with SASL_SSL and a token",
        {f"kafka-{node}": secured(node) for node in range(3)},
        [f"kafka-{node}:9092" for node in range(3)],
        [f"localhost:{9094 + node}" for node in range(3)],
        published=9094,
        is_secure=True,
    ),
]
