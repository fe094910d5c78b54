"""Unrelated transactions, timeouts and compactions interleave in one broker."""

import concurrent.futures
import inspect

from harness.transactions.producer import PROTOCOLS, Producer

from . import test_codes, test_faults, test_log_life, test_offsets, test_reading
from .marks import both_protocols, shares_the_broker

SCENARIOS_AT_ONCE = 12
FIXTURES = {"client", "new_client", "new_producer", "protocol", "is_ouzel"}


def scenarios():
    """Yields the tests that hold for both protocols and for any broker, and that need only clients."""
    for module in (test_log_life, test_faults, test_reading, test_offsets, test_codes):
        for _, test in inspect.getmembers(module, inspect.isfunction):
            if getattr(test, "pytestmark", None) == [both_protocols.mark] and FIXTURES.issuperset(
                inspect.signature(test).parameters
            ):
                yield test


@shares_the_broker
def test_the_scenarios_hold_side_by_side(new_client, is_ouzel):
    def play(test, protocol):
        client = new_client()
        fixtures = {
            "client": client,
            "new_client": new_client,
            "protocol": protocol,
            "is_ouzel": is_ouzel,
            "new_producer": lambda protocol=protocol, **rest: Producer(client, protocol, **rest).init(),
        }
        test(**{name: fixtures[name] for name in inspect.signature(test).parameters})

    with concurrent.futures.ThreadPoolExecutor(SCENARIOS_AT_ONCE) as pool:
        runs = [pool.submit(play, test, protocol) for test in scenarios() for protocol in PROTOCOLS]

    assert len(runs) > SCENARIOS_AT_ONCE
    for run in runs:
        run.result()
