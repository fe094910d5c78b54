"""Checks the chart without nodes: Helm renders sets of values, and Kubernetes validates the objects."""

import json
import os
import re
import tomllib
from pathlib import Path

import pytest

from harness import command, install
from harness.containers import tool
from harness.program import execute

from .release import CHART

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("helm")]

HELM_3 = ("helm-3", ("kubernetes-helm=3.19.0",))
OUTSIDE = {"enabled": True, "host": "kafka-{index}.example.com"}
# The name of a set of values, the values, and texts that the objects must have.
ACCEPTED = [
    ("the defaults", {}, ["kind: Secret", "type: RuntimeDefault"]),
    (
        "one node without security",
        {
            "replicas": 1,
            "security": {"enabled": False},
            "rackLabel": "",
            "networkPolicy": {"enabled": False},
            "updates": {"stopWaitSeconds": 0},
            "disruptionBudget": {"enabled": False},
            "serviceMonitor": {"enabled": True},
            "podSecurityContext": {"fsGroup": None},
        },
        ["value: insecure", "kind: ServiceMonitor", "value: events-ouzel,events-ouzel.shop,"],
    ),
    (
        "a name of an ingress without security",
        {"security": {"enabled": False}, "settings": {"admin.hosts": "ouzel.example.com"}},
        [".svc.cluster.local,ouzel.example.com\n"],
    ),
    (
        "an IPv6 address outside",
        {"replicas": 1, "external": {"enabled": True, "hosts": ["2001:db8::7"]}},
        ["external=[2001:db8::7]:9094"],
    ),
    (
        "a Service for each pod",
        {"shards": 3},
        ["name: events-ouzel-2\n", "port: 9195 }", "value: events-ouzel-$(INDEX).shop.svc.cluster.local,"],
    ),
    (
        "the schema registry",
        {"http": {"enabled": True}},
        ['OUZEL_HTTP\n              value: "8081"', "containerPort: 8081", "targetPort: registry", "- { port: 8081 }"],
    ),
    ("further arguments", {"extraArgs": ["--accept-loss"]}, ['"--linger=5","--accept-loss"]']),
    (
        "a bucket",
        {
            "security": {"enabled": False},
            "serviceAccountName": "events",
            "bucket": {"url": "s3://a/b", "endpoint": "https://s3.example.com", "existingSecret": "key"},
        },
        ["value: s3://a/b", "secretName: key", 'serviceAccountName: "events"'],
    ),
    (
        "a restore",
        {
            "bucket": {"url": "s3://a/b"},
            "restore": {"enabled": True, "backup": 1234567, "cluster": "-abc", "withoutUsers": True},
        },
        ['"--backup=1234567","--cluster=-abc","--without-users"'],
    ),
    (
        "users",
        {"users": {"shop": {"passwordSecret": "mine"}}},
        ["name: events-ouzel-user-shop", "path: passwords/shop"],
    ),
    (
        "no provisioning",
        {
            "provisioning": {"enabled": False},
            "settings": {"rack": "a", "ssl.principal.mapping.rules": "RULE:^CN=(.*)$/$1/"},
        },
        ["value: RULE:^CN=(.*)$$/$$1/"],
    ),
    (
        "twelve nodes on node ports",
        {"replicas": 12, "external": {"enabled": True, "type": "NodePort", "host": "example.com"}},
        ["external=example.com:30105", "nodePort: 30105"],
    ),
    (
        "a list of hosts",
        {
            "external": {
                "enabled": True,
                "hosts": ["a.example", "192.0.2.7", "c.example", "spare.example"],
                "port": 443,
                "annotations": {"address": "{host}"},
            }
        },
        ["external=192.0.2.7:443", 'address: "c.example"'],
    ),
    (
        "all other values",
        {
            "replicas": 5,
            "image": {"repository": "example.com/ouzel", "tag": "1", "pullSecrets": [{"name": "registry"}]},
            "shards": 8,
            "storage": {"size": "1Ti", "className": "fast"},
            "settings": {"log.retention.ms": 604800000, "auto.create.topics.enable": False},
            "security": {"existingSecret": "mine", "tlsNames": ["kafka.example.com"]},
            "spread": {"zones": "required", "hosts": "required"},
            "external": {
                **OUTSIDE,
                "loadBalancerClass": "example.com/balancer",
                "loadBalancerSourceRanges": ["192.0.2.0/24"],
            },
            "networkPolicy": {"clients": [], "admins": [{"namespaceSelector": {}}]},
            "seccompProfile": "ouzel.json",
            "clusterDomain": "example",
            "serviceMonitor": {"enabled": True, "secret": "login", "labels": {"release": "prometheus"}},
            "podLabels": {"team": "7"},
            "podAnnotations": {"note": "true"},
            "nodeSelector": {"disk": "nvme"},
            "tolerations": [{"operator": "Exists"}],
            "priorityClassName": "high",
            "extraEnv": [{"name": "OUZEL_LOG", "value": "debug"}],
            "extraVolumes": [{"name": "tls", "secret": {"secretName": "tls"}}],
            "extraVolumeMounts": [{"name": "tls", "mountPath": "/etc/tls"}],
        },
        ['value: "604800000"', 'value: "false"', "DoNotSchedule", "release: prometheus"],
    ),
]
# Values, and a part of the error.
REFUSED = [
    ({"replica": 4}, "replica"),
    ({"replicas": 0}, "replicas"),
    ({"replicas": 2}, "two nodes replicate no records"),
    ({"settings": {"num": {"partitions": 6}}}, "settings"),
    ({"settings": {"advertise": "example.com"}}, "the chart sets `advertise` itself"),
    ({"settings": {"http": 8081}}, "the chart sets `http` itself"),
    ({"bucket": {"existingSecret": "key"}}, "set bucket.url"),
    ({"external": {"enabled": True}}, "set either external.host"),
    ({"external": {"enabled": True, "host": "example.com"}}, "each pod needs an address of its own"),
    ({"external": {"enabled": True, "hosts": ["a", "b"]}}, "3 pods need 3 hosts"),
    ({"external": OUTSIDE, "security": {"enabled": False}}, "set security.enabled=true"),
    ({"external": OUTSIDE, "settings": {"security.mode": "permissive"}}, "a permissive node lets everybody in"),
    ({"restore": {"enabled": True, "withoutUsers": True}}, "restore: set bucket.url"),
    ({"restore": {"enabled": True}, "bucket": {"url": "s3://a/b"}}, "put the backup's token in a Secret"),
    ({"users": {"shop": {"acls": [{"preset": "producer", "topics": "orders"}]}}}, "topics"),
    ({"users": {"Shop_App": {}}}, "Shop_App"),
    ({"users": {"shop": {"acl": []}}}, "acl"),
    ({"users": {"shop": {}}, "security": {"enabled": False}}, "nobody has to log in"),
    ({"topics": {"orders": {}}, "provisioning": {"enabled": False}}, "set provisioning.enabled=true"),
    ({"serviceMonitor": {"enabled": True}, "provisioning": {"enabled": False}}, "Prometheus needs credentials"),
    ({"serviceMonitor": {"enabled": True, "secret": "login"}}, "the policy would block Prometheus"),
]


