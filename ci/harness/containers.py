"""Runs the image with Podman.

Podman runs in namespaces of its own, so it touches neither the ports, the firewall nor the containers of the host.
"""

import glob
import json
import os
import re
import subprocess

from harness import command, install
from harness.program import Program, execute
from harness.results import until
from harness.verdict import excuse

PROGRAMS = (
    "podman:podman",
    "crun:crun",
    "catatonit:catatonit",
    "iptables:iptables",
    "ip:iproute2",
    "kcat:kcat",
    "curl:curl",
    "/usr/lib/podman/netavark:netavark",
    "/usr/lib/podman/aardvark-dns:aardvark-dns",
)
TOOLS = (
    "containers",
    (
        "podman-compose==1.6.0",
        "check-jsonschema==0.40.0",
        "kubernetes-validate==1.37.0",
        "cyclonedx-python-lib==11.14.0",
    ),
)
UNSHARE = ["unshare", "--net", "--mount", "--pid", "--cgroup", "--fork", "--kill-child", "--mount-proc"]
# $0 is the directory for Podman's files. crun refuses a mix of both versions of cgroups, even if it uses none.
BOOT = """ip link set lo up
for directory in /run /dev/shm; do mount -t tmpfs tmpfs $directory; done
mount --bind "$0" /var/lib
mount -t tmpfs tmpfs /sys/fs/cgroup
mount -t cgroup2 cgroup2 /sys/fs/cgroup
echo ready
exec catatonit -P"""
# The limit of locked memory is the usual one of containers.
SETTINGS = """[containers]
cgroups = "disabled"
log_driver = "k8s-file"
default_ulimits = ["nofile=4096:4096", "nproc=4096:4096", "memlock=8388608:8388608"]
[network]
network_backend = "netavark"
network_config_dir = "/var/lib/networks"
[engine]
runtime = "crun"
cgroup_manager = "cgroupfs"
events_logger = "none"
"""
RECORDS = 30


def prepare():
    """Installs Podman. Skips the test if the machine lacks a privilege to run it."""
    if subprocess.run([*UNSHARE, "true"], stderr=subprocess.DEVNULL).returncode:
        excuse("containers need root and namespaces")
    assert command.prepared("install_programs", *PROGRAMS), "Podman cannot be installed"


def build_image(binary, directory):
    """Builds the default image with this binary. Returns the path of its archive."""
    execute("tools/release", "--binary", binary, "--only", "image", "--output", directory)
    [archive] = glob.glob(f"{directory}/*-image.tar")
    return archive


def tool(name):
    """Returns the path of a program of TOOLS, which is installed if it is missing."""
    return os.path.join(os.path.dirname(install.Installed().python(*TOOLS)), name)


class Client:
    """The command line of ouzel, and the records that it has produced."""

    def __init__(self, ouzel, bootstrap="127.0.0.1:9192"):
        self.ouzel, self.bootstrap, self.records = ouzel, bootstrap, []

    def execute(self, *words, **options):
        return execute("timeout", "--signal=KILL", 90, *self.ouzel, *words, **options)

    def begin(self):
        self.execute("topic", "create", "orders", "--partitions", 6, "--bootstrap", self.bootstrap)
        self.go_on()

    def go_on(self):
        """Produces more records, and checks that all are there."""
        new = [f"record-{len(self.records) + number:04}" for number in range(RECORDS)]
        self.execute(
            "produce",
            "orders",
            "--key-separator",
            ":",
            "--compression",
            "zstd",
            "--bootstrap",
            self.bootstrap,
            stdin=None,
            input="".join(f"{number}:{record}\n" for number, record in enumerate(new)),
        )
        self.records += new
        self.compare(
            self.execute(
                "consume", "orders", "--from", "earliest", "--count", len(self.records), "--bootstrap", self.bootstrap
            )
        )

    def export(self, kind, *words):
        """Returns the settings of the user admin for this kind of client."""
        kafka = self.bootstrap.replace(":9192", ":9092")
        said = self.execute("profile", "export", "--json", "--for", kind, "--bootstrap", kafka, *words)
        return json.loads(re.search(r"^\{.*", said, re.MULTILINE)[0])

    def compare(self, read):
        assert sorted(re.findall(r"record-\d+", read)) == self.records, read


class Host(Program):
    """The first process of the namespaces. All containers end with it."""

    def __init__(self, testbed, archive):
        self.place, self.archive, self.image = testbed.mkdir("podman"), archive, None
        super().__init__([*UNSHARE, "sh", "-ec", BOOT, self.place], testbed.path("podman.log"), responds=True)
        # Containers have a user of their own.
        os.chmod(testbed.directory, 0o755)

    def start(self):
        with open(f"{self.place}/containers.conf", "w") as file:
            file.write(SETTINGS)
        super().start()
        assert self.process.stdout.readline(), install.contents(self.log)
        self.image = self.podman("load", "--quiet", "--input", self.archive).split()[-1]

    def words(self, *words):
        first = install.contents(f"/proc/{self.process.pid}/task/{self.process.pid}/children").split()[0]
        return [
            "nsenter",
            "--target",
            first,
            "--net",
            "--mount",
            "--pid",
            "--cgroup",
            "env",
            "-i",
            f"--chdir={command.ROOT}",
            "HOME=/run",
            "PATH=/usr/sbin:/usr/bin:/sbin:/bin",
            "CONTAINERS_CONF=/var/lib/containers.conf",
            "STORAGE_DRIVER=vfs",
            *words,
        ]

    def execute(self, *words, **options):
        return execute(*self.words("timeout", 120, *words), **options)

    def podman(self, *words, **options):
        return self.execute("podman", *words, **options)

    def get(self, address, path, password=None):
        """Waits until an HTTP port responds with success. Returns the body."""
        target = (
            ["--insecure", "--user", f"admin:{password}", f"https://{address}{path}"] if password else [address + path]
        )
        return self.execute(
            "curl",
            "--silent",
            "--fail",
            "--max-time",
            5,
            "--retry",
            60,
            "--retry-delay",
            1,
            "--retry-all-errors",
            *target,
        )

    def settle(self, admins, client=None):
        """Waits until the nodes of these admin ports are in sync with each other. Secure nodes need a client with their
        token.
        """
        for admin in admins:
            self.get(admin, "/ready")
        password = client and client.export("java")["password"]
        for admin in admins:
            sets = lambda: json.loads(self.get(admin, "/api/v1/cluster", password))["replica_sets"]
            assert len(admins) == 1 or until(True, lambda: {len(one["in_sync"]) for one in sets()} == {len(admins)}), (
                sets()
            )

    def has_ring(self, container):
        process = self.podman("inspect", "--format={{.State.Pid}}", container).strip()
        seen = self.execute("sh", "-c", f"ls -l /proc/{process}/fd; cat /proc/{process}/status")
        assert "\nSeccomp:\t2\n" in seen and "\nUid:\t65532\t" in seen, seen
        return "[io_uring]" in seen

    def clear(self):
        """Removes all containers and volumes. Their logs go to the log of the host."""
        with open(self.log, "a") as log:
            log.writelines(
                self.podman("logs", "--names", container) for container in self.podman("ps", "--all", "--quiet").split()
            )
        self.podman("rm", "--all", "--force", "--time=0")
        self.podman("volume", "rm", "--all")
