"""The scenarios. Each one plays one or more groups of one client, and judges their ledgers."""

import time

import pytest

from harness import group_ledger, nodes
from harness.group_command import GroupCommand
from harness.options import only_if

from .clients import ALL, CONSUMER, EACH, MIXED, NATIVE, with_clients

# Clients of one protocol behave alike in many scenarios, so only --long plays those with all of them.
SECOND = ["kafka-clients+consumer"]
OTHERS = ["kafka-python", "aiokafka", "kafkajs", *SECOND]


@pytest.fixture
def tool(testbed, broker):
    """Kafka's own command for groups."""
    return GroupCommand(testbed.client("kafka-tools", broker))


def each_once(client):
    """Returns whether the client processes each record once if no member is killed. kafkajs processes a batch until the
    moment at which it rejoins, so its commit comes too late. With the new protocol no member gives a partition away
    before it has committed.
    """
    return client.name != "kafkajs"


@with_clients(ALL)
def test_members_get_equal_shares(new_group, client):
    """Checks the balance of 6 partitions: one member has all, two have 3 each, four differ by at most one, six have one
    each. Then three members remain.
    """
    group = new_group({"t": 6})
    group.start("a")
    group.until_shared(6)
    group.start("b")
    group.until_shared(3, 3)
    group.start_all(["c", "d"])
    group.until_shared(2, 2, 1, 1)
    group.progressed()
    group.start_all(["e", "f"])
    group.until_shared(1, 1, 1, 1, 1, 1)
    for name in ("b", "d", "f"):
        group.close(name)
    group.until_shared(2, 2, 2)

    group.drained()
    group.close_all()
    assert group.faults(each_once=each_once(client)) == {}


@with_clients(ALL)
def test_an_idle_member_takes_over_from_a_killed_one(new_group, client):
    """3 partitions and 5 members, of which two are idle. An owner is killed with -9, and an idle member takes over."""
    group = new_group({"t": 3})
    group.alone("a")
    group.until_shared(3)
    group.start_all(["b", "c", "d", "e"])
    group.until_shared(1, 1, 1, 0, 0)
    group.progressed()
    assert group.members["a"].owned(), "the member that is to be killed is an idle one"
    group.kill("a")
    group.until_shared(1, 1, 1, 0)
    group.progressed()

    group.drained()
    group.close_all()
    assert group.faults() == {}


@with_clients(ALL, long=SECOND)
def test_members_join_leave_and_are_killed(new_group, client):
    """Members join, leave and are killed while records arrive. The last member has all partitions."""
    group = new_group({"t": 4})
    group.alone("a")
    group.start("b")
    group.until_shared(2, 2)
    group.progressed()
    group.alone("c")
    group.until_balanced()
    group.progressed()
    group.kill("a")
    group.start("d")
    group.until(lambda: group.shares() == [2, 1, 1], "the three that live share everything")
    group.close("b")
    group.until_shared(2, 2)
    group.kill("c")
    group.until_shared(4)

    group.drained()
    group.close_all()
    assert group.faults() == {}


@with_clients(EACH, long=["kafka-clients", *OTHERS])
def test_each_job_of_a_queue_is_done_once(new_group, client):
    """3 workers of one group share the jobs in 6 partitions, and each job is done once."""
    group = new_group({"jobs": 6})
    group.start_all(["a", "b", "c"])
    group.until_shared(2, 2, 2)
    group.progressed(40)

    group.drained()
    group.close_all()
    assert group.faults(each_once=each_once(client)) == {}


@with_clients(EACH, long=["kafka-clients", *OTHERS])
def test_groups_of_one_topic_are_independent(new_group, client):
    """Three groups read the same topic. One of them is killed. The others must not notice that, and the killed group
    must miss no record when it returns.
    """
    first = new_group({"t": 4})
    second = new_group({"t": 4}, "second", flow=False)
    third = new_group({"t": 4}, "third", flow=False)
    killed = client.host()
    first.start_all(["a", "b"])
    second.start_all(["a", "b"], killed)
    third.start("a")
    for group in (first, second, third):
        group.until_balanced()
        group.progressed()
    killed.kill()
    quiet = [len(m.said("owns")) for group in (first, third) for m in group.members.values()]
    for group in (first, third):
        group.progressed(40)
    second.start("c")
    second.until_shared(4)
    first.drained()
    for group in (first, second, third):
        group.ends = first.ends
        group.drained()
    assert [len(m.said("owns")) for group in (first, third) for m in group.members.values()] == quiet, (
        "a group without a killed member rebalanced"
    )

    for group in (first, second, third):
        group.close_all()
        assert group.faults(each_once=group is not second and each_once(client)) == {}


