"""The life of a release with real nodes, in the order of an operator. Each test builds on the one before."""
import json
import re
import shlex
import shutil
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from harness import containers, install
from harness.containers import Client
from harness.fixtures import FAILED
from harness.results import until

from .control_plane import CHART, NAMESPACE, Refused, path_of
from .pods import BALANCER_ANNOTATION, NODE_PORTS, Hosts, selects

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("helm")]

STOP_WAIT_S = 15
VALUES = {
    "seccompProfile": "ouzel.json", "settings": {"journal.bytes.max": "32MiB"}, "updates": {"beginWaitSeconds": 15, "stopWaitSeconds": STOP_WAIT_S},
    "external": {"enabled": True, "host": "192.0.2.1{index}", "annotations": {BALANCER_ANNOTATION: "{host}"}},
    "serviceMonitor": {"enabled": True, "secret": "ouzel-prometheus"}, "networkPolicy": {"admins": [{"podSelector": {}}]},
}


class Release:
    def __init__(self, hosts, name, values):
        self.hosts, self.plane, self.testbed, self.podman = hosts, hosts.plane, hosts.testbed, hosts.podman
        self.name, self.values, self.token = name, values, None
        self.client = Client(None, f"{name}.{NAMESPACE}.svc:9192")

    def apply(self, *flags, status=0, **changes):
        """Installs or upgrades the release. Returns Helm's output. If the upgrade succeeds, the changes stay."""
        values = {**self.values, **changes}
        said = self.plane.helm("upgrade", "--install", self.name, CHART, *flags, values=values, status=status)
        self.values = self.values if status else values
        return said

    def pod_ids(self):
        return {name: pod["metadata"]["uid"] for name, pod in self.plane.all("pods").items() if re.fullmatch(rf"{self.name}-\d+", name)}

    def inside(self):
        """Returns the client, whose commands run as with `kubectl exec` in the first pod whose host is up."""
        pod = self.hosts.newest(f"{self.name}-{int(0 in self.hosts.down)}")
        self.client.ouzel = self.podman.words("podman", "exec", "--interactive", pod.uid, "ouzel")
        return self.client

    def nodes(self):
        """Returns the members by their ids."""
        return {node["id"]: node for node in json.loads(self.inside().execute("cluster", "moves", "--json"))["nodes"]}

    def settle(self, count):
        """Waits until this many pods are ready and up to date, and checks that their nodes are the whole cluster."""
        def counts():
            found = self.plane.all("statefulsets", "apps/v1")[self.name]
            is_seen = found["status"].get("observedGeneration") == found["metadata"]["generation"]
            return is_seen and {found["status"].get(f"{kind}Replicas") for kind in ("ready", "updated")} | {len(self.pod_ids())}
        assert until({count}, counts, within_s=240, every_s=1) == {count}, f"the pods are not ready: {counts()}"
        self.inside().execute("cluster", "status", "--wait", 60)
        assert sorted(self.nodes()) == list(range(count)), self.nodes()

    def ca(self):
        file = Path(self.testbed.path("ca.pem"))
        file.write_text(self.inside().execute("token", "authority", "/etc/ouzel-token/token"))
        return file

    def read_outside(self, bootstrap):
        """Reads all records with kcat, which cannot resolve the names of the pods. Returns the brokers that it sees."""
        settings = Path(self.testbed.path("kcat.conf"))
        settings.write_text(f"security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-256\nssl.ca.location={self.ca()}\n"
                            f"sasl.username=admin\nsasl.password={self.inside().export('java')['password']}\n")
        kcat = lambda *words: self.podman.execute("kcat", "-F", settings, "-b", bootstrap, "-q", *words)
        self.client.compare(kcat("-C", "-t", "orders", "-e"))
        return set(re.findall(r"broker \d+ at (\S+)", kcat("-L")))

    def delete_volume(self, name):
        self.plane.ask("DELETE", path_of("persistentvolumeclaims", name))
        assert not until(False, lambda: name in self.plane.all("persistentvolumeclaims")), f"{name} stays"


@pytest.fixture(scope="module")
def shared_release(module_testbed, plane, image_archive):
    podman = module_testbed.start(containers.Host(plane.testbed, image_archive))
    return Release(module_testbed.start(Hosts(plane, podman)), "ouzel", VALUES)


@pytest.fixture
def release(request, shared_release):
    """The release as the test before has left it."""
    if FAILED in request.node.parent.stash:
        pytest.fail("an earlier test of the release has failed", pytrace=False)
    return shared_release


def test_three_pods_form_a_secure_cluster_on_io_uring_with_their_zones_as_racks(release):
    notes = release.apply("--wait")
    release.token = release.plane.all("secrets")["ouzel-token"]
    commands = re.findall(rf"kubectl -n {NAMESPACE} exec ouzel-0 -- ouzel (.*)", notes)
    assert len(commands) == 2, notes
    for words in commands:
        release.inside().execute(*shlex.split(words))
    release.plane.helm("test", release.name)
    release.inside().begin()
    nodes = json.loads(release.inside().execute("cluster", "status", "--json"))["nodes"]
    assert {node["id"]: node["rack"] for node in nodes} == {index: f"zone-{index}" for index in range(3)}, nodes
    assert all(map(release.podman.has_ring, release.pod_ids().values())), "a node runs without io_uring"


