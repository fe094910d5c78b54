"""The part of the scenario `planted` that breaks the checks of mistakes."""

import os

from harness import wire
from harness.results import until
from programs.nemesis.mistakes import canaries, remedies

# The check, the planted fault, and words of the violation that it must cause.
PLANTED = [
    ("disks", "one of two canaries was never written", "no file has 1 records of canaries/0, from offset 9 on"),
    ("silent loss", "the topic of a canary is created anew", "misses 1 records of canaries/0, from offset 0 on"),
    ("intruders", "a member is taken for an intruder", "still runs"),
    ("remedies", "a node ends for a reason without a known remedy", "without `empty`"),
]


def plant(run):
    cluster, ledger = run.cluster, canaries.Canaries()

    def write():
        for node in cluster.nodes:
            with wire.Client(node.bootstrap) as connection:
                ledger.write(node, connection)
            if ledger.acked:
                return True
        return False

    cluster.run("topic", "create", canaries.TOPIC, "--partitions", 1)
    until(True, write)
    ledger.acked[b"unwritten"] = canaries.Canary(canaries.TOPIC, 0, 9)
    run.note(ledger.disk_faults(cluster.nodes, canaries.LOOK_S))

    del ledger.acked[b"unwritten"]
    cluster.run("topic", "delete", canaries.TOPIC)
    cluster.run("topic", "create", canaries.TOPIC, "--partitions", 1)
    run.heal()
    run.note(ledger.silent_losses(run.reader))

    node = cluster.nodes[-1]
    operator = remedies.Operator(cluster, run.history, ledger, node)
    operator.expect_refusal(node, "empty", within_s=0)
    data, node.data = node.data, os.devnull
    node.spawn()
    operator.expect_refusal(node, "empty")
    node.data = data
    run.heal()
