"""What the clients of the registry have been told, and the rules that judge it. Pure. Labels stand for schemas."""

import collections
from dataclasses import dataclass, field

CHECKS = {
    "ids": "no id has two schemas, and no schema has two ids",
    "versions": "no version has two ids, and no subject has a schema twice",
    "races": "of incompatible schemas that race for a subject, only one is registered",
    "lost": "every node has each acknowledged schema in the end",
    "deleted": "no deleted schema returns",
    "stale": "every node that responds finds a schema as soon as it is acknowledged",
    "starved": "the writers of every node get their share, and each one goes on after every fault",
    "failed": "no request gets an unexpected error, and no node ends by itself",
}
# The subjects with this prefix only get schemas that are incompatible with each other.
RACE = "race-"

Ack = collections.namedtuple("Ack", "subject label id")
# A schema in a response. A lookup by id has neither a subject nor a version.
Sighting = collections.namedtuple("Sighting", "subject version label id")


@dataclass
class Ledger:
    acks: list = field(default_factory=list)
    sightings: list = field(default_factory=list)
    # Subject -> whether its deletion was acknowledged. Otherwise it may or may not have happened.
    deletions: dict = field(default_factory=dict)
    # Node id -> the sightings of its live versions, after the last write.
    final: dict = field(default_factory=dict)
    # The violations that the clients have noticed themselves, as pairs of a check and a text.
    noted: list = field(default_factory=list)

    def violations(self):
        """Yields pairs of a check and a text."""
        yield from self.noted

        sightings = self.sightings + [one for versions in self.final.values() for one in versions]
        known = self.acks + sightings
        versioned = [one for one in sightings if one.version]
        for check, text, pairs in (
            ("ids", "id {} has the schemas {}", ((one.id, one.label) for one in known)),
            ("ids", "schema {} has the ids {}", ((one.label, one.id) for one in known)),
            ("versions", "{} has the ids {}", (((one.subject, one.version), one.id) for one in versioned)),
            ("versions", "{} has the versions {}", (((one.subject, one.label), one.version) for one in versioned)),
            ("races", "{} has the schemas {}", ((one.subject, one.label) for one in known if is_race(one.subject))),
        ):
            yield from ((check, text.format(*found)) for found in ambiguous(pairs))

        for node, versions in self.final.items():
            stored = {Ack(one.subject, one.label, one.id) for one in versions}
            for ack in self.acks:
                if ack not in stored and ack.subject not in self.deletions:
                    yield "lost", f"node {node} does not have {ack}"
                if ack in stored and self.deletions.get(ack.subject):
                    yield "deleted", f"node {node} still has {ack}"


def is_race(subject):
    return subject is not None and subject.startswith(RACE)


def ambiguous(pairs):
    """Returns each key that has several values, with those values."""
    values = collections.defaultdict(set)
    for key, value in pairs:
        values[key].add(value)
    return [(key, sorted(found)) for key, found in values.items() if len(found) > 1]
