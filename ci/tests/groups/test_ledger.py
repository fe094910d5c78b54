"""The rules of the members' ledgers, tried on planted faults and on correct histories."""

import pytest

from harness import group_ledger as ledger

A, B = "t/0", "t/1"


def member(name, *events, died=ledger.FOREVER):
    return ledger.Member(name, [{"t": at, "e": kind, **facts} for at, kind, facts in events], died)


def owns(at, *places):
    return at, "owns", {"at": list(places), "generation": at}


def read(at, first, last, place=A):
    return at, "read", {"at": {place: [first, last]}}


def acked(at, offset, place=A):
    return at, "acked", {"at": {place: offset}}


def closing(at):
    return at, "closing", {}


def overtaken(at, sent, offset, place=A):
    return at, "overtaken", {"at": {place: offset}, "sent": sent}


ENDS = {A: 20, B: 5}
OTHER = [owns(1, B), read(2, 0, 4, B), owns(90)]
COMMITTED = [owns(1, A), read(2, 0, 9), acked(3, 10)]
HANDED_OVER = [*COMMITTED, owns(4)]

# Title, members, whether no member was killed, and the titles of the expected faults.
CASES = [
    (
        "a handover in order",
        [member("a", *HANDED_OVER), member("b", owns(5, A), read(6, 10, 19), owns(9)), member("c", *OTHER)],
        True,
        set(),
    ),
    (
        "a kill, and the uncommitted tail again",
        [
            member("a", owns(1, A), read(2, 0, 9), acked(3, 10), read(4, 10, 12), died=5),
            member("b", owns(6, A), read(7, 10, 19)),
            member("c", *OTHER),
        ],
        False,
        set(),
    ),
    (
        "the same where nobody was killed",
        [
            member("a", owns(1, A), read(2, 0, 9), acked(3, 10), read(4, 10, 12), owns(5)),
            member("b", owns(6, A), read(7, 10, 19)),
            member("c", *OTHER),
        ],
        True,
        {"each record once"},
    ),
    (
        "a record was lost",
        [member("a", *HANDED_OVER), member("b", owns(5, A), read(6, 11, 19)), member("c", *OTHER)],
        False,
        {"none skipped", "every record processed"},
    ),
    (
        "a gap in the records of one member",
        [member("a", owns(1, A), read(2, 0, 9), read(3, 11, 19)), member("c", *OTHER)],
        False,
        {"none skipped", "every record processed"},
    ),
    (
        "the end is missing",
        [member("a", *HANDED_OVER), member("b", owns(5, A), read(6, 10, 18)), member("c", *OTHER)],
        False,
        {"every record processed"},
    ),
    (
        "nobody has a partition",
        [member("a", *HANDED_OVER), member("b", owns(5, A), read(6, 10, 19))],
        False,
        {"every record processed"},
    ),
    (
        "two owners at once",
        [
            member("a", owns(1, A), read(2, 0, 9), acked(3, 10), owns(6)),
            member("b", owns(5, A), read(7, 10, 19)),
            member("c", *OTHER),
        ],
        True,
        {"no two owners"},
    ),
    (
        "an owner that never lets go",
        [
            member("a", owns(1, A), read(2, 0, 9), acked(3, 10)),
            member("b", owns(5, A), read(7, 10, 19)),
            member("c", *OTHER),
        ],
        True,
        {"no two owners"},
    ),
    (
        "a commit is forgotten",
        [member("a", *HANDED_OVER), member("b", owns(5, A), read(6, 8, 19)), member("c", *OTHER)],
        False,
        {"repeats only uncommitted records"},
    ),
    (
        "a record after the partition was given away",
        [member("a", *HANDED_OVER, read(5, 10, 10)), member("b", owns(6, A), read(7, 11, 19)), member("c", *OTHER)],
        True,
        {"processed by its owner"},
    ),
    (
        "a member failed",
        [
            member("a", *HANDED_OVER),
            member("b", owns(5, A), read(6, 10, 19), (9, "failed", {"why": "x"})),
            member("c", *OTHER),
        ],
        True,
        {"no member failed"},
    ),
    (
        "a late revocation in a closing member",
        [member("a", *COMMITTED, closing(4), owns(6)), member("b", owns(5, A), read(7, 10, 19)), member("c", *OTHER)],
        True,
        set(),
    ),
    (
        "a second owner before the first one closes",
        [member("a", *COMMITTED, closing(6), owns(7)), member("b", owns(5, A), read(8, 10, 19)), member("c", *OTHER)],
        True,
        {"no two owners"},
    ),
    (
        "two owners beside a closing member",
        [
            member("a", *COMMITTED, closing(4), owns(9)),
            member("b", owns(5, A), read(8, 10, 19)),
            member("c", *OTHER),
            member("d", owns(6, A), owns(7)),
        ],
        True,
        {"no two owners"},
    ),
    (
        "a closing member processes a record",
        [
            member("a", *COMMITTED, closing(4), read(6, 10, 10), owns(7)),
            member("b", owns(5, A), read(8, 11, 19)),
            member("c", *OTHER),
        ],
        True,
        {"processed by its owner"},
    ),
]


