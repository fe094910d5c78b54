"""What `--access` withholds from a secured target, and which problems its users may read."""

import json

import pytest

from harness import logins
from harness.connections import DENY, PREFIXED, acl, log_in
from harness.mirror_sides import SETTINGS, Mirror, Side, eventually
from harness.security.deployment import ADMIN, basic, output_of, password_of
from harness.transactions.producer import Producer

pytestmark = pytest.mark.slow

RATE = "producer_byte_rate"


@pytest.fixture
def mirror(testbed, deployment):
    """The commands between two secured nodes, of which the source has the topic `orders`."""
    login = logins.Login(deployment.ca_file, ADMIN, deployment.admin_password)
    source, target = (Side(deployment.node(name, settings=SETTINGS), login) for name in ("source", "target"))
    testbed.callback(source.close)
    testbed.callback(target.close)
    source.create(name="orders")
    source.write("orders", "a", "b")

    token = ["--token-file", deployment.token_file]
    output_of(deployment.ouzel("profile", "set", "source", "-b", source.broker.bootstrap, *token))
    return Mirror(testbed, source, target, ["--source-profile", "source"], token)


def grant(side, *acls):
    side.must(side.any_node, "CreateAcls", 3, Creations=list(acls))


def test_the_source_can_neither_open_our_own_topics_nor_throttle_our_own_clients(mirror):
    source, target = mirror.source, mirror.target
    target.create(name="payroll")
    target.commit("salaries", "payroll", 0)
    ours = acl("clerk", "Read", "Topic", "payroll")
    grant(target, ours)
    copied = [
        acl("alice", "Read", "Topic", "ord", PREFIXED),
        acl("alice", "Read", "Group", "billing"),
        acl("alice", "Write", "Topic", "orders", permission=DENY),
    ]
    withheld = [
        acl("clerk", "Read", "Topic", "payroll", permission=DENY),
        acl("alice", "Delete", "Group", "*"),
        acl("alice", "Read", "Topic", "payroll"),
        acl("alice", "Read", "Topic", "pay", PREFIXED),
        acl("alice", "Read", "Topic", "*"),
    ]
    grant(source, *copied, *withheld, acl("alice", "Alter", "Cluster"))

    target.set_quota("user", "bob", RATE, 5_000_000)
    # `None` is the default for all users or clients.
    for kind, name in (("user", "alice"), ("user", "bob"), ("user", ADMIN), ("user", None), ("client-id", "batch")):
        source.set_quota(kind, name, RATE, 1_000_000)

    mirror.run("--access")

    # The problems are only reported after the whole copy.
    mirror.expect_problem("orders", "access")
    expected = [ours, *copied]
    assert sorted(target.acls(), key=str) == sorted(expected, key=str)
    assert target.quotas() == {("user", "alice"): {RATE: 1_000_000}, ("user", "bob"): {RATE: 5_000_000}}
    text = mirror.problem_text("orders", "access")
    assert "5 ACLs would apply to this cluster's own topics, groups or transactions" in text
    assert "1 ACL that the source does not have" in text
    assert "3 quotas could not be copied" in text


def test_a_promoted_topic_gets_no_more_acls_and_a_withheld_denial_withholds_every_allow(mirror):
    source, target = mirror.source, mirror.target
    source.create(name="payments")
    mirror.copy("orders", "payments")
    mirror.promote("payments")
    denial = acl("alice", "Read", "Topic", "*", permission=DENY)
    grant(source, denial, acl("alice", "Read", "Topic", "payments"), acl("alice", "Read", "Topic", "orders"))

    mirror.run("--access")

    mirror.expect_problem("orders", "access")
    assert "2 ACLs would apply" in mirror.problem_text("orders", "access")
    assert target.acls() == []


def test_wildcards_ignore_internal_topics_but_no_acl_may_open_one_by_name(mirror):
    source, target = mirror.source, mirror.target
    source.commit("billing", "orders", 1)
    copier = mirror.run()
    mirror.expect_position("billing", "orders", 1)
    copier.kill()
    assert target.partitions("__consumer_offsets")
    copied = [
        acl("alice", "Write", "Topic", "*", permission=DENY),
        acl("alice", "Read", "Topic", "_", PREFIXED, permission=DENY),
        acl("alice", "Read", "Topic", "*"),
    ]
    withheld = [
        acl("bob", "Read", "Topic", "__consumer_offsets"),
        acl("bob", "Read", "Topic", "__transaction_state"),
        acl("bob", "Read", "Topic", "__ouzel_schemas"),
        acl("bob", "Read", "Topic", "__o", PREFIXED),
    ]
    grant(source, *copied, *withheld)

    mirror.run("--access")

    mirror.expect_problem("orders", "access")
    assert sorted(target.acls(), key=str) == sorted(copied, key=str)


def test_the_source_cannot_open_the_mirrors_of_another_source_our_transactions_or_a_new_group(
    mirror, testbed, new_side
):
    source, target, other = mirror.source, mirror.target, new_side()
    other.create(name="payroll")
    other.write("payroll", "secret")
    Mirror(testbed, other, target, target_flags=mirror.target_flags[2:]).copy("payroll")
    Producer(target, 2, "payments").init()
    target.join("salaries", "payroll")
    copied = [acl("alice", "Read", "Topic", "orders"), acl("alice", "Write", "TransactionalId", "billing")]
    withheld = [
        acl("alice", "Read", "Topic", "payroll"),
        acl("alice", "Write", "TransactionalId", "pay", PREFIXED),
        acl("clerk", "Write", "TransactionalId", "payments", permission=DENY),
        acl("alice", "Read", "Group", "salaries"),
    ]
    grant(source, *copied, *withheld)

    mirror.run("--access")

    assert eventually(True, lambda: copied[0] in target.acls())
    assert sorted(target.acls(), key=str) == sorted(copied, key=str)


def test_problems_that_name_groups_or_users_need_the_right_to_describe_the_cluster(mirror, deployment):
    source, target = mirror.source, mirror.target
    source.create(name="private")
    mirror.copy("orders", "private")
    source.write("orders", "lost", "c")
    source.delete_records("orders", 3)
    for side in (source, target):
        side.commit("secret-group", "orders", 1)
    with log_in(source.broker) as admin:
        admin.add_users("secret-user")
    with log_in(target.broker) as admin:
        admin.add_users("viewer")
    grant(target, acl("viewer", "Describe", "Topic", "orders"))
    mirror.run("--access")
    for kind in ("lost", "group", "access"):
        mirror.expect_problem("orders", kind)

    def views():
        """Returns the mirrors as the viewer gets them from the command line and over HTTP."""
        node = target.broker
        login = deployment.login("viewer") | {"OUZEL_BOOTSTRAP": node.bootstrap}
        done = node.command_line("mirror", "status", "--json", login=login)
        assert done.stdout, done.stderr
        return done.stdout, node.http("GET", "/api/v1/mirrors", basic("viewer", password_of("viewer")))[1]

    for view in views():
        [row] = json.loads(view)["mirrors"]
        assert (row["topic"], {problem["kind"] for problem in row["problems"]}) == ("orders", mirror.problems("orders"))
        assert "deleted offsets 2 to 2" in view, "a loss only concerns the topic"
        assert "secret" not in view

    grant(target, acl("viewer", "Describe", "Cluster"))
    for view in views():
        assert "secret-group" in view
        assert "secret-user" in view
