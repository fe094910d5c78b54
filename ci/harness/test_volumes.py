"""Checks that the limits of a volume hold, also for the kernel's write-back."""

import subprocess
import time

import pytest

from harness import volumes


# Each load is the allowance of two seconds. `sync -f` leaves the writes to the kernel's workers, unlike fsync.
@pytest.mark.parametrize(
    "load", ["bs=4K count=400 oflag=direct", "bs=1M count=8 oflag=direct", "bs=1M count=8 && sync -f ."]
)
def test_a_volume_limits_the_writes_of_a_child(testbed, load):
    volume = testbed.volume(32 << 20, limits=volumes.Limits(4 << 20, 200))

    started = time.monotonic()
    subprocess.run(f"dd if=/dev/zero of=file {load}", shell=True, cwd=volume.mount, check=True)
    assert time.monotonic() - started > 1.5