@with_clients(EACH, long=OTHERS)
def test_members_beyond_the_topics_are_idle(new_group, client):
    """10 topics with one partition each, and 13 members: 10 have one topic each, and 3 are idle. A busy member is
    killed and replaced.
    """
    group = new_group({f"t{n}": 1 for n in range(10)}, assignor="roundrobin")
    group.alone("a")
    group.until_shared(10)
    group.start_all([f"b{n:02}" for n in range(12)])
    group.until_shared(*[1] * 10, 0, 0, 0)
    group.progressed()
    group.kill("a")
    group.until_shared(*[1] * 10, 0, 0)

    group.drained()
    group.close_all()
    assert group.faults() == {}


@with_clients(EACH, long=OTHERS)
def test_fewer_members_read_all_topics(new_group, client, prefix):
    """10 topics with one partition each, and 7 members: every topic has a reader. Two clients subscribe by a pattern."""
    topics = {f"t{n}": 1 for n in range(10)}
    by_pattern = {"pattern": f"^{prefix}-t[0-9]$"} if client.name in ("confluent-kafka", NATIVE) else {}
    group = new_group(topics, assignor="roundrobin", **by_pattern)
    group.start_all("abcdefg")
    group.until_shared(2, 2, 2, 1, 1, 1, 1)
    group.progressed()
    group.close("a")
    group.until_shared(2, 2, 2, 2, 1, 1)

    group.drained()
    group.close_all()
    assert group.faults(each_once=each_once(client)) == {}


@with_clients([name for name in ALL if name not in ("kafkajs", MIXED)], long=["kafka-python", "aiokafka", *SECOND])
def test_members_share_added_partitions(new_group, client):
    """2 partitions become 6 while a producer and two members run. All of them continue without a restart, and the
    members share the new partitions.
    """
    group = new_group({"t": 2})
    group.start_all(["a", "b"])
    group.until_shared(1, 1)
    group.progressed()
    group.widen("grow", {topic: 6 for topic in group.topics})
    group.until_shared(3, 3)
    group.progressed()

    group.drained()
    group.close_all()
    assert group.faults(each_once=True, topics_grow=True) == {}


@with_clients(["kafka-clients+consumer"])
def test_a_subscription_pattern_reads_every_topic(new_group, client, prefix):
    """The broker assigns topics by id, so Java has to ask Metadata for their names, all in one request."""
    group = new_group({f"t{n}": 1 for n in range(3)}, pattern=f"^{prefix}-t[0-9]$")
    group.start("a")
    group.until_shared(3)

    group.drained()
    group.close_all()
    assert group.faults(each_once=True) == {}


@with_clients(["confluent-kafka", NATIVE], long=["confluent-kafka", NATIVE])
def test_a_pattern_finds_later_topics(new_group, client, prefix):
    """One member reads 50 topics by a pattern, and two more topics that are created later."""
    group = new_group({f"t{n}": 1 for n in range(50)}, rate=4, pattern=f"^{prefix}-t[0-9]+$")
    group.start("a")
    group.until_shared(50)
    group.progressed(4)
    group.widen("create", {f"{prefix}-t{n}": 1 for n in (50, 51)})
    group.until_shared(52)
    group.progressed(4)

    group.drained()
    group.close_all()
    assert group.faults(each_once=True, topics_grow=True) == {}


@with_clients(["confluent-kafka"])
def test_a_reader_keeps_its_own_offsets(new_group, client, admin):
    """A reader without a group. It assigns partitions to itself and stores its own offsets. After a kill it continues
    at those offsets.
    """
    group = new_group({"t": 2})
    group.alone("a", assign={place: 0 for place in group.places()})
    group.progressed()
    group.kill("a")
    kept = group_ledger.processed(group.members.values())
    group.start("b", assign={place: kept[place] for place in group.places()})
    group.progressed()

    group.drained()
    group.close_all()
    assert group.faults(each_once=True) == {}
    assert not admin.groups() & {group.name, "in-no-group"}


