"""Breaks each rule of durability in turn, and expects a checker to report it. Only the dev profile has mutations."""

import re

import pytest

from harness import verify
from harness.options import only_if

pytestmark = only_if(lambda options: options.mutations)

REAL_MUTATIONS = ["no_fdatasync", "ack_at_write", "ack_out_of_order"]
MUTATIONS = [
    *REAL_MUTATIONS,
    "no_chain_check",
    "recycle_before_checkpoint",
    "late_log_start",
    "carry_without_capacity",
    "direct_write_without_sync",
    "direct_write_without_name",
    "epoch_not_raised",
    "witness_ignored",
    "witness_ahead",
]
# The first round that fails ends a search. A real round notices an early acknowledgement only if the power cut falls
# between it and the sync. That happens in about one of eight rounds.
SIMULATED_ROUNDS, REAL_ROUNDS = 500, 100
# The words of bench/src/verify/ledger.rs for a lost record. If a later commit has survived, the broker finds the loss
# first, and does not start. If a checkpoint has survived without the blocks of its segments, a read finds the loss.
LOSS = re.compile(
    r"is LOST|was read before and is gone|is damaged or missing, but the journal proves|the batch is corrupt: it is malformed"
)


def test_each_mutation_of_the_simulator_has_a_test(simulator):
    assert sorted(simulator.mutations()) == sorted(MUTATIONS)


@pytest.mark.timeout(0)
@pytest.mark.parametrize("mutation", MUTATIONS)
def test_simulated_power_cuts_catch_a_mutation(simulator, rounds, mutation):
    status, report = simulator.play(max(rounds, SIMULATED_ROUNDS), "--mutation", mutation)

    assert report["result"] == "fail"
    assert status != 0


@pytest.mark.timed
@pytest.mark.timeout(0)
@pytest.mark.parametrize("mutation", REAL_MUTATIONS)
def test_real_power_cuts_catch_a_mutation(testbed, vdisk_program, seed, mutation):
    status, output = verify.run(testbed, REAL_ROUNDS, seed, "--vdisk", vdisk_program, "--mutation", mutation)

    assert status == 1
    assert LOSS.search(verify.failure_in(output)), "the run failed without a lost record"
