"""The last phase of a run, in which an operator follows the guides on the cluster that the faults have left behind.

procedures.py   the procedures that discard or restore data
operator.py     selects and runs them, and checks every replica after each one
writers.py      the producers, which stay up during the procedures
ledger.py       the records that they have sent, and the rules for a replica
planted.py      breaks each of those rules in a real cluster
"""

from programs.nemesis import mistakes

CHECKS = {
    "runbooks": "after each procedure, every replica has each acknowledged record once and in order, unless the guide gives it up",
    "remedies": mistakes.CHECKS["remedies"],
}