def test_a_client_outside_reaches_each_pod_through_its_load_balancer(release):
    release.read_outside("192.0.2.10:9094")


def test_the_login_and_the_ca_of_the_service_monitor_fit_each_pod(release):
    client, plane = release.inside(), release.plane
    password = json.loads(client.execute("user", "create", "prometheus", "--json"))["password"]
    client.execute("acl", "add", "--user", "prometheus", "--operation", "describe", "--cluster", "--topic", "*", "--group", "*")
    secret = {"username": "prometheus", "password": password, "ca.pem": release.ca()}
    monitor = plane.all("servicemonitors", "monitoring.coreos.com/v1")["ouzel"]["spec"]
    [endpoint] = monitor["endpoints"]
    [service] = [one["spec"] for one in plane.all("services").values() if selects(monitor["selector"]["matchLabels"], one["metadata"]["labels"])]
    [port] = [one["targetPort"] for one in service["ports"] if one["name"] == endpoint["port"]]
    tls, login = endpoint["tlsConfig"], ":".join(secret[endpoint["basicAuth"][part]["key"]] for part in ("username", "password"))
    for name in release.pod_ids():
        said = release.podman.execute("curl", "--silent", "--fail-with-body", "--user", login, "--cacert", secret[tls["ca"]["secret"]["key"]],
                                   "--resolve", f"{tls['serverName']}:{port}:{release.hosts.newest(name).address}",
                                   f"{endpoint['scheme']}://{tls['serverName']}:{port}{endpoint['path']}")
        assert "\nouzel_cluster_healthy " in said, said[:500]


def test_a_fourth_pod_gets_partitions_and_an_address_and_no_other_restarts(release):
    before = release.pod_ids()
    release.apply("--wait", replicas=4)
    release.settle(4)
    assert until(True, lambda: release.nodes()[3]["copies"] > 0, every_s=2), release.nodes()
    release.inside().go_on()
    assert release.read_outside("192.0.2.13:9094") == {f"192.0.2.1{index}:9094" for index in range(4)}
    assert before.items() <= release.pod_ids().items(), "a pod has restarted"


def test_an_upgrade_to_too_few_nodes_fails_and_changes_nothing(release):
    before = release.pod_ids()
    release.apply(replicas=1, status=1)
    log = install.contents(release.hosts.newest("ouzel-shrink").log)
    assert "has 3 replicas" in log, log
    assert release.pod_ids() == before and not any(node["departure"] for node in release.nodes().values()), release.nodes()


@pytest.mark.parametrize("mistake", [{"settings": {"num.partitons": 6}}, {"image": {"tag": "absent"}}], ids=["setting", "tag"])
def test_a_mistake_is_rejected_before_any_pod_stops(release, mistake):
    before = release.pod_ids()
    assert "ouzel-check" in release.apply(**mistake, status=1)
    assert release.pod_ids() == before


def test_an_upgrade_can_correct_the_mistake_that_has_stalled_the_last_one(release):
    release.apply(extraArgs=["--no-such-flag"])
    log = lambda: Path(release.hosts.newest("ouzel-3").log)
    assert until(True, lambda: log().exists() and "--no-such-flag" in log().read_text()), "the mistake does not reach the last pod"
    release.apply("--wait", extraArgs=[])
    release.settle(4)
    release.inside().go_on()


def test_a_removal_begins_while_the_first_pod_is_down_and_a_cancel_ends_the_upgrade(release):
    hosts, before = release.hosts, release.pod_ids()
    jobs = lambda: [pod for pod in list(hosts.pods.values()) if pod.name.startswith("ouzel-shrink")]
    job_count = len(jobs())
    release.inside().execute("cluster", "balance")
    # The removal cannot end, because some replicas must move to the node that is down.
    hosts.down = {0}
    assert not until(False, lambda: release.nodes()[0]["live"]), release.nodes()

    with ThreadPoolExecutor() as pool:
        upgrade = pool.submit(release.apply, "--timeout=2m", replicas=3, status=1)
        assert until(True, lambda: bool(release.nodes()[3]["departure"])), install.contents(jobs()[-1].log)
        release.inside().execute("cluster", "remove", 3, "--cancel")
        upgrade.result()
    [job] = jobs()[job_count:]
    assert "someone cancelled" in install.contents(job.log), install.contents(job.log)
    assert release.pod_ids() == before and not release.nodes()[3]["departure"], release.nodes()

    release.plane.helm("test", release.name, status=1)
    log = install.contents(hosts.newest("ouzel-whole").log)
    assert "node 0 is down" in log, log
    hosts.down = set()
    release.settle(4)


def test_the_fourth_node_leaves_before_its_pod(release):
    before = release.pod_ids()
    notes = release.apply("--wait", replicas=3)
    release.settle(3)
    release.inside().go_on()
    assert release.pod_ids().items() <= before.items(), "a pod has restarted"
    release.delete_volume(*re.findall(r"delete pvc (\S+)", notes))


