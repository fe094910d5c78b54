"""A run in which each round has a mistake of an operator, and up to two other faults."""

import glob
import os
import random
import shutil
import time

from harness import wire
from programs.nemesis import load, moves, run
from programs.nemesis.mistakes import CHECKS, canaries, kinds, remedies
from programs.nemesis.overlaps import run as overlaps
from programs.nemesis.overlaps import watchers

# Peers notice the snapshot of a running node if it is some seconds old (docs/guides/snapshots.md).
SNAPSHOT_AGE_S = 5
# Time in which a new topic gets canaries, and time in which a node that has returned could delete files.
WRITTEN_S, DELETED_S = 2, 3
# The share of the rounds that have a topic without replicas.
ONLY_COPIES_SHARE = 0.5


class Run(overlaps.Run):
    checks = overlaps.Run.checks | CHECKS

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.canaries, self.operator = canaries.Canaries(), None
        self.probes.turns.append((self.canaries.write, watchers.TURN_S))
        self.own_topics[canaries.TOPIC] = load.COMMON
        self.topics.append(canaries.TOPIC)
        self.reassigned.append(canaries.TOPIC)

    def play(self, names, *rest):
        # A mistake destroys data on one node already.
        self.companions = [name for name in names if name not in {*kinds.MISTAKES, *overlaps.DESTRUCTIVE}]
        return super().play([name for name in names if name in kinds.MISTAKES], *rest)

    def with_tiering(self, topic, settings):
        # The search for canaries covers only the disks. Their topics have chunks nevertheless, for the backups.
        return settings if topic == canaries.TOPIC else super().with_tiering(topic, settings)

    def rounds(self, mistakes):
        chance = random.Random(f"{self.seed} rounds")
        for mistake in mistakes:
            names = chance.sample(self.companions, min(len(self.companions), chance.choice(overlaps.ROUND_FAULTS) - 1))
            # An outage ends all nodes, and a rescue needs a leader of the metadata.
            names.insert(0 if mistake in ("outage", "rescue") else chance.randint(0, len(names)), mistake)
            yield names

    def moving_round(self, number, names, chance):
        if "removed" in names:
            return self.heal() and self.remove_node(chance) and self.strike(number, names, chance, has_moves=True)
        return super().moving_round(number, names, chance)

    def rest(self, chance):
        """Makes no pause, because `strike` has one in which the snapshot ages."""
        if self.aging:
            self.aging.top_up()

    def remove_node(self, chance):
        """Removes a node, dead or running. Returns whether it has left."""
        if len(self.cluster.nodes) == min(self.node_counts):
            with moves.join(self.cluster, chance):
                self.probes.watch_new_nodes()
        node, is_dead = chance.choice(self.cluster.nodes), chance.random() < 0.5
        print(f"{time.monotonic() - self.began:4.0f} s  node {node.id} is {('killed and ' if is_dead else '')}removed")
        node.take_snapshot()
        if is_dead:
            node.end()
        self.cluster.let_leave(node)
        self.cluster.order("remove", node.id, "--no-wait")
        if self.outlast(lambda: self.cluster.strangers() or node.runs()):
            raise RuntimeError(
                f"node {node.id} has not left: {self.cluster.nodes[0].complaint(run.STATUS_S_MAX) or self.cluster.moving()}"
            )
        return True

    def strike(self, number, names, chance, has_moves):
        node = self.cluster.leaving[-1] if "removed" in names else chance.choice(self.cluster.nodes)
        if "rescue" in names or chance.random() < ONLY_COPIES_SHARE:
            self.create_only_copies(f"{kinds.ONLY_COPIES}{number}")
        if node in self.cluster.nodes:
            node.take_snapshot()
        with self.reassigning(chance):
            time.sleep(SNAPSHOT_AGE_S)
        self.canaries.note_tiers(self.cluster.nodes[0])
        self.operator, self.reserved = remedies.Operator(self.cluster, self.history, self.canaries, node), {node.id}

        if is_whole := super().strike(number, names, chance, has_moves):
            self.judge_canaries()
            self.tidy_up(node)
        return is_whole

    def create_only_copies(self, topic):
        with wire.Client(self.cluster.bootstrap) as client:
            client.create_topics([topic], 2 * len(self.cluster.nodes), load.COMMON.items(), 1)
        self.canaries.topics.add(topic)
        time.sleep(WRITTEN_S)

    def begin(self, kind, chance):
        if kind not in kinds.MISTAKES:
            return super().begin(kind, chance)
        self.reserved = set()
        return kinds.MISTAKES[kind](self.operator, chance)

    def make_room(self, kind, held, chance):
        self.attend(self.operator.node)
        super().make_room(kind, held, chance)

    def attend(self, node):
        return self.operator and node is self.operator.node and node in self.cluster.nodes and self.operator.attend()

    def recover(self, ended):
        if self.operator.clone:
            self.operator.retire_clone()
        if self.operator.node in self.cluster.leaving:
            self.operator.expect_refusal(self.operator.node, "empty")
        return super().recover(ended)

    def judge_canaries(self):
        now = time.monotonic()
        self.note(self.canaries.silent_losses(self.reader), now)
        time.sleep(max(0, now + DELETED_S - time.monotonic()))
        self.note(self.canaries.disk_faults([*self.cluster.nodes, *self.cluster.leaving]), now)

    def tidy_up(self, node):
        """Removes the topic without replicas, and the files that the nodes have kept for the operator."""
        self.operator, node.flags = None, []
        node.drop_snapshot()
        for topic in self.canaries.topics - {canaries.TOPIC}:
            self.canaries.topics.remove(topic)
            self.cluster.nodes[0].run("topic", "delete", topic)
        for one in self.cluster.nodes:
            for path in glob.glob(os.path.join(one.data, "*", "kept-*")):
                shutil.rmtree(path)

    def judge_files(self):
        super().judge_files()
        self.note(self.canaries.disk_faults(self.cluster.nodes))

    def outcome(self):
        if not self.canaries.acked:
            self.history.note("coverage", "no canary was acknowledged")
        # An accepted loss lowers a high watermark.
        for place in [place for place in self.history.watermarks if place[0].startswith(kinds.ONLY_COPIES)]:
            del self.history.watermarks[place]
        return super().outcome()
