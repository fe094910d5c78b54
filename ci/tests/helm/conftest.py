"""Tests the Helm chart. `helm lint` and `helm template` get several sets of values, with Helm 3 and 4. Then Helm
installs, scales, updates and removes a release, against the API server and the controllers of Kubernetes. No kubelet
runs: the suite starts the pods with Podman, and runs their probes and hooks.

Installs Helm, etcd and Kubernetes (conda-forge, with micromamba), Podman (apt-get) and a validator (PyPI) when they are
missing. The pods need root and namespaces. The last line is `N passed, N failed, N skipped`.
"""
import glob
import os
import subprocess

from harness import command
from harness.results import Results
from suites.helm import life, templates
from suites.helm.control_plane import ControlPlane
from suites.package import Unit, containers


def main():
    parser = command.parser("ci/helm", __doc__)
    parser.add_argument("--short", action="store_true", help="only the templates, without nodes")
    asked, counted = parser.parse_args(), Results()
    os.chdir(command.ROOT)
    if not asked.short and not command.prepare_rust():
        return 1
    command.prepare_python()
    command.prepared("install_programs", "openssl:openssl")
    with counted.directory("helm", asked.keep) as place:
        os.chmod(place, 0o755)
        unit = Unit(None if asked.short else command.ouzel(asked.profile), place)
        plane = ControlPlane(unit)
        try:
            if unit.holds("the API server and the controllers of Kubernetes start", plane.start):
                templates.check(unit, plane)
                if not asked.short:
                    check_with_nodes(unit, plane)
        finally:
            plane.kill()
            counted.add(unit.passed, unit.failed, unit.skipped, unit.excused)
    return counted.end()


def check_with_nodes(unit, plane):
    if subprocess.run([*containers.UNSHARE, "true"], stderr=subprocess.DEVNULL).returncode:
        unit.excuse("a release with real nodes: this needs root and namespaces")
        return
    if not command.prepared("install_programs", *containers.PROGRAMS):
        unit.fail("a release with real nodes: Podman cannot be installed")
        return
    if not unit.does("the image is built", "tools/release", "--binary", unit.built, "--only", "image", "--output", unit.path("release")):
        return
    host = containers.Host(unit)
    try:
        if unit.holds("Podman loads the image", host.load, *glob.glob(unit.path("release", "*-image.tar"))):
            life.check(unit, plane, host)
    finally:
        host.kill()
