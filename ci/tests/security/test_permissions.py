"""Sends each version of each API to Apache Kafka and to ouzel: with no permission, with the exact one, with all others,
and with a deny. The errors must be equal, and so must the names and records that a response reveals. Repeats that with
the native protocol and over HTTP.
"""

import functools
import struct
import time

import pytest

from harness import brokers, connections, schemas, wire
from harness.connections import Kafka, Native, acl, log_in, native_id, native_text
from harness.results import until
from harness.security.deployment import ADMIN, basic, password_of
from tests.security import cases, routes, users
from tests.security.cases import CASES, GROUP, PREFIX, PRIVATE, PUBLIC, RECORD, TOPIC

pytestmark = [pytest.mark.full, pytest.mark.timed, pytest.mark.usefixtures("resources")]

TOPIC_DENIED, GROUP_DENIED, CLUSTER_DENIED, TRANSACTION_DENIED = DENIALS = 29, 30, 31, 53
REVOKED_WITHIN_S = 1
NATIVE_SETTINGS = "Describe Topic, DescribeConfigs Topic"
# The deliberate differences from Kafka: the denial up to which a case is equal, and ouzel's outcome after that check.
DIFFERENCES = {
    # The first response has the new topic. Kafka's client must ask again.
    ("Metadata", "creation"): (TOPIC_DENIED, {"errors": []}),
}
# Kafka's denial has the name or the id of the topic if the user may describe it. ouzel's never has.
DISCREET = {("DeleteTopics", "by id"), ("AlterShareGroupOffsets", "")}
NEEDS = [case.needs for case in CASES] + [route.needs for route in routes.ROUTES] + [NATIVE_SETTINGS]
EVERYBODY = sorted({user for needs in NEEDS for user in users.of(needs)})


@pytest.fixture(scope="module")
def node(module_deployment):
    return module_deployment.node(shards=2, extra=["--node-id", cases.NODE])


@pytest.fixture(scope="module")
def admin(node):
    return log_in(node)


@pytest.fixture(scope="module")
def resources(admin):
    admin.add_users(*(user.name for user in EVERYBODY))
    admin.grant(*users.acls(EVERYBODY))
    return cases.Resources(admin)


@pytest.fixture(scope="module")
def comparison(module_deployment, node, admin, resources):
    """The outcomes of Kafka, and those of ouzel by protocol."""
    broker, their_resources, their_login = kafka(module_deployment)
    offered = admin.versions()
    common = {
        api: [version for version in versions if version in offered.get(api, [])]
        for api, versions in their_resources.admin.versions().items()
    }
    expected = outcomes(their_resources, their_login, common)
    broker.kill()

    return expected, {
        "Kafka's protocol": outcomes(resources, logins_at(node, Kafka), common),
        "Control": outcomes(resources, logins_at(node, Native), {**common, "Produce": [], "Fetch": []}),
    }


def logins_at(node, kind):
    """Returns a function that gives the connection of a user."""
    return functools.cache(lambda user: log_in(node, user, kind))


def kafka(deployment):
    """Starts Apache Kafka with its authorizer. Returns it, its resources, and a function that logs a user in."""
    port, sasl = brokers.free_ports(), brokers.free_ports()
    broker = deployment.own(
        brokers.Kafka(deployment.installed.jars(), deployment.path("kafka"), heap="512M", port=port)
    )
    passwords = " ".join(f'user_{user.name}="{password_of(user.name)}"' for user in EVERYBODY)
    listeners = f"PLAINTEXT://127.0.0.1:{port},SASL_PLAINTEXT://127.0.0.1:{sasl}"
    with open(broker.config, "a") as config:
        config.write(f"""listeners={listeners},CONTROLLER://127.0.0.1:{broker.controller}
advertised.listeners={listeners}
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT
sasl.enabled.mechanisms=PLAIN
listener.name.sasl_plaintext.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required {passwords};
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS
offsets.topic.num.partitions=1
transaction.state.log.num.partitions=1
group.consumer.assignment.interval.ms=0
group.consumer.assignor.offload.enable=false
group.share.assignment.interval.ms=0
group.share.assignor.offload.enable=false
share.coordinator.state.topic.num.partitions=1
""")
    broker.start()
    admin = Kafka(broker.bootstrap)
    admin.grant(*users.acls(EVERYBODY))
    # The topics follow the ACLs in the metadata, so the ACLs are in force when the resources are ready.
    return (
        broker,
        cases.Resources(admin),
        functools.cache(lambda user: Kafka(f"127.0.0.1:{sasl}").plain(user, password_of(user))),
    )


