"""The short-lived clients of `--aged`. They fill the tables that grow with the age of a cluster, and keep them full.

The tables of members and topics stay as they are: only live clients fill them, and the load needs new entries in them.
"""

import collections
import contextlib
import itertools
import re
import time

from harness import queues, schemas, wire
from harness.results import until
from harness.transactions.errors import POLICY_VIOLATION, SHARE_SESSION_LIMIT_REACHED
from programs.nemesis import load, machines, probes
from programs.nemesis.queues.load import beginning_of, topic_id_at

TOPIC, PARTITIONS = "jobs", 48
# A node remembers one producer of one partition for each 8 KiB of its memory.
NODE_PRODUCERS = machines.TINY_MEMORY_MIB * 1024 // 8
# Large entries fill a table quickly, and small ones fill the rest.
ID_BYTES, GROUP_OFFSETS, SESSION_PARTITIONS = (30_000, 1000, 10), (16, 1), (512, 32, 1)
NOTE = "x" * 4096
COORDINATOR_NOT_AVAILABLE = 15
# The requests of a turn. The turns for each size of entries, at the start and between two rounds.
TURN_REQUESTS, FILL_TURNS_MAX, TOP_UP_TURNS_MAX = 16, 200, 3


class Aging:
    def __init__(self, cluster, history):
        self.cluster, self.history, self.numbers = cluster, history, itertools.count()
        # Node -> the connections that hold fetch sessions, and those that hold share sessions.
        self.sessions, self.share_sessions = collections.defaultdict(list), collections.defaultdict(list)

    def fill(self, transactional_ids, groups):
        """Fills the tables. A full table refuses newcomers, so the ids and groups of the load come first. `groups` has
        the topic of each group.
        """
        with wire.Client(self.cluster.bootstrap) as client:
            client.create_topics([TOPIC], PARTITIONS, load.COMMON.items(), 3)
            topic_id = topic_id_at(client, TOPIC)
        self.cluster.wait_until_whole()
        self.cluster.wait_for_preferred_leaders()
        self.register(transactional_ids, lambda connection, names: connection.init_producers(names))
        self.register(
            groups,
            lambda connection, names: commit(connection, {name: groups[name] for name in names}, load.PARTITIONS, ""),
        )
        self.fill_settings()

        # Each entry has three copies. The surplus is for the nodes with less than their share of the partitions.
        producers = int(1.5 * NODE_PRODUCERS * len(self.cluster.nodes) / 3 / PARTITIONS)
        for node in self.cluster.nodes:
            for table in self.fill_node(node, producers, FILL_TURNS_MAX, wire.WITHIN_MS / 1000):
                self.history.note("coverage", f"the {table} of node {node.id} have not reached their limit")
            self.fill_share_sessions(node, topic_id)
        counts = [producer_count(node) for node in self.cluster.nodes]
        if max(counts) < NODE_PRODUCERS:
            self.history.note("coverage", f"the nodes have only {counts} of {NODE_PRODUCERS} producers")
        print(
            f"aged: the nodes have {counts} producers, {list(map(len, self.sessions.values()))} fetch sessions "
            f"and {list(map(len, self.share_sessions.values()))} share sessions"
        )

    def top_up(self):
        """Takes the room that new nodes, restarts and evictions have made."""
        # Share sessions that pile up would take the memory of the load's members.
        for node in self.cluster.nodes:
            with contextlib.suppress(OSError):
                self.fill_node(node, TURN_REQUESTS, TOP_UP_TURNS_MAX, probes.RESPONSE_S_MAX)

    def fill_settings(self):
        """Gives groups settings up to the limit. They use the memory of topics, so half of them must leave again."""
        names = []
        with wire.Client(self.cluster.bootstrap) as client:
            for _ in range(FILL_TURNS_MAX):
                names += self.names()
                if POLICY_VIOLATION in schemas.errors(configure(client, names[-TURN_REQUESTS:], {queues.ORDER: "key"})):
                    break
            else:
                self.history.note("coverage", "the settings of groups have not reached their limit")
            for name in names[::2]:
                configure(client, [name], {})

    def fill_share_sessions(self, node, topic_id):
        """Opens share sessions up to the limit. They use the memory of members, so half of them must leave again."""
        fields = queues.share_fields("idle", "idle", queues.OPENING, topic_id, dict.fromkeys(range(PARTITIONS), ())) | {
            "MaxWaitMs": 0
        }
        connections = self.share_sessions[node]
        for _ in range(FILL_TURNS_MAX):
            connections.append(wire.Client(node.bootstrap))
            if connections[-1].request("ShareFetch", 1, **fields)["ErrorCode"] == SHARE_SESSION_LIMIT_REACHED:
                break
        else:
            self.history.note("coverage", f"the share sessions of node {node.id} have not reached their limit")
        for _ in connections[::2]:
            connections.pop().socket.close()

    def register(self, names, send):
        """Sends a request for each name to all nodes, until its coordinator has accepted it."""
        waiting = list(names)

        def attempt():
            for node in self.cluster.nodes:
                with wire.Client(node.bootstrap) as connection:
                    waiting[:] = [
                        name for name, response in zip(waiting, send(connection, waiting)) if schemas.errors(response)
                    ]
            return waiting

        if until([], attempt):
            raise RuntimeError(f"no coordinator accepts {waiting[0]}")

    def fill_node(self, node, producers, turns_max, within_s):
        """Returns the names of the tables that have not refused an entry of each size."""

        def fills(add, sizes):
            return all(any(add(size) for _ in range(turns_max)) for size in sizes)

        with wire.Client(node.bootstrap, within_s) as connection:
            add_producers(node, connection, producers)
            are_full = {
                "transactional ids": fills(lambda size: self.add_ids(connection, size), ID_BYTES),
                "groups": fills(lambda size: self.add_groups(connection, size), GROUP_OFFSETS),
                "fetch sessions": fills(lambda size: self.add_sessions(node, size, within_s), SESSION_PARTITIONS),
            }
        return [table for table, is_full in are_full.items() if not is_full]

    def names(self):
        """Returns the new names of a turn. A node takes those that it coordinates."""
        return [f"idle-{next(self.numbers)}" for _ in range(TURN_REQUESTS)]

    def add_ids(self, connection, size):
        """Returns whether the table is full. So do the next two methods."""
        return COORDINATOR_NOT_AVAILABLE in schemas.errors(
            connection.init_producers([name.rjust(size, "x") for name in self.names()])
        )

    def add_groups(self, connection, offsets):
        # Share groups are in the same table.
        connection.pipeline("AlterShareGroupOffsets", 0, [beginning_of(name, TOPIC, offsets) for name in self.names()])
        return POLICY_VIOLATION in schemas.errors(commit(connection, dict.fromkeys(self.names(), TOPIC), offsets, NOTE))

    def add_sessions(self, node, partitions, within_s):
        # Each shard has a table, and the node chooses the shard of a connection.
        opened = [
            connection for _ in range(2 * node.shards) if (connection := open_session(node, partitions, within_s))
        ]
        self.sessions[node] += opened
        return not opened


