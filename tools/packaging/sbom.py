"""Prints the SBOM of a binary in CycloneDX's JSON. Arguments: target triple, binary, version of glibc, and the
Debian packages of the default image.

The crates are those that cargo links for this target, without the dependencies of tests, macros and build scripts.
"""

import hashlib
import json
import re
import subprocess
import sys
from pathlib import Path
from urllib.parse import quote

LOCKED = re.compile(r'name = "(.+)"\nversion = "(.+)"\nsource = .*\nchecksum = "(.+)"')
PACKAGE_LICENCES = {
    "bash-static": "GPL-3.0-or-later",
    "busybox-static": "GPL-2.0-only",
    "ca-certificates": "MPL-2.0",
    "tini": "MIT",
}


def main(triple, binary, glibc, *packages):
    checksums = {
        (name, version): checksum for name, version, checksum in LOCKED.findall(Path("Cargo.lock").read_text())
    }
    tree = subprocess.check_output(
        [
            "cargo",
            "tree",
            "--quiet",
            "--locked",
            "--package",
            "ouzel",
            "--target",
            triple,
            "--edges",
            "normal,no-proc-macro",
            "--prefix",
            "depth",
            "--format",
            " {p}|{l}|",
        ],
        text=True,
    )
    components, uses, parents = {}, {}, []
    for depth, name, version, licence in re.findall(r"^(\d+) (\S+) v([^ |]+).*\|(.*)\|", tree, re.MULTILINE):
        # Old crates separate alternative licences with a slash.
        crate = library(name, version, re.sub(" ?/ ?", " OR ", licence))
        if (name, version) in checksums:
            crate |= {"purl": f"pkg:cargo/{name}@{quote(version)}", "hashes": hashes(checksums[name, version])}
        reference = crate["bom-ref"]
        components[reference] = crate
        uses.setdefault(reference, set())
        parents[int(depth) :] = [reference]
        if len(parents) > 1:
            uses[parents[-2]].add(reference)
    rust = subprocess.check_output(["rustc", "--version"], text=True).split()[1]
    for linked in (
        library("glibc", glibc, "LGPL-2.1-or-later") | {"cpe": f"cpe:2.3:a:gnu:glibc:{glibc}:*:*:*:*:*:*:*"},
        library("rust-std", rust, "MIT OR Apache-2.0"),
    ):
        components[linked["bom-ref"]] = linked
        uses[parents[0]].add(linked["bom-ref"])
    components |= {program["bom-ref"]: program for program in map(program_of_image, packages)}
    ouzel = components.pop(parents[0]) | {
        "type": "application",
        "hashes": hashes(hashlib.sha256(Path(binary).read_bytes()).hexdigest()),
    }
    print(
        json.dumps(
            {
                "bomFormat": "CycloneDX",
                "specVersion": "1.5",
                "version": 1,
                "metadata": {"component": ouzel},
                "components": [components[reference] for reference in sorted(components)],
                "dependencies": [
                    {"ref": reference, "dependsOn": sorted(uses[reference])} for reference in sorted(uses)
                ],
            },
            indent=1,
        )
    )


def program_of_image(package):
    fields = "${Package}|${Version}|${Architecture}|${Built-Using}"
    name, version, architecture, linked = subprocess.check_output(
        ["dpkg-deb", "--show", "--showformat", fields, package], text=True
    ).split("|")
    is_data = architecture == "all"
    return library(name, version, PACKAGE_LICENCES[name]) | {
        "type": "file" if is_data else "application",
        "scope": "optional",
        "description": "Only in the images."
        if is_data
        else f"Only in the default image. Contains {linked or 'glibc'}.",
        "purl": f"pkg:deb/debian/{name}@{quote(version, safe=':')}?arch={architecture}",
        "hashes": hashes(hashlib.sha256(Path(package).read_bytes()).hexdigest()),
    }


def library(name, version, licence):
    return {
        "type": "library",
        "bom-ref": f"{name}@{version}",
        "name": name,
        "version": version,
        "licenses": [{"expression": licence}] if licence else [],
    }


def hashes(sha256):
    return [{"alg": "SHA-256", "content": sha256}]


main(*sys.argv[1:])
