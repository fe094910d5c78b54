"""The workers of a queue. Each is a context, whose end is the death of the worker. A worker that cannot go on raises
OSError.

take()                    returns a time before the request, and the jobs that the worker has locked
acknowledge(deliveries)   sends their verdicts, and returns partition -> error code; an unknown outcome has no entry
leave()                   closes the session in an orderly way, which returns the jobs that are still locked
"""

import itertools
import json
import time

from harness import brokers, queues, wire
from harness.hosts.transactors import Transactor
from programs.nemesis import load, probes
from programs.nemesis.queues.checker import Job

VERSION = 2
LIBRDKAFKA_S_MAX = 90


class WireWorker(wire.Client):
    """One share session at one node. It asks for all partitions, so it also reaches a node that only believes that it
    leads.
    """

    def __init__(self, node, group, topic_id):
        super().__init__(node.bootstrap, probes.RESPONSE_S_MAX)
        self.name, self.group, self.topic_id = f"the worker at node {node.id}", group, topic_id
        self.member_id, self.epochs = brokers.kafka_uuid(), itertools.count()

    def take(self):
        requested, jobs = time.monotonic(), []
        for row in self.in_session("ShareFetch", dict.fromkeys(range(load.PARTITIONS), ())):
            locked = {
                offset for one in row["AcquiredRecords"] for offset in range(one["FirstOffset"], one["LastOffset"] + 1)
            }
            jobs += [
                Job(row["PartitionIndex"], record.offset, record.key.decode(), record.value.decode())
                for record in queues.records_of(row)
                if record.offset in locked
            ]
        return requested, jobs

    def acknowledge(self, deliveries):
        partitions = {
            index: [(one.job.offset, one.job.offset, one.verdict) for one in own]
            for index, own in itertools.groupby(deliveries, lambda one: one.job.partition)
        }
        return {row["PartitionIndex"]: row["ErrorCode"] for row in self.in_session("ShareAcknowledge", partitions)}

    def leave(self):
        self.epochs = iter([queues.CLOSING])
        self.in_session("ShareAcknowledge", {})

    def in_session(self, api, partitions):
        """Sends the next request of the session. Returns the rows of the partitions."""
        response = self.request(
            api,
            VERSION,
            **queues.share_fields(self.group, self.member_id, next(self.epochs), self.topic_id, partitions),
        )
        if response["ErrorCode"]:
            raise ConnectionError(f"{api} gets error {response['ErrorCode']}")
        return [row for topic in response["Responses"] for row in topic["Partitions"]]


class LibrdkafkaWorker(Transactor):
    """A member of the group, in a process of its own."""

    name = "librdkafka"

    def __init__(self, command, log):
        # A fetch may outlast its poll. The client sends the next one only after the poll that returns the records.
        self.requested = time.monotonic()
        super().__init__(command, log)

    def take(self):
        began, requested = time.monotonic(), self.requested
        if jobs := [Job(*fields) for fields in self.command("poll")]:
            self.requested = began
        return requested, jobs

    def acknowledge(self, deliveries):
        return dict.fromkeys(self.command("acknowledge", *(one.verdict for one in deliveries)), 0)

    def leave(self):
        self.command("close")

    def command(self, *words):
        self.tell(*words)
        if not (line := self.line(LIBRDKAFKA_S_MAX)).startswith("["):
            raise RuntimeError(f"the worker of librdkafka responds to {words[0]} with: {line or 'nothing'}")
        return json.loads(line)
