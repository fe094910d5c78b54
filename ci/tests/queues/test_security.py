"""ACLs and quotas of running sessions. ci/tests/security compares the permissions of single requests with Kafka's."""

import json
import time

import pytest

from harness import queues
from harness.brokers import CHANGE_HEADERS
from harness.connections import acl, log_in
from harness.queues import ACCEPT, DEAD_LETTERS, Session, jobs_of, records_of, values
from harness.security.deployment import Deployment, basic, password_of
from harness.transactions import errors
from harness.transactions.client import error_of, eventually, fresh

pytestmark = pytest.mark.xdist_group("queues-security")


@pytest.fixture(scope="module")
def broker(module_testbed):
    deployment = module_testbed.enter_context(
        Deployment(module_testbed.binary, module_testbed.directory, module_testbed.installed)
    )
    return deployment.node(shards=2)


@pytest.fixture
def client(client, broker):
    client.connect = lambda _: log_in(broker)
    return client


@pytest.fixture
def admin(client):
    return client.at(client.any_node())


@pytest.fixture
def user(admin, queue):
    """A user who may work on the queue."""
    name = fresh("user")
    admin.add_users(name)
    admin.grant(acl(name, "Read", "Topic", queue.topic), acl(name, "Read", "Group", queue.group))
    return name


@pytest.mark.parametrize(
    ("kept", "denial"), [("Group", errors.TOPIC_AUTHORIZATION_FAILED), ("Topic", errors.GROUP_AUTHORIZATION_FAILED)]
)
def test_a_revoked_permission_stops_a_running_session(broker, admin, queue, user, kept, denial):
    queue.add("before")
    session, waiting = (queue.session(connection=log_in(broker, user)) for _ in range(2))
    session.take()
    waiting.post("ShareFetch", MaxWaitMs=5000)

    admin.revoke(user)
    admin.grant(acl(user, "Read", kept, "*"))
    assert eventually(denial, lambda: error_of(session.fetch(Topics=[]))) == denial
    queue.add("secret")

    assert records_of(waiting.receive("ShareFetch")) == records_of(session.fetch()) == []
    assert session.acknowledge((0, 0, ACCEPT)) == error_of(session.fetch((0, 0, ACCEPT))) == denial
    assert queue.progress() == (0, 2)
    assert queues.Job(1, 1, "secret") in queue.session().take(), "the withheld job is free, and has used no attempt"


def test_the_id_of_another_member_does_not_give_its_locks(broker, queue, user):
    queue.add("a")
    session = queue.session()
    jobs = session.take()

    impostor = Session(queue, connection=log_in(broker, user))
    impostor.member_id = session.member_id
    assert impostor.acknowledge((0, 0, ACCEPT), ShareSessionEpoch=session.epoch) == errors.SHARE_SESSION_NOT_FOUND
    assert impostor.poll() == []
    assert impostor.acknowledge((0, 0, ACCEPT)) == errors.INVALID_RECORD_STATE
    session.settle(jobs)


@pytest.mark.parametrize(("api", "version"), [("AlterConfigs", 2), ("IncrementalAlterConfigs", 1)])
def test_naming_a_topic_for_dead_letters_needs_write_on_it(broker, client, admin, queue, user, api, version):
    topic = client.create(name=fresh("dlq.jobs"), config={queues.TAKES_DEAD_LETTERS: "true"})
    with log_in(broker, user) as connection:
        name_topic = lambda: error_of(
            connection.request(api, version, **queues.settings_fields(queue.group, {DEAD_LETTERS: topic}))
        )
        assert name_topic() == errors.GROUP_AUTHORIZATION_FAILED

        for permission, expected in [
            (("AlterConfigs", "Group", queue.group), errors.TOPIC_AUTHORIZATION_FAILED),
            (("Write", "Topic", topic), errors.NONE),
        ]:
            admin.grant(acl(user, *permission))
            assert eventually(expected, name_topic) == expected