@with_clients(["confluent-kafka", "kafka-python", "aiokafka", "kafka-clients", *CONSUMER])
def test_a_static_member_keeps_its_partitions(new_group, client):
    """Static members get their old partitions back after a close and after a kill, and no other member notices."""
    group = new_group({"t": 6}, session_ms=20_000)
    # A member must return within its session, so its next process is ready before it leaves.
    spare = {
        name: group.warmed(client.host(), name) for name in (["d", "e"] if client.protocol == "classic" else ["d"])
    }
    group.start("a", instance=f"{group.name}-1")
    group.start("b", instance=f"{group.name}-2")
    group.start("c", instance=f"{group.name}-3")
    group.until_shared(2, 2, 2)
    group.progressed()
    others = {m: (m.generation(), len(m.said("owns"))) for m in (group.members["b"], group.members["c"])}

    def back(gone, new, had):
        group.start(new, spare[new], instance=f"{group.name}-1")
        group.until(lambda: group.members[new].owned() == had, f"{new} has the partitions of {gone}")
        noticed = [m.name for m, before in others.items() if (m.generation(), len(m.said("owns"))) != before]
        assert not noticed, f"the return of {gone} caused a rebalance"
        group.progressed()

    had = group.members["a"].owned()
    group.close("a")
    back("a", "d", had)
    if client.protocol == "classic":
        # With the new protocol a member that was killed keeps its instance id until its session expires
        # (UNRELEASED_INSTANCE_ID).
        group.kill("d")
        back("d", "e", had)

    group.drained()
    group.close_all()
    assert group.faults() == {}


@with_clients(["confluent-kafka", "kafka-python", "kafka-clients", *CONSUMER, MIXED])
def test_a_cooperative_rebalance_revokes_only_moved_partitions(new_group, client):
    """A new member takes only the partitions that must move. The others never give up the partitions that they keep."""
    group = new_group({"t": 6}, assignor="cooperative")
    group.start_all(["a", "b"])
    group.until_shared(3, 3)
    group.progressed()

    since = time.monotonic_ns()
    group.start("c")
    group.until_shared(2, 2, 2)
    group.progressed()
    for member in (group.members["a"], group.members["b"]):
        for event in member.said("owns"):
            if event["t"] > since:
                assert member.owned() <= set(event["at"]), f"{member.name} gave partitions away and got them back"

    group.drained()
    group.close_all()
    assert group.faults(each_once=True) == {}


@with_clients(["confluent-kafka", "kafka-clients"], long=["kafka-clients"])
def test_a_running_group_changes_its_protocol(new_group, client):
    """Members of the old protocol are replaced one by one by members of the new one, and these by members of the old
    one again. The group continues all the time, and members of both protocols share it.
    """
    group = new_group({"t": 6})
    group.start_all(["a", "b"])
    group.until_shared(3, 3)
    for gone, new, protocol in (
        ("a", "c", "consumer"),
        ("b", "d", "consumer"),
        ("c", "e", "classic"),
        ("d", "f", "classic"),
    ):
        group.progressed()
        group.close(gone)
        group.start(new, protocol=protocol)
        group.until_shared(3, 3)
    group.progressed()

    group.drained()
    group.close_all()
    assert group.faults(each_once=True) == {}


