"""The checks of `stop` and `term` that hold only if the nodes get the CPU in time."""

import pytest

from harness import wire
from harness.options import only_if

from .rounds import FAST, Rounds, plan_of

pytestmark = pytest.mark.timed


@pytest.fixture(scope="module")
def rounds(module_testbed, options):
    played = Rounds(module_testbed, FAST, [fault for fault in plan_of(options) if fault in ("stop", "term")])
    played.play()
    return played


@only_if(lambda options: "stop" in plan_of(options))
def test_a_woken_node_refuses_the_requests_that_waited_for_it(rounds):
    assert rounds.observed["stop"]
    for seen in rounds.observed["stop"]:
        assert seen.produce_error in wire.NO_LEADER_HERE
        assert seen.fetch_error in wire.NO_LEADER_HERE


@only_if(lambda options: "term" in plan_of(options))
def test_a_stopping_node_hands_all_leaderships_over(rounds):
    """The node waits only one second for its successors."""
    for kept in rounds.observed["term"]:
        assert kept == [0] * rounds.cluster.nodes[0].shards
