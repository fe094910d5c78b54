"""ci/groups --kill: the broker is killed with -9 at random moments, in the middle of rebalances and commits. It is
started again with the same data and port, while the members of its groups go on. After the restart every acknowledged
commit must be there, and no committed offset may go back. The groups must recover, and in the end every record must be
processed. In a cluster, the coordinator of a group is killed, and all of this must hold before that node returns.
"""
import random
import time

from harness.results import some
from suites.groups import ledger, stage

# Number of members at first, and the limits of their number.
MEMBERS, MEMBERS_MIN, MEMBERS_MAX = 6, 3, 8
PARTITIONS = 12
COMMIT_MS = 20
# Longest time between the beginning of a change and the kill. A rebalance takes a large part of it.
MOMENT_S_MAX = 0.4
DOWN_S_MAX = 0.5
TITLES = ("commits are there after the restart", "no committed offset goes back", "nothing is committed that was not processed")


def run(asked, clients, broker, kafka, results):
    """Plays all rounds. Each client in `clients` has a group of its own. `kafka` looks at the groups from outside.
    """
    seed = asked.seed if asked.seed is not None else random.randrange(1 << 31)
    print(f"seed {seed}, {asked.rounds} rounds")
    groups = [Group(client, kafka, random.Random(seed + at), results) for at, client in enumerate(clients)]
    chance = random.Random(seed - 1)
    try:
        rounds(asked.rounds, fail_over if asked.nodes > 1 else restart, groups, broker, chance)
    finally:
        for group in groups:
            group.stage.end()


def rounds(count, play, groups, broker, chance):
    for group in groups:
        group.began()
    for number in range(1, count + 1):
        print(f"round {number}: {play(number, groups, broker, chance)}")
    for group in groups:
        group.ended()


def restart(number, groups, broker, chance):
    """Plays a round with one broker. Returns its description."""
    killed = kill(groups, broker, chance)
    down_s = chance.random() * DOWN_S_MAX
    time.sleep(down_s)
    ready_s = broker.start()
    return f"{killed}, down {down_s:.2f} s, ready after {ready_s:.2f} s, groups recovered after {recover(number, groups):.1f} s"


def fail_over(number, groups, cluster, chance):
    """Plays a round with a cluster. Returns its description."""
    node = cluster.coordinator(chance.choice(groups).stage.group)
    killed = kill(groups, node, chance)
    cluster.wait_for_successors(node)
    groups[0].stage.kafka.reconnect()
    recovered_s = recover(number, groups)
    return f"{killed}, groups recovered without node {node.id} after {recovered_s:.1f} s, back in sync after {cluster.start():.2f} s"


def kill(groups, broker, chance):
    """Kills a broker during a change of each group. Returns a description."""
    doing, moment_s = [group.change() for group in groups], chance.random() * MOMENT_S_MAX
    time.sleep(moment_s)
    broker.kill()
    return f"{', '.join(doing)}; killed {moment_s * 1000:.0f} ms later"


def recover(number, groups):
    """Checks the commits and waits for the groups. Returns the seconds until they have recovered."""
    began = time.monotonic()
    for group in groups:
        group.compare(number)
    for group in groups:
        group.recovered(number)
    return time.monotonic() - began


class Group:
    def __init__(self, client, kafka, chance, results):
        self.client, self.chance, self.results = client, chance, results
        self.stage = stage.Stage(client, kafka, f"killed-{client.protocol}", {f"killed-{client.protocol}": PARTITIONS}, commit_ms=COMMIT_MS)
        self.started, self.committed, self.leaving = 0, {}, set()

    def judge(self, number, title, faults):
        fault = some(faults)
        self.results.judge(self.client.name, "kill", f"round {number}, {title}: {fault}" if fault else "")

    def began(self):
        for _ in range(MEMBERS):
            self.join()
        self.stage.until_balanced()
        self.stage.progressed()

    def join(self):
        self.started += 1
        self.stage.alone(f"m{self.started:03}")
        return f"m{self.started:03}"

    def staying(self):
        return [name for name, member in self.stage.members.items() if member in self.stage.living() and name not in self.leaving]

    def change(self):
        """Begins a change that leads to a rebalance, or no change. Returns its description."""
        there = self.staying()
        ways = ["steady"]
        ways += ["join"] * (len(there) < MEMBERS_MAX)
        ways += ["leave", "member killed"] * (len(there) > MEMBERS_MIN)
        way = self.chance.choice(ways)
        if way == "join":
            return f"{self.join()} joins"
        if way == "steady":
            return "commits only"
        name = self.chance.choice(there)
        if way == "member killed":
            self.stage.kill(name)
            return f"{name} is killed"
        self.leaving.add(name)
        self.stage.hosts[name].tell(self.stage.members[name], do="close", name=self.stage.members[name].name)
        return f"{name} leaves"

    def compare(self, number):
        """Checks the committed offsets after a restart: none is below an acknowledged commit, none has gone back, and
        none is beyond the processed records.
        """
        asked_at = time.monotonic_ns()
        found = {place: offset for place, (offset, _) in self.stage.kafka.committed(self.stage.group).items()}
        members = list(self.stage.members.values())
        acknowledged = {}
        for at, place, offset, name in ledger.acks(members):
            if at < asked_at and offset >= acknowledged.get(place, (0, ""))[0]:
                acknowledged[place] = (offset, name)
        self.judge(number, TITLES[0], [f"{place}: {name} had {offset} acknowledged, OffsetFetch says {found.get(place, 'nothing')}"
                                       for place, (offset, name) in sorted(acknowledged.items()) if found.get(place, -1) < offset])
        self.judge(number, TITLES[1], [f"{place}: {before}, then {found.get(place, 'nothing')}" for place, before in sorted(self.committed.items())
                                       if found.get(place, -1) < before])
        done = ledger.processed(members)
        self.judge(number, TITLES[2], [f"{place}: {offset} is committed, {done.get(place, 0)} was processed" for place, offset in
                                       sorted(found.items()) if offset > done.get(place, 0)])
        self.committed = found

    def recovered(self, number):
        self.stage.until(lambda: all(self.stage.members[name].said("closed") for name in self.leaving), "those that leave are gone")
        self.stage.until_balanced()
        self.stage.progressed(5)
        self.judge(number, "the group recovers", [])

    def ended(self):
        self.stage.drained()
        self.stage.close_all()
        for title, fault in self.stage.judged().items():
            self.judge("all", title, [fault] if fault else [])
            print(f"{self.client.name}, {title}: {fault or 'holds'}")
