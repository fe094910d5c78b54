"""Applications keep using the `http` listener while an operator works on the cluster, or while its disks are full."""

import os
import pathlib

import pytest

from harness import full_disk
from harness.registry import Registry
from harness.results import until
from harness.security import audit
from harness.security.deployment import Deployment, basic, output_of, password_of
from harness.sender import Sender

from .load import TOPIC, Records, Schemas

pytestmark = pytest.mark.slow

USER = "shop"


@pytest.fixture
def deployment(testbed):
    return testbed.enter_context(Deployment(testbed.binary, testbed.directory, testbed.installed))


def prepare(deployment, cluster):
    """Creates the topic, and a user who may write to it and register its schemas. Returns the user's login."""
    cluster.run("topic", "create", TOPIC, "--partitions", 6)
    deployment.create_user(cluster.nodes[0], USER)
    cluster.run("acl", "add", "--user", USER, "--operation", "write", "--topic-prefix", TOPIC)
    login = {"headers": basic(USER, password_of(USER)), "tls": deployment.tls()}
    for node in cluster.nodes:
        assert until(200, lambda node=node: Registry.of(node, **login).code("GET", "/subjects")) == 200
    return login


def wait_for_progress(records, schemas, nodes):
    records.wait_for_progress(20, nodes)
    schemas.wait_for_progress(2, nodes)


def test_no_request_fails_while_the_nodes_get_new_token_files_one_at_a_time(deployment):
    def copy_token(node):
        return deployment.write(f"token-{node.id}", pathlib.Path(deployment.token_file).read_text())

    cluster = deployment.cluster(start=False, has_http=True)
    for node in cluster.nodes:
        node.settings["token.file"] = copy_token(node)
    cluster.start()
    login = prepare(deployment, cluster)

    with Records(cluster.nodes, 2, **login) as records, Schemas(cluster.nodes, 1, **login) as schemas:
        wait_for_progress(records, schemas, cluster.nodes)
        for step, flags in enumerate(([], ["--finish"]), start=1):
            output_of(deployment.ouzel("token", "rotate", deployment.token_file, *flags))
            for node in cluster.nodes:
                copy_token(node)
                assert until(step, lambda node=node: node.logged().count("reloaded the token")) == step
                wait_for_progress(records, schemas, cluster.nodes)

    for load in records, schemas:
        assert (load.failures(), load.unanswered) == ([], 0)
    records.check(cluster)
    for node in cluster.nodes:
        schemas.check(node)


def test_an_idle_node_does_not_keep_logging_in_with_its_old_token(deployment):
    cluster = deployment.cluster(1, has_http=True)
    [node] = cluster.nodes
    assert Sender(node, **prepare(deployment, cluster)).record(TOPIC, "first").status == 200

    for step, flags in enumerate(([], ["--finish"]), start=1):
        output_of(deployment.ouzel("token", "rotate", deployment.token_file, *flags))
        assert until(step, lambda: node.logged().count("reloaded the token")) == step

    # The node's producer refreshes its metadata once a minute.
    until(True, lambda: bool(audit.lines(node, result="failed")), 70, 1)
    assert audit.lines(node, result="failed") == []


def test_no_request_fails_while_security_becomes_enforced(deployment):
    cluster = deployment.cluster(has_http=True, settings={"security.mode": "permissive"})
    login = prepare(deployment, cluster)
    assert until(True, lambda: cluster.nodes[0].security_status()["is_token_required"])

    with Records(cluster.nodes, 12, **login) as records, Schemas(cluster.nodes, 1, **login) as schemas:
        wait_for_progress(records, schemas, cluster.nodes)
        cluster.run("security", "enforce", "--force", "--keep-passwords", "--yes")
        assert until(["enforcing"] * 3, cluster.nodes[0].security_modes) == ["enforcing"] * 3
        wait_for_progress(records, schemas, cluster.nodes)

    for load in records, schemas:
        assert (load.failures(), load.unanswered) == ([], 0)
    records.check(cluster)
    schemas.check(cluster.nodes[0])


@pytest.mark.parametrize("node_count", [1, 3])
def test_requests_are_told_of_a_full_disk_and_succeed_again_once_it_has_space(testbed, node_count):
    disks = [testbed.volume(192 << 20) for _ in range(node_count)]
    # The nodes have to end before their disks are unmounted.
    deployment = testbed.enter_context(Deployment(testbed.binary, testbed.directory, testbed.installed))
    cluster = deployment.cluster(node_count, disks=disks, has_http=True, settings={"journal.bytes.max": "8MiB"})
    login = prepare(deployment, cluster)
    cluster.run("topic", "create", f"{TOPIC}-bulk")
    fillers = [os.path.join(disk.mount, "filler") for disk in disks]

    with Records(cluster.nodes, 2, **login) as records, Schemas(cluster.nodes, 1, **login) as schemas:
        wait_for_progress(records, schemas, cluster.nodes)
        for filler in fillers:
            full_disk.fill(filler)
        # A node only notices once it has used up the files that it has preallocated.
        bulk = records.connect(cluster.nodes[0])
        while (response := bulk.record(f"{TOPIC}-bulk", bytes(500_000))).status == 200:
            pass
        assert response.status == 503 and "disk is full" in response.body["message"]
        assert until(True, lambda: bool(records.failures() and schemas.failures()))
        for node in cluster.nodes:
            known = next(iter(schemas.acknowledged.values()))
            assert schemas.connect(node).code("GET", f"/schemas/ids/{known}") == 200, "lookups need no space"

        for filler in fillers:
            full_disk.free(filler)
        wait_for_progress(records, schemas, cluster.nodes)

    for load in records, schemas:
        assert [one for one in load.failures() if one[0] != 503 or "disk is full" not in one[1]] == []
        assert load.unanswered == 0
    records.check(cluster)
    for node in cluster.nodes:
        schemas.check(node)
