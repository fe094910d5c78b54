"""The life of a secure release, with a stock client running inside Kubernetes. Each test builds on the one before."""

import json
import re
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness.fixtures import FAILED
from harness.results import until

from .application import Application
from .kubernetes import IPV4, ZONE
from .release import Release

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("helm")]

SHOP_ACLS = [{"preset": "producer", "topic": "orders"}, {"preset": "consumer", "topic": "orders", "group": "billing"}]
VALUES = {
    "seccompProfile": "ouzel.json",
    "settings": {"num.partitions": 4},
    "topics": {"orders": {"partitions": 6, "replicationFactor": 3}},
    "users": {"shop": {"acls": SHOP_ACLS, "quota": {"produce": "10MiB"}}},
    "http": {"enabled": True},
    "external": {"enabled": True, "host": "198.51.100.1{index}"},
    "serviceMonitor": {"enabled": True},
    "networkPolicy": {"admins": [{"podSelector": {}}]},
}


@pytest.fixture(scope="module")
def shared_release(kubernetes, add_bucket):
    release = Release(kubernetes, "shop", VALUES)
    add_bucket(release)
    yield release
    release.helm("uninstall", "ouzel", "--ignore-not-found")


@pytest.fixture
def release(request, shared_release):
    """The release as the previous test has left it."""
    if FAILED in request.node.parent.stash:
        pytest.fail("an earlier test of the release has failed", pytrace=False)
    return shared_release


@pytest.fixture(scope="module")
def application(module_testbed, shared_release):
    made = Application(shared_release)
    module_testbed.callback(made.kill)
    return made


def read_outside(application, bootstrap):
    """Checks the whole topic from a host outside Kubernetes. Returns the addresses of the brokers that it sees."""
    flags = [*application.kcat_flags(application.release.secret("ouzel-user-shop")), "-X", "fetch.wait.max.ms=10", "-q"]
    kcat = lambda *words: application.kubernetes.execute(
        "ip", "netns", "exec", "outside", "timeout", 60, "kcat", "-b", bootstrap, *flags, *words
    )
    application.check_topic(kcat("-C", "-t", "orders", "-e"))
    return set(re.findall(r"broker \d+ at (\S+)", kcat("-L")))


def apply_with_load_balancers(release, replicas):
    """Upgrades the release, and gives each external Service its address as a cloud would, because Helm waits for that."""
    with ThreadPoolExecutor() as pool:
        upgrade = pool.submit(release.apply, replicas=replicas)
        for index in range(replicas):
            name, status = (
                f"ouzel-external-{index}",
                {"status": {"loadBalancer": {"ingress": [{"ip": f"198.51.100.1{index}"}]}}},
            )
            until(True, lambda: upgrade.done() or name in release.all("services"), every_s=1)
            release.kubectl(
                "patch",
                "service",
                name,
                "--subresource=status",
                "--type=merge",
                "--patch",
                json.dumps(status),
                status=None,
            )
        return upgrade.result()


def test_an_install_forms_a_secure_cluster_that_an_application_can_use_with_its_secret(release, application):
    notes = apply_with_load_balancers(release, 3)
    assert "ouzel-user-shop" in notes and " exec " not in notes, notes
    application.start()
    release.helm("test", "ouzel")

    assert [node["rack"] for node in release.ask("cluster", "status")["nodes"]] == [ZONE] * 3
    assert all(map(release.has_ring, release.pods())), "a node runs without io_uring"
    assert release.secret("ouzel-ca")["ca.crt"] == release.secret("ouzel-user-shop")["ca.crt"]
    assert (
        release.ask("profile", "export", "--for", "java")["password"] == release.secret("ouzel-user-admin")["password"]
    )
    shop = release.secret("ouzel-user-shop")
    assert f'username="shop" password="{shop["password"]}"' in shop["client.properties"]


def test_commands_in_a_pod_see_the_settings_of_its_node(release):
    settings = {key: setting["value"] for key, setting in release.ask("config", index=1).items()}
    assert (settings["node.id"], settings["shards"], settings["rack"], settings["num.partitions"]) == (
        "1",
        "2",
        ZONE,
        "4",
    ), settings
    assert (
        "external=198.51.100.11:9094" in settings["advertise"] and settings["token.file"] == "/etc/ouzel-token/token"
    ), settings
    assert "s3://ouzel/tests" in release.cli.execute("doctor")
    assert "ssl.ca.location=/tmp/ouzel-ca.pem" in release.cli.execute("profile", "export", "--for", "librdkafka")


