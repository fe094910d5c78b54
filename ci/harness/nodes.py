"""A cluster of ouzel processes on loopback. A suite starts and stops it like one broker, and can reach each node."""

import json
import os
import re
import subprocess
import time

from harness import brokers, wire
from harness.results import until

WHOLE_WITHIN_S = 60
# Time between two looks at the state of a cluster.
LOOK_S = 0.05
METADATA_SET, VOTERS_MAX = 0, 5
# The words of `ouzel cluster status` when all is well.
WELL = "all replicas are in sync"
# The startup banner, whose lines have no log level.
BANNER = re.compile(r"\n  ouzel .*\n\n(?:  .*\n)+\n?")


class Node(brokers.Ouzel):
    """A node that joins the `earlier` nodes. If it has a `disk` (vdisk.py), its data is on that disk."""

    def __init__(self, binary, directory, earlier, disk=None, **rest):
        self.id, self.disk = max((node.id for node in earlier), default=0) + 1, disk
        super().__init__(binary, os.path.join(directory, f"node-{self.id}"), **rest)
        self.peer = f"127.0.0.1:{brokers.free_ports(self.shards)}"
        self.join(earlier)
        if disk:
            self.data = os.path.join(disk.mount, "data")

    def join(self, nodes):
        """Sets the nodes that the next start names in `--join`."""
        join = ["--join", ",".join(node.peer for node in nodes)] if nodes else []
        self.extra = ["--node-id", self.id, "--peer", self.peer, *join]

    def stand_alone(self):
        """Makes the next start that of a broker without peers."""
        self.extra = ["--node-id", self.id]

    def end(self, is_clean=False):
        """Ends the node on purpose, with SIGTERM if `is_clean`. A node that has ended by itself keeps its exit code."""
        if self.runs():
            if not is_clean:
                self.kill()
            elif not self.stop():
                return
            self.process = None

    def has_failed(self):
        return self.process is not None and not self.runs()

    def last_words(self):
        with open(self.log, errors="replace") as log:
            lines = BANNER.sub("", log.read()).splitlines()[-5:]
        return " / ".join(line.strip()[:400] for line in lines if " INFO " not in line and " WARN " not in line)

    def api(self, path, within_s=10):
        """Returns the JSON of a path below /api/v1. Raises OSError if the node does not give it."""
        status, body = self.get(f"/api/v1/{path}", within_s)
        if status != 200:
            raise OSError(f"node {self.id} responds to {path} with status {status}: {body.strip()[:300]}")
        return json.loads(body)

    def replica_sets(self):
        return self.api("cluster")["replica_sets"]

    def ask(self, *words, within_s):
        """Runs a command of `ouzel cluster`. Returns the exit code and the output; the code is None after a timeout."""
        try:
            done = subprocess.run(
                [self.binary, "cluster", *words],
                env={**os.environ, "OUZEL_ADMIN": self.admin, "OUZEL_BOOTSTRAP": self.native},
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                text=True,
                timeout=within_s,
            )
        except subprocess.TimeoutExpired:
            return None, f"no result within {within_s} s"
        return done.returncode, done.stdout

    def complaint(self, within_s):
        """Returns the first lines of `ouzel cluster status`, or None if they say that all is well."""
        # --admin skips the cross-check with the broker, which can use up the whole timeout during a fault.
        output = self.ask("status", "--admin", self.admin, within_s=within_s)[1]
        return (
            None if WELL in output else f"the status of node {self.id} is: {' / '.join(output.splitlines()[:4])[:400]}"
        )

    def leaders(self, topic):
        """Returns partition -> id of its leader, as this node tells it to Kafka's clients."""
        with wire.Client(self.bootstrap) as client:
            return {index: leader for (_, index), leader in client.leaders(topic).items()}


