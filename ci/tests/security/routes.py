"""The permissions of the routes of the admin port. They are those of the same requests in Kafka's protocol."""

import collections
import json
import os
import re

from harness import command, install
from harness.brokers import CHANGE_HEADERS
from harness.connections import Kafka
from harness.security.deployment import basic, password_of
from tests.security import users
from tests.security.cases import GROUP, PUBLIC, TOPIC

SOURCE = os.path.join(command.ROOT, "broker", "admin", "src", "routes.rs")
UNAUTHORIZED, FORBIDDEN = 401, 403
# The path is below /api/v1. A route without `needs` is for all users. `names` replaces the default parameters.
Route = collections.namedtuple("Route", "method path needs body names", defaults=[None, {}])
NAMES = {"topic": TOPIC, "group": GROUP, "partition": 0, "node": 77, "id": 1, "user": "absent"}
NEW_ACLS = {"preset": {"role": "producer", "principal": "User:absent", "topics": [["literal", "other"]]}}

ROUTES = [
    *(
        Route("GET", path, "Describe Cluster")
        for path in (
            "/metrics",
            "/cluster",
            "/cluster/moves",
            "/cluster/usage",
            "/cluster/usage/topics",
            "/counters",
            "/shards",
            "/cluster/history",
            "/cluster/clients",
            "/connections",
            "/security",
            "/users",
            "/acls",
            "/log",
        )
    ),
    *(
        Route(method, path, "Alter Cluster", body)
        for method, path, body in [
            ("POST", "/cluster/balance", {"dry_run": True}),
            ("POST", "/cluster/rescue", {"accept_loss": False}),
            ("POST", "/cluster/upgrade", {}),
            ("POST", "/cluster/nodes/{node}/departure", {"departure": None}),
            ("POST", "/verifications", {"topic": PUBLIC}),
            ("GET", "/verifications/{id}", None),
            ("POST", "/security/enforce", {"force": False}),
            ("PATCH", "/users/{user}", {"password": "new"}),
            ("DELETE", "/users/{user}", None),
            ("POST", "/users", {"user": "by-http", "password": "new"}),
            ("POST", "/acls", NEW_ACLS),
            ("DELETE", "/acls", NEW_ACLS),
            ("POST", "/security/test-ca", {"seconds": 1}),
        ]
    ),
    *(
        Route(method, path, "")
        for method, path in [
            ("GET", "/topics"),
            ("GET", "/cluster/groups"),
            ("GET", "/session"),
            ("POST", "/session"),
            ("GET", "/transactions"),
            ("GET", "/mirrors"),
            ("GET", "/openapi.json"),
        ]
    ),
    Route("POST", "/transactions/{id}/abort", "Alter Cluster", {}),
    Route("GET", "/cluster/nodes/{node}/maintenance", "Describe Cluster"),
    Route("POST", "/cluster/nodes/{node}/maintenance", "Alter Cluster", {"maintenance": False}),
    Route("GET", "/bucket", "Describe Cluster"),
    Route("GET", "/backups", "Describe Cluster"),
    Route("POST", "/backups", "Alter Cluster", {}),
    Route("GET", "/backups/{id}", "Alter Cluster"),
    Route("GET", "/configuration", "DescribeConfigs Cluster"),
    Route("PATCH", "/configuration", "AlterConfigs Cluster", {"configs": {"num.partitions": None}}),
    Route("POST", "/log", "AlterConfigs Cluster", {"level": None}),
    Route("GET", "/quotas", "DescribeConfigs Cluster"),
    Route("POST", "/quotas", "AlterConfigs Cluster", {"user": "absent"}),
    Route("GET", "/session/topics/{topic}", ""),
    Route("GET", "/session/groups/{group}", ""),
    Route("POST", "/topics", "Create Topic", {"topic": f"{TOPIC}-by-http"}),
    Route("GET", "/topics/{topic}", "Describe Topic"),
    Route("GET", "/topics/{topic}/groups", "Describe Topic"),
    Route("GET", "/topics/{topic}/history", "Describe Topic"),
    Route("GET", "/topics/{topic}/settings", "DescribeConfigs Topic"),
    Route("PATCH", "/topics/{topic}", "Alter Topic", {"partitions": 2}, {"topic": f"{TOPIC}-by-http"}),
    Route("PATCH", "/topics/{topic}", "AlterConfigs Topic", {"configs": {"retention.ms": "86400000"}}),
    Route(
        "PATCH",
        "/topics/{topic}",
        "Alter Topic, AlterConfigs Topic",
        {"partitions": 3, "configs": {"retention.ms": "86400000"}},
        {"topic": f"{TOPIC}-by-http"},
    ),
    Route("DELETE", "/topics/{topic}/records", "Delete Topic", names={"topic": f"{TOPIC}-by-http"}),
    Route("DELETE", "/topics/{topic}", "Delete Topic", names={"topic": f"{TOPIC}-by-http"}),
    Route("POST", "/topics/{topic}/records", "Write Topic", {"value": "by HTTP"}),
    Route("GET", "/topics/{topic}/partitions/{partition}/records", "Read Topic"),
    Route("GET", "/groups/{group}", "Describe Group"),
    Route("GET", "/groups/{group}/history", "Describe Group"),
    Route("GET", "/groups/{group}/settings", "DescribeConfigs Group"),
    Route("PATCH", "/groups/{group}", "AlterConfigs Group", {"configs": {"ouzel.share.order": None}}),
    Route("GET", "/cluster/topics", ""),
    Route(
        "POST", "/groups/{group}/reset", "Read Group, Read Topic", {"topic": TOPIC, "to": "earliest", "dry_run": False}
    ),
    Route("POST", "/groups/{group}/redrive", "DescribeConfigs Group, Describe Group", {"dry_run": True}),
    Route("DELETE", "/groups/{group}", "Delete Group", names={"group": f"{GROUP}-absent"}),
]
# A logout needs no login.
OPEN = {("DELETE", "/session")}
# Routes for the operators of a cluster, which name every topic and group.
NAMING_ALL = {"/metrics", "/acls"}


def offered():
    """Returns the method and the path of each route of the admin port."""
    return set(re.findall(r'\.add\((\w+), "(/[^"]*)"', install.contents(SOURCE)))


def faults_of(node, route):
    expected = {
        None: UNAUTHORIZED,
        "absent": UNAUTHORIZED,
        **{user.name: FORBIDDEN for user in users.lacking(route.needs) if route.needs},
    }
    for user, refusal in expected.items():
        if (status := send(node, route, user)[0]) != refusal:
            yield f"status {status} for the user {user}"
    status, body = send(node, route, users.exact(route.needs).name)
    if status in (UNAUTHORIZED, FORBIDDEN) or status >= 500:
        yield f"status {status} for the exact permission: {body}"


def send(node, route, user):
    """Returns the status and the body of the response."""
    path = ("" if route.path == "/metrics" else "/api/v1") + route.path.format(**{**NAMES, **route.names})
    headers = {**CHANGE_HEADERS, **(basic(user, password_of(user)) if user else {})}
    return node.http(route.method, path, headers, None if route.body is None else json.dumps(route.body))[:2]


def status_without_tls(node, path, headers=None):
    lines = [
        f"GET {path} HTTP/1.1",
        f"Host: {node.admin}",
        *(f"{name}: {value}" for name, value in (headers or {}).items()),
        "",
        "",
    ]
    with Kafka(node.admin) as connection:
        connection.socket.sendall("\r\n".join(lines).encode())
        return int(connection.exactly(12)[-3:])