def test_an_application_registers_a_schema_with_its_secret_at_the_url_in_the_notes(release, application):
    [url] = re.findall(r"https://\S+:8081", release.helm("get", "notes", "ouzel"))
    shop = release.secret("ouzel-user-shop")
    curl = [
        *("curl", "--silent", "--show-error", "--fail-with-body", "--user", f"shop:{shop['password']}"),
        *("--cacert", release.kubernetes.write("ca.crt", shop["ca.crt"])),
        *("--header", "Content-Type: application/json", "--data", json.dumps({"schema": '"string"'})),
    ]
    response = release.kubernetes.execute(*application.in_pod(*curl, f"{url}/subjects/orders-value/versions"))
    assert json.loads(response)["id"] == 1, response


def test_a_client_outside_reaches_each_pod_through_its_load_balancer(release, application):
    assert read_outside(application, "198.51.100.10:9094") == {f"198.51.100.1{index}:9094" for index in range(3)}


def test_the_service_monitor_can_scrape_each_pod(release):
    monitor = release.all("servicemonitors")["ouzel"]["spec"]
    [endpoint], selector = monitor["endpoints"], monitor["selector"]["matchLabels"]
    [service] = [
        one["spec"] for one in release.all("services").values() if selector.items() <= one["metadata"]["labels"].items()
    ]
    [port] = [one["targetPort"] for one in service["ports"] if one["name"] == endpoint["port"]]
    value_of = lambda reference: release.secret(reference["name"])[reference["key"]]
    tls, login = (
        endpoint["tlsConfig"],
        ":".join(value_of(endpoint["basicAuth"][part]) for part in ("username", "password")),
    )
    ca = release.kubernetes.write("prometheus.crt", value_of(tls["ca"]["secret"]))

    for pod in release.pods().values():
        metrics = release.kubernetes.execute(
            "curl",
            "--silent",
            "--fail-with-body",
            "--user",
            login,
            "--cacert",
            ca,
            "--resolve",
            f"{tls['serverName']}:{port}:{pod['status']['podIP']}",
            f"{endpoint['scheme']}://{tls['serverName']}:{port}{endpoint['path']}",
        )
        assert "\nouzel_cluster_healthy " in metrics, metrics[:500]


def test_users_and_topics_follow_the_values_without_a_restart(release, application):
    before, shop = release.containers(), release.secret("ouzel-user-shop")
    can_write = lambda user, topic: (
        "failed" not in application.kcat(user, "-P", "-t", topic, stdin=None, input="x\n", status=None).lower()
    )
    can_log_in = lambda user: "brokers:" in application.kcat(user, "-L", "-m", 2, status=None)
    clicks = lambda: release.ask("topic", "describe", "clicks")
    release.cli.execute("user", "create", "manual")
    release.kubectl("create", "secret", "generic", "chosen", "--from-literal=password=my own password")

    release.apply(
        topics={"clicks": {"partitions": 1, "config": {"retention.ms": "1d"}}},
        users={
            "web": {
                "name": "Web_App",
                "acls": [{"preset": "producer", "topicPrefix": "click"}],
                "quota": {"consume": 1_000_000},
            },
            "batch": {"passwordSecret": "chosen"},
            "everyone": {"name": "*", "quota": {"produce": "50MiB"}},
        },
    )
    web = release.secret("ouzel-user-web")
    assert can_write(web, "clicks") and not can_write(web, "orders")
    assert can_log_in({**release.secret("ouzel-user-batch"), "password": "my own password"})
    assert len(release.ask("quota", "list")["quotas"]) == 3 and clicks()["configs"]["retention.ms"] == "86400000"

    release.apply(
        topics={"clicks": {"partitions": 2, "config": {"retention.ms": None}}},
        users={"web": {"passwordVersion": 1, "acls": [{"operation": "describe", "topic": "clicks"}]}, "batch": None},
    )
    new_web = release.secret("ouzel-user-web")
    assert not can_log_in(web) and can_log_in(new_web) and not can_write(new_web, "clicks")
    assert len(clicks()["partitions"]) == 2 and clicks()["configs"]["retention.ms"] == "604800000"

    release.apply(topics={"clicks": None}, users={"web": None, "everyone": None})
    assert {user["user"] for user in release.ask("user", "list")["users"]} == {"admin", "manual", "prometheus", "shop"}
    assert "Web_App" not in release.cli.execute("acl", "list") and len(release.ask("quota", "list")["quotas"]) == 1
    assert clicks()["partitions"] and "ouzel-user-web" not in release.all("secrets")
    assert release.containers() == before and release.secret("ouzel-user-shop") == shop
    application.check()


