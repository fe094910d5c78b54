"""Releases that differ too much from the usual one to be a step in its life."""

import json
import re

import pytest

from harness import command, install
from harness.results import until

from .kubernetes import IPV6, Kubernetes
from .release import Release

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("helm")]


def test_a_single_node_without_security_runs_on_epoll_and_grows_to_three(kubernetes):
    profile = {
        "defaultAction": "SCMP_ACT_ALLOW",
        "syscalls": [{"names": ["io_uring_setup"], "action": "SCMP_ACT_ERRNO"}],
    }
    kubernetes.write("lib/kubelet/seccomp/without-io-uring.json", profile)
    release = Release(
        kubernetes,
        "small",
        {
            "replicas": 1,
            "shards": 1,
            "security": {"enabled": False},
            "rackLabel": "absent",
            "seccompProfile": "without-io-uring.json",
            "settings": {"auto.create.topics.enable": False, "num.partitions": 2},
            "topics": {"clicks": {}},
        },
    )
    release.apply()
    assert not release.has_ring("ouzel-0") and "seccompProfile" in release.kubectl("logs", "ouzel-0")
    assert len(release.ask("topic", "describe", "clicks")["partitions"]) == 2
    release.cli.begin()

    release.apply(replicas=3)
    release.settle(3)
    release.cli.go_on()
    assert until(True, lambda: all(node["copies"] >= 8 for node in release.nodes().values()), every_s=1), (
        release.nodes()
    )
    release.uninstall()


def test_an_upgrade_corrects_a_first_install_in_which_no_pod_could_start(kubernetes):
    release = Release(kubernetes, "greedy", {"shards": 1, "updates": {"stopWaitSeconds": 5}})
    release.apply("--timeout=15s", resources={"requests": {"cpu": 1000}}, status=1)
    assert [pod["status"]["phase"] for pod in release.pods().values()] == ["Pending"] * 3
    assert "can only be removed from a running cluster" in release.apply(replicas=1, status=1)
    release.apply()
    release.settle(3)
    release.cli.begin()

    # While a node is down, a pod still stops once its time limit has passed.
    release.take_down(1)
    release.kubectl("delete", "pod", "ouzel-2", "--timeout=60s")
    assert "FailedPreStopHook" in release.kubectl("get", "events", "--field-selector=involvedObject.name=ouzel-2")
    release.bring_up(1)
    release.settle(3)
    release.cli.go_on()
    release.uninstall()


def test_a_single_node_keeps_its_users_right_through_failed_upgrades_and_a_restore(kubernetes, add_bucket):
    release = Release(
        kubernetes,
        "single",
        {"replicas": 1, "shards": 1, "users": {"shop": {}, "old": {}}, "topics": {"orders": {"partitions": 1}}},
    )
    add_bucket(release)
    release.apply()
    password = release.secret("ouzel-user-shop")["password"]
    backup = int(re.search(r"created backup (\d+)", release.cli.execute("backup", "create"))[1])
    release.apply("--force-replace", "--server-side=false", users={"old": None})

    # Without waiting for the pod, Helm starts the provisioning Job, which then waits for the node with the wrong
    # values.
    release.apply(
        "--wait=hookOnly",
        "--timeout=20s",
        "--server-side=false",
        resources={"requests": {"cpu": 1000}},
        topics={"orders": {"partitions": 60}},
        status=1,
    )
    assert (
        until("Pending", lambda: release.pods().get("ouzel-0", {}).get("status", {}).get("phase"), every_s=1)
        == "Pending"
    )
    release.helm("rollback", "ouzel", 2, "--wait")
    assert len(release.ask("topic", "describe", "orders")["partitions"]) == 1

    release.uninstall()
    release.kubectl("delete", "persistentvolumeclaims", "--all")
    output = release.apply(restore={"enabled": True, "backup": backup})
    assert "deleted user old" in output, output
    assert {user["user"] for user in release.ask("user", "list")["users"]} == {"admin", "shop"}
    assert release.secret("ouzel-user-shop")["password"] == password
    release.uninstall()


def test_the_application_of_the_guide_works_in_a_cluster_that_only_has_ipv6(testbed, image_archive):
    release = Release(testbed.start(Kubernetes(testbed, image_archive, IPV6)), "six", {"shards": 1})
    release.apply()

    section = install.contents(f"{command.ROOT}/docs/guides/kubernetes.md").partition("## Connect an application")[2]
    values, expected, manifest = re.findall(r"```\w+\n(.*?)```", section, re.DOTALL)[:3]
    output = release.apply("--values", release.kubernetes.write("guide.yaml", values))
    assert expected in output, output

    # The test has another image, and a namespace with the strictest Pod Security Standard.
    job = json.loads(
        release.kubectl("create", "--dry-run=client", "--output=json", "--filename=-", stdin=None, input=manifest)
    )
    pod, node = job["spec"]["template"]["spec"], release.pods()["ouzel-0"]["spec"]
    pod["securityContext"] = node["securityContext"]
    pod["containers"][0].update({key: node["containers"][0][key] for key in ("image", "securityContext")})

    # The application has a namespace of its own, with a copy of its Secret.
    shop = Release(release.kubernetes, "shop", {})
    secret = release.all("secrets")["ouzel-user-shop"]
    for one in secret, job:
        release.kubernetes.create({**one, "metadata": {"name": one["metadata"]["name"], "namespace": shop.namespace}})
    shop.kubectl("wait", "--for=condition=Complete", "job/hello", "--timeout=60s")
    assert "hello" in shop.kubectl("logs", "job/hello").splitlines()
