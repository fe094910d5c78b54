"""Tests the service and the package as an operator uses them: the unit with systemd-analyze; the Debian package, which
is built, installed, started as its user, upgraded, removed and purged; the service under a running systemd; and `ouzel
doctor` on file systems that are not suitable for data. Then all other files of tools/release, made from the same binary:
the archive, the RPM, the SBOM, and the image with the compose files.

Installs systemd, rpm, buildah and Podman (apt-get) and validators (PyPI) when they are missing. Checks that need root
or namespaces are skipped without them. The package is not installed where systemd runs, or where ouzel is installed or
has data already; such a run needs --allow-skips.
systemd and Podman run in namespaces of their own. The last line is `N passed, N failed, N skipped`.
"""
import glob
import os
import pwd
import re
import resource
import shutil
import subprocess

from harness import command, install
from harness.program import Child
from harness.results import Results
from suites.package import artefacts, systemd

# The highest accepted exposure, in tenths.
EXPOSURE_MAX = 14
SERVICE = os.path.join(command.ROOT, "tools", "systemd", "ouzel.service")
INSTALLED = ["/usr/bin/ouzel", "/etc/ouzel/ouzel.toml", "/usr/lib/sysusers.d/ouzel.conf", "/usr/lib/tmpfiles.d/ouzel.conf",
             "/usr/share/bash-completion/completions/ouzel", "/usr/share/zsh/vendor-completions/_ouzel",
             "/usr/share/fish/vendor_completions.d/ouzel.fish"]
LEFTOVERS = ["/etc/ouzel", "/var/lib/ouzel", "/var/lib/ouzel-marker", "/usr/bin/ouzel", "/usr/share/doc/ouzel",
             "/etc/systemd/system/multi-user.target.wants/ouzel.service"]


def setting(name):
    """Returns a setting of the unit."""
    return re.search(rf"^{name}=(.*)$", install.contents(SERVICE), re.MULTILINE)[1]


class Unit(Results):
    """The checks, with a directory for their files and the binary of this build."""

    def __init__(self, built, place):
        super().__init__()
        self.built, self.place = built, place
        # The program with which the checks use the broker, and the address of the broker.
        self.client, self.native = built, None

    def path(self, *parts):
        return os.path.join(self.place, *parts)

    def says(self, *words, status=0, **options):
        """Runs a command. Returns its output. Raises AssertionError if it succeeds or fails unlike status 0 or 1."""
        done = subprocess.run(list(map(str, words)), stdin=options.pop("stdin", subprocess.DEVNULL), stdout=subprocess.PIPE,
                              stderr=options.pop("stderr", subprocess.STDOUT), text=True, **options)
        assert status is None or (done.returncode == 0) == (status == 0), f"{words[0]} ended with {done.returncode}: {done.stdout[-3000:]}"
        return done.stdout

    def holds(self, title, check, *words, **options):
        """Counts a check: a function that raises no AssertionError and does not return False."""
        try:
            found = check(*words, **options)
            return self.check(found is not False, title)
        except install.Unavailable as why:
            return self.check(False, f"{title}: {why}")
        except (AssertionError, OSError) as fault:
            return self.check(False, f"{title}: {fault}")

    def does(self, title, *words, **options):
        """Counts a command that must succeed."""
        return self.holds(title, self.says, *words, **options)

    def produce(self):
        self.says(self.client, "topic", "create", "orders", "--partitions", 1, "--bootstrap", self.native)
        subprocess.run([self.client, "produce", "orders", "--bootstrap", self.native], input=b"a\nb\n", check=True)
        return self.consume()

    def consume(self):
        """Reads two records from the broker."""
        return self.says(self.client, "consume", "orders", "--from", "earliest", "--count", 2, "--timeout-ms", 10000, "--bootstrap", self.native) == "a\nb\n"


def main():
    parser = command.parser("ci/package", __doc__)
    parser.add_argument("--short", action="store_true", help="only the service and the Debian package")
    parser.add_argument("--packages", metavar="DIR", type=os.path.abspath, help="only run the files that tools/release has written to DIR")
    asked = parser.parse_args()
    os.chdir(command.ROOT)
    if not command.prepare_rust():
        return 1
    command.prepared("install_programs", "systemd-analyze:systemd", "/usr/bin/python3:python3")
    # The result of dpkg and of the package's scripts must not depend on the user's environment.
    os.environ["DEBIAN_FRONTEND"] = "noninteractive"
    built, counted = None if asked.packages else command.ouzel(asked.profile), Results()
    with counted.directory("package", asked.keep) as place:
        os.chmod(place, 0o755)
        unit = Unit(built, place)
        try:
            if asked.packages:
                artefacts.check(unit, asked.packages)
            else:
                check_build(unit, asked.short)
        finally:
            counted.add(unit.passed, unit.failed, unit.skipped, unit.excused)
    return counted.end()