@pytest.mark.parametrize(
    ("mistake", "error"),
    [
        ({"image": {"tag": "absent"}, "updates": {"beginWaitSeconds": 10}}, "ouzel-check"),
        ({"settings": {"num.partitons": 6}}, "did you mean `num.partitions`"),
        ({"extraArgs": ["--no-such-flag"]}, "--no-such-flag"),
        ({"users": {"shop": {"acls": [{"preset": "consumer", "topic": "orders"}]}}}, "users.shop: acls[0]"),
        ({"users": {"shop": {"passwordSecret": "absent"}}}, "create the Secret absent"),
        ({"bucket": {"url": "s3://absent/ouzel"}}, "cannot use the bucket"),
        ({"storage": {"className": "fast"}}, "cannot change its class"),
    ],
    ids=["tag", "setting", "flag", "acl", "secret", "bucket", "class"],
)
def test_a_mistake_is_rejected_before_any_pod_stops(release, mistake, error):
    before = release.containers()
    output = release.apply(**mistake, status=1)
    assert error in output, output
    assert release.containers() == before


def test_five_pods_share_the_partitions_and_no_other_pod_restarts(release, application):
    before = release.containers()
    apply_with_load_balancers(release, 5)
    release.settle(5)
    assert until(True, lambda: all(node["copies"] for node in release.nodes().values()), every_s=2), release.nodes()
    release.cli.execute("cluster", "balance")
    application.check()
    assert read_outside(application, "198.51.100.14:9094") == {f"198.51.100.1{index}:9094" for index in range(5)}
    assert before.items() <= release.containers().items(), "a pod has restarted"


def test_an_upgrade_to_too_few_nodes_fails_and_changes_nothing(release, application):
    before = release.containers()
    # With the factor in the values, the check would reject the upgrade before the cluster is asked.
    output = release.apply(replicas=1, topics={"orders": {"replicationFactor": None}}, status=1)
    assert "has 3 replicas" in output, output
    assert release.containers() == before and not any(node["departure"] for node in release.nodes().values()), (
        release.nodes()
    )
    application.check()


def test_a_removal_starts_while_the_first_pod_is_down_and_a_cancel_ends_the_upgrade(release, application):
    departures = lambda: {node["id"] for node in release.nodes(index=1).values() if node["departure"]}
    # The removal cannot finish, because some replicas must move to the node that is down.
    release.take_down(0)
    with ThreadPoolExecutor() as pool:
        upgrade = pool.submit(release.apply, replicas=3, status=1)
        assert until({3, 4}, departures, every_s=1) == {3, 4}
        for node in (3, 4):
            release.cli_in(1).execute("cluster", "remove", node, "--cancel")
        assert "someone cancelled" in upgrade.result(), upgrade.result()
    assert not departures() and len(release.pods()) == 5

    release.bring_up(0)
    release.settle(5)
    application.check(stall_s_max=None)


def test_two_nodes_leave_before_their_pods(release, application):
    before = release.containers()
    notes = release.apply(replicas=3)
    release.settle(3)
    application.check()
    assert release.containers().items() <= before.items(), "a pod has restarted"
    claims = re.findall(r"delete pvc (\S+)", notes)
    assert claims == ["data-ouzel-3", "data-ouzel-4"], notes
    release.kubectl("delete", "pvc", *claims)


def test_a_rollback_removes_a_node_although_it_is_dead(release, application):
    revision = json.loads(release.helm("status", "ouzel", "--output=json"))["version"]
    apply_with_load_balancers(release, 4)
    release.settle(4)
    application.check()
    release.take_down(3)
    release.helm("rollback", "ouzel", revision, "--wait")
    release.values["replicas"] = 3
    release.settle(3)
    application.check(stall_s_max=None)


def test_an_upgrade_corrects_the_mistake_that_has_stalled_the_last_one_and_restarts_one_pod_at_a_time(
    release, application
):
    before = release.containers()
    release.apply("--timeout=20s", resources={"requests": {"cpu": 1000}}, status=1)
    assert release.pods()["ouzel-2"]["status"]["phase"] == "Pending"

    release.kubectl(
        "create", "secret", "generic", "mine", f"--from-literal=token={release.secret('ouzel-token')['token']}"
    )
    ready_counts = set()
    with ThreadPoolExecutor() as pool:
        upgrade = pool.submit(
            release.apply,
            security={"existingSecret": "mine"},
            settings={"num.partitions": None, "log.retention.ms": "30d"},
            external={"type": "NodePort", "host": IPV4.node},
        )
        while not upgrade.done():
            ready_counts.add(release.all("statefulsets")["ouzel"]["status"].get("readyReplicas"))
            time.sleep(1)
        upgrade.result()
    release.settle(3)
    application.check()

    assert ready_counts <= {2, 3} and not before.items() & release.containers().items(), ready_counts
    settings = release.ask("cluster", "config")
    assert (settings["num.partitions"]["value"], settings["log.retention.ms"]["value"]) == ("1", "2592000000"), settings
    assert read_outside(application, f"{IPV4.node}:30094") == {f"{IPV4.node}:{30094 + index}" for index in range(3)}


