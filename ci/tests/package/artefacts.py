"""The files that tools/release writes."""

import glob
import os
import platform

from harness.options import only_if
from harness.program import execute

HOST = platform.machine()
# The name of each architecture in Debian.
ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}
PATTERNS = {
    "tar": "*-{0}-linux.tar.gz",
    "deb": "*_{1}.deb",
    "rpm": "*.{0}.rpm",
    "image": "*-{0}-image.tar",
    "sbom": "*-{0}.cdx.json",
    "wheel": "*_{0}.whl",
    "chart": "*.tgz",
    "site": "*-site.tar.gz",
    "client": "*-client-*.crate",
    "protocol": "*-protocol-*.crate",
}
# Each script unpacks the file $0 into the current directory.
UNPACK = {
    "tar": 'mkdir usr; tar -xf "$0" -C usr --strip-components 1',
    "deb": 'dpkg-deb --extract "$0" .',
    "wheel": 'python3 -m zipfile --extract "$0" .; install -D -t usr/bin *.data/scripts/ouzel',
    "rpm": 'rpm2archive - <"$0" | tar -xz',
    "image": 'tar -xf "$0"; for layer in *.tar; do tar -xf "$layer"; done',
}
PATTERNS["minimal"], UNPACK["minimal"] = "*-{0}-minimal.tar", UNPACK["image"]


class Artefacts:
    def __init__(self, directory, testbed):
        self.directory = directory
        self.testbed = testbed

    def file(self, kind, architecture=HOST):
        [path] = find(self.directory, kind, architecture)
        return path

    def binary(self, kind, architecture=HOST):
        """Unpacks a file once. Returns the path of its binary."""
        place = self.testbed.path(architecture, kind)
        if not os.path.exists(place):
            os.makedirs(place)
            execute("sh", "-ec", UNPACK[kind], self.file(kind, architecture), cwd=place)
        return f"{place}/usr/bin/ouzel"


def find(directory, kind, architecture):
    return glob.glob(os.path.join(directory, PATTERNS[kind].format(architecture, ARCHITECTURES[architecture])))


def only_with(kind, architecture=HOST):
    """Returns the marker of a test that needs a file. Without --packages, all files for this host are built."""
    return only_if(
        lambda options: find(options.packages, kind, architecture) if options.packages else architecture == HOST
    )
