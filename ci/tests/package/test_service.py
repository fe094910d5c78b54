"""The unit of the service: with systemd-analyze, and under a running systemd."""

import os
import re
import shutil
from pathlib import Path

import pytest

from harness import command, install
from harness.options import only_if
from harness.program import execute

from .service import SERVICE, expect_records, produce, setting
from .systemd import HERE

pytestmark = [pytest.mark.full, pytest.mark.timed, only_if(lambda options: not options.packages)]

# The highest accepted exposure, in tenths.
EXPOSURE_MAX = 14
BY_HAND = """install -m 0755 ouzel /usr/bin/ouzel
install -D -m 0644 ouzel.toml /etc/ouzel/ouzel.toml
install -D -m 0644 ouzel.sysusers /etc/sysusers.d/ouzel.conf && systemd-sysusers
install -m 0644 ouzel.service /etc/systemd/system/ouzel.service
systemctl daemon-reload && systemctl enable --now ouzel"""


@pytest.fixture
def unit(testbed, binary):
    """The file of the unit, with the binary to test in place of the package's."""
    file = Path(testbed.path("ouzel.service"))
    file.write_text(install.contents(SERVICE).replace("ExecStart=/usr/bin/ouzel", f"ExecStart={binary}"))
    return file


def test_systemd_finds_no_fault_in_the_unit(unit):
    # Man pages are only installed with the package.
    assert execute("systemd-analyze", "verify", "--man=no", unit) == ""


def test_the_exposure_of_the_unit_is_low(unit):
    if "--offline" not in execute("systemd-analyze", "security", "--help"):
        pytest.skip("this systemd cannot analyze a unit offline")
    execute("systemd-analyze", "security", "--offline=yes", f"--threshold={EXPOSURE_MAX}", unit)


def test_the_service_of_the_package_keeps_its_records_through_faults_an_upgrade_and_a_purge(binary, debs, systemd):
    for path, name in zip(debs, ("first.deb", "second.deb")):
        shutil.copy(path, f"{systemd.place}/{name}")
    systemd.execute("dpkg", "--install", "first.deb")
    check_service(binary, systemd)

    systemd.execute("dpkg", "--install", "--force-confold", "second.deb")
    systemd.expect_start()
    expect_records(binary, systemd)
    check_token(systemd)

    systemd.execute("dpkg", "--remove", "ouzel")
    systemd.becomes("ActiveState", "inactive")
    # Byte 6 of a slot tells of a clean stop (storage/src/format/witness.rs).
    witnesses = [path.read_bytes() for path in Path(systemd.place).glob("data/journals/*/witness")]
    assert witnesses and all(any(slots[6::4096]) for slots in witnesses)

    systemd.execute("dpkg", "--purge", "ouzel")
    systemd.execute("sh", "-c", "test ! -e /etc/ouzel && test ! -e /usr/bin/ouzel && test ! -e /var/lib/ouzel-marker")
    assert "orders" in execute(binary, "inspect", f"{systemd.place}/data")


@only_if(lambda _: not shutil.which("dpkg-deb"))
def test_a_service_that_is_installed_by_hand_keeps_its_records_through_faults(binary, systemd):
    execute("install", "-m", "0755", "-s", binary, f"{systemd.place}/ouzel")
    for path in ("debian/ouzel.toml", "systemd/ouzel.sysusers", "systemd/ouzel.service"):
        shutil.copy(f"{command.ROOT}/tools/{path}", systemd.place)
    systemd.execute("sh", "-ec", BY_HAND)
    check_service(binary, systemd)
    check_token(systemd)

    systemd.execute("systemctl", "stop", "ouzel")
    systemd.becomes("ActiveState", "inactive")
    assert systemd.property("Result") == "success"