def outcomes(resources, login, versions):
    """Returns (API, about) -> (version, user) -> outcome."""
    return {
        case[:2]: {
            (version, user.name): outcome(resources, login(user.name), case, version)
            for version in versions[case.api]
            if schemas.has(case.versions, version)
            for user in users.of(case.needs)
        }
        for case in CASES
    }


def outcome(resources, connection, case, version):
    """Returns the errors of a response, its `shown` fields, and the secrets that it has and the request has not."""
    request = schemas.request(case.api, version, case.fields(resources))
    connection.socket.sendall(connection.frame(request))
    try:
        data = connection.next_message()
    except OSError as error:
        raise RuntimeError(f"{case.api} v{version} {case.about} gets no response: {error}") from error
    response = schemas.response(case.api, version, data)
    secrets = {
        "topic": TOPIC.encode(),
        "topic id": resources.topic_id,
        "group": GROUP.encode(),
        "record": RECORD,
        "a guarded name": PREFIX.encode(),
        "a private name": PRIVATE.encode(),
    }
    # An error of the whole response makes those of its rows irrelevant.
    errors = (
        [response["ErrorCode"]]
        if response.get("ErrorCode")
        else sorted(code for code in schemas.values(response, ".*ErrorCode") if code)
    )
    return {
        "errors": errors,
        "shown": sorted(value for value in schemas.values(response, case.shown) if value != -1),
        "reveals": [name for name, secret in secrets.items() if secret in data and secret not in request],
    }


def test_each_api_has_a_case(admin):
    assert set(admin.versions()) - {case.api for case in CASES} - cases.OF_LOGIN - cases.DISABLED == set()


def test_not_even_a_superuser_can_use_delegation_tokens(admin):
    disabled = 61
    assert {admin.request(api, 2)["ErrorCode"] for api in cases.DISABLED} == {disabled}


@pytest.mark.parametrize("case", CASES, ids=lambda case: f"{case.api} {case.about}".strip())
def test_a_request_needs_the_same_permissions_as_in_kafka(comparison, case):
    all_expected, found = comparison
    expected = all_expected[case[:2]]
    exact = users.exact(case.needs).name
    assert not any(set(one["errors"]) & set(DENIALS) for (_, user), one in expected.items() if user == exact), (
        "Kafka denies the exact permission"
    )
    if case.needs:
        assert any(one != expected[version, exact] for (version, _), one in expected.items()), (
            "Kafka treats all users alike"
        )

    for protocol, all_found in found.items():
        for (version, user), ours in all_found[case[:2]].items():
            assert ours == with_differences(case, expected[version, user]), f"v{version} as {user} by {protocol}"


def with_differences(case, theirs):
    """Returns the outcome that ouzel must have for one of Kafka."""
    denial, different = DIFFERENCES.get(case[:2], (None, {}))
    if case[:2] in DISCREET and theirs["errors"]:
        return {**theirs, "reveals": []}
    return theirs if denial in theirs["errors"] else {**theirs, **different}


def test_a_native_request_needs_its_exact_permission(node, resources):
    login = logins_at(node, Native)
    batch = wire.batch(RECORD, timestamp=-1)
    place = native_id(resources.topic_id) + bytes(4)
    # The API, its need, its body, the denial, and bytes that only an allowed response has.
    rows = [
        (
            "Produce",
            "Write Topic",
            connections.PRODUCE,
            struct.pack("<bI?I", -1, 30_000, False, 1) + place + struct.pack("<I", len(batch)) + batch,
            place + struct.pack("<H", TOPIC_DENIED),
            place + bytes(2),
        ),
        (
            "Fetch",
            "Read Topic",
            connections.FETCH,
            struct.pack("<IIII", 0, 0, 1000, 1) + place + struct.pack("<qI", 0, 1000),
            place + struct.pack("<H", TOPIC_DENIED),
            RECORD,
        ),
        (
            "Metadata",
            "Describe Topic",
            connections.METADATA,
            struct.pack("<?I", True, 1) + native_text(TOPIC),
            struct.pack("<H", TOPIC_DENIED) + native_text(TOPIC),
            place[:16],
        ),
        ("Metadata of all topics", "Describe Topic", connections.METADATA, b"\0", native_text(PUBLIC), TOPIC.encode()),
        (
            "DescribeTopic",
            "Describe Topic",
            connections.DESCRIBE_TOPIC,
            native_text(TOPIC),
            struct.pack("<H", TOPIC_DENIED),
            place[:16],
        ),
        (
            "DescribeTopic with settings",
            NATIVE_SETTINGS,
            connections.DESCRIBE_TOPIC,
            native_text(TOPIC),
            b"",
            b"retention.ms",
        ),
    ]
    for title, needs, api, body, denial, proof in rows:
        bodies = {user.name: login(user.name).native(api, body)[1] for user in users.of(needs)}
        passed = [
            user
            for user, response in bodies.items()
            if proof in response or denial not in response and user != users.exact(needs).name
        ]
        assert passed == [users.exact(needs).name], f"native {title} needs {needs}"
    health = {user.name: login(user.name).native(connections.HEALTH, b"\0") for user in users.of("Describe Cluster")}
    assert [error for error, _ in health.values()] == [0, *[CLUSTER_DENIED] * 3], "native Health needs Describe Cluster"


