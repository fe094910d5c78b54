"""The real control plane of Kubernetes on free ports of this host: etcd, the API server and some controllers."""
import json
import os
import secrets
import ssl
import urllib.error
import urllib.request
from pathlib import Path

from harness import install
from harness.brokers import free_ports
from harness.program import Program, execute
from harness.results import until

KUBERNETES = ("kubernetes", ("kubernetes-server=1.34.3", "etcd=3.4.16"))
CONTROLLERS = "statefulset,job,disruption,garbagecollector,pvc-protection,serviceaccount"
CHART = "tools/helm/ouzel"
NAMESPACE = "shop"
# Stands in for the definition of the Prometheus Operator, and accepts all fields.
SERVICE_MONITORS = {
    "metadata": {"name": "servicemonitors.monitoring.coreos.com"},
    "spec": {"group": "monitoring.coreos.com", "scope": "Namespaced", "names": {"kind": "ServiceMonitor", "plural": "servicemonitors"},
             "versions": [{"name": "v1", "served": True, "storage": True,
                           "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}}]}}


class Refused(AssertionError):
    """A response of the API server that is no success."""

    def __init__(self, status, text):
        super().__init__(f"status {status}: {text}")
        self.status = status


def path_of(kind, name="", version="v1"):
    """Returns the path of an object in the namespace, or of all objects of a kind."""
    return f"/{'apis' if '/' in version else 'api'}/{version}/namespaces/{NAMESPACE}/{kind}/{name}".rstrip("/")


class ControlPlane:
    def __init__(self, testbed):
        self.testbed, self.programs, self.token = testbed, [], secrets.token_hex()
        self.url = self.tls = None

    def start(self):
        programs, file = install.Installed().conda(*KUBERNETES), self.testbed.path
        store, peer, port = (free_ports() for _ in range(3))
        self.url, ca = f"https://127.0.0.1:{port}", file("certificates", "apiserver.crt")
        execute("openssl", "genrsa", "-out", file("accounts.key"), 2048)
        Path(file("tokens.csv")).write_text(f"{self.token},admin,admin,system:masters\n")
        Path(file("kubeconfig")).touch(0o600)
        Path(file("kubeconfig")).write_text(json.dumps({
            "apiVersion": "v1", "kind": "Config", "current-context": "ci", "users": [{"name": "ci", "user": {"token": self.token}}],
            "clusters": [{"name": "ci", "cluster": {"server": self.url, "certificate-authority": ca}}],
            "contexts": [{"name": "ci", "context": {"cluster": "ci", "user": "ci", "namespace": NAMESPACE}}]}))

        def run(name, *flags):
            self.programs.append(Program([os.path.join(programs, name), *flags], file(f"{name}.log")))
            self.programs[-1].start()

        def is_ready():
            try:
                self.tls = ssl.create_default_context(cafile=ca)
                return self.ask("GET", "/readyz", decode=bytes.decode) == "ok"
            except (OSError, Refused):
                return False
        run("etcd", f"--data-dir={file('etcd')}", "--unsafe-no-fsync", f"--listen-peer-urls=http://127.0.0.1:{peer}",
            f"--listen-client-urls=http://127.0.0.1:{store}", f"--advertise-client-urls=http://127.0.0.1:{store}")
        run("kube-apiserver", f"--etcd-servers=http://127.0.0.1:{store}", "--bind-address=127.0.0.1", "--advertise-address=127.0.0.1",
            f"--secure-port={port}", f"--cert-dir={file('certificates')}", f"--token-auth-file={file('tokens.csv')}",
            "--authorization-mode=RBAC", "--endpoint-reconciler-type=none", "--service-cluster-ip-range=10.98.0.0/24",
            "--service-account-issuer=ci", f"--service-account-key-file={file('accounts.key')}",
            f"--service-account-signing-key-file={file('accounts.key')}")
        assert until(True, is_ready), install.contents(file("kube-apiserver.log"))[-2000:]
        run("kube-controller-manager", f"--kubeconfig={file('kubeconfig')}", f"--controllers={CONTROLLERS}", "--leader-elect=false", "--secure-port=0")
        # The API server refuses pods that break the strictest standard of security.
        self.ask("POST", "/api/v1/namespaces", {"metadata": {"name": NAMESPACE, "labels": {"pod-security.kubernetes.io/enforce": "restricted"}}})
        self.ask("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", SERVICE_MONITORS)
        assert until(True, lambda: "default" in self.all("serviceaccounts")), "the controllers do not run"

    def kill(self):
        for program in reversed(self.programs):
            program.kill()

    def ask(self, method, path, body=None, decode=json.loads):
        """Sends a request, whose body is an object or a text in YAML. Returns the response, or raises Refused."""
        form = "yaml" if isinstance(body, str) else "merge-patch+json" if method == "PATCH" else "json"
        data = body and (body if form == "yaml" else json.dumps(body)).encode()
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": f"application/{form}"}
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=self.tls))
        try:
            with opener.open(urllib.request.Request(self.url + path, data, headers, method=method), timeout=60) as response:
                return decode(response.read())
        except urllib.error.HTTPError as error:
            raise Refused(error.code, error.read().decode()) from None

    def all(self, kind, version="v1"):
        """Returns the objects of a kind by their names."""
        return {one["metadata"]["name"]: one for one in self.ask("GET", path_of(kind, version=version))["items"]}

    def helm(self, *words, values=None, program=install.HELM, **options):
        """Runs Helm, and returns its output."""
        if values is not None:
            Path(self.testbed.path("values.json")).write_text(json.dumps(values))
            words = [*words, "--values", self.testbed.path("values.json")]
        return execute(os.path.join(install.Installed().conda(*program), "helm"), *words,
                       env={"HOME": self.testbed.path("home"), "KUBECONFIG": self.testbed.path("kubeconfig")}, **options)
