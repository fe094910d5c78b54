"""Kills a loaded broker with -9 at random moments, restarts it with 4, 1 and 3 shards, and reads everything back."""

import pytest

from harness import logins, verify


@pytest.mark.timeout(0)
@pytest.mark.parametrize("expect_pass", [verify.expect_pass, verify.expect_pass_with_tiers], ids=["local", "tiers"])
def test_a_kill_loses_moves_and_changes_no_acknowledged_record(testbed, options, seed, expect_pass):
    if options.secure:
        logins.secure(testbed.binary, testbed.directory)

    expect_pass(testbed, options.rounds or (6 if options.short else 20), seed)
