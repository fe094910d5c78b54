"""With --rounds, the broker is killed with -9 at random moments, in the middle of rebalances and commits. It is
started again with the same data and port, while the members of its groups go on. After the restart every acknowledged
commit must be there, and no committed offset may go back. The groups must recover, and in the end every record must be
processed. In a cluster, the coordinator of a group is killed, and all of this must hold before that node returns.
"""

import random
import time

from harness import group_ledger
from harness.options import only_if

from .clients import MIXED, has_native_port
from .group import Group

# Number of members at first, and the limits of their number.
MEMBERS, MEMBERS_MIN, MEMBERS_MAX = 6, 3, 8
PARTITIONS = 12
COMMIT_MS = 20
# Longest time between the beginning of a change and the kill. A rebalance takes a large part of it.
MOMENT_S_MAX = 0.4
DOWN_S_MAX = 0.5


@only_if(lambda options: options.rounds and not options.bootstrap)
def test_groups_keep_their_commits_and_recover(broker, admin, new_client, testbed, options, seed):
    groups = []
    for index, name in enumerate(
        ["confluent-kafka", MIXED if has_native_port(options) else "confluent-kafka+consumer"]
    ):
        groups.append(ChangingGroup(new_client(name), admin, random.Random(seed + index)))
        testbed.callback(groups[-1].end)
    for group in groups:
        group.begin()

    play = fail_over if options.nodes > 1 else restart
    chance = random.Random(seed - 1)
    for number in range(1, options.rounds + 1):
        print(f"round {number}: {play(groups, broker, chance)}")

    for group in groups:
        group.drained()
        group.close_all()
        assert group.faults() == {}


def restart(groups, broker, chance):
    """Plays a round with one broker. Returns its description."""
    killed = kill(groups, broker, chance)
    down_s = chance.random() * DOWN_S_MAX
    time.sleep(down_s)
    ready_s = broker.start()
    return f"{killed}, down {down_s:.2f} s, ready after {ready_s:.2f} s, groups recovered after {recover(groups):.1f} s"


def fail_over(groups, cluster, chance):
    """Plays a round with a cluster. Returns its description."""
    node = cluster.coordinator(chance.choice(groups).name)
    killed = kill(groups, node, chance)
    cluster.wait_for_successors(node)
    groups[0].kafka.reconnect()
    recovered_s = recover(groups)
    return f"{killed}, groups recovered without node {node.id} after {recovered_s:.1f} s, back in sync after {cluster.start():.2f} s"


def kill(groups, broker, chance):
    """Kills a broker during a change of each group. Returns a description."""
    doing, moment_s = [group.change() for group in groups], chance.random() * MOMENT_S_MAX
    time.sleep(moment_s)
    broker.kill()
    return f"{', '.join(doing)}; killed {moment_s * 1000:.0f} ms later"


def recover(groups):
    """Checks the commits and waits for the groups. Returns the seconds until they have recovered."""
    began = time.monotonic()
    for group in groups:
        group.compare()
    for group in groups:
        group.recovered()
    return time.monotonic() - began


class ChangingGroup(Group):
    """A group whose members join, leave and are killed at random."""

    def __init__(self, client, admin, chance):
        name = f"killed-{client.protocol}"
        super().__init__(client, admin, name, {name: PARTITIONS}, commit_ms=COMMIT_MS)
        self.chance, self.started, self.committed, self.leaving = chance, 0, {}, set()

    def begin(self):
        for _ in range(MEMBERS):
            self.join()
        self.until_balanced()
        self.progressed()

    def join(self):
        self.started += 1
        self.alone(f"m{self.started:03}")
        return f"m{self.started:03}"

    def staying(self):
        return [name for name, member in self.members.items() if member in self.living() and name not in self.leaving]

    def change(self):
        """Begins a change that leads to a rebalance, or no change. Returns its description."""
        there = self.staying()
        ways = ["steady"]
        ways += ["join"] if len(there) < MEMBERS_MAX else []
        ways += ["leave", "member killed"] if len(there) > MEMBERS_MIN else []
        way = self.chance.choice(ways)
        if way == "join":
            return f"{self.join()} joins"
        if way == "steady":
            return "commits only"
        name = self.chance.choice(there)
        if way == "member killed":
            self.kill(name)
            return f"{name} is killed"
        self.leaving.add(name)
        self.ask_to_close(name)
        return f"{name} leaves"

    def compare(self):
        """Checks the committed offsets after a restart: none is below an acknowledged commit, none has gone back, and
        none is beyond the processed records.
        """
        asked_at = time.monotonic_ns()
        found = {place: offset for place, (offset, _) in self.kafka.committed(self.name).items()}
        responded_at = time.monotonic_ns()

        for at, place, offset, name in group_ledger.acks(self.members.values()):
            if at < asked_at:
                assert found.get(place, -1) >= offset, f"{place}: an acknowledged commit of {name} is lost"
        for place, before in self.committed.items():
            assert found.get(place, -1) >= before, f"{place}: the committed offset went back"

        def were_processed():
            done = group_ledger.processed(self.members.values(), before=responded_at)
            return all(offset <= done.get(place, 0) for place, offset in found.items())

        # Earlier events may still be in the pipes of the members.
        self.until(were_processed, f"the ledgers show that {found} was processed before its commit")
        self.committed = found

    def recovered(self):
        self.until(lambda: all(self.members[name].said("closed") for name in self.leaving), "those that leave are gone")
        self.until_balanced()
        self.progressed(5)
