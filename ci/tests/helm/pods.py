"""Stands in for the scheduler, the kubelet, the DNS and the load balancers: runs the pods of the API server with Podman.

Each pod has a host of its own, whose number is the pod's index. A container gets a new address at each start. Network
policies, limits of resources and the periods of probes are not obeyed.
"""
import base64
import ipaddress
import itertools
import json
import os
import re
import shutil
import threading
import time
from pathlib import Path

from harness.program import Program

from .control_plane import NAMESPACE, Refused, path_of

LOOK_EVERY_S = 0.5
# The address at which clients outside reach node ports. A load balancer gets the address in its annotation.
NODE_PORTS = "192.0.2.1"
BALANCER_ANNOTATION = "example.com/address"
# The files below /var/lib/kubelet/seccomp.
PROFILES = {"ouzel.json": "tools/container/seccomp.json"}


def selects(selector, labels):
    return selector.items() <= labels.items()


def create_network(podman, subnet):
    """Creates a network for pods, on a bridge with a fixed MAC address. Returns its name.

    The bridge of an older netavark takes the lowest address of its ports. After a pod has come or gone, the others may
    then not reach the DNS until their ARP entries expire.
    """
    name = f"pods{subnet.version}"
    podman.podman("network", "create", f"--subnet={subnet}", name)
    bridge = podman.podman("network", "inspect", "--format={{.NetworkInterface}}", name).split()[-1]
    podman.execute("ip", "link", "add", bridge, "address", "02:00:0a:63:00:01", "up", "type", "bridge")
    podman.execute("ip", "address", "add", f"{subnet[1]}/{subnet.prefixlen}", "dev", bridge, "nodad")
    # netavark removes a bridge with its last port.
    podman.execute("ip", "link", "add", f"unused-{name}", "master", bridge, "type", "veth")
    return name


class Hosts(threading.Thread):
    """Starts a thread for each new pod."""

    def __init__(self, plane, podman):
        super().__init__(daemon=True)
        self.plane, self.podman, self.testbed = plane, podman, plane.testbed
        # All pods so far, and the newest object of each one that still exists, by their ids.
        self.pods, self.objects = {}, {}
        # The numbers of the hosts that are down, and the names of the pods that were stopped and are not ready again.
        self.down, self.absent = set(), set()
        self.absent_count_max, self.has_zones, self.is_ending = 0, True, False
        self.use_network("10.99.0.0/24")
        for address in (NODE_PORTS, *(f"192.0.2.{last}" for last in range(10, 14))):
            podman.execute("ip", "address", "add", address, "dev", "lo")

    def use_network(self, subnet):
        """Gives all further containers an address in this subnet only."""
        subnet = ipaddress.ip_network(subnet)
        self.network = create_network(self.podman, subnet)
        self.addresses = (str(subnet[last]) for last in itertools.count(2))

    def run(self):
        while not self.is_ending:
            self.objects = {one["metadata"]["uid"]: one for one in self.plane.all("pods").values()}
            for uid in self.objects.keys() - self.pods.keys():
                self.pods[uid] = Pod(self, self.objects[uid])
                self.pods[uid].start()
            time.sleep(LOOK_EVERY_S)

    def kill(self):
        self.is_ending = True
        self.join()
        for pod in self.pods.values():
            pod.join()

    def newest(self, name):
        """Returns the last pod whose name begins like this."""
        return [pod for pod in list(self.pods.values()) if pod.name.startswith(name)][-1]