def add_producers(node, connection, count):
    """Lets new producers write one batch to each partition that a node leads."""
    led = [index for (_, index), leader in connection.leaders(TOPIC).items() if leader == node.id]
    requests = []
    for producer in connection.init_producers([None] * count):
        batch = wire.batch(b"job", timestamp=int(time.time() * 1000), producer=(producer["ProducerId"], 0, 0))
        rows = [{"Index": index, "Records": batch} for index in led]
        requests.append(
            {"Acks": -1, "TimeoutMs": wire.WITHIN_MS, "TopicData": [{"Name": TOPIC, "PartitionData": rows}]}
        )
    for start in range(0, count, TURN_REQUESTS):
        connection.pipeline("Produce", 3, requests[start : start + TURN_REQUESTS])


def commit(connection, groups, partitions, note):
    """Commits offset 0 for the first partitions of each group's topic. Returns the responses."""
    rows = [{"PartitionIndex": index, "CommittedMetadata": note} for index in range(partitions)]
    return connection.pipeline(
        "OffsetCommit",
        7,
        [{"GroupId": group, "Topics": [{"Name": topic, "Partitions": rows}]} for group, topic in groups.items()],
    )


def configure(connection, groups, settings):
    """Replaces all settings of these groups. Returns the responses."""
    return connection.pipeline("AlterConfigs", 2, [queues.settings_fields(group, settings) for group in groups])


def open_session(node, partitions, within_s):
    """Returns a connection with a fetch session, or None. A session also keeps partitions that do not exist."""
    connection = wire.Client(node.bootstrap, within_s)
    rows = [{"Partition": PARTITIONS + index} for index in range(partitions)]
    if connection.request("Fetch", 7, ReplicaId=-1, SessionEpoch=0, Topics=[{"Topic": TOPIC, "Partitions": rows}])[
        "SessionId"
    ]:
        return connection
    connection.socket.close()
    return None


def producer_count(node):
    return sum(map(int, re.findall(r"(?m)^ouzel_idempotent_producers\{.*\} (\d+)", node.get("/metrics")[1])))