def check_build(unit, is_short):
    if shutil.which("dpkg-deb"):
        unit.holds("the package is built", packages, unit)
    analyze(unit)
    doctor(unit)
    systemd.check(unit, systemd.use)
    package(unit)
    if not is_short and unit.does("all files of a release are built", "tools/release", "--binary", unit.built, "--output", unit.path("release")):
        artefacts.check(unit, unit.path("release"))


def packages(unit):
    """Builds two revisions of the Debian package."""
    for revision, name in enumerate(("first.deb", "second.deb"), 1):
        unit.says("tools/release", "--binary", unit.built, "--only", "deb", "--revision", revision, "--output", unit.place)
        os.rename(*glob.glob(unit.path("ouzel_*.deb")), unit.path(name))


def analyze(unit):
    """Checks the unit with systemd-analyze, with the binary of this build in place of the package's."""
    if not shutil.which("systemd-analyze"):
        unit.fail("systemd-analyze is not installed")
        return
    path = unit.path("ouzel.service")
    with open(path, "w") as file:
        file.write(install.contents(SERVICE).replace("ExecStart=/usr/bin/ouzel", f"ExecStart={unit.built}"))
    # If systemd-analyze prints nothing, it found no fault. Man pages are only installed with the package.
    unit.holds("systemd-analyze verify has nothing to say of the unit", lambda: unit.says("systemd-analyze", "verify", "--man=no", path) == "")
    if "--offline" in unit.says("systemd-analyze", "security", "--help"):
        unit.does(f"systemd-analyze security: exposure at most {EXPOSURE_MAX / 10}", "systemd-analyze", "security", "--offline=yes",
                  f"--threshold={EXPOSURE_MAX}", path)
    else:
        unit.skip("systemd-analyze security: this systemd cannot do it offline")


def doctor(unit):
    """Checks `ouzel doctor` on directories that are not suitable for data."""
    if os.geteuid() != 0:
        unit.excuse("doctor on memory and read-only file systems, and without rights: this needs root", 2)
        return
    memory, closed = unit.path("memory"), unit.path("closed")
    os.mkdir(memory)
    if subprocess.run(["mount", "-t", "tmpfs", "-o", "size=256m", "tmpfs", memory], stderr=subprocess.DEVNULL).returncode:
        unit.excuse("doctor on memory and read-only file systems: nothing can be mounted here")
    else:
        def finds(directory, words):
            return words in unit.says(unit.built, "doctor", "--shards", 1, "--set", "journal.bytes.max=16MiB", "--data-dir", directory, status=None)
        try:
            unit.holds("doctor finds memory out", finds, f"{memory}/data", "it is memory, and a restart of the host loses everything")
            unit.says("mount", "-o", "remount,ro", memory)
            unit.holds("doctor names the line that makes a read-only file system writable", finds, memory, f"mount -o remount,rw {memory}")
        finally:
            unit.says("umount", memory)
    os.mkdir(closed, 0o700)
    shutil.copy(unit.built, unit.path("ouzel"))

    def names_who():
        said = unit.says("setpriv", "--reuid=65534", "--regid=65534", "--clear-groups", unit.path("ouzel"), "doctor", "--shards", 1, "--data-dir",
                         closed, status=1)
        return "cannot be written by this user" in said and "sudo install -d" in said
    unit.holds("doctor names who may not write", names_who)