class Pod(threading.Thread):
    def __init__(self, hosts, found):
        metadata, self.spec = found["metadata"], found["spec"]
        super().__init__(name=metadata["name"], daemon=True)
        self.hosts, self.plane, self.podman = hosts, hosts.plane, hosts.podman
        self.uid, self.labels, self.path = metadata["uid"], metadata["labels"], path_of("pods", self.name)
        self.index = int(self.labels.get("apps.kubernetes.io/pod-index", -1))
        [self.container] = self.spec["containers"]
        self.log = hosts.testbed.path(f"{self.name}-{len(hosts.pods)}.log")
        self.program = self.address = self.reported = None
        # The output of preStop, the time that it has taken, and the exit code of the container after it.
        self.stop_verdict = self.stop_wait_s = self.stop_status = None

    def run(self):
        self.schedule()
        while not self.hosts.is_ending and (found := self.hosts.objects.get(self.uid)):
            if "deletionTimestamp" in found["metadata"]:
                self.terminate()
                break
            self.look()
            time.sleep(LOOK_EVERY_S)
        self.remove()

    def schedule(self):
        self.plane.ask("POST", f"{self.path}/binding", {"metadata": {"name": self.name}, "target": {"name": f"host-{max(self.index, 0)}"}})
        if self.hosts.has_zones:
            # Kubernetes 1.35 copies the label from the host at this moment.
            self.labels["topology.kubernetes.io/zone"] = f"zone-{self.index % 3}"

    def look(self):
        """Starts the container if it should run, and reports its state."""
        if self.index in self.hosts.down:
            self.remove()
            self.report("Running", False)
        elif self.program is None:
            self.begin()
        elif self.program.runs():
            self.report("Running", self.is_ready())
        elif self.spec["restartPolicy"] == "Always":
            self.report("Running", False)
            self.remove()
            time.sleep(2)
        else:
            self.report("Failed" if self.program.process.returncode else "Succeeded", False)

    def is_ready(self):
        """Returns whether the probes succeed. The first success counts for the life of the container."""
        probes = [self.container[name]["httpGet"] for name in ("startupProbe", "readinessProbe", "livenessProbe") if name in self.container]
        ports = {port["name"]: port["containerPort"] for port in self.container.get("ports", [])}
        host = f"[{self.address}]" if ":" in self.address else self.address
        status = lambda get: self.podman.execute("curl", "--silent", "--max-time", 5, "--output", "/dev/null", "--write-out", "%{http_code}",
                                              f"{host}:{ports[get['port']]}{get['path']}", status=None)
        return self.reported == ("Running", True) or all(status(get) == "200" for get in probes)

    def report(self, phase, is_ready):
        if is_ready:
            self.hosts.absent.discard(self.name)
        if self.reported != (phase, is_ready):
            ready = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())}
            self.plane.ask("PATCH", f"{self.path}/status", {"status": {"phase": phase, "conditions": [ready]}})
            self.reported = phase, is_ready

    def begin(self):
        variables = {}
        expand = lambda text: re.sub(r"\$\((\w+)\)", lambda found: variables[found[1]], text)
        for one in self.container.get("env", []):
            label = "valueFrom" in one and re.fullmatch(r"metadata\.labels\['(.*)'\]", one["valueFrom"]["fieldRef"]["fieldPath"])[1]
            variables[one["name"]] = self.labels.get(label, "") if label else expand(one["value"])
        self.address, context = next(self.hosts.addresses), self.spec["securityContext"]
        flags = [f"--name={self.uid}", f"--network={self.hosts.network}", f"--ip={self.address}", f"--hostname={self.name}",
                 *self.services(), *self.volumes(),
                 "--read-only", "--read-only-tmpfs=false", "--cap-drop=ALL", "--security-opt=no-new-privileges", "--no-healthcheck",
                 f"--group-add={context['fsGroup']}", *(f"--env={name}={value}" for name, value in variables.items())]
        if profile := context["seccompProfile"].get("localhostProfile"):
            flags.append(f"--security-opt=seccomp={PROFILES[profile]}")
        if command := self.container.get("command"):
            flags.append(f"--entrypoint={json.dumps(list(map(expand, command)))}")
        self.program = Program(self.podman.words("podman", "run", *flags, self.container["image"], *map(expand, self.container.get("args", []))), self.log)
        self.program.start()

    def services(self):
        """Yields the flags for the names and the ports that the Services give to this pod."""
        for name, service in self.plane.all("services").items():
            spec = service["spec"]
            if not selects(spec["selector"], self.labels):
                continue
            port = spec["ports"][0]
            if spec["clusterIP"] == "None":
                if name == self.spec.get("subdomain") and spec.get("publishNotReadyAddresses"):
                    yield f"--network-alias={self.spec['hostname']}.{name}.{NAMESPACE}.svc.cluster.local"
            elif spec["type"] == "NodePort":
                yield f"--publish={NODE_PORTS}:{port['nodePort']}:{port['targetPort']}"
            elif spec["type"] == "LoadBalancer":
                address = service["metadata"]["annotations"][BALANCER_ANNOTATION]
                self.plane.ask("PATCH", path_of("services", f"{name}/status"), {"status": {"loadBalancer": {"ingress": [{"ip": address}]}}})
                yield f"--publish={address}:{port['port']}:{port['targetPort']}"
            else:
                yield f"--network-alias={name}.{NAMESPACE}.svc"
                yield f"--network-alias={name}.{NAMESPACE}.svc.cluster.local"

    def volumes(self):
        """Yields the flags for the volumes. These belong to root and to the pod's group, as a kubelet leaves them."""
        volumes, group = {one["name"]: one for one in self.spec.get("volumes", [])}, self.spec["securityContext"]["fsGroup"]
        for mount in self.container.get("volumeMounts", []):
            volume, place, files = volumes[mount["name"]], Path(self.hosts.testbed.path("volumes", self.uid, mount["name"])), {}
            if claim := volume.get("persistentVolumeClaim"):
                place = Path(self.hosts.testbed.path("volumes", self.plane.all("persistentvolumeclaims")[claim["claimName"]]["metadata"]["uid"]))
                (place / "lost+found").mkdir(0o700, parents=True, exist_ok=True)
            elif secret := volume.get("secret"):
                data = self.plane.all("secrets")[secret["secretName"]]["data"]
                files = {item["path"]: (base64.b64decode(data[item["key"]]).decode(), item["mode"]) for item in secret["items"]}
            else:
                files = {name: (text, 0o644) for name, text in self.plane.all("configmaps")[volume["configMap"]["name"]]["data"].items()}
            place.mkdir(parents=True, exist_ok=True)
            shutil.chown(place, group=group)
            place.chmod(0o2775)
            for name, (text, mode) in files.items():
                (place / name).write_text(text)
                os.chmod(place / name, mode)
            yield f"--volume={place}:{mount['mountPath']}:{'ro' if mount.get('readOnly') else 'rw'}"

    def terminate(self):
        if self.program and self.program.runs():
            began = time.monotonic()
            if hook := self.container.get("lifecycle", {}).get("preStop"):
                self.stop_verdict = self.podman.podman("exec", self.uid, *hook["exec"]["command"], status=None)
            self.stop_wait_s = time.monotonic() - began
            self.hosts.absent.add(self.name)
            self.hosts.absent_count_max = max(self.hosts.absent_count_max, len(self.hosts.absent))
            self.podman.podman("stop", f"--time={self.spec['terminationGracePeriodSeconds'] - int(self.stop_wait_s)}", self.uid)
            self.stop_status = self.program.process.wait()
        self.remove()
        try:
            self.plane.ask("DELETE", self.path, {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}})
        except Refused as refusal:
            # The API server deletes the pod of a finished Job by itself.
            assert refusal.status == 404, refusal

    def remove(self):
        if self.program:
            self.podman.podman("rm", "--force", "--ignore", "--time=0", self.uid)
            self.program.kill()
            self.program = None
