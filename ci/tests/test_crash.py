"""Kills a loaded broker with -9 at random moments, restarts it with 4, 1 and 3 shards, and reads everything back."""
import pytest

from harness import logins, verify


@pytest.mark.timeout(0)
def test_a_kill_loses_moves_and_changes_no_acknowledged_record(testbed, options, seed):
    if options.secure:
        logins.secure(testbed.binary, testbed.directory)

    verify.expect_pass(testbed, options.rounds or (6 if options.short else 20), seed)
