"""Switches between two clusters of three nodes and back, with the nemesis's load and ledgers."""

import os
import random

import pytest

from harness import group_ledger, hosts, kafka, ledger
from harness.group_host import SESSION_MS, GroupHost
from harness.mirror_sides import Mirror
from harness.results import until
from programs.nemesis import load

pytestmark = pytest.mark.full


class Workload:
    """A producer and two groups, which keep their ledgers as they move from one cluster to the next."""

    def __init__(self, testbed, chance):
        self.testbed, self.chance = testbed, chance
        self.records, self.host = None, None
        self.members = {protocol: [] for protocol in load.GROUPS}

    def producer(self, cluster):
        """Returns a producer that continues the ledgers of the previous one."""
        previous = self.records
        self.records = load.Records(cluster.bootstrap, self.testbed.mkdir("producer"), self.chance, False)
        if previous:
            self.records.ledgers, self.records.live_keys = previous.ledgers, previous.live_keys
        return self.records

    def start_groups(self, cluster):
        _, words, environment = hosts.kinds(self.testbed.installed)[load.LIBRDKAFKA]()
        log = os.path.join(self.testbed.mkdir("groups"), "members")
        self.host = GroupHost([*words, cluster.bootstrap], environment, log)
        self.testbed.callback(self.host.kill)
        for protocol, members in self.members.items():
            members.append(group_ledger.Member(f"{protocol}-{len(members)}"))
            settings = {"group": protocol, "protocol": protocol, "session_ms": SESSION_MS, "commit_ms": 200}
            self.host.tell(members[-1], do="start", name=members[-1].name, topics=[load.BULK], **settings)

    def stop_groups(self):
        for member in self.host.members.values():
            self.host.send(do="close", name=member.name)
        assert until(True, lambda: all(member.said("closed") for member in self.host.members.values()))

    def ends(self):
        return {log.name: log.acknowledged for log in self.records.ledgers[load.BULK]}

    def expect_new_records(self):
        """Waits until every partition has a new acknowledged record."""
        before = self.ends()
        assert until(True, lambda: all(end > before[name] for name, end in self.ends().items())), self.records.refusals

    def expect_groups_to_catch_up(self):
        ends = self.ends()
        for members in self.members.values():
            assert until([], lambda: group_ledger.missing(members, ends)) == []

    def check(self, cluster):
        reader = kafka.Client(cluster.bootstrap, 3)
        for topic, logs in self.records.ledgers.items():
            messages = reader.messages(topic)
            for log in logs:
                found = [
                    ledger.Read(one.offset(), one.key(), one.value(), one.timestamp()[1], one.headers())
                    for one in messages[log.index]
                ]
                assert (log.faults, log.check_records(found), log.check_state(found)) == ([], None, None), log.name
                assert topic == load.KEYS or len(found) == len(log.records), log.name

        for protocol, members in self.members.items():
            broken = {rule: text for rule, text in group_ledger.checked(members, self.ends()).items() if text}
            assert broken == {}, protocol


def test_a_switch_to_the_standby_and_back_loses_and_repeats_nothing(testbed, new_side, seed):
    chance = random.Random(seed)
    mirror, workload = Mirror(testbed, new_side(3), new_side(3)), Workload(testbed, chance)
    mirror.source.create(load.PARTITIONS, load.TOPICS[load.BULK], load.BULK)
    # The nemesis drops tombstones after 3 s, which a copier that is being killed could legitimately miss.
    mirror.source.create(load.PARTITIONS, load.TOPICS[load.KEYS] | {"delete.retention.ms": 3_600_000}, load.KEYS)

    # The copiers are never stopped, so the one of the first direction is still running during the switch back.
    for direction in (mirror, mirror.reversed()):
        active, standby = direction.source.broker, direction.target.broker
        copier = direction.run("--adopt")
        following = dict.fromkeys([load.BULK, load.KEYS], "following")
        assert until(following, direction.states) == following

        workload.start_groups(active)
        with workload.producer(active) as producer:
            for cluster in (standby, active):
                producer.wants_burst.set()
                chance.choice(cluster.nodes).kill()
                workload.expect_new_records()
                copier.kill()
                copier.start()
                cluster.start()
                workload.expect_groups_to_catch_up()
            workload.stop_groups()
            # This leaves the groups a backlog to take to the other cluster.
            workload.expect_new_records()
        assert producer.refusals == []

        direction.promote("*")

    home = mirror.source.broker
    workload.start_groups(home)
    with workload.producer(home) as producer:
        workload.expect_new_records()
    assert producer.refusals == []
    workload.expect_groups_to_catch_up()
    workload.stop_groups()
    workload.check(home)
