"""Tests the service under a running systemd. It is the first process in namespaces of its own (the script `boot`), so
that it touches neither the host's systemd, if there is one, nor the host's files.
"""
import contextlib
import os
import re
import shutil
import subprocess
import tempfile
import time
from pathlib import Path

from harness import install

HERE = os.path.dirname(os.path.abspath(__file__))
PROGRAMS = ("/lib/systemd/systemd", "systemctl", "systemd-sysusers", "unshare", "nsenter", "pivot_root")
NAMESPACES = ["--mount", "--pid", "--fork", "--ipc", "--uts", "--cgroup"]
# Free ports, and a watchdog with a short timeout.
DROP_IN = """[Service]
Environment=OUZEL_KAFKA=127.0.0.1:0 OUZEL_NATIVE=127.0.0.1:0 OUZEL_ADMIN=127.0.0.1:0
StandardOutput=append:/run/ouzel-ci/broker.log
StandardError=append:/run/ouzel-ci/broker.log
WatchdogSec=3
RestartSec=100ms
"""
# The root file system may be an overlay itself, so this tries to mount an overlay on it.
TRIAL = """mount -t tmpfs tmpfs /mnt && mkdir /mnt/a /mnt/b /mnt/c &&
  mount -t overlay -o lowerdir=/,upperdir=/mnt/a,workdir=/mnt/b overlay /mnt/c && mount -t proc proc /mnt/c/proc"""
BY_HAND = """install -m 0755 ouzel /usr/bin/ouzel
install -D -m 0644 ouzel.toml /etc/ouzel/ouzel.toml
install -D -m 0644 ouzel.sysusers /etc/sysusers.d/ouzel.conf && systemd-sysusers
install -m 0644 ouzel.service /etc/systemd/system/ouzel.service
systemctl daemon-reload && systemctl enable --now ouzel"""


def own_cgroup():
    """Returns the path of a cgroup for this run, which does not exist yet."""
    mounted = next(line.split()[1] for line in install.contents("/proc/mounts").splitlines() if line.split()[2] == "cgroup2")
    own = re.search(r"^0::(.*)$", install.contents("/proc/self/cgroup"), re.MULTILINE)[1]
    # In a namespace, our own cgroup may be above the mounted one.
    return f"{mounted}{own.rstrip('/') if os.path.isdir(mounted + own) else ''}/ouzel-ci-unit-{os.getpid()}"


def missing():
    """Returns the privilege that this machine lacks to start a systemd, or None."""
    if os.geteuid() != 0:
        return "this needs root, for namespaces and mounts"
    if " cgroup2 " not in install.contents("/proc/mounts"):
        return "no cgroup2 is mounted here"
    try:
        os.mkdir(own_cgroup())
        os.rmdir(own_cgroup())
    except OSError as error:
        return f"cgroups: {error}"
    done = subprocess.run(["unshare", *NAMESPACES, "sh", "-c", TRIAL], capture_output=True, text=True)
    return f"namespaces and mounts: {done.stderr.strip()}" if done.returncode else None


