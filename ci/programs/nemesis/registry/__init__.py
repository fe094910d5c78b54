"""The scenario `registry`, in which twenty clients use the schema registry of every node during faults.

clients   the writers and the readers; ci/tests/registry also runs them against a mutation
ledger    what the clients have been told, and the rules that it has to keep
run       the faults of a run
planted   ledgers that each break a rule
"""
