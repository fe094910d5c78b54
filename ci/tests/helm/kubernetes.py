"""Runs a real single-node Kubernetes: the control plane, a kubelet with containerd, kube-proxy and a caching CoreDNS.

Everything runs in its own namespaces, so it doesn't touch the host's ports, firewall, mounts or containers, and it all
ends with the first process.
"""

import ctypes
import hashlib
import io
import json
import os
import secrets
import tarfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

from harness import command, install
from harness.namespaces import CLONE_NEWNET
from harness.program import Program, execute
from harness.results import until

KUBERNETES = (
    "kubernetes-node",
    (*(f"kubernetes-{part}=1.34.3" for part in ("server", "node", "client")), "etcd=3.4.16", "coredns=1.8.4"),
)
# These are only unpacked, because installing containerd would start it as a service of the host.
RUNTIME = ("containerd", "?exact-name(containerd)|?exact-name(runc)|?exact-name(containernetworking-plugins)")
CONTROLLERS = (
    "statefulset,job,disruption,garbagecollector,pvc-protection,pv-protection,persistentvolume-binder,serviceaccount,"
    "endpointslice,namespace,podgc,nodelifecycle,root-ca-cert-publisher"
)
ZONE = "zone-a"
PAUSE_IMAGE = "localhost/pause:1"
VOLUME_COUNT = 32


class Network(NamedTuple):
    """The addresses of a cluster. `outside` is a host next to the node, and also its default gateway."""

    node: str
    outside: str
    prefix_length: int
    dns: str
    pods: str
    services: str


IPV4 = Network("192.0.2.1", "192.0.2.2", 25, "192.0.2.53", "10.99.0.0/16", "10.98.0.0/24")
IPV6 = Network("2001:db8::1", "2001:db8::2", 64, "2001:db8::53", "fd99::/64", "fd98::/112")

# A kubelet wants these values, and they apply to the whole machine. We show it copies, so it has nothing to change.
SYSCTLS = {
    "vm/overcommit_memory": 1,
    "vm/panic_on_oom": 0,
    "kernel/panic": 10,
    "kernel/panic_on_oops": 1,
    "kernel/keys/root_maxkeys": 1_000_000,
    "kernel/keys/root_maxbytes": 25_000_000,
}
UNSHARE = [
    "unshare",
    "--net",
    "--mount",
    "--pid",
    "--cgroup",
    "--uts",
    "--ipc",
    "--fork",
    "--kill-child",
    "--mount-proc",
]
# $0 is the directory for all files, and the fields of `Network` are variables. Clients
# outside the cluster run in the network namespace `outside`.
BOOT = f"""hostname node
for directory in /run /dev/shm; do mount -t tmpfs tmpfs $directory; done
for directory in lib log; do mkdir "$0/$directory"; mount --bind "$0/$directory" /var/$directory; done
mount -t sysfs sysfs /sys
mount -t cgroup2 cgroup2 /sys/fs/cgroup
for group in vm kernel; do mount --bind -o ro /proc/sys/$group /proc/sys/$group; done
for file in {" ".join(SYSCTLS)}; do mount --bind "$0/sysctls/$file" /proc/sys/$file; done
mount --make-rshared /
ip link set lo up
for family in ipv4/ip_forward ipv6/conf/all/forwarding; do echo 1 > /proc/sys/net/$family; done
echo 0 > /proc/sys/net/ipv6/conf/default/accept_dad
ip address add $dns dev lo
ip netns add outside
ip link add uplink type veth peer name uplink netns outside
ip address add $node/$prefix_length dev uplink
ip link set uplink up
ip -n outside address add $outside/$prefix_length dev uplink
ip -n outside link set uplink up
ip route add default via $outside
ip -n outside route add default via $node
echo ready
exec catatonit -P"""

