"""The scenarios. Each one plays one or more groups of one client and returns the faults of their ledgers: title ->
fault. The rows are those of the acceptance table.
"""
from harness.results import some
from suites.groups import ledger, stage

SCENARIOS = {}
NATIVE = "native"
# Members of both clients in one group.
MIXED = "native and confluent-kafka, consumer"
CLASSIC = ["confluent-kafka", "kafka-python", "aiokafka", "kafka-clients", "kafkajs"]
CONSUMER = ["confluent-kafka, consumer", "kafka-clients, consumer", NATIVE]
ALL = [*CLASSIC, *CONSUMER, MIXED]
EACH = [*CLASSIC, *CONSUMER]
# Clients of one protocol behave alike in many scenarios, so the short form plays those with one or two of them.
SECOND = ["kafka-clients, consumer"]
OTHERS = ["kafka-python", "aiokafka", "kafkajs", *SECOND]


def scenario(clients, long=()):
    """Adds a scenario for these clients. The short form leaves out the clients in `long`."""
    def kept(function):
        function.clients, function.long = clients, long
        SCENARIOS[function.__name__.replace("_", " ")] = function
        return function
    return kept


def each_once(client):
    """Returns whether the client processes each record once if no member is killed. kafkajs processes a batch until the
    moment at which it rejoins, so its commit comes too late. With the new protocol no member gives a partition away
    before it has committed.
    """
    return client.name != "kafkajs"


@scenario(ALL)
def balance(play):
    """Checks the balance of 6 partitions: one member has all, two have 3 each, four differ by at most one, six have one
    each. Then three members remain.
    """
    s = play.stage({"t": 6})
    s.start("a")
    s.until_shared(6)
    s.start("b")
    s.until_shared(3, 3)
    s.start_all(["c", "d"])
    s.until_shared(2, 2, 1, 1)
    s.progressed()
    s.start_all(["e", "f"])
    s.until_shared(1, 1, 1, 1, 1, 1)
    for name in ("b", "d", "f"):
        s.close(name)
    s.until_shared(2, 2, 2)
    s.drained()
    s.close_all()
    return s.judged(each_once=each_once(play.client))


@scenario(ALL)
def takeover(play):
    """3 partitions and 5 members, of which two are idle. An owner is killed with -9, and an idle member takes over."""
    s = play.stage({"t": 3})
    s.alone("a")
    s.until_shared(3)
    s.start_all(["b", "c", "d", "e"])
    s.until_shared(1, 1, 1, 0, 0)
    s.progressed()
    if not s.members["a"].owned():
        raise stage.Fault("the member that is to be killed is an idle one")
    s.kill("a")
    s.until_shared(1, 1, 1, 0)
    s.progressed()
    s.drained()
    s.close_all()
    return s.judged()


@scenario(ALL, long=SECOND)
def join_leave_kill(play):
    """Members join, leave and are killed while records arrive. The last member has all partitions."""
    s = play.stage({"t": 4})
    s.alone("a")
    s.start("b")
    s.until_shared(2, 2)
    s.progressed()
    s.alone("c")
    s.until_balanced()
    s.progressed()
    s.kill("a")
    s.start("d")
    s.until(lambda: s.shares() == [2, 1, 1], "the three that live share everything")
    s.close("b")
    s.until_shared(2, 2)
    s.kill("c")
    s.until_shared(4)
    s.drained()
    s.close_all()
    return s.judged()


@scenario(EACH, long=["kafka-clients", *OTHERS])
def queue(play):
    """3 workers of one group share the jobs in 6 partitions, and each job is done once."""
    s = play.stage({"jobs": 6})
    s.start_all(["a", "b", "c"])
    s.until_shared(2, 2, 2)
    s.progressed(40)
    s.drained()
    s.close_all()
    return s.judged(each_once=each_once(play.client))


