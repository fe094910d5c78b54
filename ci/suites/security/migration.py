"""A running cluster becomes secure without downtime: open, then permissive, then enforcing."""
import json

from harness import brokers, kafka, logins, nodes, wire
from harness.results import until
from suites.security import stage as stages
from suites.security.load import Load

TOPIC, USER, OLD_CLIENT = "orders", "shop", "old-client"
WITHIN_S = 30


class Node(stages.Node):
    """A node that is asked over plain HTTP as long as it has no token."""

    def get(self, *words, **rest):
        return (stages.Node if self.settings else brokers.Ouzel).get(self, *words, **rest)


class Cluster(nodes.Cluster):
    node_kind = Node


def run(results, stage):
    cluster = stage.own(Cluster(stage.binary, stage.path("cluster"), 3, stage=stage))
    for node in cluster.nodes:
        node.settings = {}
    cluster.start()
    first = cluster.nodes[0]
    first.run("topic", "create", TOPIC, "--partitions", 3, login={})
    with Load(OLD_CLIENT, TOPIC, {"bootstrap.servers": cluster.bootstrap}) as old:
        results.check(old.goes_on(), "a plain client produces to the open cluster")
        for node in cluster.nodes:
            restart(cluster, node, {"token.file": stage.token_file, "security.mode": "permissive"})
            results.check(old.goes_on(), f"the plain client goes on after node {node.id} has got the token")
        check_permissive(results, first)
        results.check(old.goes_on(), "the plain client goes on after that refusal")
    stage.create_user(first, USER)
    first.run("acl", "add", "--user", USER, "--preset", "producer", "--topic", TOPIC)
    cluster.wait_until_whole()
    with Load("new-client", TOPIC, stage.librdkafka(cluster, USER)) as new:
        results.check(new.goes_on(), "the client produces with TLS and a login")
        listed = [one for one in status(first)["violations"] if one["client_id"] == new.name]
        results.equal("the status does not list that client", listed, [])
        # The nodes still remember the plain client.
        first.run("security", "enforce", "--force")
        results.equal("all nodes enforce, without a restart", until(["enforcing"] * 3, lambda: modes(first), WITHIN_S), ["enforcing"] * 3)
        results.check(new.goes_on(), "the client with the login goes on")
        check_enforcing(results, cluster, stage)
        results.check(new.goes_on(), "the client with the login goes on after that restart")
    reader = kafka.Client(cluster.bootstrap, login=logins.Login(stage.authority_file, logins.ADMIN, stage.admin_password).librdkafka())
    old.check(results, reader)
    new.check(results, reader)


def check_permissive(results, node):
    results.equal("all nodes are permissive", until(["permissive"] * 3, lambda: modes(node), WITHIN_S), ["permissive"] * 3)
    is_listed = until(True, lambda: OLD_CLIENT in node.command_line("security", "status").stdout, WITHIN_S)
    results.check(is_listed, "`ouzel security status` lists the plain client")
    for words in (["security", "enforce", "--force"], ["user", "password", logins.ADMIN]):
        refused = node.command_line(*words, login={})
        results.check(refused.returncode and "ANONYMOUS" in refused.stderr, f"a stranger cannot run `ouzel {' '.join(words)}`")
    refused = node.command_line("security", "enforce")
    results.check(refused.returncode and "--force" in refused.stdout + refused.stderr,
                  f"`ouzel security enforce` is refused: {refused.stderr.strip()[:200]}")


def check_enforcing(results, cluster, stage):
    results.equal("no node serves a plain client", [node.id for node in cluster.nodes if serves_plain_client(node)], [])
    node = cluster.nodes[-1]
    node.end(is_clean=True)
    node.settings, logged = {}, len(node.logged())
    node.spawn()
    has_ended = until(True, node.has_failed, WITHIN_S)
    results.check(has_ended and "--token-file" in node.logged()[logged:], "a node without a token refuses to start, and names the remedy")
    node.kill()
    node.process = None
    restart(cluster, node, {"token.file": stage.token_file, "security.mode": "permissive"})
    results.check(not serves_plain_client(node), "the setting `permissive` does not open a node of that cluster again")


def restart(cluster, node, settings):
    node.end(is_clean=True)
    node.settings = settings
    cluster.start()


def status(node):
    return json.loads(node.command_line("security", "status", "--json").stdout)


def modes(node):
    return [one["mode"] for one in status(node)["nodes"]]


def serves_plain_client(node):
    try:
        with wire.Client(node.bootstrap, WITHIN_S) as client:
            return bool(client.leaders(TOPIC))
    except ConnectionError:
        return False
