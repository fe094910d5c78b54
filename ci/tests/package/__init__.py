"""Tests the service and the package as an operator uses them: the unit with systemd-analyze; the Debian package, which
is built, installed, started as its user, upgraded, removed and purged; the service under a running systemd; and `ouzel
doctor` on file systems that are not suitable for data. Then all other files of tools/release, made from the same
binary: the archive, the RPM, the SBOM, the wheel, the chart, the crates, the site, and the image with the compose
files.

Installs systemd, rpm, buildah and Podman (apt-get) and validators (PyPI) when they are missing. Tests that need root
or namespaces are skipped without them. The package is not installed where systemd runs, or where ouzel is installed or
has data already; such a run needs --allow-skips.
systemd and Podman run in namespaces of their own.
"""