@scenario(EACH, long=["kafka-clients", *OTHERS])
def pub_sub(play):
    """Three groups read the same topic. One of them is killed. The others must not notice that, and the killed group
    must miss no record when it returns.
    """
    first = play.stage({"t": 4})
    second, third = play.beside(first, "second"), play.beside(first, "third")
    killed = play.client.host()
    first.start_all(["a", "b"])
    second.start_all(["a", "b"], killed)
    third.start("a")
    for s in (first, second, third):
        s.until_balanced()
        s.progressed()
    killed.kill()
    quiet = [len(m.said("owns")) for s in (first, third) for m in s.members.values()]
    for s in (first, third):
        s.progressed(40)
    second.start("c")
    second.until_shared(4)
    first.drained()
    faults = {}
    for s in (first, second, third):
        s.ends = first.ends
        s.drained()
        if s is not second and [len(m.said("owns")) for o in (first, third) for m in o.members.values()] != quiet:
            faults["the other groups do not notice"] = "there was a rebalance in a group without a killed member"
    for s in (first, second, third):
        s.close_all()
        faults |= {f"{s.group}: {title}": fault for title, fault in s.judged(each_once=s is not second and each_once(play.client)).items()}
    return faults


@scenario(EACH, long=OTHERS)
def more_members_than_topics(play):
    """10 topics with one partition each, and 13 members: 10 have one topic each, and 3 are idle. A busy member is
    killed and replaced.
    """
    s = play.stage({f"t{n}": 1 for n in range(10)}, assignor="roundrobin")
    s.alone("a")
    s.until_shared(10)
    s.start_all([f"b{n:02}" for n in range(12)])
    s.until_shared(*[1] * 10, 0, 0, 0)
    s.progressed()
    s.kill("a")
    s.until_shared(*[1] * 10, 0, 0)
    s.drained()
    s.close_all()
    return s.judged()


@scenario(EACH, long=OTHERS)
def fewer_members_than_topics(play):
    """10 topics with one partition each, and 7 members: every topic has a reader. Two clients subscribe by a pattern.
    """
    topics = {f"t{n}": 1 for n in range(10)}
    by_pattern = {"pattern": f"^{play.prefix}-t[0-9]$"} if play.client.name in ("confluent-kafka", NATIVE) else {}
    s = play.stage(topics, assignor="roundrobin", **by_pattern)
    s.start_all("abcdefg")
    s.until_shared(2, 2, 2, 1, 1, 1, 1)
    s.progressed()
    s.close("a")
    s.until_shared(2, 2, 2, 2, 1, 1)
    s.drained()
    s.close_all()
    return s.judged(each_once=each_once(play.client))


@scenario([name for name in ALL if name not in ("kafkajs", MIXED)], long=["kafka-python", "aiokafka", *SECOND])
def more_partitions(play):
    """2 partitions become 6 while a producer and two members run. All of them continue without a restart, and the
    members share the new partitions.
    """
    s = play.stage({"t": 2})
    s.start_all(["a", "b"])
    s.until_shared(1, 1)
    s.progressed()
    s.widen("grow", {topic: 6 for topic in s.topics})
    s.until_shared(3, 3)
    s.progressed()
    s.drained()
    s.close_all()
    return s.judged(each_once=True)


@scenario(["confluent-kafka", NATIVE], long=["confluent-kafka", NATIVE])
def fifty_topics(play):
    """One member reads 50 topics by a pattern, and two more topics that are created later."""
    s = play.stage({f"t{n}": 1 for n in range(50)}, rate=4, pattern=f"^{play.prefix}-t[0-9]+$")
    s.start("a")
    s.until_shared(50)
    s.progressed(4)
    s.widen("create", {f"{play.prefix}-t{n}": 1 for n in (50, 51)})
    s.until_shared(52)
    s.progressed(4)
    s.drained()
    s.close_all()
    return s.judged(each_once=True)


@scenario(["confluent-kafka"])
def external_offsets(play):
    """A reader without a group. It assigns partitions to itself and stores its own offsets. After a kill it continues
    at those offsets.
    """
    s = play.stage({"t": 2})
    s.alone("a", assign={place: 0 for place in s.places()})
    s.progressed()
    s.kill("a")
    kept = ledger.processed(s.members.values())
    s.start("b", assign={place: kept[place] for place in s.places()})
    s.progressed()
    s.drained()
    s.close_all()
    known = s.kafka.groups()
    there = [group for group in (s.group, "in-no-group") if group in known]
    return s.judged(each_once=True) | {"there is no group": f"the broker knows {there}" if there else ""}