def test_a_deleted_pod_does_not_stall_the_client_while_dns_has_its_old_address(release, application):
    release.kubectl("delete", "pod", "ouzel-1")
    release.settle(3)
    # The client would only dial a stale address once the node leads partitions again.
    leads = lambda: any(
        partition["leader"] == 1 for partition in release.ask("topic", "describe", "orders")["partitions"]
    )
    assert until(True, leads, every_s=1), "node 1 doesn't lead again"
    application.check()


def test_nothing_else_may_stop_while_a_node_is_down(release, application):
    eviction = release.kubernetes.write(
        "eviction.json", {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "ouzel-2"}}
    )
    evict = lambda: release.kubectl(
        "create", "--raw=/api/v1/namespaces/shop/pods/ouzel-2/eviction?dryRun=All", "-f", eviction, status=None
    )
    assert until(True, lambda: "Success" in evict()), evict()
    release.take_down(1)
    assert until(True, lambda: "disruption budget" in evict()), evict()

    before = release.containers()
    release.kubectl("delete", "pod", "ouzel-2", "--wait=false")
    output = release.apply(podAnnotations={"update": "1"}, updates={"beginWaitSeconds": 30}, status=1)
    assert "node 1 is down" in output, output
    assert release.nodes()[2]["live"] and release.containers() == before, "the preStop hook hasn't waited for node 1"
    release.bring_up(1)
    assert until(True, lambda: release.containers().get("ouzel-2") != before["ouzel-2"], every_s=1), (
        "the preStop hook still waits"
    )
    release.settle(3)
    application.check(stall_s_max=None)


def test_a_pod_that_has_lost_its_volume_copies_the_records_again(release, application):
    release.delete_volume(1)
    release.settle(3)
    application.check(stall_s_max=None)
    application.check_topic()


def test_an_uninstall_is_prompt_and_a_new_install_has_the_records_and_passwords(release, application):
    application.finish()
    secrets = {name: release.secret(name) for name in ("ouzel-token", "ouzel-user-shop", "ouzel-ca")}
    release.uninstall()
    release.apply()
    release.settle(3)
    assert {name: release.secret(name) for name in secrets} == secrets
    application.start()
    application.check_topic()


def test_a_restore_brings_everything_back_after_the_loss_of_all_volumes_and_secrets(release, application):
    application.finish()
    release.cli.execute("user", "create", "undeclared")
    release.cli.execute("backup", "create")
    old_cluster = release.ask("cluster", "status")["cluster_id"]
    release.uninstall()
    release.kubectl("delete", "persistentvolumeclaims", "--all")
    release.kubectl("delete", "secrets", "ouzel-token", "ouzel-state")

    release.kubectl("create", "secret", "generic", "wrong", f"--from-literal=token=ouzel-token-1-{'A' * 43}")
    for secret, error in ((None, "put the backup's token in a Secret"), ("wrong", "needs the token")):
        output = release.apply(restore={"enabled": True}, security={"existingSecret": secret}, status=1)
        assert error in output and not release.pods() and "ouzel-token" not in release.all("secrets"), output
    release.apply(restore={"enabled": True})
    release.settle(3)
    assert release.ask("cluster", "status")["cluster_id"] != old_cluster
    assert "undeclared" in release.cli.execute("user", "list")
    application.start()
    application.check_topic()


def test_a_first_pod_that_has_lost_its_volume_rejoins_instead_of_restoring_again(release, application):
    cluster = release.ask("cluster", "status")["cluster_id"]
    application.check()
    for index in range(3):
        release.take_down(index)
    release.delete_volume(0)
    log = lambda: release.kubectl("logs", "ouzel-0", "--container=restore", status=None)
    assert until(True, lambda: "because they may have data" in log(), every_s=1), log()
    assert not until(True, lambda: "restoring" in log(), within_s=6, every_s=1), log()

    for index in (1, 2):
        release.bring_up(index)
    release.settle(3)
    assert release.ask("cluster", "status")["cluster_id"] == cluster
    application.check(stall_s_max=None)
    application.check_topic()