def test_each_route_has_a_case():
    assert routes.offered() - routes.OPEN == {route[:2] for route in routes.ROUTES}


@pytest.mark.parametrize("route", routes.ROUTES, ids=lambda route: f"{route.method} {route.path}")
def test_a_route_needs_its_exact_permission(node, route):
    assert list(routes.faults_of(node, route)) == []


def test_only_the_probes_work_without_tls(node):
    assert [routes.status_without_tls(node, path) for path in ("/health", "/ready")] == [200, 200], (
        "/health and /ready need neither TLS nor a login"
    )
    assert routes.status_without_tls(node, "/api/v1/topics", basic(ADMIN, node.deployment.admin_password)) >= 400, (
        "a password without TLS is refused"
    )


def test_http_shows_only_the_permitted_topics_and_groups(node, resources):
    resources.transaction()
    reads = [route for route in routes.ROUTES if route.method == "GET" and route.path not in routes.NAMING_ALL]
    rows = [
        ("Describe Group", [TOPIC]),
        ("Describe Topic", [GROUP, RECORD.decode(), "retention.ms"]),
        ("Describe Cluster", [TOPIC, GROUP]),
        ("Describe TransactionalId", [TOPIC, GROUP]),
    ]
    for needs, hidden in rows:
        responses = {route.path: routes.send(node, route, users.exact(needs).name) for route in reads}
        assert [
            (path, word)
            for path, (status, body) in responses.items()
            for word in [*hidden, PRIVATE]
            if status == 200 and word in body
        ] == [], f"HTTP omits everything else for a user with only {needs}"
    listed = [
        name in routes.send(node, routes.Route("GET", path, needs), users.exact(needs).name)[1]
        for path, needs, name in [
            ("/topics", "Describe Topic", TOPIC),
            ("/cluster/groups", "Describe Group", GROUP),
            ("/transactions", "Describe TransactionalId", PREFIX),
        ]
    ]
    assert listed == [True] * 3, "HTTP lists the topics, groups and transactions that a user may see"


def test_a_subscription_pattern_must_stay_within_the_permitted_prefix(node, resources):
    """Kafka leaves out the topics that a member may not see. ouzel refuses a pattern that could match one."""
    member = log_in(node, "only-ReadGroup-DescribeTopic")

    def errors(pattern):
        return schemas.errors(
            member.request("ConsumerGroupHeartbeat", 1, **resources.joining(SubscribedTopicRegex=pattern))
        )

    assert errors(f"{PREFIX}.*") == [], "a pattern within the permitted prefix is accepted"

    wider = [
        ".*",
        "guarded-?.*",
        "guarded-.*|nobodys.*",
        "(?i)guarded-.*",
        "(guarded-)*.*",
        "guarded-{0}.*",
        "(|guarded-).*",
        "^guarded-.*$|.*",
    ]
    assert [pattern for pattern in wider if errors(pattern) != [TOPIC_DENIED]] == [], (
        "a pattern that could match other topics is denied"
    )