def check_service(binary, systemd):
    systemd.expect_start()
    produce(binary, systemd)
    files = systemd.execute("sh", "-c", f"ls -l /proc/{systemd.service}/fd; cat /proc/{systemd.service}/status")
    assert "anon_inode:[io_uring]" in files and "\nSeccomp:\t2\n" in files
    check_sandbox(systemd)

    # The watchdog ends a broker that hangs.
    systemd.execute("systemctl", "kill", "--signal=SIGSTOP", "ouzel")
    systemd.becomes("NRestarts", "1")
    systemd.expect_start()
    expect_records(binary, systemd)

    check_missing_mount(systemd)
    expect_records(binary, systemd)
    check_missing_mount_of_fstab(systemd)


def check_sandbox(systemd):
    """Runs probe.py in place of the broker."""
    text = install.contents(SERVICE)
    # In a container even root cannot raise every limit.
    reached = [
        execute("bash", "-c", f"ulimit {limit} 2>/dev/null; ulimit -H {limit.split()[0]}").strip()
        for limit in ("-n " + setting("LimitNOFILE"), "-l unlimited")
    ]
    text = re.sub(r"^Type=.*$", "Type=oneshot", text, flags=re.MULTILINE)
    text = re.sub(r"^ExecStart=.*$", f"ExecStart=/usr/bin/python3 - {' '.join(reached)}", text, flags=re.MULTILINE)
    text = re.sub(r"^(WatchdogSec=|Restart).*\n", "", text, flags=re.MULTILINE)
    log = "append:/run/ouzel-ci/probe.log"
    text = text.replace(
        "[Service]\n",
        f"[Service]\nStandardInput=file:/run/ouzel-ci/probe.py\nStandardOutput={log}\nStandardError={log}\n",
    )
    with open(f"{systemd.place}/probe.service", "w") as file:
        file.write(text)
    shutil.copy(os.path.join(HERE, "probe.py"), systemd.place)
    try:
        systemd.execute(
            "sh",
            "-ec",
            "cp probe.service /etc/systemd/system/ouzel-probe.service; systemctl daemon-reload; systemctl start ouzel-probe",
        )
    except AssertionError as fault:
        raise AssertionError(install.contents(f"{systemd.place}/probe.log")) from fault


def check_missing_mount(systemd):
    """Starts the service while its file system is not mounted, and then with it."""
    systemd.execute("sh", "-ec", "systemctl stop ouzel; umount /var/lib/ouzel")
    try:
        systemd.execute("systemctl", "start", "ouzel", status=1)
        assert "is missing the data from the last run" in install.contents(f"{systemd.place}/broker.log")
        assert systemd.execute("ls", "-A", "/var/lib/ouzel") == ""
    finally:
        systemd.execute(
            "sh",
            "-c",
            "systemctl stop ouzel; systemctl reset-failed ouzel; mount --bind data /var/lib/ouzel; systemctl start ouzel",
        )
    systemd.expect_start()


def check_missing_mount_of_fstab(systemd):
    systemd.execute("sh", "-ec", "echo '/dev/absent /srv/disk xfs noauto 0 0' >/etc/fstab")
    for name in ("serve", "doctor"):
        said = systemd.execute("timeout", "10", "ouzel", name, "--data-dir", "/srv/disk/ouzel", status=1)
        assert "mount /srv/disk" in said, said
    systemd.execute("test", "!", "-e", "/srv/disk/ouzel")


def check_token(systemd):
    """Gives the service a token as a credential. Its data directory needs that token from now on."""
    # systemd mounts credentials in a child's namespace. On a real host all mounts are shared, so that they arrive.
    systemd.execute("mount", "--make-shared", "/run")
    systemd.execute(
        "sh",
        "-ec",
        "umask 077; mkdir -p /etc/credstore; ouzel token create >/etc/credstore/ouzel.token; systemctl restart ouzel",
    )
    systemd.expect_start()
    topics = ("ouzel", "topic", "list", "--bootstrap", systemd.native)
    assert "TLS" in systemd.execute(*topics, status=1)
    assert "orders" in systemd.execute(*topics, "--token-file", "/var/lib/ouzel/token.link")
