"""A running systemd for the service. It is the first process in namespaces of its own (the script `boot`), so
that it touches neither the host's systemd, if there is one, nor the host's files.
"""

import contextlib
import os
import re
import subprocess
import time
from pathlib import Path

from harness import install
from harness.program import execute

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


def own_cgroup():
    """Returns the path of a cgroup for this run, which does not exist yet."""
    mounted = next(
        line.split()[1] for line in install.contents("/proc/mounts").splitlines() if line.split()[2] == "cgroup2"
    )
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

    def __init__(self, place):
        self.place = place
        self.cgroup = own_cgroup()
        self.process = self.first = self.service = self.native = None
        os.chmod(self.place, 0o755)

    def start(self):
        self.boot()
        Path(self.place, "ci.conf").write_text(DROP_IN)
        self.execute("install", "-D", "-m", "0644", "-t", "/etc/systemd/system/ouzel.service.d", "ci.conf")

    def boot(self):
        os.mkdir(self.cgroup)
        os.makedirs(os.path.join(self.place, "data"))
        enter = f'echo $$ >"{self.cgroup}/cgroup.procs" && exec "$@"'
        with open(f"{self.place}.log", "ab") as log:
            self.process = subprocess.Popen(
                [
                    "bash",
                    "-c",
                    enter,
                    "-",
                    "unshare",
                    *NAMESPACES,
                    "--kill-child",
                    "bash",
                    os.path.join(HERE, "boot"),
                    self.place,
                ],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )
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
        return [
            "nsenter",
            "--target",
            self.first,
            "--mount",
            "--pid",
            "--ipc",
            "--uts",
            "--cgroup",
            "--",
            "env",
            "-i",
            "--chdir=/run/ouzel-ci",
            "PATH=/usr/sbin:/usr/bin:/sbin:/bin",
            "DEBIAN_FRONTEND=noninteractive",
            *words,
        ]

    def execute(self, *words, **options):
        return execute(*self.command(*words), **options)

    def state(self):
        return subprocess.run(
            self.command("systemctl", "is-system-running"), capture_output=True, text=True
        ).stdout.strip()

    def kill(self):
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
        return self.execute("systemctl", "show", f"--property={name}", "--value", "ouzel").strip()

    def becomes(self, name, value):
        """Waits until a property of the service has this value."""
        for _ in range(600):
            if self.property(name) == value:
                return
            time.sleep(0.1)
        raise AssertionError(
            f"{name} is {self.property(name)}, not {value}: {install.contents(os.path.join(self.place, 'broker.log'))[-2000:]}"
        )

    def expect_start(self):
        """Waits until the service runs. Its process id tells it from an earlier run."""
        self.becomes("ActiveState", "active")
        self.becomes("SubState", "running")
        before, self.service = self.service, self.property("MainPID")
        self.native = re.search(r" native=(\S+)", self.property("StatusText"))[1]
        assert self.service != before, "the service has not restarted"
