"""The life of the Debian package on this machine, in the order of an operator."""

import os
import pwd
import re
import resource
import shutil
import subprocess

import pytest

from harness import install
from harness.options import only_if
from harness.program import Child, execute
from harness.verdict import excuse

from .service import expect_records, produce, setting

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("package"), only_if(lambda options: not options.packages)]

INSTALLED = [
    "/usr/bin/ouzel",
    "/etc/ouzel/ouzel.toml",
    "/usr/lib/systemd/system/ouzel-mirror@.service",
    "/usr/lib/sysusers.d/ouzel.conf",
    "/usr/lib/tmpfiles.d/ouzel.conf",
    "/usr/share/bash-completion/completions/ouzel",
    "/usr/share/zsh/vendor-completions/_ouzel",
    "/usr/share/fish/vendor_completions.d/ouzel.fish",
]
LEFTOVERS = [
    "/etc/ouzel",
    "/var/lib/ouzel",
    "/var/lib/ouzel-marker",
    "/usr/bin/ouzel",
    "/usr/share/doc/ouzel",
    "/etc/systemd/system/multi-user.target.wants/ouzel.service",
]


class Service(Child):
    """The broker with the unit's user, command line and limits, because no systemd runs on this machine."""

    stopped_within_s = 120

    def __init__(self, log):
        self.log = log
        self.native = None

    def options(self):
        """Returns options for a process that runs as the service. It has free ports, because the default ones may be
        taken.
        """

        def limit():
            for kind, most in (
                (resource.RLIMIT_NOFILE, int(setting("LimitNOFILE"))),
                (resource.RLIMIT_MEMLOCK, resource.RLIM_INFINITY),
            ):
                try:
                    resource.setrlimit(kind, (most, most))
                except ValueError, OSError:
                    pass
            os.umask(int(setting("UMask"), 8))

        ports = {f"OUZEL_{name}": "127.0.0.1:0" for name in ("KAFKA", "NATIVE", "ADMIN")}
        return {"cwd": "/", "preexec_fn": limit, "env": {**os.environ, **ports}}

    def words(self, *words):
        return [
            "setpriv",
            "--reuid=ouzel",
            "--regid=ouzel",
            "--clear-groups",
            "--no-new-privs",
            "--inh-caps=-all",
            "--bounding-set=-all",
            *words,
        ]

    def start(self):
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(
                self.words(*setting("ExecStart").split()),
                stdout=subprocess.PIPE,
                stderr=log,
                text=True,
                **self.options(),
            )
        line = self.process.stdout.readline()
        assert line.startswith("ouzel ready "), f"it said: {line or 'nothing'}; its log: {log.name}"
        self.native = re.search(r" native=(\S+)", line)[1]


@pytest.fixture
def service(testbed):
    """The service, which is not installed yet. In the end, the package, its data and its user leave this machine."""
    if os.geteuid() != 0:
        excuse("the installation of the package needs root")
    if os.path.isdir("/run/systemd/system"):
        pytest.skip("the systemd of this machine would start the service")
    if any(map(os.path.exists, LEFTOVERS)):
        pytest.skip("ouzel is installed here, or has data or settings")

    # The result of dpkg and of the package's scripts must not depend on the user's environment.
    os.environ["DEBIAN_FRONTEND"] = "noninteractive"
    had_user = "ouzel" in {user.pw_name for user in pwd.getpwall()}
    made = Service(testbed.path("log"))
    yield made

    made.kill()
    execute("dpkg", "--purge", "ouzel", status=None)
    shutil.rmtree("/var/lib/ouzel", ignore_errors=True)
    if not had_user:
        for program in ("userdel", "groupdel"):
            for user in ("ouzel", "ouzel-mirror"):
                execute(program, user, status=None)


def test_the_package_is_installed_upgraded_removed_and_purged_and_keeps_the_records(binary, debs, service):
    first, second = debs
    execute("dpkg", "--install", first)
    check_installation()
    execute(*service.words("ouzel", "doctor", "--config", "/etc/ouzel/ouzel.toml"), **service.options())
    service.start()
    produce("ouzel", service)

    with open("/etc/ouzel/ouzel.toml", "a") as settings:
        settings.write("# mine\n")
    execute("dpkg", "--install", "--force-confold", second)
    assert query("Version") == execute("dpkg-deb", "--field", second, "Version").strip()
    assert "# mine\n" in install.contents("/etc/ouzel/ouzel.toml")
    expect_records("ouzel", service)
    assert service.stop()
    service.start()
    expect_records("ouzel", service)

    execute("dpkg", "--remove", "ouzel")
    assert not os.path.exists("/usr/bin/ouzel")
    expect_records(binary, service)
    assert service.stop()
    assert os.path.exists("/etc/ouzel/ouzel.toml") and os.path.isdir("/var/lib/ouzel/metadata")

    execute("dpkg", "--install", second)
    assert "rm -r /var/lib/ouzel\n" in execute("dpkg", "--purge", "ouzel")
    execute(binary, "inspect", "--verify", "/var/lib/ouzel")
    execute("rm", "-r", "/var/lib/ouzel")
    assert not [path for path in LEFTOVERS if os.path.lexists(path)]


def check_installation():
    execute("ouzel", "--version")
    assert not [path for path in INSTALLED if not os.path.exists(path) or not os.path.getsize(path)]
    assert " /etc/ouzel/ouzel.toml " in query("Conffiles")
    assert execute("stat", "-c", "%U %G %a", "/var/lib/ouzel") == "ouzel ouzel 700\n"
    assert os.path.islink(LEFTOVERS[-1]), "the service starts at boot"

    # A machine may be configured to leave out documents. The package still lists them.
    listed = execute("dpkg", "--listfiles", "ouzel")
    assert "/systemd/system/ouzel.service\n" in listed and "/man1/ouzel-topic-create.1" in listed


def query(field):
    return execute("dpkg-query", "--show", "--showformat", f"${{{field}}}", "ouzel")
