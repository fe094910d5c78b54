"""Ledgers of the registry for the scenario `planted`: a correct one, and changes of it that each break a rule."""

from programs.nemesis.registry.ledger import RACE, Ack, Ledger, Sighting

KEPT, WINNER = Sighting("own", 1, "kept", 1), Sighting(f"{RACE}0", 1, "winner", 2)
GONE = Sighting("gone", 1, "gone", 3)

# The planted fault, the check that must catch it, and the change of the ledger.
FAULTS = [
    ("a deleted id is issued again", "ids", lambda one: one.sightings.append(Sighting(None, None, "new", GONE.id))),
    ("an equal schema gets a new id", "ids", lambda one: one.final[1].append(KEPT._replace(subject="other", id=4))),
    ("a version is replaced", "versions", lambda one: one.sightings.append(KEPT._replace(label="new", id=4))),
    ("a retry adds a version", "versions", lambda one: one.final[1].append(KEPT._replace(version=2))),
    ("both sides win a race", "races", lambda one: one.final[1].append(Sighting(WINNER.subject, 2, "loser", 4))),
    ("a node is missing a schema", "lost", lambda one: one.final[2].remove(KEPT)),
    ("a node has missed a deletion", "deleted", lambda one: one.final[2].append(GONE)),
]


def correct_ledger():
    sightings = [KEPT, WINNER, GONE]
    acks = [Ack(one.subject, one.label, one.id) for one in sightings]
    return Ledger(acks, sightings, {GONE.subject: True}, {node: [KEPT, WINNER] for node in (1, 2)})


def verdicts():
    """Yields the name of a check of the scenario, its fact, and the reason why it fails or an empty text."""
    yield "registry, a correct ledger", "passes", " / ".join(text for _, text in correct_ledger().violations())
    for fault, check, plant in FAULTS:
        plant(ledger := correct_ledger())
        found = [name for name, _ in ledger.violations()]
        yield f"registry: {fault}", "caught", "" if found == [check] else f"the checks found {found}"
