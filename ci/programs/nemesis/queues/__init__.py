"""The queues of a run: three share groups on one topic. One keeps the order of each key, and one has few attempts
and jobs that hang or crash their workers.

  load      the threads that add jobs and work on them
  workers   a worker on the raw wire, and one of librdkafka
  checker   the ledger, and the rules that judge it
  planted   ledgers that each break a rule
"""