def package(unit):
    """Installs, uses, upgrades, removes and purges the package on this machine."""
    if os.geteuid() != 0:
        unit.excuse("the package: this needs root, to install it")
        return
    why = not shutil.which("dpkg-deb") and "this needs Debian or Ubuntu" \
        or not os.path.exists(unit.path("second.deb")) and "it was not built" \
        or os.path.isdir("/run/systemd/system") and "the systemd of this machine would start the service" \
        or any(map(os.path.exists, LEFTOVERS)) and "ouzel is installed here, or has data or settings"
    if why:
        unit.skip(f"the package: {why}")
        return
    made_user = "ouzel" not in {user.pw_name for user in pwd.getpwall()}
    service = Service(unit)
    try:
        use_package(unit, service)
    finally:
        service.kill()
        subprocess.run(["dpkg", "--purge", "ouzel"], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        shutil.rmtree("/var/lib/ouzel", ignore_errors=True)
        if made_user:
            for program in ("userdel", "groupdel"):
                subprocess.run([program, "ouzel"], stderr=subprocess.DEVNULL)


class Service(Child):
    """The broker with the unit's user, command line and limits, because no systemd runs on this machine."""

    stopped_within_s = 120

    def __init__(self, unit):
        self.unit = unit

    def options(self):
        """Returns options for a process that runs as the service. It has free ports, because the default ones may be
        taken.
        """
        def limit():
            for kind, most in ((resource.RLIMIT_NOFILE, int(setting("LimitNOFILE"))), (resource.RLIMIT_MEMLOCK, resource.RLIM_INFINITY)):
                try:
                    resource.setrlimit(kind, (most, most))
                except (ValueError, OSError):
                    pass
            os.umask(int(setting("UMask"), 8))
        ports = {f"OUZEL_{name}": "127.0.0.1:0" for name in ("KAFKA", "NATIVE", "ADMIN")}
        return {"cwd": "/", "preexec_fn": limit, "env": {**os.environ, **ports}}

    def words(self, *words):
        return ["setpriv", "--reuid=ouzel", "--regid=ouzel", "--clear-groups", "--no-new-privs", "--inh-caps=-all", "--bounding-set=-all", *words]

    def start(self):
        with open(self.unit.path("log"), "ab") as log:
            self.process = subprocess.Popen(self.words(*setting("ExecStart").split()), stdout=subprocess.PIPE, stderr=log, text=True, **self.options())
        line = self.process.stdout.readline()
        assert line.startswith("ouzel ready "), f"it said: {line or 'nothing'}; its log: {log.name}"
        self.unit.native = re.search(r" native=(\S+)", line)[1]


def use_package(unit, service):
    """Checks the life of the package, in the order of an operator."""
    first, second = unit.path("first.deb"), unit.path("second.deb")
    query = lambda field: unit.says("dpkg-query", "--show", "--showformat", f"${{{field}}}", "ouzel")
    unit.does("the package is installed", "dpkg", "--install", first)
    unit.client = "ouzel"
    unit.does("ouzel --version", "ouzel", "--version")

    def files():
        missing = [path for path in INSTALLED if not os.path.exists(path) or not os.path.getsize(path)]
        assert not missing, f"missing: {missing}"
        # A machine may be configured to leave out documents. The package still lists them.
        listed = unit.says("dpkg", "--listfiles", "ouzel")
        return (re.search(r"/systemd/system/ouzel\.service$", listed, re.MULTILINE) is not None and "/man1/ouzel-topic-create.1" in listed
                and " /etc/ouzel/ouzel.toml " in query("Conffiles"))
    unit.holds("its files are there, and its settings are a conffile", files)
    unit.holds("the data directory is the service's alone", lambda: unit.says("stat", "-c", "%U %G %a", "/var/lib/ouzel") == "ouzel ouzel 700\n")
    unit.holds("the service starts at boot", os.path.islink, LEFTOVERS[-1])
    unit.does("doctor lets the service start", *service.words("ouzel", "doctor", "--config", "/etc/ouzel/ouzel.toml"), **service.options())
    unit.holds("the unit's command line starts a broker as the unit's user", service.start)
    unit.holds("it takes records", unit.produce)

    with open("/etc/ouzel/ouzel.toml", "a") as settings:
        settings.write("# mine\n")
    unit.does("the package is upgraded while its broker runs", "dpkg", "--install", "--force-confold", second)
    unit.holds("the version is the new one", lambda: query("Version") == unit.says("dpkg-deb", "--field", second, "Version").strip())
    unit.holds("changed settings are kept", lambda: "# mine\n" in install.contents("/etc/ouzel/ouzel.toml"))
    unit.holds("the old broker goes on, and serves the new client", unit.consume)
    unit.holds("it stops in good order", service.stop)
    unit.holds("the new version starts on the old one's data", service.start)
    unit.holds("the stored records are there", unit.consume)

    unit.does("the package is removed while its broker runs", "dpkg", "--remove", "ouzel")
    unit.holds("its binary is gone", lambda: not os.path.exists("/usr/bin/ouzel"))
    unit.client = unit.built
    unit.holds("the broker goes on without it", unit.consume)
    unit.holds("and stops in good order", service.stop)
    unit.holds("settings and data are kept", lambda: os.path.exists("/etc/ouzel/ouzel.toml") and os.path.isdir("/var/lib/ouzel/metadata"))
    unit.does("it is installed again, on the kept data", "dpkg", "--install", second)
    unit.holds("a purge says how to delete the records", lambda: "rm -r /var/lib/ouzel\n" in unit.says("dpkg", "--purge", "ouzel"))
    unit.does("it has kept them", unit.built, "inspect", "--verify", "/var/lib/ouzel")
    unit.does("that command deletes them", "rm", "-r", "/var/lib/ouzel")
    unit.holds("nothing else is left", lambda: not any(map(os.path.lexists, LEFTOVERS)))
