"""The scenario `topic-restore`, which deletes a topic and restores it while its applications keep running.

applications   starts the stock clients, and reads their ledgers
incident       one deletion and its restore; ci/tests/backups runs it on a single node
checker        the rules that an incident keeps
run            the incidents of a run, with and without the death of a node
planted        histories that each break a rule
"""