class Cluster:
    """Several nodes. `bootstrap` and `native` list the addresses of all of them."""

    node_kind = Node

    def __init__(self, binary, directory, count, disks=(), **rest):
        self.binary, self.directory, self.rest = binary, directory, rest
        # A node that leaves is no longer among `nodes`, although it may still run.
        self.name, self.nodes, self.leaving = f"ouzel on {count} nodes", [], []
        for number in range(count):
            self.add(*disks[number : number + 1])

    @property
    def bootstrap(self):
        return ",".join(node.bootstrap for node in self.nodes)

    @property
    def native(self):
        return ",".join(node.native for node in self.nodes)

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

    def others(self, *some):
        return [node for node in self.nodes if node not in some]

    def add(self, *disk):
        """Adds a node that joins the others at its start. Returns it."""
        self.nodes.append(self.node_kind(self.binary, self.directory, self.nodes, *disk, **self.rest))
        return self.nodes[-1]

    def let_leave(self, node):
        """Stops counting on a node that is being removed."""
        self.nodes.remove(node)
        self.leaving.append(node)

    def strangers(self):
        """Returns the ids of the members that a node lists, and that are not among `nodes`."""
        listed = {member["id"] for node in self.nodes for member in node.api("cluster/moves")["nodes"]}
        return sorted(listed - {node.id for node in self.nodes})

    def moving(self):
        """Returns a description of the moves of partitions, or None if there are none."""
        moves = self.nodes[0].api("cluster/moves")
        return f"{moves['count']} partitions move, such as {moves['moves'][0]}" if moves["count"] else None

    def replicas_of(self, topic):
        """Returns the ids of the nodes that have each partition."""
        return [partition["replicas"] for partition in self.nodes[0].api(f"topics/{topic}")["partitions"]]

    def move(self, topic, replicas):
        """Moves a topic with one partition to the nodes with these ids, and waits until the cluster is whole."""
        with wire.Client(self.bootstrap) as client:
            client.reassign(topic, [replicas])
        if not until(True, lambda: self.replicas_of(topic) == [replicas] and not self.moving()):
            raise RuntimeError(f"{topic} is on the nodes {self.replicas_of(topic)}, and {self.moving()}")
        self.wait_until_whole()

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

    def restart_in_turn(self):
        """Restarts one node after the other, each when the cluster is whole."""
        for node in self.nodes:
            node.end(is_clean=True)
            self.start()

    def wait_until_whole(self):
        if lack := until(None, self.lack, WHOLE_WITHIN_S, LOOK_S):
            raise RuntimeError(f"the cluster is not whole after {WHOLE_WITHIN_S} s: {lack}")

    def lack(self):
        """Returns the reason why the cluster is not whole, or None. In a whole cluster, all nodes name the same leader
        for each replica set, and all replicas are in sync.
        """
        self.expect_running()
        views, voters = [], min((len(self.nodes) - 1) | 1, VOTERS_MAX)
        for node in self.nodes:
            try:
                sets = node.replica_sets()
            except OSError as error:
                return f"a node does not tell its state: {error}"
            for one in sets:
                wanted = voters if one["id"] == METADATA_SET else len(one["replicas"])
                if one["leader"] is None or len(one["in_sync"]) < wanted:
                    return f"node {node.id} reports {one}"
            views.append({one["id"]: (one["leader"], one["term"]) for one in sets})
        # A broker without peers has no replica sets.
        is_agreed = len(views) == 1 or all(view and view == views[0] for view in views)
        return None if is_agreed else f"the nodes name these leaders and terms: {views}"

    def wait_for_successors(self, away):
        """Waits until no other node names this node as a leader."""

        def is_named():
            return any(
                one["leader"] == away.id for node in self.nodes if node is not away for one in node.replica_sets()
            )

        if until(False, is_named, WHOLE_WITHIN_S, LOOK_S):
            raise RuntimeError(f"node {away.id} is still named as a leader after {WHOLE_WITHIN_S} s")

    def wait_for_preferred_leaders(self):
        def displaced():
            return [
                one
                for one in self.nodes[0].replica_sets()
                if one["id"] != METADATA_SET and one["leader"] != one["replicas"][0]
            ]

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

    def order(self, *words):
        """Runs a command of `ouzel cluster` against the first node. Returns its output."""
        status, output = self.nodes[0].ask(*map(str, words), within_s=brokers.COMMAND_WITHIN_S)
        if status != 0:
            raise RuntimeError(f"ouzel cluster {' '.join(map(str, words))} ended with {status}: {output[-1000:]}")
        return output

    def rescue(self, *lost):
        """Asks the first node for the plan of a rescue from the nodes with these ids, and accepts it. Returns the
        output.
        """
        shown = self.nodes[0].ask("rescue", *map(str, lost), within_s=brokers.COMMAND_WITHIN_S)[1]
        return self.order("rescue", *lost, "--accept-loss", "--plan", shown.partition("--plan ")[2][:8] or "none")

    def stop(self):
        """Stops one node after the other. Returns whether all end with status 0."""
        return all([node.stop() for node in self.nodes])

    def kill(self):
        for node in [*self.nodes, *self.leaving]:
            node.kill()


def nodes_of(broker):
    """Returns the nodes of a cluster, or a broker without peers as the only node."""
    return getattr(broker, "nodes", [broker])


def ouzel(binary, directory, count, **rest):
    """Returns a cluster, or a broker without peers if `count` is 1."""
    return Cluster(binary, directory, count, **rest) if count > 1 else brokers.Ouzel(binary, directory, **rest)
