"""The part of the scenario `planted` that breaks each rule of the ledger, as a harmful procedure would."""

from harness import wire
from programs.nemesis import probes, records
from programs.nemesis.runbooks.ledger import value_of
from programs.nemesis.runbooks.operator import Operator
from programs.nemesis.runbooks.procedures import UNTIERED

# The check, the planted fault, and words of the violation that it must cause.
PLANTED = [
    ("runbooks", "two records are deleted, but only one was given up", "read by a consumer: 1 of"),
    ("runbooks", "only one replica is missing a record", "on node 1: 2 of"),
    ("runbooks", "a record is stored again", "more than once"),
    ("runbooks", "a record comes after a later one of its producer", "was overtaken"),
    ("runbooks", "a record appears that nobody has sent", "was never sent"),
]


def plant(run):
    operator = Operator(run, [])
    operator.create_topics()
    operator.settle()
    ledger = operator.ledgers[UNTIERED]
    first, second = ledger.add("planted"), ledger.add("planted")

    ledger.give_up_below(1)
    with wire.Client(operator.replicas_of(UNTIERED)[0].bootstrap) as client:
        client.delete_records(UNTIERED, [0], 2)
        client.produce(
            UNTIERED,
            *((key, value_of(key)) for key in (second, first, first, b"unknown")),
            timestamp=probes.NO_TIMESTAMP,
        )
    run.read_copy = lambda node, *place: [
        record for record in records.copy_of(node, *place) if (node.id, record.offset) != (1, 5)
    ]
    operator.judge("planted")
