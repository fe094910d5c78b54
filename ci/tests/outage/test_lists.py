"""Lists while some partitions of the internal topics have no leader."""

import json

import pytest

from harness import logins, wire
from harness.results import until

pytestmark = pytest.mark.full

NAMES = [f"app-{number * 37}" for number in range(20)]
# The command, its field, the topic, the type of the key, the request, its list, and the field of a row.
LISTS = [
    ("group", "group", "__consumer_offsets", 0, "ListGroups", "Groups", "GroupId"),
    (
        "transaction",
        "transactional_id",
        "__transaction_state",
        1,
        "ListTransactions",
        "TransactionStates",
        "TransactionalId",
    ),
]


@pytest.mark.parametrize("cluster", [5], indirect=True)
def test_lists_have_the_served_entries_and_commands_name_the_missing_part(testbed, cluster, ouzel):
    ouzel("topic create orders -p 1 -r 5")
    for name in NAMES:
        ouzel(f"produce orders --transactional-id {name}")
        ouzel(f"consume orders --group {name} --from earliest --count 1")
    logins.write_secret(testbed.path("alice"), ouzel("user create alice").stdout)

    alive = cluster.nodes[:3]
    for node in cluster.others(*alive):
        node.kill()

    def is_settled():
        sets = [one for node in alive for one in node.replica_sets()]
        return all((one["leader"] is None) == (sum(id <= 3 for id in one["replicas"]) < 2) for one in sets)

    assert until(True, is_settled)

    clients = [testbed.enter_context(wire.Client(node.bootstrap)) for node in alive]
    for command, field, topic, key_type, api, rows, key in LISTS:
        served = {
            name
            for name in NAMES
            if not clients[0].request("FindCoordinator", 1, Key=name, KeyType=key_type)["ErrorCode"]
        }
        responses = [client.request(api, 0) for client in clients]
        assert [response["ErrorCode"] for response in responses] == [0, 0, 0]
        assert served and {row[key] for response in responses for row in response[rows]} == served

        done = ouzel(f"{command} list --json", status=1)
        shown = alive[0].api({"group": "cluster/groups", "transaction": "transactions"}[command])
        leaderless = ", ".join(str(index) for index, leader in sorted(alive[0].leaders(topic).items()) if leader < 0)
        assert {row[field] for row in json.loads(done.stdout)[f"{command}s"]} == served
        assert f"{topic} have no leader: {leaderless};" in done.stderr
        assert ", ".join(map(str, shown["missing"]["coordinators"])) == leaderless
        assert (
            f"some partitions of {topic}"
            in ouzel(f"{command} list --user alice --password-file alice", status=1).stderr
        )

    assert "app-" in ouzel("group describe --regex app-.*", status=1).stdout
    assert "incomplete" in ouzel("group delete --regex app-.* --yes", status=1).stderr
    for line in ("topic list", "user list", "acl list", "quota list", "cluster moves", "cluster usage"):
        ouzel(line)

    cluster.start()
    assert ouzel("group list").stdout.count("app-") == len(NAMES)