CONTAINERD = f"""version = 2
[plugins."io.containerd.grpc.v1.cri"]
disable_cgroup = true
disable_apparmor = true
restrict_oom_score_adj = true
sandbox_image = "{PAUSE_IMAGE}"
cni = {{ bin_dir = "%s", conf_dir = "%s" }}
[plugins."io.containerd.internal.v1.opt"]
path = "/var/lib/opt"
"""
KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "protectKernelDefaults": True,
    "failSwapOn": False,
    "containerRuntimeEndpoint": "unix:///run/containerd/containerd.sock",
    "volumePluginDir": "/var/lib/volume-plugins",
    "cgroupsPerQOS": False,
    "enforceNodeAllocatable": [],
    "localStorageCapacityIsolation": False,
    "oomScoreAdj": 0,
    "resolvConf": "",
    "clusterDomain": "cluster.local",
    "imageGCHighThresholdPercent": 100,
    "evictionHard": {"nodefs.available": "0%", "imagefs.available": "0%"},
    "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
    "authorization": {"mode": "AlwaysAllow"},
}
# The cache has the usual lifetime, because it is what makes clients dial the old address of a restarted pod.
COREDNS = """.:53 {
    bind %s
    kubernetes cluster.local {
        kubeconfig %s ci
        ttl 30
    }
    cache 30
}
"""


