"""Compares one ouzel with one Apache Kafka. The seed is fixed, so that each known difference must occur. With --seed,
other sequences run, and only new differences count.
"""

import contextlib
import functools
import pathlib
import struct

import pytest

from harness import command, queues, schemas, wire
from harness.options import only_if
from harness.transactions.client import Client
from tests.differential import areas, known, sequence, sides

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("differential")]

SEED = 1
PAGE = pathlib.Path(command.ROOT, "docs/getting-started/differences.md")


@pytest.fixture(scope="module")
def kafka(module_testbed):
    return sides.start_kafka(module_testbed)


@pytest.fixture(scope="module")
def differences(module_testbed, kafka, options):
    """A function from an area to its differences. Each area gets a new ouzel, whose leader epochs begin at 0."""
    seed = SEED if options.seed is None else options.seed
    return functools.cache(lambda area: sequence.run(area, kafka, sides.start_ouzel(module_testbed), seed))


def unlisted(found):
    return {line: circumstances for line, circumstances in found.items() if not known.matching(line)}


@pytest.mark.parametrize("area", areas.AREAS)
def test_each_difference_is_listed(differences, area):
    if new := unlisted(differences(area)):
        pytest.fail(
            "mend these differences, or list them in known.py:\n" + "\n\n".join(map("\n".join, new.items())),
            pytrace=False,
        )


@only_if(lambda options: options.seed is None)
def test_each_listed_difference_occurs(differences):
    lines = [line for area in areas.AREAS for line in differences(area)]
    stale = [
        pattern
        for entry in known.KNOWN
        for pattern in entry.patterns
        if not any(known.matches(pattern, line) for line in lines)
    ]
    assert not stale, f"remove these patterns from known.py: {stale}"


def test_the_page_shows_the_list():
    if f"\n\n{known.table()}\n\n" not in PAGE.read_text() + "\n":
        pytest.fail(f"{PAGE} must have this table:\n{known.table()}", pytrace=False)


def test_a_limit_that_is_off_by_one_is_found(testbed, kafka):
    class Timeouts(areas.ClassicGroups):
        boundaries = {"JoinGroup": areas.ClassicGroups.boundaries["JoinGroup"]}
        scripts = []

    ouzel = sides.start_ouzel(testbed, {"group.max.session.timeout.ms": 1_799_999})
    [line] = unlisted(sequence.run(Timeouts, kafka, ouzel, SEED))
    assert "SessionTimeoutMs=1800000: ErrorCode is 26" in line


def test_a_wrong_state_behind_a_right_response_is_found(testbed, kafka):
    class Commits(areas.Offsets):
        boundaries = {"OffsetCommit": {"CommittedOffset": [7]}}
        scripts = []

    ouzel = sides.start_ouzel(testbed)
    send = ouzel.send

    def commit_one_more(api, version, fields):
        if api == "OffsetCommit":
            fields["Topics"][0]["Partitions"][0]["CommittedOffset"] += 1
        return send(api, version, fields)

    ouzel.send = commit_one_more
    assert any(
        line.endswith("CommittedOffset is 8, not 7") for line in unlisted(sequence.run(Commits, kafka, ouzel, SEED))
    )


def test_a_group_of_two_is_described_alike_throughout_its_rebalances(testbed, kafka):
    expected = descriptions_during_rebalances(kafka)
    assert [state for state, *_ in expected] == [
        "CompletingRebalance",
        "Stable",
        "PreparingRebalance",
        "CompletingRebalance",
        "PreparingRebalance",
        "CompletingRebalance",
        "Stable",
        "PreparingRebalance",
        "Empty",
    ]
    assert (
        descriptions_during_rebalances(sides.Side(testbed.ouzel(settings=sides.OUZEL_SETTINGS).bootstrap)) == expected
    )


