"""The admin API doesn't tell a user about hidden topics, and doesn't let one user's records hold up another's."""

import json
import queue
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from harness import logins, wire
from harness.brokers import CHANGE_HEADERS
from harness.security.deployment import basic, password_of

pytestmark = pytest.mark.slow

HONEST_ID = 1
# Less than the two seconds after which a node gives up a lookup.
SLOW_LOOKUP_S = 1


def call(node, user, method, path, body=None):
    headers = {**basic(user, password_of(user)), **CHANGE_HEADERS}
    status, text, _ = node.http(method, f"/api/v1/{path}", headers, body and json.dumps(body))
    return status, json.loads(text)


def test_a_hidden_topic_that_is_offline_neither_fails_a_reset_nor_is_named(deployment):
    cluster = deployment.cluster(shards=1)
    node, _, doomed = cluster.nodes
    deployment.create_user(node, "tenant")
    node.run("acl", "add", "--user", "tenant", "--preset", "consumer", "--topic", "orders", "--group-prefix", "g")
    node.run("topic", "create", "orders", "--partitions", 1)
    node.run("topic", "create", "secret", "--partitions", 3, "--replication-factor", 1)
    node.run("produce", "orders", lines="a\n")
    for group, topic in ("g-both", "orders"), ("g-both", "secret"), ("g-hidden", "secret"):
        node.run("group", "reset-offsets", group, "--topic", topic, "--to-earliest", "--execute")
    doomed.stop()
    for group in ("g-both", "g-hidden"):
        node.run("group", "describe", group)

    reset = {"to": "latest", "dry_run": False}
    status, moved = call(node, "tenant", "POST", "groups/g-both/reset", reset)
    assert (status, moved.get("offsets")) == (200, [{"topic": "orders", "partition": 0, "from": 0, "to": 1}]), moved
    status, moved = call(node, "tenant", "POST", "groups/g-hidden/reset", reset)
    assert (status, moved.get("offsets")) == (200, []), moved


class SlowRegistry(BaseHTTPRequestHandler):
    """Makes every schema but one slow to load, as a hostile schema is, and reports the ids that it is asked for."""

    def do_GET(self):
        schema_id = int(self.path.rsplit("/", 1)[1])
        self.server.lookups.put(schema_id)
        time.sleep(0 if schema_id == HONEST_ID else SLOW_LOOKUP_S)
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps({"schema": '"int"'}).encode())

    def log_message(self, *_):
        pass


def test_users_take_turns_at_the_decoder(testbed, deployment):
    registry = testbed.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), SlowRegistry))
    registry.lookups = queue.Queue()
    threading.Thread(target=registry.serve_forever, daemon=True).start()
    testbed.callback(registry.shutdown)
    node = deployment.node(shards=1, settings={"schema.registry.url": f"http://127.0.0.1:{registry.server_port}"})

    hostile_ids = range(100, 107)
    for user, ids in ("honest", [HONEST_ID]), ("hostile", hostile_ids):
        deployment.create_user(node, user)
        node.run("topic", "create", user, "--partitions", 1)
        node.run("acl", "add", "--user", user, "--operation", "read", "write", "--topic", user)
        with wire.Client(node.bootstrap, login=logins.Login(deployment.ca_file, user, password_of(user))) as client:
            client.produce(user, *(b"\0" + schema_id.to_bytes(4, "big") + wire.varint(7) for schema_id in ids))
        call(node, user, "GET", "session")

    def read(user, offset):
        return call(node, user, "GET", f"topics/{user}/partitions/0/records?offset={offset}&limit=1")

    with ThreadPoolExecutor(len(hostile_ids)) as pool:
        for offset in range(len(hostile_ids)):
            pool.submit(read, "hostile", offset)
        # By the second lookup, the other requests are waiting.
        for _ in range(2):
            registry.lookups.get(timeout=30)
        assert read("honest", 0)[1]["records"][0]["value"]["text"] == "7"

    ahead = list(registry.lookups.queue).index(HONEST_ID)
    assert ahead <= 2, "the honest user does not wait for all requests of the hostile one"