class Systemd:
    """A systemd in namespaces of its own. The directory `place` is /run/ouzel-ci there."""

    def __init__(self, unit):
        self.unit, self.cgroup, self.process, self.first, self.service = unit, own_cgroup(), None, None, None
        self.place = tempfile.mkdtemp(prefix="systemd-", dir=unit.place)
        os.chmod(self.place, 0o755)

    def start(self):
        os.mkdir(self.cgroup)
        os.makedirs(os.path.join(self.place, "data"))
        enter = f'echo $$ >"{self.cgroup}/cgroup.procs" && exec "$@"'
        with open(self.unit.path("systemd.log"), "ab") as log:
            self.process = subprocess.Popen(["bash", "-c", enter, "-", "unshare", *NAMESPACES, "--kill-child", "bash", os.path.join(HERE, "boot"), self.place],
                                            stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        children = f"/proc/{self.process.pid}/task/{self.process.pid}/children"
        for _ in range(300):
            assert self.process.poll() is None, install.contents(log.name)
            with contextlib.suppress(OSError, IndexError):
                self.first = install.contents(children).split()[0]
                if install.contents(f"/proc/{self.first}/comm") == "systemd\n" and self.state() == "running":
                    return
            time.sleep(0.1)
        raise AssertionError(f"it is {self.state()}: {install.contents(log.name)}")

    def command(self, *words):
        """Returns a command that runs in the namespaces."""
        return ["nsenter", "--target", self.first, "--mount", "--pid", "--ipc", "--uts", "--cgroup", "--", "env", "-i", "--chdir=/run/ouzel-ci",
                "PATH=/usr/sbin:/usr/bin:/sbin:/bin", "DEBIAN_FRONTEND=noninteractive", *words]

    def says(self, *words, **options):
        return self.unit.says(*self.command(*words), **options)

    def state(self):
        return subprocess.run(self.command("systemctl", "is-system-running"), capture_output=True, text=True).stdout.strip()

    def end(self):
        if self.process:
            self.process.kill()
            self.process.wait()
        # A cgroup can only be removed after the end of its last process.
        for _ in range(50):
            with contextlib.suppress(OSError):
                for directory, _, _ in os.walk(self.cgroup, topdown=False):
                    os.rmdir(directory)
                return
            time.sleep(0.1)

    def property(self, name):
        return self.says("systemctl", "show", f"--property={name}", "--value", "ouzel").strip()

    def becomes(self, name, value):
        """Waits until a property of the service has this value."""
        for _ in range(600):
            if self.property(name) == value:
                return
            time.sleep(0.1)
        raise AssertionError(f"{name} is {self.property(name)}, not {value}: {install.contents(os.path.join(self.place, 'broker.log'))[-2000:]}")

    def runs(self):
        """Waits until the service runs. Its process id tells it from an earlier run."""
        self.becomes("ActiveState", "active")
        self.becomes("SubState", "running")
        before, self.service = self.service, self.property("MainPID")
        self.unit.native = re.search(r" native=(\S+)", self.property("StatusText"))[1]
        return self.service != before

    def has_ring(self):
        files = self.says("sh", "-c", f"ls -l /proc/{self.service}/fd; cat /proc/{self.service}/status")
        return "anon_inode:[io_uring]" in files and "\nSeccomp:\t2\n" in files

    def install_by_hand(self):
        self.unit.says("install", "-m", "0755", "-s", self.unit.built, f"{self.place}/ouzel")
        for path in ("debian/ouzel.toml", "systemd/ouzel.sysusers", "systemd/ouzel.service"):
            shutil.copy(f"tools/{path}", self.place)
        self.says("sh", "-ec", BY_HAND)

    def probe(self):
        """Runs probe.py in place of the broker."""
        text = install.contents("tools/systemd/ouzel.service")
        # In a container even root cannot raise every limit.
        reached = [self.unit.says("bash", "-c", f"ulimit {limit} 2>/dev/null; ulimit -H {limit.split()[0]}").strip()
                   for limit in ("-n " + re.search(r"^LimitNOFILE=(.*)$", text, re.MULTILINE)[1], "-l unlimited")]
        text = re.sub(r"^Type=.*$", "Type=oneshot", text, flags=re.MULTILINE)
        text = re.sub(r"^ExecStart=.*$", f"ExecStart=/usr/bin/python3 - {' '.join(reached)}", text, flags=re.MULTILINE)
        text = re.sub(r"^(WatchdogSec=|Restart).*\n", "", text, flags=re.MULTILINE)
        log = "append:/run/ouzel-ci/probe.log"
        text = text.replace("[Service]\n", f"[Service]\nStandardInput=file:/run/ouzel-ci/probe.py\nStandardOutput={log}\nStandardError={log}\n")
        with open(f"{self.place}/probe.service", "w") as file:
            file.write(text)
        shutil.copy(os.path.join(HERE, "probe.py"), self.place)
        try:
            self.says("sh", "-ec", "cp probe.service /etc/systemd/system/ouzel-probe.service; systemctl daemon-reload; systemctl start ouzel-probe")
        except AssertionError as fault:
            raise AssertionError(install.contents(f"{self.place}/probe.log")) from fault

    def hang(self):
        self.says("systemctl", "kill", "--signal=SIGSTOP", "ouzel")
        self.becomes("NRestarts", "1")
        return self.runs()

    def stop(self):
        self.says("systemctl", "stop", "ouzel")
        self.becomes("ActiveState", "inactive")
        return self.property("Result") == "success"

    def upgrade(self):
        self.says("dpkg", "--install", "--force-confold", "second.deb")
        return self.runs()

    def secure(self):
        """Gives the service a token as a credential. Its data directory needs that token from now on."""
        # systemd mounts credentials in a child's namespace. On a real host all mounts are shared, so that they arrive.
        self.says("mount", "--make-shared", "/run")
        self.says("sh", "-ec", "umask 077; mkdir -p /etc/credstore; ouzel token create >/etc/credstore/ouzel.token; systemctl restart ouzel")
        self.runs()
        topics = ("ouzel", "topic", "list", "--bootstrap", self.unit.native)
        assert "TLS" in self.says(*topics, status=1)
        return "orders" in self.says(*topics, "--token-file", "/var/lib/ouzel/token.link")

    def remove(self):
        self.says("dpkg", "--remove", "ouzel")
        self.becomes("ActiveState", "inactive")
        # Byte 6 of a slot tells of a clean stop (docs/internals/formats/journal.md).
        witnesses = [path.read_bytes() for path in Path(self.place).glob("data/journals/*/witness")]
        return bool(witnesses) and all(any(slots[6::4096]) for slots in witnesses)

    def purge(self):
        self.says("dpkg", "--purge", "ouzel")
        self.says("sh", "-c", 'test ! -e /etc/ouzel && test ! -e /usr/bin/ouzel && test ! -e /var/lib/ouzel-marker')
        return self.has_records()

    def has_records(self):
        return "orders" in self.unit.says(self.unit.client, "inspect", f"{self.place}/data")

    def without_mount(self):
        """Starts the service while its file system is not mounted, and then with it."""
        self.says("sh", "-ec", "systemctl stop ouzel; umount /var/lib/ouzel")
        try:
            self.says("systemctl", "start", "ouzel", status=1)
            assert "does not have the data of the last start" in install.contents(f"{self.place}/broker.log")
            assert self.says("ls", "-A", "/var/lib/ouzel") == ""
        finally:
            self.says("sh", "-c", "systemctl stop ouzel; systemctl reset-failed ouzel; mount --bind data /var/lib/ouzel; systemctl start ouzel")
        return self.runs()

    def without_mount_of_fstab(self):
        self.says("sh", "-ec", "echo '/dev/absent /srv/disk xfs noauto 0 0' >/etc/fstab")
        for name in ("serve", "doctor"):
            said = self.says("timeout", "10", "ouzel", name, "--data-dir", "/srv/disk/ouzel", status=1)
            assert "mount /srv/disk" in said, said
        self.says("test", "!", "-e", "/srv/disk/ouzel")


def check(unit, checks, *words):
    """Runs a function with checks under a new systemd."""
    if absent := [program for program in PROGRAMS if not shutil.which(program)]:
        unit.fail(f"the service under systemd: {absent[0]} is missing")
        return
    if why := missing():
        unit.excuse(f"the service under systemd: {why}")
        return
    one = Systemd(unit)
    try:
        if unit.holds("a systemd starts, in namespaces of its own", one.start):
            with open(f"{one.place}/ci.conf", "w") as file:
                file.write(DROP_IN)
            one.says("install", "-D", "-m", "0644", "-t", "/etc/systemd/system/ouzel.service.d", "ci.conf")
            checks(unit, one, *words)
    finally:
        one.end()


def use(unit, one):
    """Checks the service. Uses the packages if they were built, and the binary otherwise."""
    has_package = os.path.exists(unit.path("second.deb"))
    if has_package:
        for name in ("first.deb", "second.deb"):
            shutil.copy(unit.path(name), one.place)
        unit.holds("under systemd, the package installs and starts the service", one.says, "dpkg", "--install", "first.deb")
    else:
        unit.holds("under systemd, the service is installed by hand and started", one.install_by_hand)
    unit.holds("it is running once it has said that it is ready", one.runs)
    unit.holds("it takes records", unit.produce)
    unit.holds("it has io_uring, under a filter of system calls", one.has_ring)
    if os.path.exists("/usr/bin/python3"):
        unit.holds("under the unit a program can do all that the broker needs, and nothing else", one.probe)
    else:
        unit.fail("a program under the unit: there is no /usr/bin/python3")
    unit.holds("the watchdog ends a broker that hangs, and another one starts", one.hang)
    unit.holds("with the stored records", unit.consume)
    unit.holds("without its mount the service begins no new cluster; with the mount it starts again", one.without_mount)
    unit.holds("with the stored records", unit.consume)
    unit.holds("serve and doctor refuse a directory on a missing mount of /etc/fstab", one.without_mount_of_fstab)
    if has_package:
        unit.holds("an upgrade restarts it", one.upgrade)
        unit.holds("with the stored records", unit.consume)
    unit.holds("with a token in /etc/credstore, it serves only clients that log in", one.secure)
    if has_package:
        unit.holds("removing the package stops it in good order", one.remove)
        unit.holds("and purging it leaves only the records", one.purge)
    else:
        unit.holds("systemctl stops it in good order", one.stop)