def helm(action, values, *words, program=install.HELM, **options):
    """Runs a Helm command that needs no cluster. `values` is a dict, or YAML."""
    text = values if isinstance(values, str) else json.dumps(values)
    return execute(
        os.path.join(install.Installed().conda(*program), "helm"),
        action,
        *words,
        CHART,
        "--namespace=shop",
        "--values=-",
        stdin=None,
        input=text,
        **options,
    )


def test_the_chart_names_the_image_of_this_version():
    version = tomllib.loads(install.contents(f"{command.ROOT}/Cargo.toml"))["workspace"]["package"]["version"]
    assert f"\nappVersion: {version}\n" in install.contents(f"{command.ROOT}/{CHART}/Chart.yaml")


@pytest.mark.parametrize(
    ("values", "texts"), [pytest.param(values, texts, id=name) for name, values, texts in ACCEPTED]
)
def test_helm_3_and_4_render_the_chart_and_kubernetes_accepts_the_objects(kubernetes, testbed, values, texts):
    for program in (HELM_3, install.HELM):
        helm("lint", values, "--strict", program=program)
        rendered = helm("template", values, "events", "--is-upgrade", program=program)
        missing = [text for text in texts if text not in rendered]
        assert not missing, f"{missing} is not in {rendered}"

    file = Path(testbed.path("rendered.yaml"))
    file.write_text(re.sub('namespace: "?shop"?', "namespace: default", rendered))
    kubernetes.kubectl("apply", "--server-side", "--dry-run=server", "--validate=strict", "--filename", file)
    # These schemas are those of a newer Kubernetes than the API server.
    file.write_text("---\n".join(text for text in rendered.split("---\n")[1:] if "kind: ServiceMonitor" not in text))
    execute(tool("kubernetes-validate"), "--strict", file)


@pytest.mark.parametrize(("values", "reason"), REFUSED)
def test_the_chart_refuses_wrong_values(values, reason):
    said = helm("template", values, status=1)
    assert reason in said, said


def test_the_defaults_leave_the_http_listener_out_so_that_an_older_image_accepts_them():
    rendered = helm("template", {})
    assert "OUZEL_HTTP" not in rendered and not re.search(r"\b8081\b", rendered)


def test_helm_accepts_the_values_of_the_documentation():
    blocks = re.findall(r"```yaml\n(.*?)```", install.contents(f"{command.ROOT}/docs/guides/kubernetes.md"), re.DOTALL)
    assert blocks, "the page has no values"
    for block in blocks:
        helm("template", block)
