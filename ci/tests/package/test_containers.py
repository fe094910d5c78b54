"""Runs the image and the compose files with Podman.

Podman runs in namespaces of its own, so it touches neither the ports, the firewall nor the containers of the host.
"""
import json
import os
import re
import subprocess
import tempfile
from pathlib import Path

from harness import command, install
from harness.program import Program
from harness.results import until

PROGRAMS = ("podman:podman", "crun:crun", "catatonit:catatonit", "iptables:iptables", "ip:iproute2", "kcat:kcat", "curl:curl",
            "/usr/lib/podman/netavark:netavark", "/usr/lib/podman/aardvark-dns:aardvark-dns")
TOOLS = ("containers", ("podman-compose==1.6.0", "check-jsonschema==0.39.0", "kubernetes-validate==1.37.0", "cyclonedx-python-lib==11.12.0"))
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


def tool(name):
    """Returns the path of a program of TOOLS, which is installed if it is missing."""
    return os.path.join(os.path.dirname(install.Installed().python(*TOOLS)), name)


class Client:
    """The command line of ouzel, and the records that it has produced."""

    def __init__(self, unit, ouzel, bootstrap="127.0.0.1:9192"):
        self.unit, self.ouzel, self.bootstrap, self.records = unit, ouzel, bootstrap, []

    def says(self, *words, **options):
        return self.unit.says("timeout", "--signal=KILL", 90, *self.ouzel, *words, **options)

    def begin(self):
        self.says("topic", "create", "orders", "--partitions", 6, "--bootstrap", self.bootstrap)
        self.go_on()

    def go_on(self):
        """Produces more records, and checks that all are there."""
        new = [f"record-{len(self.records) + number:04}" for number in range(RECORDS)]
        self.says("produce", "orders", "--key-separator", ":", "--compression", "zstd", "--bootstrap", self.bootstrap,
                  stdin=None, input="".join(f"{number}:{record}\n" for number, record in enumerate(new)))
        self.records += new
        self.compare(self.says("consume", "orders", "--from", "earliest", "--count", len(self.records), "--bootstrap", self.bootstrap))

    def export(self, kind, *words):
        """Returns the settings of the user admin for this kind of client."""
        kafka = self.bootstrap.replace(":9192", ":9092")
        said = self.says("profile", "export", "--json", "--for", kind, "--bootstrap", kafka, *words)
        return json.loads(re.search(r"^\{.*", said, re.MULTILINE)[0])

    def compare(self, read):
        assert sorted(re.findall(r"record-\d+", read)) == self.records, read


class Host(Program):
    """The first process of the namespaces. All containers end with it."""

    def __init__(self, unit):
        self.unit, self.place, self.image = unit, unit.path("podman"), None
        super().__init__([*UNSHARE, "sh", "-ec", BOOT, self.place], unit.path("podman.log"), responds=True)

    def load(self, archive):
        os.mkdir(self.place)
        with open(f"{self.place}/containers.conf", "w") as file:
            file.write(SETTINGS)
        self.start()
        assert self.process.stdout.readline(), install.contents(self.log)
        self.image = self.podman("load", "--quiet", "--input", archive).split()[-1]

    def words(self, *words):
        first = install.contents(f"/proc/{self.process.pid}/task/{self.process.pid}/children").split()[0]
        return ["nsenter", "--target", first, "--net", "--mount", "--pid", "--cgroup", "env", "-i", f"--chdir={command.ROOT}", "HOME=/run",
                "PATH=/usr/sbin:/usr/bin:/sbin:/bin", "CONTAINERS_CONF=/var/lib/containers.conf", "STORAGE_DRIVER=vfs", *words]

    def says(self, *words, **options):
        return self.unit.says(*self.words("timeout", 120, *words), **options)

    def podman(self, *words, **options):
        return self.says("podman", *words, **options)

    def new_token(self):
        """Returns a new token file that the user of a container can read. It is alone in its directory."""
        file = Path(tempfile.mkdtemp(prefix="token-", dir=self.unit.place), "token")
        file.write_text(self.unit.says(self.unit.client, "token", "create", stderr=subprocess.DEVNULL))
        file.parent.chmod(0o755)
        file.chmod(0o644)
        return file

    def get(self, address, path, password=None):
        """Waits until an admin port responds with success. Returns the body."""
        target = ["--insecure", "--user", f"admin:{password}", f"https://{address}{path}"] if password else [address + path]
        return self.says("curl", "--silent", "--fail", "--max-time", 5, "--retry", 60, "--retry-delay", 1, "--retry-all-errors", *target)

    def settle(self, admins, client=None):
        """Waits until the nodes of these admin ports are in sync with each other. Secure nodes need a client with their token."""
        for admin in admins:
            self.get(admin, "/ready")
        password = client and client.export("java")["password"]
        for admin in admins:
            sets = lambda: json.loads(self.get(admin, "/api/v1/cluster", password))["replica_sets"]
            assert len(admins) == 1 or until(True, lambda: {len(one["in_sync"]) for one in sets()} == {len(admins)}), sets()

    def has_ring(self, container):
        process = self.podman("inspect", "--format={{.State.Pid}}", container).strip()
        seen = self.says("sh", "-c", f"ls -l /proc/{process}/fd; cat /proc/{process}/status")
        assert "\nSeccomp:\t2\n" in seen and "\nUid:\t65532\t" in seen, seen
        return "[io_uring]" in seen

    def clear(self):
        """Removes all containers and volumes. Their logs go to the log of the host."""
        with open(self.log, "a") as log:
            log.writelines(self.podman("logs", "--names", container) for container in self.podman("ps", "--all", "--quiet").split())
        self.podman("rm", "--all", "--force", "--time=0")
        self.podman("volume", "rm", "--all")