@scenario(["confluent-kafka", "kafka-python", "aiokafka", "kafka-clients", *CONSUMER])
def static_members(play):
    """Static members get their old partitions back after a close and after a kill, and no other member notices."""
    s = play.stage({"t": 6}, session_ms=20_000)
    # The processes are started in advance, because starting one may take longer than the session timeout.
    spare = {"d": play.client.host(), "e": play.client.host()} if play.client.protocol == "classic" else {"d": play.client.host()}
    s.start("a", instance=f"{s.group}-1")
    s.start("b", instance=f"{s.group}-2")
    s.start("c", instance=f"{s.group}-3")
    s.until_shared(2, 2, 2)
    s.progressed()
    others = {m: (m.generation(), len(m.said("owns"))) for m in (s.members["b"], s.members["c"])}
    faults = {}

    def back(gone, new, had):
        s.start(new, spare[new], instance=f"{s.group}-1")
        s.until(lambda: s.members[new].owned() == had, f"{new} has the partitions of {gone}")
        noticed = [m.name for m, before in others.items() if (m.generation(), len(m.said("owns"))) != before]
        faults[f"nobody notices that {gone} comes back"] = f"a rebalance at {noticed}" if noticed else ""
        s.progressed()

    had = s.members["a"].owned()
    s.close("a")
    back("a", "d", had)
    if play.client.protocol == "classic":
        # With the new protocol a member that was killed keeps its instance id until its session expires
        # (UNRELEASED_INSTANCE_ID).
        s.kill("d")
        back("d", "e", had)
    s.drained()
    s.close_all()
    return s.judged() | faults


@scenario(["confluent-kafka", "kafka-python", "kafka-clients", *CONSUMER, MIXED])
def cooperative(play):
    """A new member takes only the partitions that must move. The others never give up the partitions that they keep."""
    s = play.stage({"t": 6}, assignor="cooperative")
    s.start_all(["a", "b"])
    s.until_shared(3, 3)
    s.progressed()
    s.start("c")
    s.until_shared(2, 2, 2)
    s.progressed()
    faults = []
    for name in ("a", "b"):
        kept = s.members[name].owned()
        since = s.members["c"].events[0]["t"] - 10**9
        for event in s.members[name].said("owns"):
            if event["t"] > since and not kept <= set(event["at"]):
                faults.append(f"{name} gave away {sorted(kept - set(event['at']))} and got it back")
    s.drained()
    s.close_all()
    return s.judged(each_once=True) | {"kept partitions are not revoked": some(faults)}


@scenario(["confluent-kafka", "kafka-clients"], long=["kafka-clients"])
def protocol_change(play):
    """Members of the old protocol are replaced one by one by members of the new one, and these by members of the old
    one again. The group continues all the time, and members of both protocols share it.
    """
    s = play.stage({"t": 6})
    s.start_all(["a", "b"])
    s.until_shared(3, 3)
    for gone, new, protocol in (("a", "c", "consumer"), ("b", "d", "consumer"), ("c", "e", "classic"), ("d", "f", "classic")):
        s.progressed()
        s.close(gone)
        s.start(new, protocol=protocol)
        s.until_shared(3, 3)
    s.progressed()
    s.drained()
    s.close_all()
    return s.judged(each_once=True)


