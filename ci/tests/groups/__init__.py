"""Consumer groups with the clients that Kafka's users have, unmodified. Every member writes a ledger with its
partitions, its processed records and its commits. The ledgers are judged afterwards.

    -n 4                          every scenario, not all with every client
    --short                       only the clients that start at once
    --long                        every scenario with every client that it is for
    -k broker_kills --rounds 10   kills of the broker; with --nodes 3, of a group's coordinator

A client with `+consumer` uses Kafka's new protocol. `native` members are those of ouzel-client. A `mixed` group has
members of `native` and of `confluent-kafka+consumer`. Each worker of `-n` has its own broker.
"""
