"""The packages, which are built once, and a systemd for each test."""

import glob
import os
import shutil

import pytest

from harness import command, fixtures, install
from harness.program import execute
from harness.verdict import excuse

from .artefacts import Artefacts
from .systemd import PROGRAMS, Systemd, missing


@pytest.fixture(scope="package", autouse=True)
def programs():
    command.prepared("install_programs", "systemd-analyze:systemd", "/usr/bin/python3:python3")


@pytest.fixture
def testbed(testbed):
    """A testbed whose directory other users can enter."""
    os.chmod(testbed.directory, 0o755)
    return testbed


@pytest.fixture(scope="package")
def package_testbed(request):
    with fixtures.testbed_of(request) as made:
        yield made


@pytest.fixture(scope="package")
def debs(package_testbed, binary):
    """The paths of two revisions of the Debian package."""
    if not shutil.which("dpkg-deb"):
        pytest.skip("the package needs Debian or Ubuntu")
    for revision in (1, 2):
        execute(
            "tools/release",
            "--binary",
            binary,
            "--only",
            "deb",
            "--revision",
            revision,
            "--output",
            package_testbed.mkdir("deb"),
        )
    return sorted(glob.glob(package_testbed.path("deb-*", "ouzel_*.deb")))


@pytest.fixture(scope="package")
def artefacts(package_testbed, options):
    """The files in the directory of --packages, or else all files of a release with the binary to test."""
    directory = options.packages or package_testbed.mkdir("release")
    if not options.packages:
        execute("tools/release", "--binary", package_testbed.binary, "--output", directory)
    return Artefacts(directory, package_testbed)


@pytest.fixture
def systemd(testbed):
    """A running systemd, without the service."""
    for program in PROGRAMS:
        install.need(program)
    if why := missing():
        excuse(why)
    return testbed.start(Systemd(testbed.mkdir("systemd")))
