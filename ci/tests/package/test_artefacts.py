"""Runs each file of a release. Binaries of another architecture run under qemu-user, and their packages are unpacked."""

import hashlib
import json
import re
import shutil
from pathlib import Path

import pytest

from harness import containers, install
from harness.program import Program, execute

from .artefacts import ARCHITECTURES, HOST, UNPACK, find, only_with
from .service import expect_records, produce

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("package")]

CONTENTS = [
    ("site", "index.html"),
    ("site", "docs/reference/releases.html"),
    ("client", "GUIDE.md"),
    ("protocol", "src/lib.rs"),
]
VALIDATE = """import sys
from cyclonedx.schema import SchemaVersion
from cyclonedx.validation.json import JsonStrictValidator
sys.exit(JsonStrictValidator(SchemaVersion.V1_5).validate_str(open(sys.argv[1]).read()))"""


def test_the_checksums_hold(artefacts):
    execute("sha256sum", "--check", "SHA256SUMS", cwd=artefacts.directory)


@pytest.mark.parametrize(
    ("kind", "architecture"),
    [pytest.param(kind, name, marks=only_with(kind, name)) for name in ARCHITECTURES for kind in UNPACK],
)
def test_the_binary_is_stripped_and_its_broker_keeps_records(testbed, artefacts, kind, architecture):
    emulator = [] if architecture == HOST else [f"qemu-{architecture}"]
    ouzel = [*emulator, artefacts.binary(kind, architecture)]
    assert ".symtab" not in execute("readelf", "--sections", ouzel[-1])

    broker = Program(
        [
            *ouzel,
            "serve",
            "--data-dir",
            testbed.path(f"{architecture}-{kind}-data"),
            "--shards=2",
            "--set=journal.bytes.max=16MiB",
            *(f"--{name}=127.0.0.1:0" for name in ("kafka", "native", "admin")),
        ],
        testbed.path(f"{architecture}-{kind}.log"),
        responds=True,
    )
    testbed.start(broker)
    ready = re.search(r" native=\S+:(\d+)", broker.process.stdout.readline())
    assert ready, install.contents(broker.log)[-2000:]

    # The host name tries the resolver of a static binary.
    containers.Client(ouzel, f"localhost:{ready[1]}").begin()
    assert broker.stop()


@pytest.mark.parametrize("architecture", [pytest.param(name, marks=only_with("sbom", name)) for name in ARCHITECTURES])
def test_the_sbom_is_valid_and_describes_the_binaries(artefacts, architecture):
    path = artefacts.file("sbom", architecture)
    sbom = json.loads(install.contents(path))
    names = {component["name"] for component in sbom["components"]}
    assert {
        "glibc",
        "aws-lc-sys",
        "zstd-sys",
        "ouzel-storage",
        "bash-static",
        "busybox-static",
    } <= names and "proptest" not in names, names

    for binary in [
        artefacts.binary(kind, architecture) for kind in UNPACK if find(artefacts.directory, kind, architecture)
    ]:
        assert (
            hashlib.sha256(Path(binary).read_bytes()).hexdigest()
            == sbom["metadata"]["component"]["hashes"][0]["content"]
        ), binary
    execute(containers.tool("python"), "-c", VALIDATE, path)


@pytest.mark.parametrize("architecture", [pytest.param(name, marks=only_with("image", name)) for name in ARCHITECTURES])
def test_the_programs_of_the_image_run_and_have_their_licences(artefacts, architecture):
    emulator = [] if architecture == HOST else [f"qemu-{architecture}"]
    usr = Path(artefacts.binary("image", architecture)).parents[1]
    for program, package, option in (
        ("bash", "bash-static", "--version"),
        ("busybox", "busybox-static", "true"),
        ("tini", "tini", "--version"),
    ):
        execute(*emulator, usr / "bin" / program, option)
        assert (usr / "share/doc" / package / "copyright").exists()


@only_with("deb")
def test_the_service_of_the_debian_package_takes_records(artefacts, systemd):
    shutil.copy(artefacts.file("deb"), f"{systemd.place}/ouzel.deb")
    systemd.execute("dpkg", "--install", "ouzel.deb")
    systemd.expect_start()
    produce(artefacts.binary("deb"), systemd)


@only_with("rpm")
def test_the_rpm_is_installed_twice_and_erased_and_keeps_the_records(artefacts, systemd):
    binary = artefacts.binary("rpm")
    shutil.copy(artefacts.file("rpm"), f"{systemd.place}/ouzel.rpm")
    # On Debian, the database of rpm does not know that systemd is installed.
    rpm = lambda *words: systemd.execute("rpm", "--dbpath=/run/rpm", "--nodeps", *words)

    rpm("--install", "ouzel.rpm")
    systemd.execute("systemctl", "enable", "--now", "ouzel")
    systemd.expect_start()
    produce(binary, systemd)

    rpm("--reinstall", "ouzel.rpm")
    systemd.expect_start()
    expect_records(binary, systemd)

    rpm("--erase", "ouzel")
    assert systemd.property("ActiveState") == "inactive"
    assert "orders" in execute(binary, "inspect", f"{systemd.place}/data")


@only_with("chart")
def test_the_packed_chart_names_the_image_of_its_version(artefacts):
    chart = Path(artefacts.file("chart"))
    rendered = execute(Path(install.Installed().conda(*install.HELM), "helm"), "template", chart)
    assert set(re.findall(r'image: ".*:(.*)"', rendered)) == {chart.stem.removeprefix("ouzel-")}


@pytest.mark.parametrize(("kind", "name"), [pytest.param(kind, name, marks=only_with(kind)) for kind, name in CONTENTS])
def test_an_archive_has_its_files(artefacts, kind, name):
    assert name in [path.partition("/")[2] for path in execute("tar", "-tf", artefacts.file(kind)).splitlines()]