@with_clients(["kafka-clients", NATIVE, *SECOND], long=[NATIVE, *SECOND])
def test_the_group_tool_describes_resets_and_deletes(new_group, client, admin, tool):
    """Kafka's tool shows the members and the lag of a running group. It resets, prunes and deletes a group that does
    not run.
    """
    group = new_group({"t": 3})
    group.start_all(["a", "b"])
    group.until_shared(2, 1)
    group.progressed()
    group.until(lambda: set(admin.committed(group.name)) == group.places(), "every partition has a commit")
    [topic] = group.topics

    rows = tool.rows("--describe", "--group", group.name)
    owners = {m.name: sorted(m.owned()) for m in group.living()}
    assert {
        name: sorted(f"{row['TOPIC']}/{row['PARTITION']}" for row in rows if row["CLIENT-ID"] == name)
        for name in owners
    } == owners
    assert len(rows) == 3
    for row in rows:
        assert int(row["CURRENT-OFFSET"]) + int(row["LAG"]) == int(row["LOG-END-OFFSET"])

    rows = tool.rows("--describe", "--group", group.name, "--members")
    assert {row["CLIENT-ID"]: int(row["#PARTITIONS"]) for row in rows} == {
        name: len(owned) for name, owned in owners.items()
    }
    rows = tool.rows("--describe", "--group", group.name, "--state")
    assert [(row["STATE"], row["#MEMBERS"]) for row in rows] == [("Stable", "2")]
    assert group.name in tool.printed("--list").split()
    assert "GroupNotEmptyException" in tool.printed("--delete", "--group", group.name)
    assert "inactive" in tool.printed(
        "--reset-offsets", "--group", group.name, "--to-earliest", "--topic", topic, "--execute"
    )

    group.drained()
    group.close_all()
    assert group.faults() == {}

    ends = {place: str(end) for place, end in group.ends.items()}
    assert tool.offsets(group.name) == ends
    assert tool.stored(group.name) == group.ends
    assert tool.reset(group.name, "--to-earliest", "--all-topics", "--dry-run") == dict.fromkeys(ends, 0)
    assert tool.offsets(group.name) == ends
    for words, offset in (
        (["--to-earliest"], 0),
        (["--shift-by", "5"], 5),
        (["--to-offset", "7"], 7),
        (["--by-duration", "PT1H"], 0),
    ):
        assert tool.reset(group.name, *words, "--all-topics", "--execute") == dict.fromkeys(ends, offset), words
        assert {place: at for place, (at, _) in admin.committed(group.name).items()} == dict.fromkeys(ends, offset), (
            words
        )

    tool.printed("--delete-offsets", "--group", group.name, "--topic", f"{topic}:1")
    assert sorted(admin.committed(group.name)) == [f"{topic}/0", f"{topic}/2"]
    tool.printed("--delete", "--group", group.name)
    assert group.name not in tool.printed("--list").split()
    assert not admin.committed(group.name)


@pytest.mark.slow
@with_clients(["aiokafka", NATIVE], long=["aiokafka"])
def test_a_hundred_members_are_replaced(new_group, client):
    """100 members in four processes. Ten at a time leave and are replaced, until all of the first members have left."""
    group = new_group({"t": 100}, rate=2, session_ms=20_000, commit_ms=1000)
    hosts = [client.host() for _ in range(4)]
    for at in range(100):
        group.start(f"m{at:03}", hosts[at % 4])
    group.until(lambda: group.shares() == [1] * 100, "a hundred members own one partition each", 180)
    group.until(group.described, "DescribeGroups agrees with the members")
    for wave in range(10):
        for at in range(10 * wave, 10 * wave + 10):
            group.ask_to_close(f"m{at:03}")
            group.start(f"n{at:03}", hosts[at % 4])
        group.until(lambda: group.shares() == [1] * 100, f"after {wave + 1} of 10 waves everybody owns one", 180)
    group.until(group.described, "DescribeGroups agrees with the members")

    group.drained()
    group.close_all()
    assert group.faults(each_once=True) == {}


@only_if(lambda options: not options.bootstrap)
@with_clients(ALL)
def test_groups_resume_after_a_restart_of_the_broker(new_group, client, admin, broker):
    """One group lives through the restart. Another one leaves before it, and returns after it."""
    staying = new_group({"t": 4}, "staying")
    returning = new_group({"u": 4}, "returning")
    for group in (staying, returning):
        group.start_all(["a", "b"])
    for group in (staying, returning):
        group.until_shared(2, 2)
        group.progressed()
    returning.close_all()
    [topic] = returning.topics
    admin.commit(f"{returning.name}-tool", topic, 0, 7, "größe 7")
    committed = admin.committed(returning.name)

    broker.stop()
    broker.start()
    if isinstance(broker, nodes.Cluster):
        # If a coordinator moves later, a member may repeat records whose commit was refused.
        broker.wait_for_preferred_leaders()
    assert admin.committed(returning.name) == committed
    assert admin.committed(f"{returning.name}-tool") == {f"{topic}/0": [7, "größe 7"]}

    returning.start_all(["c", "d"])
    returning.until_shared(2, 2)
    staying.until(lambda: staying.shares() == [2, 2], "the group that lived through the restart owns everything")
    for group in (staying, returning):
        group.progressed()
    staying.start("e")
    staying.until_balanced()

    for group in (staying, returning):
        group.drained()
        group.close_all()
    assert staying.faults() == {}
    assert returning.faults(each_once=True) == {}
