"""Histories of transactions for the scenario `planted`: a correct one, and changes of it that each break a rule."""

import math

from programs.nemesis.history import Call
from programs.nemesis.transactions.checker import CHECKS, Checker, Copy, Ledger, Read, Transaction, Write

FIRST, SECOND = ("in", 0), ("in", 1)


class Planted(Ledger):
    """A correct history. a1 and b1 interleave and commit, a2 and b2 abort, and the outcome of a3 is unknown."""

    def __init__(self):
        super().__init__(["a", "b"])
        self.a1, self.b1 = self.add("a1", 10, "ok"), self.add("b1", 10, "ok")
        self.a2, self.b2 = self.add("a2", 20, None), self.add("b2", 20, None)
        self.a3 = self.add("a3", 30, "")
        self.log = {FIRST: [(0, "a1.0"), (1, "b1.0"), (8, "a3.0")], SECOND: [(0, "b1.1"), (1, "a1.1"), (8, "a3.1")]}
        self.reads = {
            client: [Read(place, *record, 40) for place, records in self.log.items() for record in records]
            for client in self.clients
        }
        self.stable_offsets[FIRST] = [Call(1, 2, 1, 0), Call(17, 18, 1, 4), Call(19, 20, 2, 4)]
        self.ends = {FIRST: (10, 10), SECOND: (10, 10)}
        self.output = list(self.log[FIRST])
        self.copies = {"a": Copy("in", {("out", 0): self.output, ("out", 1): list(self.log[SECOND])}, {0: 9, 1: 10})}

    def add(self, name, began, response):
        """Adds a transaction. A response of None stands for an abort."""
        writes = [Write(FIRST, f"{name}.0", began + 1), Write(SECOND, f"{name}.1", began + 3)]
        self.transactions.append(
            Transaction(
                name,
                name[0],
                name[0],
                60,
                began,
                writes,
                True,
                math.inf if response is None else began + 5,
                response or "",
                began + 6,
            )
        )
        return self.transactions[-1]

    def read_early(self, client, value, at):
        self.reads[client] = [read._replace(at=at) if read.value == value else read for read in self.reads[client]]

    def read_each_other(self):
        self.read_early("a", "b1.0", 14)
        self.read_early("b", "a1.0", 14)

    def swap_writes(self):
        self.log[FIRST] = [(0, "a3.0"), (1, "b1.0"), (8, "a1.0")]

    def serialize(self):
        self.log[SECOND][:2] = [(0, "a1.1"), (1, "b1.1")]


def change(name, **fields):
    return lambda ledger: vars(getattr(ledger, name)).update(fields)


# The check, the planted fault, words of the violation that it must cause, and the change of the history.
FAULTS = [
    (
        "aborted read",
        "a consumer gets an aborted value",
        "aborted",
        lambda one: one.reads["a"].append(Read(FIRST, 4, "b2.0", 40)),
    ),
    (
        "aborted read",
        "the log shows an aborted value",
        "a new consumer",
        lambda one: one.log[FIRST].append((9, "b2.0")),
    ),
    ("aborted read", "a refused commit is visible", "a3.0", change("a3", response="aborted planted")),
    ("aborted read", "a value of a replaced producer is visible", "a3.0", change("a3", is_replaced=True)),
    (
        "aborted read",
        "a value is read before its commit",
        "before its commit",
        lambda one: one.read_early("a", "b1.0", 14),
    ),
    ("aborted read", "a value comes from nowhere", "nobody wrote", lambda one: one.log[FIRST].append((9, "c1.0"))),
    ("intermediate read", "a value is read before the next write", "b1.1", lambda one: one.read_early("a", "b1.0", 12)),
    ("circular flow", "two transactions read each other", "a1", Planted.read_each_other),
    ("lost commit", "a committed value is missing", "lacks 1 of 2", lambda one: one.log[FIRST].pop(0)),
    ("lost commit", "a value disappears after it was read", "got a3.0", lambda one: one.log[FIRST].pop()),
    ("duplicate", "a value is stored twice", "the offsets", lambda one: one.log[FIRST].append((9, "a3.0"))),
    (
        "duplicate",
        "an offset changes its value",
        "the values",
        lambda one: one.reads["a"].append(Read(FIRST, 8, "b1.0", 40)),
    ),
    ("torn", "half of an unknown transaction is visible", "a3 (unknown)", lambda one: one.log[FIRST].pop()),
    ("order", "a transaction overtakes its predecessor", "overtaken", Planted.swap_writes),
    ("order", "a consumer skips a value", "skips", lambda one: one.reads["b"].pop(1)),
    ("order", "a consumer stops early", "does not reach", lambda one: one.reads["b"].pop()),
    ("order", "a consumer goes back", "goes back", lambda one: one.reads["b"].append(one.reads["b"][0])),
    ("order", "a last stable offset falls", "falls", lambda one: one.stable_offsets[FIRST].append(Call(21, 22, 3, 3))),
    ("hanging", "a range stays open", "last stable offset 8", lambda one: one.ends.update({FIRST: (8, 10)})),
    ("hanging", "an offset stays pending", "pending", lambda one: one.pending.append(("group", 0))),
    ("exactly once", "a loop repeats a value", "4 values for 3", lambda one: one.output.append((9, "a3.0"))),
    ("exactly once", "a loop drops a value", "2 values for 3", lambda one: one.output.pop(1)),
    ("exactly once", "a loop's offset is lost", "offset is 8", lambda one: one.copies["a"].offsets.update({0: 8})),
    ("survival", "a flushed transaction is refused", "a2", change("a2", commit_sent=25, response="aborted planted")),
    ("survival", "a producer without a successor is fenced", "a2", change("a2", commit_sent=25, response="fenced")),
    ("fencing", "a replaced producer commits", "a1", change("a1", is_replaced=True)),
    ("coverage", "a client commits nothing", "0 transactions that committed", change("b1", response="")),
    ("coverage", "a client aborts nothing", "0 transactions that aborted", change("b2", is_flushed=False)),
    ("coverage", "transactions run one after the other", "interleaved", Planted.serialize),
]


def verdicts():
    """Yields the name of a check of the scenario, its fact, and the reason why it fails or an empty text."""
    yield (
        "transactions, a correct history",
        "passes",
        " / ".join(found.text for found in Checker(Planted()).violations()),
    )
    for check, fault, words, plant in FAULTS:
        plant(ledger := Planted())
        texts = [found.text for found in Checker(ledger).violations() if found.check == check]
        yield (
            f"{check}: {fault}",
            "caught",
            "" if any(words in text for text in texts) else f"not caught; the check has found {texts[:3]}",
        )
    yield "each check of transactions", "has a planted fault", ", ".join(sorted({*CHECKS} - {row[0] for row in FAULTS}))
