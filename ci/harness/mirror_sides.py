"""The two clusters of a mirror, and the `ouzel mirror` commands between them."""

import json
import subprocess

from harness import brokers, nodes, wire
from harness.program import Program
from harness.results import until
from harness.transactions import launch, records
from harness.transactions.client import EARLIEST, OF_GROUP, Client, fresh, only

# This covers the copier's slowest round, which takes 30 s. Only a failing test waits that long.
WITHIN_S = 60
# Without auto-creation, a client that looks for a topic cannot create it before the copier does.
SETTINGS = launch.SETTINGS | {"log.retention.check.interval.ms": 100, "auto.create.topics.enable": "false"}


def eventually(expected, look):
    """Returns the first result of `look` that equals `expected`, or the last result before the time limit."""
    return until(expected, look, WITHIN_S, 0.05)


class Side(Client):
    """A request-level client of one cluster, which reconnects after a restart."""

    def __init__(self, broker, login=None):
        super().__init__(broker.bootstrap)
        self.broker, self.login, self.reconnects = broker, login, True

    def connect(self, address):
        return wire.Client(address, login=self.login)

    def fetch(self, topic, offset=0, *where, **rest):
        """Repeats a fetch that is empty although there are records, as happens while they load from a bucket."""
        fetch, response = super().fetch, None

        def is_complete():
            nonlocal response
            response = fetch(topic, offset, *where, **rest)
            return bool(response.error or response.batches or offset >= response.stable)

        assert eventually(True, is_complete), f"{topic} has no records from offset {offset}: {response}"
        return response

    def partitions(self, topic):
        """Returns the partitions of a topic, or an empty list if it does not exist."""
        response = self.ask(self.any_node, "Metadata", 12, Topics=[{"Name": topic}], AllowAutoTopicCreation=False)
        return sorted(row["PartitionIndex"] for row in only(response, "Partitions"))

    def each_partition(self, topic, look):
        """Returns partition -> `look(partition)`, or None while the topic or its log start is still changing."""
        try:
            return {partition: look(partition) for partition in self.partitions(topic)}
        except wire.Refused:
            return None

    def starts(self, topic):
        return self.each_partition(topic, lambda partition: self.offset(topic, partition, timestamp=EARLIEST))

    def ends(self, topic):
        """Returns the last stable offset of each partition."""
        return self.each_partition(topic, lambda partition: self.offset(topic, partition))

    def log(self, topic):
        """Returns the committed records of each partition, with their offsets."""
        return self.each_partition(
            topic, lambda partition: self.read(topic, partition, self.offset(topic, partition, timestamp=EARLIEST))
        )

    def write(self, topic, *values, partition=0, timestamp=None):
        """Produces each value in a batch of its own."""
        for value in values:
            error, _ = self.produce(topic, records.build([value], timestamp=timestamp), partition)
            assert not error, f"producing to {topic} fails with error {error}"

    def produce_once(self, topic, value):
        """Produces to partition 0 without retrying. Returns the partition's part of the response."""
        fields = self.produce_fields(topic, {0: records.build([value])})
        return only(self.at(self.leader(topic)()).request("Produce", 11, **fields), "PartitionResponses")[0]

    def grow(self, topic, count):
        row = {"Name": topic, "Count": count, "Assignments": None}
        self.must(self.any_node, "CreatePartitions", 3, Topics=[row], TimeoutMs=wire.WITHIN_MS)
        self.wait_for_partitions(topic, count)

    def setting(self, topic, name):
        resource = {"ResourceType": 2, "ResourceName": topic, "ConfigurationKeys": [name]}
        rows = only(self.ask(self.any_node, "DescribeConfigs", 4, Resources=[resource]), "Configs")
        return next((row["Value"] for row in rows if row["Name"] == name), None)

    def acls(self):
        """Returns all ACLs in the form in which CreateAcls takes them."""
        any_acl = dict.fromkeys(["ResourceTypeFilter", "PatternTypeFilter", "Operation", "PermissionType"], 1)
        any_name = dict.fromkeys(["ResourceNameFilter", "PrincipalFilter", "HostFilter"])
        return [
            {
                "ResourceType": resource["ResourceType"],
                "ResourceName": resource["ResourceName"],
                "ResourcePatternType": resource["PatternType"],
                **acl,
            }
            for resource in self.must(self.any_node, "DescribeAcls", 3, **any_acl, **any_name)["Resources"]
            for acl in resource["Acls"]
        ]

    def set_quota(self, kind, name, key, value):
        entry = {"Entity": [{"EntityType": kind, "EntityName": name}], "Ops": [{"Key": key, "Value": value}]}
        self.must(self.any_node, "AlterClientQuotas", 1, Entries=[entry])

    def quotas(self):
        """Returns (kind, name) -> key -> value. Each entity must have only one part."""
        return {
            (only(entry, "EntityType"), only(entry, "EntityName")): {
                row["Key"]: row["Value"] for row in entry["Values"]
            }
            for entry in self.must(self.any_node, "DescribeClientQuotas", 1)["Entries"]
        }

    def position(self, group, topic):
        """Returns the group's committed offset in partition 0, or -1."""
        return self.committed(group, topic)[1]

    def join(self, group, topic):
        """Adds a member to a consumer group. Returns its id."""
        member = fresh("member")
        self.heartbeat(group, member, 0, SubscribedTopicNames=[topic], RebalanceTimeoutMs=60_000, TopicPartitions=[])
        return member

    def leave(self, group, member):
        self.heartbeat(group, member, -1)

    def heartbeat(self, group, member, epoch, **fields):
        route = self.coordinator(group, OF_GROUP)
        self.must(route, "ConsumerGroupHeartbeat", 1, GroupId=group, MemberId=member, MemberEpoch=epoch, **fields)


