"""`ci/nemesis --mistakes`: each round of overlapping faults has one mistake of an operator.

run.py        the rounds
kinds.py      the mistakes
remedies.py   the operator, who follows only the last words of a node
canaries.py   records that can be found in any file, and the checks of them
planted.py    breaks each check in a real cluster
"""

CHECKS = {
    "disks": "each acknowledged canary is in a file of some node, unless the operator has destroyed its only copy",
    "silent loss": "the status never says that all is well after a loss that nobody has accepted",
    "intruders": "a clone, a removed node and a node with the directory of another one end by themselves",
    "remedies": "a node that refuses its directory names a remedy",
}
