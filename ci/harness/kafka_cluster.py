"""A cluster of Apache Kafka on loopback."""

import os

from harness import brokers


class KafkaCluster:
    """Nodes that are brokers and controllers, with a copy of each partition on each. All listeners have the security
    `protocol`.
    """

    def __init__(self, jars, directory, count, disks=(), protocol="PLAINTEXT", settings=None):
        ports = [(brokers.free_ports(), brokers.free_ports()) for _ in range(count)]
        shared = {
            "controller.quorum.voters": ",".join(
                f"{node}@127.0.0.1:{controller}" for node, (_, controller) in enumerate(ports)
            ),
            "listener.security.protocol.map": f"BROKER:{protocol},CONTROLLER:{protocol}",
            "inter.broker.listener.name": "BROKER",
            **{f"{topic}.replication.factor": count for topic in ("default", "offsets.topic", "transaction.state.log")},
            **dict.fromkeys(["min.insync.replicas", "transaction.state.log.min.isr"], count // 2 + 1),
            **(settings or {}),
        }

        cluster_id = brokers.kafka_uuid()
        self.nodes = []
        for node, (port, controller) in enumerate(ports):
            listener = f"BROKER://127.0.0.1:{port}"
            own = {"listeners": f"{listener},CONTROLLER://127.0.0.1:{controller}", "advertised.listeners": listener}
            self.nodes.append(
                brokers.Kafka(
                    jars,
                    os.path.join(directory, f"node-{node}"),
                    settings=shared | own,
                    node_id=node,
                    port=port,
                    cluster_id=cluster_id,
                    disk=disks[node] if disks else None,
                )
            )

    @property
    def bootstrap(self):
        return ",".join(node.bootstrap for node in self.nodes)

    def start(self):
        self.spawn()
        for node in self.nodes:
            node.wait_until_ready()

    def spawn(self):
        for node in self.nodes:
            node.spawn()

    def kill(self):
        for node in self.nodes:
            node.kill()