def descriptions_during_rebalances(side):
    """Takes a classic group through every state, and returns its state, protocol and members after each step."""
    group, members, descriptions = {"GroupId": "rebalancing"}, {}, []

    def join(name):
        """Sends a join without waiting for its response, which may have to wait for the other member."""
        fields = {
            **group,
            "SessionTimeoutMs": 600_000,
            "RebalanceTimeoutMs": 600_000,
            "ProtocolType": "connect",
            "Protocols": [{"Name": "default", "Metadata": name}],
        }
        if name not in members:
            members[name] = side.request("JoinGroup", 5, fields)["MemberId"]
        message = schemas.request("JoinGroup", 5, {**fields, "MemberId": members[name]})
        connections.enter_context(wire.Client(side.address)).socket.sendall(struct.pack(">i", len(message)) + message)

    def sync(generation):
        rows = [{"MemberId": member, "Assignment": b"%b %d" % (name, generation)} for name, member in members.items()]
        side.client.change(
            "SyncGroup", 3, **group, MemberId=members[b"first"], GenerationId=generation, Assignments=rows
        )

    def leave(name):
        side.client.change("LeaveGroup", 2, **group, MemberId=members.pop(name))

    def describe(state):
        [found] = side.until(
            lambda found: found["Groups"][0]["GroupState"] == state, "DescribeGroups", 5, Groups=[group["GroupId"]]
        )["Groups"]
        shown = {row["MemberId"]: (row["MemberMetadata"], row["MemberAssignment"]) for row in found["Members"]}
        descriptions.append(
            (
                state,
                found["ProtocolType"],
                found["ProtocolData"],
                {name: shown[member] for name, member in members.items()},
            )
        )

    with contextlib.ExitStack() as connections:
        for step, argument, state in [
            (join, b"first", "CompletingRebalance"),
            (sync, 1, "Stable"),
            (join, b"second", "PreparingRebalance"),
            (join, b"first", "CompletingRebalance"),
            # This interrupts the rebalance before the leader has synced.
            (leave, b"second", "PreparingRebalance"),
            (join, b"first", "CompletingRebalance"),
            (sync, 3, "Stable"),
            (join, b"third", "PreparingRebalance"),
        ]:
            step(argument)
            describe(state)
        leave(b"third")
        leave(b"first")
        describe("Empty")
    return descriptions


@pytest.mark.parametrize(
    "settings",
    [{}, {"log.retention.hours": 72, "log.retention.minutes": 90, "log.roll.hours": 168, "log.roll.jitter.hours": 1}],
)
def test_times_in_hours_and_minutes_are_described_alike(testbed, kafka, tmp_path, settings):
    keys = ["log.retention.hours", "log.retention.minutes", "log.roll.hours", "log.roll.jitter.hours"]
    broker = {"ResourceType": 4, "ResourceName": "0"}

    def outcomes(side):
        described = side.request(
            "DescribeConfigs", 4, {"Resources": [{**broker, "ConfigurationKeys": keys}], "IncludeSynonyms": True}
        )
        rows = {row["Name"]: row | {"Documentation": None} for row in described["Results"][0]["Configs"]}
        changes = [{"Resources": [{**broker, "Configs": [{"Name": key, "Value": "5"}]}]} for key in keys]
        return rows, [schemas.errors(side.request("IncrementalAlterConfigs", 1, change)) for change in changes]

    file = tmp_path / "server.properties"
    file.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
    ouzel = sides.Side(testbed.ouzel(extra=("--config", file)).bootstrap)
    assert outcomes(ouzel) == outcomes(sides.start_kafka(testbed, settings) if settings else kafka)


@pytest.mark.parametrize("attempts", [2, 3, 4, 5, 10])
def test_a_failing_batch_returns_in_the_same_parts(testbed, kafka, attempts):
    def deliveries(address):
        session = new_session(address, {queues.ATTEMPTS: attempts})
        return [session.settle(queues.jobs_of(session.delivery()), queues.RELEASE) for _ in range(attempts)]

    assert deliveries(testbed.ouzel().bootstrap) == deliveries(kafka.address)


def test_a_disabled_renewal_gets_the_same_error(testbed, kafka):
    def error(address):
        session = new_session(address, {queues.RENEWS: "false"})
        session.take()
        return session.acknowledge((0, 0, queues.RENEW), IsRenewAck=True)

    assert error(testbed.ouzel().bootstrap) == error(kafka.address) != 0


def new_session(address, settings):
    """Returns a session of a new queue that has one batch."""
    client = Client(address)
    queue = queues.Queue(client, client.create()).start({queues.LOCK_MS: 60_000, **settings})
    queue.add(*["job"] * 64)
    return queue.session()


def test_kafka_has_the_defaults_that_the_page_implies(kafka):
    expected = {
        "log.flush.interval.messages": str(areas.LONG_MAX),
        "log.flush.interval.ms": None,
        "min.insync.replicas": "1",
        "unclean.leader.election.enable": "false",
        "replica.selector.class": None,
        "connections.max.reauth.ms": "0",
        "group.share.max.share.sessions": "2000",
    }
    response = kafka.request(
        "DescribeConfigs",
        4,
        {"Resources": [{"ResourceType": 4, "ResourceName": "0", "ConfigurationKeys": list(expected)}]},
    )
    assert dict(zip(schemas.values(response, "Name"), schemas.values(response, "Value"))) == expected