@scenario(["kafka-clients", NATIVE, *SECOND], long=[NATIVE, *SECOND])
def kafka_consumer_groups(play):
    """Kafka's tool shows the members and the lag of a running group. It resets, prunes and deletes a group that does
    not run.
    """
    tool = play.group_command()
    s = play.stage({"t": 3})
    s.start_all(["a", "b"])
    s.until_shared(2, 1)
    s.progressed()
    found, topic = {}, list(s.topics)[0]

    def seen(what, is_so, got):
        found[what] = "" if is_so else str(got)

    rows = tool.rows("--describe", "--group", s.group)
    owners = {m.name: sorted(m.owned()) for m in s.living()}
    shown = {name: sorted(f"{row['TOPIC']}/{row['PARTITION']}" for row in rows if row["CLIENT-ID"] == name) for name in owners}
    seen("--describe names the owners", shown == owners, rows)
    is_sum = lambda row: int(row["CURRENT-OFFSET"]) + int(row["LAG"]) == int(row["LOG-END-OFFSET"])
    seen("the lag is the end minus the commit", len(rows) == 3 and all(map(is_sum, rows)), rows)
    rows = tool.rows("--describe", "--group", s.group, "--members")
    seen("--members counts their partitions", {row["CLIENT-ID"]: int(row["#PARTITIONS"]) for row in rows} ==
         {name: len(owned) for name, owned in owners.items()}, rows)
    rows = tool.rows("--describe", "--group", s.group, "--state")
    seen("--state says that it is stable", [(row["STATE"], row["#MEMBERS"]) for row in rows] == [("Stable", "2")], rows)
    seen("--list names it", s.group in tool.printed("--list").split(), "it is missing")
    refused = tool.printed("--delete", "--group", s.group)
    seen("one with members is not deleted", "GroupNotEmptyException" in refused, refused)
    refused = tool.printed("--reset-offsets", "--group", s.group, "--to-earliest", "--topic", topic, "--execute")
    seen("one with members is not reset", "inactive" in refused, refused)
    s.drained()
    s.close_all()
    found |= s.judged()

    ends = {place: str(end) for place, end in s.ends.items()}
    seen("all is committed", tool.offsets(s.group) == ends, tool.offsets(s.group))
    seen("Kafka's formatter reads the coordinator's records", tool.stored(s.group) == s.ends, tool.stored(s.group))
    seen("a dry run prints the new offsets", tool.reset(s.group, "--to-earliest", "--all-topics", "--dry-run") == dict.fromkeys(ends, 0), "")
    seen("and does nothing", tool.offsets(s.group) == ends, tool.offsets(s.group))
    for words, offset in ((["--to-earliest"], 0), (["--shift-by", "5"], 5), (["--to-offset", "7"], 7), (["--by-duration", "PT1H"], 0)):
        way = " ".join(words)
        seen(f"{way} sets offsets", tool.reset(s.group, *words, "--all-topics", "--execute") == dict.fromkeys(ends, offset), way)
        kept = {place: at for place, (at, _) in s.kafka.committed(s.group).items()}
        seen(f"{way} is committed", kept == dict.fromkeys(ends, offset), kept)
    tool.printed("--delete-offsets", "--group", s.group, "--topic", f"{topic}:1")
    kept = s.kafka.committed(s.group)
    seen("--delete-offsets takes those that it names", sorted(kept) == [f"{topic}/0", f"{topic}/2"], kept)
    tool.printed("--delete", "--group", s.group)
    seen("--delete takes the group", s.group not in tool.printed("--list").split() and not s.kafka.committed(s.group), "it is there")
    return found


@scenario(["aiokafka", NATIVE], long=["aiokafka"])
def a_hundred_members(play):
    """100 members in four processes. Ten at a time leave and are replaced, until all of the first members have left."""
    s = play.stage({"t": 100}, rate=2, session_ms=20_000, commit_ms=1000)
    hosts = [play.client.host() for _ in range(4)]
    for at in range(100):
        s.start(f"m{at:03}", hosts[at % 4])
    s.until(lambda: s.shares() == [1] * 100, "a hundred members own one partition each", 180)
    s.until(s.described, "DescribeGroups agrees with the members")
    for wave in range(10):
        for at in range(10 * wave, 10 * wave + 10):
            s.hosts[f"m{at:03}"].tell(s.members[f"m{at:03}"], do="close", name=s.members[f"m{at:03}"].name)
            s.start(f"n{at:03}", hosts[at % 4])
        s.until(lambda: s.shares() == [1] * 100, f"after {wave + 1} of 10 waves everybody owns one", 180)
    s.until(s.described, "DescribeGroups agrees with the members")
    s.drained()
    s.close_all()
    return s.judged(each_once=True)