class Kubernetes(Program):
    """The first process of the namespaces, and the programs that run in them."""

    def __init__(self, testbed, image_archive, network=IPV4):
        self.place, self.image_archive, self.network = Path(testbed.mkdir("kubernetes")), image_archive, network
        self.programs = []
        self.cgroup = cgroup_root() / f"ouzel-{secrets.token_hex(4)}"
        # The new cgroup becomes the root of the namespace, so the kubelet cannot see or move the host's processes.
        self.enter_cgroup = ["sh", "-ec", 'echo 0 > "$0/cgroup.procs"; exec "$@"', self.cgroup]
        variables = [f"{name}={value}" for name, value in network._asdict().items()]
        super().__init__(
            [*self.enter_cgroup, *UNSHARE, "env", *variables, "sh", "-ec", BOOT, self.place],
            self.place / "boot.log",
            responds=True,
        )
        installed = install.Installed()
        self.runtime = Path(installed.unpacked(*RUNTIME)).parents[1]
        self.path = [
            installed.conda(*KUBERNETES),
            installed.conda(*install.HELM),
            self.runtime / "usr/bin",
            self.runtime / "usr/sbin",
            "/usr/sbin",
            "/usr/bin",
            "/sbin",
            "/bin",
        ]
        self.kubeconfig = self.place / "kubeconfig"

    def start(self):
        for name, value in SYSCTLS.items():
            self.write(f"sysctls/{name}", f"{value}\n")
        self.cgroup.mkdir()
        super().start()
        assert self.process.stdout.readline(), install.contents(self.log)
        self.start_control_plane()
        self.start_node()
        self.create_volumes()

    def kill(self):
        super().kill()
        for program in self.programs:
            program.kill()
        if self.cgroup.exists():
            until(False, lambda: "populated 1" in (self.cgroup / "cgroup.events").read_text())
            for directory, _, _ in os.walk(self.cgroup, topdown=False):
                os.rmdir(directory)

    def start_control_plane(self):
        token, ca = secrets.token_hex(), self.place / "certificates/apiserver.crt"
        key, node = self.place / "accounts.key", self.network.node
        url = f"https://[{node}]:6443" if ":" in node else f"https://{node}:6443"
        execute("openssl", "genrsa", "-out", key, 2048)
        self.write(
            "kubeconfig",
            {
                "apiVersion": "v1",
                "kind": "Config",
                "current-context": "ci",
                "users": [{"name": "ci", "user": {"token": token}}],
                "clusters": [{"name": "ci", "cluster": {"server": url, "certificate-authority": str(ca)}}],
                "contexts": [{"name": "ci", "context": {"cluster": "ci", "user": "ci"}}],
            },
        ).chmod(0o600)

        self.run("etcd", "--data-dir=/var/lib/etcd", "--unsafe-no-fsync")
        self.run(
            "kube-apiserver",
            "--etcd-servers=http://127.0.0.1:2379",
            f"--advertise-address={node}",
            f"--cert-dir={ca.parent}",
            f"--token-auth-file={self.write('tokens.csv', f'{token},admin,admin,system:masters')}",
            "--authorization-mode=RBAC",
            f"--service-cluster-ip-range={self.network.services}",
            "--kubelet-preferred-address-types=InternalIP",
            "--service-account-issuer=ci",
            f"--service-account-key-file={key}",
            f"--service-account-signing-key-file={key}",
            # This copies the zone from a host to its pods, as Kubernetes 1.35 does by default.
            "--feature-gates=PodTopologyLabelsAdmission=true",
        )
        self.wait_for("kube-apiserver", lambda: self.kubectl("get", "--raw=/readyz", status=None) == "ok")
        client = [f"--kubeconfig={self.kubeconfig}", "--leader-elect=false", "--secure-port=0"]
        self.run("kube-controller-manager", *client, f"--controllers={CONTROLLERS}", f"--root-ca-file={ca}")
        self.run("kube-scheduler", *client)

    def start_node(self):
        network = self.network
        bridge = {
            "type": "bridge",
            "bridge": "pods",
            "isDefaultGateway": True,
            "hairpinMode": True,
            "ipam": {"type": "host-local", "subnet": network.pods},
        }
        networks = self.write("cni/pods.conflist", {"cniVersion": "0.4.0", "name": "pods", "plugins": [bridge]}).parent
        self.run(
            "containerd",
            "--config",
            self.write("containerd.toml", CONTAINERD % (self.runtime / "usr/lib/cni", networks)),
        )
        self.wait_for("containerd", lambda: "Server:" in self.execute("ctr", "version", status=None))
        for archive in (pause_image(self.place / "pause.tar"), self.image_archive):
            self.execute("ctr", "--namespace=k8s.io", "images", "import", archive)

        self.write("lib/kubelet/seccomp/ouzel.json", install.contents(f"{command.ROOT}/tools/container/seccomp.json"))
        config = self.write("kubelet.json", {**KUBELET, "clusterDNS": [network.dns]})
        self.run(
            "kubelet",
            f"--kubeconfig={self.kubeconfig}",
            f"--config={config}",
            f"--node-ip={network.node}",
            f"--node-labels=topology.kubernetes.io/zone={ZONE}",
        )
        # With these zeros, kube-proxy leaves the machine's connection tracking alone.
        self.run(
            "kube-proxy",
            f"--kubeconfig={self.kubeconfig}",
            "--proxy-mode=iptables",
            f"--cluster-cidr={network.pods}",
            f"--bind-address={network.node}",
            "--oom-score-adj=0",
            "--conntrack-max-per-core=0",
            "--conntrack-tcp-timeout-established=0",
            "--conntrack-tcp-timeout-close-wait=0",
        )
        self.run("coredns", "-conf", self.write("Corefile", COREDNS % (network.dns, self.kubeconfig)))
        # The kubelet deletes a pod's log along with the pod, so we keep a hard link for whoever debugs a failure.
        self.run(
            "sh",
            "-c",
            "mkdir /var/log/kept; while sleep 1; do cp --archive --link --force /var/log/pods /var/log/kept/; done",
        )
        self.wait_for("kubelet", lambda: " Ready " in self.kubectl("get", "nodes", status=None))

    def create_volumes(self):
        """Creates a default storage class, and local volumes for it. Unlike host paths, these get a pod's fsGroup."""
        default = {"storageclass.kubernetes.io/is-default-class": "true"}
        objects = [
            {
                "apiVersion": "storage.k8s.io/v1",
                "kind": "StorageClass",
                "metadata": {"name": "local", "annotations": default},
                "provisioner": "kubernetes.io/no-provisioner",
                "volumeBindingMode": "WaitForFirstConsumer",
            }
        ]
        here = {
            "nodeSelectorTerms": [
                {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": ["node"]}]}
            ]
        }
        for number in range(VOLUME_COUNT):
            (self.place / f"lib/volumes/{number}").mkdir(parents=True)
            objects.append(
                {
                    "apiVersion": "v1",
                    "kind": "PersistentVolume",
                    "metadata": {"name": f"volume-{number}"},
                    "spec": {
                        "storageClassName": "local",
                        "capacity": {"storage": "20Gi"},
                        "accessModes": ["ReadWriteOnce"],
                        "local": {"path": f"/var/lib/volumes/{number}"},
                        "nodeAffinity": {"required": here},
                    },
                }
            )
        self.create(*objects)

    def words(self, *words):
        """Returns a command line that runs a program on the node."""
        return list(
            map(
                str,
                [
                    *self.enter_cgroup,
                    "nsenter",
                    "--target",
                    self.first_pid(),
                    "--net",
                    "--mount",
                    "--pid",
                    "--cgroup",
                    "--uts",
                    "--ipc",
                    "env",
                    "-i",
                    f"--chdir={command.ROOT}",
                    "HOME=/run",
                    f"PATH={':'.join(map(str, self.path))}",
                    f"KUBECONFIG={self.kubeconfig}",
                    *words,
                ],
            )
        )

    def first_pid(self):
        return install.contents(f"/proc/{self.process.pid}/task/{self.process.pid}/children").split()[0]

    def on_node_network(self, function):
        """Calls a function in a thread whose sockets belong to the node. Returns its result."""

        def enter_and_call():
            with open(f"/proc/{self.first_pid()}/ns/net") as namespace:
                assert ctypes.CDLL(None).setns(namespace.fileno(), CLONE_NEWNET) == 0
            return function()

        with ThreadPoolExecutor(1) as thread:
            return thread.submit(enter_and_call).result()

    def pid_of(self, pod):
        """Returns the id on the node of the first process in a pod's first container."""
        container = pod["status"]["containerStatuses"][0]["containerID"].removeprefix("containerd://")
        tasks = map(str.split, self.execute("ctr", "--namespace=k8s.io", "tasks", "list").splitlines())
        return next(task[1] for task in tasks if task[0] == container)

    def create(self, *objects):
        self.kubectl(
            "create",
            "--filename=-",
            stdin=None,
            input=json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}),
        )

    def execute(self, *words, **options):
        return execute(*self.words(*words), **options)

    def kubectl(self, *words, **options):
        return self.execute("kubectl", *words, **options)

    def run(self, name, *flags):
        self.programs.append(Program(self.words(name, *flags), self.place / f"{name}.log"))
        self.programs[-1].start()

    def wait_for(self, name, is_ready):
        assert until(True, is_ready, within_s=120, every_s=1), install.contents(self.place / f"{name}.log")[-3000:]

    def write(self, name, content):
        """Writes a text, or an object as JSON. Returns the path."""
        path = self.place / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(content if isinstance(content, str) else json.dumps(content))
        return path


