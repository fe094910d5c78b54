"""Hits a leader of three nodes in each round, while unmodified clients in Python (librdkafka), Java and JavaScript and
the native client produce and consume. The node stays away until every producer goes on without it. No acknowledged
record may be lost, duplicated or reordered, and each consumer must have read exactly the final log. In the end,
each replica is read and compared with the others, and `ouzel inspect --verify` checks the files of each node.

  kill       SIGKILL
  stop       SIGSTOP; after SIGCONT the node must refuse the requests that waited for it
  term       SIGTERM; the node must hand its leaderships over before its listener closes
  power-cut  the node's disk (tools/vdisk) drops, tears and reorders writes that were not synced; needs root
  blackout   a power cut of all nodes; the leader returns last

The gap of a round is the longest time without an acknowledgement in any one partition, the return of the node included.
`new leaders` is the time until the other nodes have taken a record for each partition, without a client's back-off.

Clients have their default settings, with these exceptions. Producers are idempotent. Back-offs that grow from round to
round have a limit. If `stop` is among the faults, requests time out early: only a timeout reveals a frozen node, and
the defaults are 30 s and more. kafkajs keeps its leader after a timeout, so it goes on only when the frozen node wakes.

--node-faults names the faults, which take turns for --rounds rounds (default: 6, and 3 with --short). -k selects the
clients, and -s shows the gaps.
"""
