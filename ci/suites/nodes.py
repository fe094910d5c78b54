"""A cluster of ouzel processes on loopback. A suite starts and stops it like one broker, and can reach each node."""
import json
import os
import time

from suites import brokers, wire
from suites.results import until

WHOLE_WITHIN_S = 60
# Time between two looks at the state of a cluster.
LOOK_S = 0.05
REPLICAS_MAX = 3
METADATA_SET = 0


class Node(brokers.Ouzel):
    """A node that joins the `earlier` nodes. If it has a `disk` (vdisk.py), its data is on that disk."""

    def __init__(self, binary, directory, earlier, disk=None, **rest):
        self.id, self.disk = len(earlier) + 1, disk
        super().__init__(binary, os.path.join(directory, f"node-{self.id}"), **rest)
        self.peer = f"127.0.0.1:{brokers.free_ports(self.shards)}"
        join = ["--join", ",".join(node.peer for node in earlier)] if earlier else []
        self.extra = ["--node-id", self.id, "--peer", self.peer, *join]
        if disk:
            self.data = os.path.join(disk.mount, "data")

    def replica_sets(self):
        status, body = self.get("/api/v1/cluster")
        if status != 200:
            raise RuntimeError(f"node {self.id} responds with status {status}: {body}")
        return json.loads(body)["replica_sets"]

    def leaders(self, topic):
        """Returns partition -> id of its leader, as this node tells it to Kafka's clients."""
        with wire.Client(self.bootstrap) as client:
            return {index: leader for (_, index), leader in client.leaders(topic).items()}


class Cluster:
    """Several nodes. `bootstrap` and `native` list the addresses of all of them."""

    def __init__(self, binary, directory, count, disks=(), **rest):
        self.name, self.nodes, self.replicas = f"ouzel on {count} nodes", [], min(count, REPLICAS_MAX)
        for disk in disks or [None] * count:
            self.nodes.append(Node(binary, directory, self.nodes, disk, **rest))
        self.bootstrap = ",".join(node.bootstrap for node in self.nodes)
        self.native = ",".join(node.native for node in self.nodes)

    def __enter__(self):
        try:
            self.start()
        except BaseException:
            self.kill()
            raise
        return self

    def __exit__(self, *_):
        self.kill()

    def node(self, node_id):
        return next(node for node in self.nodes if node.id == node_id)

    def start(self):
        """Starts the nodes that do not run. Returns the seconds until the cluster is whole."""
        started, down = time.monotonic(), [node for node in self.nodes if not node.runs()]
        for node in down:
            # Only a kill or a stop by the suite may end a node.
            if node.process and node.process.returncode not in (0, -9):
                raise RuntimeError(f"node {node.id} ended with {node.process.returncode}; its log: {node.log}")
            node.spawn()
        for node in down:
            node.wait_until_ready()
        self.wait_until_whole()
        return time.monotonic() - started

    def wait_until_whole(self):
        if lack := until(None, self.lack, WHOLE_WITHIN_S, LOOK_S):
            raise RuntimeError(f"the cluster is not whole after {WHOLE_WITHIN_S} s: {lack}")

    def lack(self):
        """Returns the reason why the cluster is not whole, or None. In a whole cluster, all nodes name the same leader
        for each replica set, and all replicas are in sync.
        """
        self.expect_running()
        views = []
        for node in self.nodes:
            sets = node.replica_sets()
            for one in sets:
                wanted = self.replicas if one["id"] == METADATA_SET else len(one["replicas"])
                if one["leader"] is None or len(one["in_sync"]) < wanted:
                    return f"node {node.id} reports {one}"
            views.append({one["id"]: (one["leader"], one["term"]) for one in sets})
        return None if all(view and view == views[0] for view in views) else f"the nodes name these leaders and terms: {views}"

    def wait_for_successors(self, away):
        """Waits until no other node names this node as a leader."""
        def is_named():
            return any(one["leader"] == away.id for node in self.nodes if node is not away for one in node.replica_sets())
        if until(False, is_named, WHOLE_WITHIN_S, LOOK_S):
            raise RuntimeError(f"node {away.id} is still named as a leader after {WHOLE_WITHIN_S} s")

    def wait_for_preferred_leaders(self):
        def displaced():
            return [one for one in self.nodes[0].replica_sets() if one["id"] != METADATA_SET and one["leader"] != one["replicas"][0]]
        if sets := until([], displaced, WHOLE_WITHIN_S):
            raise RuntimeError(f"the first replica does not lead after {WHOLE_WITHIN_S} s: {sets[0]}")

    def expect_running(self, but=()):
        for node in self.nodes:
            if node not in but and not node.runs():
                raise RuntimeError(f"node {node.id} ended with {node.process.returncode}; its log: {node.log}")

    def coordinator(self, group):
        """Returns the node that coordinates a group."""
        self.wait_until_whole()
        with wire.Client(self.bootstrap) as client:
            return self.node(client.coordinator(group))

    def run(self, *words, **rest):
        """Runs an ouzel command against the last node. Returns its output."""
        return self.nodes[-1].run(*words, **rest)

    def stop(self):
        """Stops one node after the other. Returns whether all end with status 0."""
        return all([node.stop() for node in self.nodes])

    def kill(self):
        for node in self.nodes:
            node.kill()


def ouzel(binary, directory, count, **rest):
    """Returns a cluster, or a broker without peers if `count` is 1."""
    return Cluster(binary, directory, count, **rest) if count > 1 else brokers.Ouzel(binary, directory, **rest)
