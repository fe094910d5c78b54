"""`ouzel doctor` on directories that are not suitable for data."""

import os
import shutil
import subprocess

import pytest

from harness.options import only_if
from harness.program import execute
from harness.verdict import excuse

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("package"), only_if(lambda options: not options.packages)]


def test_doctor_recognizes_memory_and_a_read_only_file_system(testbed, binary):
    memory = testbed.mkdir("memory")
    if subprocess.run(
        ["mount", "-t", "tmpfs", "-o", "size=256m", "tmpfs", memory], stderr=subprocess.DEVNULL
    ).returncode:
        excuse("nothing can be mounted here")
    testbed.callback(execute, "umount", memory)
    doctor = [binary, "doctor", "--shards", 1, "--set", "journal.bytes.max=16MiB", "--data-dir"]

    assert "is in memory, so a reboot loses all data" in execute(*doctor, f"{memory}/data", status=None)
    execute("mount", "-o", "remount,ro", memory)
    assert f"mount -o remount,rw {memory}" in execute(*doctor, memory, status=None)


def test_doctor_names_the_user_who_may_not_write(testbed, binary):
    if os.geteuid() != 0:
        excuse("a change of the user needs root")
    closed = testbed.path("closed")
    os.mkdir(closed, 0o700)
    copy = shutil.copy(binary, testbed.path("ouzel"))

    said = execute(
        "setpriv",
        "--reuid=65534",
        "--regid=65534",
        "--clear-groups",
        copy,
        "doctor",
        "--shards",
        1,
        "--data-dir",
        closed,
        status=1,
    )
    assert "is not writable by this user" in said and "sudo install -d" in said
