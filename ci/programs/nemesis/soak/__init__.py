"""The run of `--soak`: an hour of overlapping faults, with a search for everything that grows.

run       the rounds, which never end the processes of two nodes
tenants   the users, topics, groups and clients that come and go
schemas   the clients of the schema registry
senders   the clients that produce over HTTP, and those that the listener rejects
mirror    a source cluster, and the copier that follows it
stalls    stock consumers that have a slow link, and often stop
threads   runs the turns of these clients
checker   the rules that judge their records
meter     takes a sample of each node and of the copier between two rounds
trends    the rule that judges the samples
planted   faults that these rules must catch
plots     the pictures of the report
summary   turns the samples of a run into the picture and the tables of the docs
"""
