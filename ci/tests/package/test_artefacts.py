"""Runs each file of a release. Binaries of another architecture run under qemu-user, and their packages are unpacked.
"""
import glob
import hashlib
import json
import os
import platform
import re
import shutil
from pathlib import Path

from harness import install
from harness.program import Program
from suites.package import containers, systemd

PATTERNS = {"tar": "*-{0}-linux.tar.gz", "deb": "*_{1}.deb", "rpm": "*.{0}.rpm", "image": "*-{0}-image.tar", "sbom": "*-{0}.cdx.json"}
# Each script unpacks the file $0 into the current directory.
UNPACK = {"tar": 'mkdir usr; tar -xf "$0" -C usr --strip-components 1', "deb": 'dpkg-deb --extract "$0" .',
          "rpm": 'rpm2archive - <"$0" | tar -xz', "image": 'tar -xf "$0"; for layer in *.tar; do tar -xf "$layer"; done'}
VALIDATE = """import sys
from cyclonedx.schema import SchemaVersion
from cyclonedx.validation.json import JsonStrictValidator
sys.exit(JsonStrictValidator(SchemaVersion.V1_5).validate_str(open(sys.argv[1]).read()))"""


def check(unit, directory):
    unit.does("the checksums hold", "sha256sum", "--check", "SHA256SUMS", cwd=directory)
    for names in (("x86_64", "amd64"), ("aarch64", "arm64")):
        files = {kind: path for kind, pattern in PATTERNS.items() for path in glob.glob(os.path.join(directory, pattern.format(*names)))}
        emulator = [] if names[0] == platform.machine() else [f"qemu-{names[0]}"]
        binaries = {kind: unit.path(names[0], kind, "usr/bin/ouzel") for kind in files if kind in UNPACK}
        for kind, binary in binaries.items():
            os.makedirs(unit.path(names[0], kind))
            unit.says("sh", "-ec", UNPACK[kind], files[kind], cwd=unit.path(names[0], kind))
            unit.holds(f"{os.path.basename(files[kind])}: its binary is stripped, and its broker keeps records", serves, unit, [*emulator, binary])
        if "sbom" in files:
            unit.holds(f"{os.path.basename(files['sbom'])}: it is valid, and describes these binaries", describes, unit, files["sbom"], binaries)
        if binaries and not emulator:
            unit.client = next(iter(binaries.values()))
            for kind, use in (("deb", use_deb), ("rpm", use_rpm)):
                if kind in files:
                    systemd.check(unit, use, files[kind])
            if "image" in files:
                containers.check(unit, files["image"])


def serves(unit, ouzel):
    assert ".symtab" not in unit.says("readelf", "--sections", ouzel[-1])
    broker = Program([*ouzel, "serve", "--data-dir", f"{ouzel[-1]}-data", "--shards=2", "--set=journal.bytes.max=16MiB",
                      *(f"--{name}=127.0.0.1:0" for name in ("kafka", "native", "admin"))], f"{ouzel[-1]}.log", responds=True)
    broker.start()
    try:
        ready = re.search(r" native=\S+:(\d+)", broker.process.stdout.readline())
        assert ready, install.contents(broker.log)[-2000:]
        # The host name tries the resolver of a static binary.
        containers.Client(unit, ouzel, f"localhost:{ready[1]}").begin()
        return broker.stop()
    finally:
        broker.kill()


def describes(unit, path, binaries):
    sbom = json.loads(install.contents(path))
    names = {component["name"] for component in sbom["components"]}
    assert {"glibc", "aws-lc-sys", "zstd-sys", "ouzel-storage"} <= names and "proptest" not in names, names
    for binary in binaries.values():
        assert hashlib.sha256(Path(binary).read_bytes()).hexdigest() == sbom["metadata"]["component"]["hashes"][0]["content"], binary
    unit.says(containers.tool("python"), "-c", VALIDATE, path)


def use_deb(unit, one, package):
    shutil.copy(package, f"{one.place}/ouzel.deb")
    unit.holds("the Debian package installs", one.says, "dpkg", "--install", "ouzel.deb")
    unit.holds("its service takes records", lambda: one.runs() and unit.produce())


def use_rpm(unit, one, package):
    shutil.copy(package, f"{one.place}/ouzel.rpm")
    # On Debian, the database of rpm does not know that systemd is installed.
    rpm = lambda *words: one.says("rpm", "--dbpath=/run/rpm", "--nodeps", *words)
    unit.holds("the RPM installs", rpm, "--install", "ouzel.rpm")
    unit.holds("its service starts", one.says, "systemctl", "enable", "--now", "ouzel")
    unit.holds("and takes records", lambda: one.runs() and unit.produce())
    unit.holds("the RPM installs over itself", rpm, "--reinstall", "ouzel.rpm")
    unit.holds("which restarts the service, with its records", lambda: one.runs() and unit.consume())
    unit.holds("the RPM is erased", rpm, "--erase", "ouzel")
    unit.holds("which stops the service, and keeps the records", lambda: one.property("ActiveState") == "inactive" and one.has_records())