def test_the_fourth_node_returns_and_a_rollback_removes_it_although_it_is_dead(release):
    release.apply("--wait", replicas=4)
    release.settle(4)
    release.hosts.down = {3}
    # The first revision was an installation, and has its hook nevertheless.
    release.plane.helm("rollback", release.name, 1, "--wait")
    release.values["replicas"] = 3
    release.settle(3)
    release.hosts.down = set()
    release.inside().go_on()


def test_an_update_to_node_ports_epoll_and_an_existing_secret_restarts_one_pod_at_a_time(release):
    hosts, old = release.hosts, [release.hosts.pods[uid] for uid in release.pod_ids().values()]
    hosts.absent, hosts.absent_count_max = set(), 0
    release.plane.ask("POST", path_of("secrets"), {"metadata": {"name": "mine"}, "data": release.token["data"]})
    release.apply("--wait", seccompProfile="", security={"existingSecret": "mine"}, external={"enabled": True, "type": "NodePort", "host": NODE_PORTS})
    release.settle(3)
    assert hosts.absent_count_max == 1, f"{hosts.absent_count_max} nodes were away at once"
    for pod in old:
        assert "all replicas are in sync" in pod.stop_verdict and pod.stop_status == 0, (pod.stop_verdict, pod.stop_status)
    assert not any(map(release.podman.has_ring, release.pod_ids().values())), "a node has io_uring"
    release.inside().go_on()
    assert release.read_outside(f"{NODE_PORTS}:30094") == {f"{NODE_PORTS}:{30094 + index}" for index in range(3)}


def test_an_eviction_and_an_upgrade_are_refused_while_a_host_is_down(release):
    def may_evict():
        try:
            return bool(release.plane.ask("POST", path_of("pods", "ouzel-0/eviction?dryRun=All"),
                                          {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "ouzel-0"}}))
        except Refused as refusal:
            assert refusal.status == 429, refusal
            return False
    before = release.pod_ids()
    assert until(True, may_evict), "a whole cluster cannot spare a pod"
    release.hosts.down = {1}
    assert not until(False, may_evict), "a second pod may be evicted"
    release.apply(podAnnotations={"update": "1"}, status=1)
    log = install.contents(release.hosts.newest("ouzel-whole").log)
    assert "node 1 is down" in log and release.pod_ids() == before, log
    release.hosts.down = set()
    release.settle(3)


def test_an_update_without_hooks_goes_on_after_the_time_limit_of_each_pod(release):
    hosts, old = release.hosts, [release.hosts.newest(f"ouzel-{index}") for index in range(3)]
    hosts.down = {0}
    assert until(("Running", False), lambda: old[0].reported) == ("Running", False)
    release.apply("--no-hooks", podAnnotations={"update": "2"})
    # The controller deletes the first pod only after the others are ready again.
    assert not until(False, old[0].is_alive, within_s=240), "the update does not reach the first pod"
    for pod in old[1:]:
        assert "node 0 is down" in pod.stop_verdict and pod.stop_wait_s >= STOP_WAIT_S, (pod.stop_verdict, pod.stop_wait_s)
    hosts.down = set()
    release.settle(3)
    release.inside().go_on()


def test_a_first_pod_without_its_volume_waits_for_the_others_after_a_stop_of_all_hosts(release):
    hosts, first = release.hosts, release.hosts.newest("ouzel-0")
    hosts.down = {0, 1, 2}
    assert not until(False, lambda: any(hosts.newest(name).program for name in release.pod_ids())), "a node still runs"
    shutil.rmtree(release.testbed.path("volumes", release.plane.all("persistentvolumeclaims")["data-ouzel-0"]["metadata"]["uid"]))
    hosts.down = {1, 2}
    assert until(True, lambda: "waiting to join" in install.contents(first.log)), install.contents(first.log)
    hosts.down = set()
    release.settle(3)
    release.inside().go_on()


def test_the_token_and_the_records_survive_a_new_installation(release):
    release.plane.helm("uninstall", release.name)
    assert not until({}, release.pod_ids), "the pods stay"
    release.apply("--wait", security={})
    release.settle(3)
    release.inside().go_on()
    assert release.plane.all("secrets")["ouzel-token"] == release.token, "the Secret has changed"
    release.plane.helm("uninstall", release.name)


def test_a_single_node_without_security_and_without_a_zone_grows_to_three(release):
    release.hosts.has_zones = False
    small = Release(release.hosts, "small-ouzel", {"replicas": 1, "shards": 1, "security": {"enabled": False}, "settings": VALUES["settings"]})
    small.apply("--wait")
    small.inside().begin()
    small.apply("--wait", replicas=3)
    small.settle(3)
    small.inside().go_on()
    assert all(node["copies"] >= 6 for node in small.nodes().values()), small.nodes()


def test_pods_with_only_ipv6_form_a_secure_cluster_and_their_hooks_run(release):
    release.hosts.use_network("fd99::/64")
    six = Release(release.hosts, "six-ouzel", {"shards": 1, "settings": VALUES["settings"]})
    six.apply("--wait")
    six.inside().begin()
    six.apply("--wait")
    six.settle(3)