def check(unit, archive):
    files = {"tools/container/compose.yaml": 1, "tools/container/compose-cluster.yaml": 3}
    unit.holds("the compose files follow the Compose specification",
               lambda: unit.says(tool("check-jsonschema"), "--builtin-schema", "vendor.compose-spec", *files))
    if subprocess.run([*UNSHARE, "true"], stderr=subprocess.DEVNULL).returncode:
        unit.excuse("the image in containers: this needs root and namespaces")
        return
    if not command.prepared("install_programs", *PROGRAMS):
        unit.fail("the image in containers: Podman cannot be installed")
        return
    host = Host(unit)
    try:
        if not unit.holds("Podman loads the image", host.load, archive):
            return
        for title, *run in [("under the usual seccomp profile, the image runs on epoll and says so", alone, host, False),
                            ("under the shipped profile, it runs on io_uring", alone, host, True),
                            ("with --secure, it refuses a plain client, and its own commands log in", secure, host),
                            ("in place of Kafka's images, it uses their variables, directories and volumes", swapped, host),
                            *((f"{file} serves clients on the host, and keeps records over down and up", compose, host, file, nodes)
                              for file, nodes in files.items())]:
            unit.holds(title, *run)
            host.clear()
    finally:
        host.kill()


def alone(host, has_profile):
    """Runs the `docker run` of the documentation, with or without its seccomp profile."""
    line = re.search(r"^docker (run .*)", install.contents("docs/getting-started/docker.md").replace("\\\n", ""), re.MULTILINE)[1]
    host.podman(*(line if has_profile else re.sub(r"--security-opt \S+", "", line)).split())
    host.settle(["127.0.0.1:9191"])
    assert host.has_ring("ouzel") == has_profile
    client = Client(host.unit, host.words(host.unit.client))
    client.begin()
    read_with_kcat(host, client)
    for said in (host.podman("logs", "ouzel"), host.podman("exec", "ouzel", "ouzel", "doctor")):
        assert ("epoll" in said) != has_profile and (not has_profile or "os error 38" not in said), said
    host.podman("stop", "ouzel")
    assert host.podman("wait", "ouzel") == "0\n", "SIGTERM does not stop it in good order"


def secure(host):
    host.podman("run", "--detach", "--name=ouzel", "--security-opt=seccomp=tools/container/seccomp.json", "--publish=127.0.0.1:9191-9194:9191-9194",
                host.image, "serve", "--advertise=127.0.0.1", "--shards=2", "--secure")
    host.get("127.0.0.1:9191", "/ready")
    assert "TLS" in host.says(host.unit.client, "topic", "list", "--bootstrap", "127.0.0.1:9192", status=1)
    host.podman("healthcheck", "run", "ouzel")
    host.podman("exec", "ouzel", "ouzel", "topic", "list")


def swapped(host):
    """Runs the image with each place for data of Kafka's images. Records in a volume outlive their container."""
    for place in ("--env=KAFKA_LOG_DIRS=/tmp/kraft-combined-logs", "--volume=a:/var/lib/kafka/data", "--volume=b:/bitnami", "--volume=c:/bitnami/kafka"):
        client = Client(host.unit, host.words("podman", "exec", "--interactive", "kafka", "ouzel"))
        for _ in range(2 if place.startswith("--volume") else 1):
            host.podman("run", "--detach", "--name=kafka", "--publish=127.0.0.1:9092:19092", place, "--env=OUZEL_SHARDS=1",
                        "--env=OUZEL_JOURNAL_BYTES_MAX=32MiB", "--env=KAFKA_CREATE_TOPICS=orders:6:1", "--env=KAFKA_LISTENERS=PLAINTEXT://:19092",
                        "--env=KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:9092", host.image)
            client.says("health", "--wait", 60)
            host.podman("healthcheck", "run", "kafka")
            client.go_on()
            read_with_kcat(host, client)
            host.podman("rm", "--force", "--volumes", "--time=0", "kafka")


def read_with_kcat(host, client, is_secure=False):
    settings = Path(host.unit.path("kcat.conf"))
    settings.write_text(client.export("librdkafka", "--authority-file", host.unit.path("authority.pem"))["text"] if is_secure else "")
    client.compare(host.says("kcat", "-F", settings, "-b", "localhost:9092", "-C", "-t", "orders", "-e", "-q"))


def compose(host, file, nodes):
    directory, name = os.path.split(file)
    is_secure = nodes > 1
    token = [f"OUZEL_TOKEN_FILE={host.new_token()}"] if is_secure else []
    client = Client(host.unit, host.words(*token, host.unit.client))
    run = lambda *words: host.says("env", "--chdir", directory, *token, tool("podman-compose"), "--in-pod=false", "--file", name, *words)
    for use in (client.begin, client.go_on):
        said = run("up", "--detach")
        containers = host.podman("ps", "--quiet").split()
        assert len(containers) == nodes, said
        host.settle([f"127.0.0.1:{9191 + 100 * node}" for node in range(nodes)], client if is_secure else None)
        assert all(map(host.has_ring, containers)), "a container runs without io_uring"
        host.podman("healthcheck", "run", containers[0])
        use()
        read_with_kcat(host, client, is_secure)
        run("down")