@pytest.mark.parametrize("members, each_once, broken", [pytest.param(*case, id=title) for title, *case in CASES])
def test_the_ledger_finds_exactly_the_planted_faults(members, each_once, broken):
    assert {rule for rule, fault in ledger.checked(members, ENDS, each_once=each_once).items() if fault} == broken


# Member a has committed 10 and processed two more records when its partition is revoked.
BEHIND = [*COMMITTED, read(4, 10, 11)]
REJECTED = [*BEHIND, overtaken(6, 5, 12), owns(7)]
REPEATING = [owns(10, A), read(11, 10, 19)]
TWICE, OWNERS, COMMITTED_AGAIN = "each record once", "no two owners", "repeats only uncommitted records"

# Title, the events of the old and of the new owner, and the titles of the expected faults.
GROWTH_CASES = [
    ("the records of the rejected commit again", REJECTED, REPEATING, set()),
    ("the same member reads them again", [*REJECTED, *REPEATING], [], set()),
    ("the new owner starts before the rejection arrives", [*BEHIND, overtaken(12, 5, 12), owns(13)], REPEATING, set()),
    ("a repeat without a rejected commit", [*BEHIND, owns(7)], REPEATING, {TWICE}),
    ("a repeat after another kind of error", [*BEHIND, (6, "refused", {"why": "x"}), owns(7)], REPEATING, {TWICE}),
    ("a rejected commit of another partition", [*BEHIND, overtaken(6, 5, 12, B), owns(7)], REPEATING, {TWICE}),
    ("a repeat beyond the rejected commit", [*BEHIND, overtaken(6, 5, 11), owns(7)], REPEATING, {TWICE}),
    ("a repeat of a committed record", REJECTED, [owns(10, A), read(11, 9, 19)], {TWICE, COMMITTED_AGAIN}),
    ("two repeats after one rejection", REJECTED, [owns(10, A), read(11, 10, 11), read(12, 10, 19)], {TWICE}),
    ("a new owner before the commit was sent", [*BEHIND, overtaken(13, 12, 12), owns(14)], REPEATING, {TWICE, OWNERS}),
    ("two owners long after the rejection", [*REJECTED, owns(8, A), owns(12)], REPEATING, {OWNERS}),
]


@pytest.mark.parametrize("old, new, broken", [pytest.param(*case, id=title) for title, *case in GROWTH_CASES])
def test_an_overtaken_commit_excuses_only_its_own_records(old, new, broken):
    assert broken_rules(old, new, topics_grow=True) == broken


def test_an_overtaken_commit_is_no_excuse_unless_topics_grow():
    assert broken_rules(REJECTED, REPEATING, topics_grow=False) == {TWICE}


def broken_rules(old, new, topics_grow):
    members = [member("a", *old), member("b", *new), member("c", *OTHER)]
    faults = ledger.checked(members, ENDS, each_once=True, topics_grow=topics_grow)
    return {rule for rule, fault in faults.items() if fault}
