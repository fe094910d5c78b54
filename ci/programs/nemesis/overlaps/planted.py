"""Histories for the scenario `planted`: a correct one, and changes of it that each break a rule."""

from programs.nemesis.history import Fault, History, Service
from programs.nemesis.overlaps.checker import CHECKS, Fetch, Observations, Produced, Refusal
from programs.nemesis.transactions.checker import Read

PLACE = "in", 0


class Planted(Observations):
    """A correct history. A second fault joins the first at 20 s, and nothing serves from then until 40 s."""

    def __init__(self):
        self.records = [(0, "x"), (1, "y"), (2, "z")]
        self.seen = [Read(PLACE, *record, 1) for record in self.records]
        produced = [Produced(PLACE, "x", *response, 1) for response in ((6, -1), (0, 0), (0, 0), (0, -1))]
        super().__init__(
            {"a": self.seen},
            ["in"],
            [Fetch(PLACE, 1, 3, 2, 1), Fetch(PLACE, 1, 3, 3, 2)],
            produced,
            [Refusal("t", 16, 1)],
            {PLACE: self.records},
        )

        self.served = [5, 10, 15, 19, 41, 45]
        faults = [
            Fault("", [1], began=10, healed=40, has_moves=True),
            Fault("", [2], began=20, healed=40, has_moves=True, overlaps=True),
        ]
        self.history = History(faults, {"t": Service([1, 2, 3], 0, served=self.served, refusals=[(12, 15)])})

    def violations(self):
        return [*super().violations(), *self.history.violations(50)]


def respond(value, error, offset):
    return lambda one: one.produced.append(Produced(PLACE, value, error, offset, 2))


# The check, the planted fault, words of the violation that it must cause, and the change of the history.
FAULTS = [
    ("applications", "a consumer skips a record", "skips the offsets 1 to 1", lambda one: one.seen.pop(1)),
    ("applications", "a consumer skips the first record", "skips the offsets 0 to 0", lambda one: one.seen.pop(0)),
    ("applications", "a consumer repeats a record", "goes back", lambda one: one.seen.append(one.seen[-1])),
    ("applications", "a record disappears after it was read", "gets z", lambda one: one.records.pop()),
    ("catching up", "a consumer stops early", "offset 2 of 3", lambda one: one.seen.pop()),
    ("catching up", "a consumer reads nothing", "offset 0 of 3", lambda one: one.seen.clear()),
    ("epochs", "a fetch gets a later epoch", "of epoch 4", lambda one: one.fetches.append(Fetch(PLACE, 1, 3, 4, 3))),
    ("retries", "a batch is stored twice", "[0, 3]", lambda one: one.records.append((3, "x"))),
    ("retries", "a batch is acknowledged and dropped", "no offset", respond("w", 0, -1)),
    ("retries", "a batch gets the offset of another", "offset 0, and is at [1]", respond("y", 0, 0)),
    ("retries", "a batch in sequence is out of order", "error 45", respond("w", 45, -1)),
    ("live ids", "an id is evicted", "forgotten t", lambda one: one.refusals.append(Refusal("t", 49, 2))),
    (
        "progress",
        "a coordinator refuses during the first of two faults",
        "9.0 s, error 15",
        lambda one: one.served.remove(15),
    ),
    ("progress", "a stall follows two faults", "9.0 s", lambda one: one.served.remove(45)),
    ("coverage", "no epoch is watched", "no fetch", lambda one: one.fetches.clear()),
    ("coverage", "no batch is repeated", "no repeated", lambda one: one.produced.clear()),
]


def verdicts():
    """Yields the name of a check of the scenario, its fact, and the reason why it fails or an empty text."""
    yield "overlaps, a correct history", "passes", " / ".join(found.text for found in Planted().violations())
    for check, fault, words, plant in FAULTS:
        plant(history := Planted())
        texts = [found.text for found in history.violations() if found.check == check]
        yield (
            f"{check}: {fault}",
            "caught",
            "" if any(words in text for text in texts) else f"not caught; the check has found {texts[:3]}",
        )
    yield "each check of overlaps", "has a planted fault", ", ".join(sorted({*CHECKS} - {row[0] for row in FAULTS}))
