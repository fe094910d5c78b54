"""Data directories on btrfs, where an overwrite needs free space unless the file has the attribute NOCOW."""

import json
import shutil
import subprocess
from pathlib import Path

import pytest

from harness import command
from harness.full_disk import fill
from harness.program import execute

from .node import RECORD_BYTES, Node, produce_until_refused

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("exists", [False, True])
def test_a_new_directory_gets_nocow_and_survives_a_full_disk(testbed, exists):
    node = node_on_btrfs(testbed, "single")
    if exists:
        node.data.mkdir()
    assert "the broker turns it off" in finding(node)["seen"]
    assert node.data.exists() == exists

    testbed.start(node)
    node.create("t", 1)
    assert node.errors("t", 1, RECORD_BYTES) == {0}
    assert journal_is_nocow(node)
    assert finding(node)["seen"].startswith("off")

    filler = node.data.with_name("filler")
    fill(filler)
    produce_until_refused(node, "t", 1)
    filler.unlink()
    assert not node.logged("poisoned")
    assert node.takes_records("t", 1)


def test_mirrored_data_keep_the_checksums_of_btrfs(testbed):
    node = testbed.start(node_on_btrfs(testbed, "dup"))
    assert not journal_is_nocow(node)
    assert "the dup profile needs btrfs checksums" in finding(node)["seen"]

    node.stop()
    shutil.rmtree(node.data)
    execute("chattr", "+C", node.data.parent)
    assert "no checksums to find the good copy" in finding(node)["seen"]


def test_a_directory_with_files_changes_only_by_the_remedy(testbed):
    node = node_on_btrfs(testbed, "single")
    node.data.mkdir()
    (node.data / "keep-cow").touch()
    testbed.start(node)
    assert not journal_is_nocow(node)

    node.create("t", 1)
    node.stop()
    execute("find", node.data, "-type", "d", "-exec", "chattr", "+C", "{}", "+")
    assert finding(node)["state"] == "warning", "the metadata log still has copy-on-write"

    copy = node.data.with_name("copy")
    execute("sh", "-c", finding(node)["remedy"].partition(": ")[2].replace("NEW", str(copy)))
    shutil.rmtree(node.data)
    copy.rename(node.data)
    node.extra = ["--moved"]
    node.start()
    assert node.takes_records("t", 1)
    assert journal_is_nocow(node)
    assert finding(node)["state"] == "good"


def test_the_doctor_and_the_start_warn_that_btrfs_can_lose_records(testbed):
    node = testbed.start(node_on_btrfs(testbed, "single"))
    assert "lost synced writes" in finding(node, "file system")["seen"]
    assert node.logged("lost synced writes")


def node_on_btrfs(testbed, profile):
    volume = testbed.volume(384 << 20, file_system="btrfs", mkfs_flags=["--data", profile])
    assert command.prepared("install_programs", "chattr:e2fsprogs")
    node = Node(testbed, 1)
    node.data = Path(volume.mount, "data")
    return node


def journal_is_nocow(node):
    """Returns whether the first journal file of the latest start has the attribute."""
    latest = max(node.data.glob("journals/*/*.journal")).parent
    return "C" in execute("lsattr", min(latest.glob("*.journal"))).split()[0]


def finding(node, check="copy-on-write"):
    doctor = subprocess.run(
        [node.binary, "doctor", "--json", "--data-dir", node.data, "--shards", "1"], capture_output=True
    )
    [found] = [one for one in json.loads(doctor.stdout)["findings"] if one["check"] == check]
    return found