def test_the_http_api_needs_write_on_the_topic_for_dead_letters_too(broker, admin, queue, user):
    def name_topic():
        headers = {**CHANGE_HEADERS, **basic(user, password_of(user))}
        status, body = broker.http(
            "PATCH", f"/api/v1/groups/{queue.group}", headers, json.dumps({"configs": {DEAD_LETTERS: "dlq.absent"}})
        )[:2]
        return status, list(json.loads(body).get("warnings") or [])

    for permission, expected in [
        (("AlterConfigs", "Group", queue.group), (403, [])),
        (("Write", "Topic", "dlq.absent"), (200, [DEAD_LETTERS])),
    ]:
        admin.grant(acl(user, *permission))
        assert name_topic() == expected


def test_every_way_to_reset_a_group_needs_write_on_its_dead_letter_topic(broker, client, admin, queue, user):
    def attempts():
        rows = [{"TopicName": queue.topic, "Partitions": [{"PartitionIndex": 0, "StartOffset": 0}]}]
        with log_in(broker, user) as connection:
            codes = [
                error_of(connection.request(api, 0, GroupId=queue.group, Topics=rows))
                for api in ("AlterShareGroupOffsets", "DeleteShareGroupOffsets")
            ]
            codes.append(error_of(connection.request("DeleteGroups", 2, GroupsNames=[queue.group])))

        headers = {**CHANGE_HEADERS, **basic(user, password_of(user))}
        reset = json.dumps({"topic": queue.topic, "to": "earliest", "dry_run": False})
        path = f"/api/v1/groups/{queue.group}"
        return [
            *codes,
            broker.http("POST", f"{path}/reset", headers, reset)[0],
            broker.http("DELETE", path, headers, "{}")[0],
        ]

    queue.configure({DEAD_LETTERS: "dlq.jobs"})
    admin.grant(acl(user, "Delete", "Group", queue.group))
    assert attempts() == [errors.TOPIC_AUTHORIZATION_FAILED] * 3 + [403] * 2

    admin.grant(acl(user, "Write", "Topic", "dlq.jobs"))
    assert attempts() == [errors.NONE] * 3 + [200] * 2


def test_a_throttled_worker_holds_no_lock_while_it_waits(broker, queue, user):
    broker.run("quota", "set", "--user", user, "--consume", "10KiB")
    queue.add("x" * 40_960)
    throttled, began = queue.session(connection=log_in(broker, user)), time.monotonic()
    jobs = throttled.take()

    queue.add("next")
    while not (later := jobs_of(throttled.fetch())):
        assert time.monotonic() - began < 60
    assert time.monotonic() - began > 2, "the response counts as consumed bytes"
    throttled.settle(jobs + later)

    # The worker pays for this job for more than a minute.
    queue.add("x" * 800_000)
    throttled.take()
    queue.add("for another worker")
    throttled.post("ShareFetch", MaxWaitMs=30_000)
    assert values(queue.session().take()) == ["for another worker"]


def test_dead_letters_count_as_bytes_that_the_worker_produces(broker, client, queue, user):
    def reject(bytes_count):
        queue.add("x" * bytes_count)
        session.settle(session.take(), queues.REJECT)

    letters = client.create(name=fresh("dlq.jobs"), config={queues.TAKES_DEAD_LETTERS: "true"})
    queue.configure({DEAD_LETTERS: letters, queues.COPIES_RECORDS: "true"})
    broker.run("quota", "set", "--user", user, "--produce", "10KiB")
    session = queue.session(connection=log_in(broker, user))

    # The second letter waits for a second, and the third for more than a minute.
    for bytes_count in (20_480, 900_000):
        reject(bytes_count)
        queue.expect_finished()
    reject(1)
    assert (session.poll(MaxWaitMs=1000), queue.progress()) == ([], (2, 1))

    broker.run("quota", "delete", "--user", user)
    assert eventually((3, 0), lambda: session.poll() or queue.progress()) == (3, 0)
