"""The rules of a stream's ledger, tried on planted faults."""

import pytest

from harness.stream_ledger import Event, violations

# The violated rules, and the records of a stream of two turns: acknowledged, read, and in the log.
SOUND = [(0, 0), (1, 1)]
CASES = [
    (set(), SOUND, SOUND, SOUND),
    ({"lost"}, SOUND, SOUND[:1], SOUND[:1]),
    ({"lost"}, [(0, 0), (1, 0)], SOUND, SOUND),
    ({"duplicated"}, SOUND, [*SOUND, (1, 2)], [*SOUND, (1, 2)]),
    ({"reordered"}, *[[(1, 0), (0, 1)]] * 3),
    ({"misread"}, SOUND, [*SOUND, (1, 1)], SOUND),
    ({"misread"}, SOUND, [(0, 0), (7, 1)], SOUND),
    ({"misread"}, SOUND, SOUND[:1], SOUND),
    ({"failed"}, SOUND[:1], SOUND, SOUND),
]


@pytest.mark.parametrize("rules, acked, read, log", CASES, ids=["".join(rules) or "sound" for rules, *_ in CASES])
def test_the_ledger_finds_exactly_the_planted_fault(rules, acked, read, log):
    found = violations([Event(*pair, 0) for pair in acked], [Event(*pair, 0) for pair in read], log, turns=2)
    assert {rule for rule, _ in found} == rules
