"""The run of `--soak`: an hour of overlapping faults, with a search for everything that grows.

run      the rounds, which never end the processes of two nodes
tenants  the users, topics, groups and clients that come and go
meter    takes a sample of each node between two rounds
trends   the rule that judges the samples, and its planted faults
plots    the pictures of the report
"""