def start_side(testbed, count=1, settings=None, **arguments):
    """Starts `count` ouzel nodes and returns their `Side`."""
    settings = SETTINGS | (settings or {})
    broker = nodes.ouzel(testbed.binary, testbed.mkdir("ouzel"), count, settings=settings, **arguments)
    side = Side(testbed.start(broker))
    testbed.callback(side.close)
    return side


class Mirror:
    """The commands that mirror `source` into `target`. The flags replace the addresses if a cluster needs a login."""

    def __init__(self, testbed, source, target, source_flags=None, target_flags=()):
        self.testbed, self.source, self.target = testbed, source, target
        self.source_flags = source_flags or ["--source", source.broker.bootstrap]
        self.target_flags = ["--bootstrap", target.broker.bootstrap, *target_flags]

    def reversed(self):
        return Mirror(self.testbed, self.target, self.source)

    def run(self, *flags):
        """Starts a copier, and returns it."""
        return self.start("run", *self.source_flags, *flags)

    def start(self, *words):
        """Starts an `ouzel mirror` command in the background, and returns it."""
        return self.testbed.start(Program(self.command_line(*words), f"{self.testbed.mkdir('copier')}/copier.log"))

    def copy(self, *topics):
        """Runs a copier until these topics have arrived."""
        copier = self.run()
        self.expect_equal(*topics)
        copier.kill()

    def expect_equal(self, *topics):
        """Waits until both sides have the same committed records at the same offsets, and the same end offsets."""
        for topic in topics:
            ends = self.source.ends(topic)
            assert ends, f"the source has no topic {topic}"
            assert eventually(ends, lambda: self.target.ends(topic)) == ends, self.status()
            # The log start rises just after the records have arrived, which can interrupt one read.
            assert (self.target.log(topic) or self.target.log(topic)) == self.source.log(topic)

    def expect_position(self, group, topic, offset):
        assert eventually(offset, lambda: self.target.position(group, topic)) == offset, self.status()

    def status(self):
        """Returns topic -> its row of `ouzel mirror status`."""
        done = self.execute("status", "--json")
        assert done.stdout, done.stderr
        rows = json.loads(done.stdout)["mirrors"]
        is_blocked = any(problem["blocks_promotion"] for row in rows for problem in row["problems"])
        assert done.returncode or not is_blocked, "the exit code must show a problem that blocks a promotion"
        return {row["topic"]: row for row in rows}

    def states(self):
        return {topic: row["state"] for topic, row in self.status().items()}

    def problems(self, topic):
        """Returns the kinds of problem that a topic has."""
        return {problem["kind"] for problem in self.status().get(topic, {}).get("problems", [])}

    def problem_text(self, topic, kind):
        """Returns the texts of a topic's problems of one kind, one per line."""
        return "\n".join(problem["text"] for problem in self.status()[topic]["problems"] if problem["kind"] == kind)

    def expect_problem(self, topic, kind):
        assert eventually(True, lambda: kind in self.problems(topic)), self.status()

    def try_promote(self, pattern, *flags):
        """Runs a promotion, which uses the source unless it accepts a loss. Returns the completed process."""
        source = [] if "--accept-loss" in flags else self.source_flags
        return self.execute("promote", "--topic", pattern, "--yes", *source, *flags)

    def promote(self, pattern, *flags):
        """Runs a promotion that must succeed. Returns its output."""
        done = self.try_promote(pattern, *flags)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout + done.stderr

    def refusal(self, pattern, *flags):
        """Runs a promotion that must fail without changing the state of any topic. Returns its output."""
        before = self.states()
        done = self.try_promote(pattern, *flags)
        assert done.returncode == 1, done.stdout + done.stderr
        assert self.states() == before
        return done.stdout + done.stderr

    def execute(self, *words):
        return subprocess.run(
            self.command_line(*words),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=2 * brokers.COMMAND_WITHIN_S,
        )

    def command_line(self, *words):
        # The command must see the test's profiles, and not the developer's.
        isolated = ["env", "-u", "XDG_CONFIG_HOME", f"HOME={self.testbed.directory}"]
        return [*isolated, self.testbed.binary, "mirror", *map(str, words), *self.target_flags]
