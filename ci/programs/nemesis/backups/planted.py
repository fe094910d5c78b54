"""Restored states for the scenario `planted`: a correct one, and changes of it that each break a rule."""

import copy

from harness import ledger
from programs.nemesis.backups.checker import Promises, State
from programs.nemesis.history import Call
from programs.nemesis.records import Stored
from programs.nemesis.transactions.checker import Transaction, Write

PLAIN, KEYS, INPUT, OUTPUT, LETTERS = (("plain", 0), ("keys", 0), ("in", 0), ("out", 0), ("letters", 0))
DURING_LOAD, AFTER_LOAD = 5, 9

# The planted fault, words of the violation that it must cause, the time of the backup, and the change of the state.
FAULTS = [
    ("a backup lacks the end of a log", "ends at 1", DURING_LOAD, lambda one: one.ends.update({PLAIN: 1})),
    ("a backup has a gap", "lacks 1 records", DURING_LOAD, lambda one: one.logs[PLAIN].pop(0)),
    (
        "a backup shows an aborted value",
        "original lacks",
        DURING_LOAD,
        lambda one: one.logs[INPUT].append(Stored(2, None, b"z")),
    ),
    (
        "a backup has an unknown dead letter",
        "original lacks",
        DURING_LOAD,
        lambda one: one.logs[LETTERS].append(Stored(2, None, b"z")),
    ),
    ("a backup lacks a tombstone", "is back", DURING_LOAD, lambda one: one.logs[KEYS].pop()),
    ("a backup tears a transaction", "1 of 2 values", 0, lambda one: one.logs[INPUT].pop()),
    ("a backup lacks a commit", "0 of 2 values", DURING_LOAD, lambda one: one.logs[INPUT].clear()),
    ("a group is ahead of its input", "is at 3", DURING_LOAD, lambda one: one.offsets["g"].update({INPUT: 3})),
    ("a group is behind its output", "2 copies of the 1", DURING_LOAD, lambda one: one.offsets["g"].update({INPUT: 1})),
    ("a group has no offsets", "has the offsets {}", AFTER_LOAD, lambda one: one.offsets["g"].clear()),
]


def correct_promises():
    keys = ledger.Ledger(*KEYS)
    keys.records = [ledger.Record(b"k", 0, size, 0, None) for size in (1, None)]
    logs = {place: [Stored(0, None, b"x"), Stored(1, None, b"y")] for place in (PLAIN, INPUT, OUTPUT, LETTERS)}
    logs[KEYS] = [Stored(offset, record.key, record.value) for offset, record in enumerate(keys.records)]
    committed = Transaction("t", "a", "a", 60, 1, [Write(INPUT, value, 1) for value in "xy"], response="ok", ended=2)
    return Promises(
        State(logs, dict.fromkeys(logs, 2), {"g": {INPUT: 2}}),
        {PLAIN: [Call(1, 2, 1, 2)]},
        {KEYS: keys},
        AFTER_LOAD,
        [committed],
        {"g": (INPUT[0], OUTPUT[0])},
        (LETTERS[0],),
    )


def verdicts():
    """Yields the name of a check of the scenario, its fact, and the reason why it fails or an empty text."""
    promises = correct_promises()
    yield "restore, a correct state", "passes", " / ".join(promises.violations(promises.original, AFTER_LOAD))
    (resumed := copy.deepcopy(promises.original)).logs[LETTERS].append(Stored(2, None, b"x"))
    yield (
        "restore, a dead letter that is written again",
        "passes",
        " / ".join(promises.violations(resumed, DURING_LOAD)),
    )
    for fault, words, began, plant in FAULTS:
        plant(restored := copy.deepcopy(promises.original))
        texts = list(promises.violations(restored, began))
        yield (
            f"restore: {fault}",
            "caught",
            "" if any(words in text for text in texts) else f"not caught; the check has found {texts[:3]}",
        )
