"""A cluster whose nodes each have a network namespace, so that a test can cut their links. It needs
`namespaces.isolated` and `network.create_bridge`.
"""

from harness import network, nodes

ADMIN_PORT, NATIVE_PORT, PEER_PORT = 9191, 9192, 9492


class HostedNode(nodes.Node):
    """A node in a network namespace of its own."""

    def __init__(self, binary, directory, earlier, **rest):
        super().__init__(binary, directory, earlier, **rest)
        self.interface = network.Interface(self.id, directory)
        self.ip = self.interface.ip
        self.admin, self.native, self.peer = (f"{self.ip}:{port}" for port in (ADMIN_PORT, NATIVE_PORT, PEER_PORT))
        self.join(earlier)

    @property
    def bootstrap(self):
        return f"{self.ip}:{self.port}"

    def command(self):
        return [*self.interface.enter, *super().command(), "--advertise", self.ip, "--insecure"]


class HostedCluster(nodes.Cluster):
    node_kind = HostedNode

    def cut_shard(self, firewall, node, shard):
        """Drops everything that one shard of a node gets from the others. Shard 0 replicates the metadata."""
        for side in ("dport", "sport"):
            firewall.block(node, [other.ip for other in self.others(node)], PEER_PORT + shard, side=side)
