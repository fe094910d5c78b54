"""A release of the chart in its own namespace, operated with Helm and kubectl."""

import base64
import json
import re

from harness.containers import Client
from harness.results import until

CHART = "tools/helm/ouzel"
# Several clusters have to fit on a host with two cores.
SMALL = {"resources": {"requests": {"cpu": "10m", "memory": "64Mi"}}, "settings": {"journal.bytes.max": "32MiB"}}


def merged(values, changes):
    """Merges nested dicts, as Helm does with values files. None removes a key."""
    result = {**values, **changes}
    for key, change in changes.items():
        if isinstance(change, dict):
            result[key] = merged(values.get(key, {}), change)
    return {key: value for key, value in result.items() if value is not None}


class Release:
    """The release `ouzel`. Its namespace rejects any pod that breaks the strictest Pod Security Standard."""

    def __init__(self, kubernetes, namespace, values):
        self.kubernetes, self.namespace, self.values = kubernetes, namespace, merged(SMALL, values)
        self.cli = self.cli_in(0)
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        kubernetes.create({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace, "labels": labels}})
        assert until(True, lambda: "default" in self.all("serviceaccounts")), "the controllers do not run"

    def apply(self, *flags, status=0, **changes):
        """Runs the guide's `helm upgrade`, and returns its output. The changes are only kept if it succeeds."""
        values = merged(self.values, changes)
        file = self.kubernetes.write(f"{self.namespace}.json", values)
        output = self.helm("upgrade", "--install", "ouzel", CHART, "--values", file, "--wait", *flags, status=status)
        self.values = self.values if status else values
        return output

    def helm(self, *words, **options):
        return self.kubernetes.execute("helm", "--namespace", self.namespace, *words, **options)

    def kubectl(self, *words, **options):
        return self.kubernetes.kubectl("--namespace", self.namespace, *words, **options)

    def cli_in(self, index):
        """Returns a client that runs the ouzel command in a pod."""
        words = [
            "kubectl",
            "--namespace",
            self.namespace,
            "exec",
            "--stdin",
            f"ouzel-{index}",
            "--container=ouzel",
            "--",
            "ouzel",
        ]
        return Client(self.kubernetes.words(*words), f"ouzel.{self.namespace}.svc:9192")

    def ask(self, *words, index=0):
        """Runs a command in a pod, and returns its JSON."""
        return json.loads(self.cli_in(index).execute(*words, "--json"))

    def all(self, kind):
        """Returns the objects of a kind by their names."""
        return {one["metadata"]["name"]: one for one in json.loads(self.kubectl("get", kind, "--output=json"))["items"]}

    def secret(self, name):
        data = json.loads(self.kubectl("get", "secret", name, "--output=json")).get("data", {})
        return {key: base64.b64decode(value).decode() for key, value in data.items()}

    def pods(self):
        """Returns the pods of the nodes by their names."""
        return {name: pod for name, pod in self.all("pods").items() if re.fullmatch(r"ouzel-\d+", name)}

    def containers(self):
        """Returns the id of each pod's container, which changes if the pod is replaced or its node restarts."""
        return {
            name: pod["status"].get("containerStatuses", [{}])[0].get("containerID")
            for name, pod in self.pods().items()
        }

    def nodes(self, index=0):
        """Returns the members of the cluster by their ids."""
        return {node["id"]: node for node in self.ask("cluster", "moves", index=index)["nodes"]}

    def has_ring(self, name):
        return "[io_uring]" in self.kubernetes.execute(
            "ls", "-l", f"/proc/{self.kubernetes.pid_of(self.pods()[name])}/fd", status=None
        )

    def settle(self, count):
        """Waits until this many pods are ready and up to date, and checks that their nodes make up a healthy cluster."""

        def counts():
            found = self.all("statefulsets")["ouzel"]
            is_current = found["status"].get("observedGeneration") == found["metadata"]["generation"]
            return is_current and {found["status"].get(f"{kind}Replicas") for kind in ("ready", "updated")} | {
                len(self.pods())
            }

        assert until({count}, counts, within_s=240, every_s=1) == {count}, self.kubectl("get", "pods")
        self.cli.execute("cluster", "status", "--wait", 60)
        assert sorted(self.nodes()) == list(range(count)), self.nodes()

    def take_down(self, index):
        """Kills a node without warning, and keeps its next pod from starting by hiding its volume."""
        name, volume = f"ouzel-{index}", self.volume_dir(index)
        pod = self.pods()[name]
        volume.rename(f"{volume}-hidden")
        self.kubernetes.execute("kill", "-STOP", self.kubernetes.pid_of(pod))
        self.kubectl("delete", "pod", name, "--grace-period=1")
        assert until(True, lambda: name in self.pods(), every_s=1), "the pod is not replaced"

    def bring_up(self, index):
        volume = self.volume_dir(index)
        volume.with_name(f"{volume.name}-hidden").rename(volume)
        # The kubelet retries the mount ever more slowly, so we start afresh with a new pod.
        self.kubectl("delete", "pod", f"ouzel-{index}", "--grace-period=1")

    def volume_dir(self, index):
        volume = self.all("persistentvolumeclaims")[f"data-ouzel-{index}"]["spec"]["volumeName"]
        return self.kubernetes.place / "lib/volumes" / volume.removeprefix("volume-")

    def delete_volume(self, index):
        """Deletes a pod along with its claim, so that it gets an empty volume."""
        self.kubectl("delete", "persistentvolumeclaim", f"data-ouzel-{index}", "--wait=false")
        self.kubectl("delete", "pod", f"ouzel-{index}", "--grace-period=1")

    def uninstall(self):
        self.helm("uninstall", "ouzel")
        assert not until({}, self.pods, within_s=60, every_s=1), self.kubectl("get", "pods")