def cgroup_root():
    """Returns the directory of this process in the cgroup2 tree."""
    mount = next(
        line.split()[1] for line in install.contents("/proc/mounts").splitlines() if line.split()[2] == "cgroup2"
    )
    own = next(line[3:] for line in install.contents("/proc/self/cgroup").splitlines() if line.startswith("0::"))
    return Path(mount + own)


def pause_image(path):
    """Writes the image that holds a pod's namespaces, in the format of `docker save`. Returns its path."""

    def archive(files):
        buffer = io.BytesIO()
        with tarfile.open(fileobj=buffer, mode="w") as tar:
            for name, data in files.items():
                entry = tarfile.TarInfo(name)
                entry.size, entry.mode = len(data), 0o755
                tar.addfile(entry, io.BytesIO(data))
        return buffer.getvalue()

    layer = archive({"pause": Path("/usr/bin/catatonit").read_bytes()})
    config = {
        "architecture": {"x86_64": "amd64", "aarch64": "arm64"}[os.uname().machine],
        "os": "linux",
        "config": {"Entrypoint": ["/pause", "-P"], "User": "65535"},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]},
    }
    manifest = [{"Config": "config.json", "RepoTags": [PAUSE_IMAGE], "Layers": ["layer.tar"]}]
    path.write_bytes(
        archive(
            {
                "layer.tar": layer,
                "config.json": json.dumps(config).encode(),
                "manifest.json": json.dumps(manifest).encode(),
            }
        )
    )
    return path