def test_an_acl_holds_for_its_host_and_a_deny_wins(node, admin):
    admin.add_users("traveller")
    admin.grant(
        acl("traveller", "Read", "Topic", "*", host="127.0.0.2"),
        acl("traveller", "Read", "Topic", TOPIC, host="127.0.0.3"),
        acl("*", "All", "Topic", "*", permission=connections.DENY, host="127.0.0.3"),
    )
    found = [schemas.errors(log_in(node, "traveller", source=f"127.0.0.{host}").read(TOPIC)) for host in (1, 2, 3)]
    assert found == [[TOPIC_DENIED], [], [TOPIC_DENIED]], (
        "an ACL holds only for its host, and a deny for all users wins"
    )

    connection = log_in(node, "traveller")
    connection.post("Produce", 9, **connections.produce_fields(TOPIC, wire.batch(RECORD), acks=0))
    assert connection.is_closed(), "a denied Produce with acks=0 closes the connection"
    assert schemas.errors(admin.append("__consumer_offsets", wire.batch(RECORD))), (
        "no permission lets a client write commits as records"
    )


def test_a_revoked_permission_stops_running_fetches(node, admin):
    topic = "revoked"
    place = native_id(admin.create_topic(topic)) + bytes(4)
    admin.add_users("leaver")
    admin.grant(acl("leaver", "Read", "Topic", topic))
    in_session, waiting, native = log_in(node, "leaver"), log_in(node, "leaver"), log_in(node, "leaver", Native)
    until([], lambda: schemas.errors(waiting.read(topic)))
    session = in_session.expect("Fetch", 12, **connections.fetch_fields(topic, SessionEpoch=0))["SessionId"]
    waiting.post("Fetch", 12, **connections.fetch_fields(topic, MaxWaitMs=10_000))
    native.socket.sendall(
        connections.native_frame(
            connections.FETCH, struct.pack("<IIII", 10_000, 1, 1000, 1) + place + struct.pack("<qI", 0, 1000)
        )
    )
    time.sleep(0.5)
    admin.revoke("leaver")
    time.sleep(REVOKED_WITHIN_S)
    admin.append(topic, wire.batch(RECORD, timestamp=-1))
    assert RECORD not in waiting.next_message(), (
        "a waiting fetch gets no record that is produced a second after Read is revoked"
    )
    assert RECORD not in native.next_frame()[1], "nor does a waiting native fetch"

    response = in_session.request("Fetch", 12, SessionId=session, SessionEpoch=1) if session else in_session.read(topic)
    assert (schemas.errors(response), any(schemas.values(response, "Records"))) == ([TOPIC_DENIED], False), (
        "a running consumer is denied in its next fetch"
    )


def test_users_and_acls_hold_on_all_nodes(deployment):
    cluster = deployment.cluster(3, settings={"super.users": "User:boss;User:deputy"})
    admin = log_in(cluster.nodes[0])
    admin.add_users("alice", "deputy")
    admin.create_topic(TOPIC)
    admin.grant(
        acl("alice", "All", "Topic", "*"), acl("alice", "All", "Topic", PREFIX, connections.PREFIXED, connections.DENY)
    )

    def errors(connection, topic=TOPIC):
        return schemas.errors(
            connection.request("Metadata", 12, Topics=[{"Name": topic}], AllowAutoTopicCreation=False)
        )

    time.sleep(REVOKED_WITHIN_S)
    alices = [log_in(node, "alice") for node in cluster.nodes]
    assert [errors(one) + errors(one, "absent") for one in alices] == [[TOPIC_DENIED, 3]] * 3, (
        "users and ACLs hold on all nodes"
    )
    assert errors(log_in(cluster.nodes[1], "deputy"), "absent") == [3], "a user in super.users needs no ACL"

    changes = [schemas.errors(one.request("DeleteTopics", 5, TopicNames=[TOPIC], TimeoutMs=30_000)) for one in alices]
    assert changes == [[TOPIC_DENIED]] * 3, "no node forwards a denied change"

    last = cluster.nodes[-1]
    last.end()
    cluster.wait_for_successors(last)
    admin.grant(acl("alice", "All", "Topic", "absent", permission=connections.DENY))
    time.sleep(REVOKED_WITHIN_S)
    assert errors(alices[1], "absent") == [TOPIC_DENIED], (
        "a deny reaches the connections of other nodes within a second"
    )

    cluster.start()
    time.sleep(REVOKED_WITHIN_S)
    assert errors(log_in(last, "alice"), "absent") == [TOPIC_DENIED], "a node that was down learns the deny"

    admin.set_passwords({"alice": "changed"})
    assert alices[1].is_closed(), "a changed password closes the connections of other nodes"
