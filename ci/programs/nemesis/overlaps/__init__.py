"""The default scenario of ci/nemesis, in which faults overlap. It adds to the load and the checks of `transactions`.

run.py            the rounds of faults
reassigner.py     the operator who moves partitions during the faults
applications.py   slow consumers, and producers that abort after errors
watchers.py       probes of leader epochs, retries and transactional ids
aging.py          the short-lived clients of `--aged`
connection.py     the connection of the watchers and of those clients
checker.py        the history, and the rules that judge it
planted.py        histories that break each rule
"""
