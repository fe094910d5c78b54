"""The queues of a run: two share groups on one topic, of which one keeps the order of each key.

  load      the threads that add jobs and work on them
  workers   a worker on the raw wire, and one of librdkafka
  checker   the ledger, and the rules that judge it
  planted   ledgers that each break a rule
"""
