"""Power cuts and faults of the disk, without a mutation."""

import math

import pytest

from harness import verify
from harness.options import only_if

on_each_file_system = pytest.mark.parametrize(
    "file_system", ["ext4", *(pytest.param(name, marks=pytest.mark.slow) for name in ("xfs", "btrfs"))]
)


# This test runs with --mutations as well: a caught mutation means nothing unless the code passes without it.
@pytest.mark.timeout(0)
def test_the_storage_survives_simulated_power_cuts(simulator, rounds):
    status, report = simulator.play(rounds)

    assert status == 0, report.get("failure")
    assert report["rounds"] == rounds


@pytest.mark.timed
@pytest.mark.timeout(0)
@only_if(lambda options: not options.mutations)
@on_each_file_system
def test_a_real_broker_survives_power_cuts(testbed, vdisk_program, file_system, rounds, seed):
    verify.expect_pass(testbed, math.ceil(rounds / 5), seed, "--vdisk", vdisk_program, "--file-system", file_system)


@pytest.mark.slow
@pytest.mark.timed
@pytest.mark.timeout(0)
@only_if(lambda options: not options.mutations)
@on_each_file_system
def test_a_real_broker_and_its_bucket_survive_power_cuts(testbed, vdisk_program, file_system, rounds, seed):
    verify.expect_pass_with_tiers(
        testbed, max(4, rounds // 10), seed, "--vdisk", vdisk_program, "--file-system", file_system
    )


# We don't promise this on btrfs, which loses synced writes after a failed flush even without ouzel. Its full disk is
# tested in ci/tests/shortage/test_btrfs.py.
@pytest.mark.timed
@only_if(lambda options: options.long)
@pytest.mark.parametrize("file_system", ["ext4", pytest.param("xfs", marks=pytest.mark.slow)])
def test_a_real_broker_survives_a_failed_flush_and_a_full_disk(testbed, vdisk_program, file_system, seed):
    verify.expect_pass(testbed, 2, seed, "--vdisk", vdisk_program, "--file-system", file_system, "--faults")
