"""A worker on the raw protocol that fetches from all nodes concurrently, as stock clients do."""

import collections

from harness import schemas
from harness.queues import ACCEPT, CLOSING, Session, jobs_of, topic_rows
from harness.transactions import errors, records

Held = collections.namedtuple("Held", "partition offset count value")


class PrefetchingWorker:
    """A member with one share session at each node that leads any of its partitions."""

    def __init__(self, queue):
        self.queue, self.member = queue, queue.join()
        by_leader = collections.defaultdict(list)
        for index in self.member.partitions():
            queue.client.end_offset(queue.topic, index)
            by_leader[queue.client.leader(queue.topic, index)()].append(index)

        # Session -> its partitions.
        self.sessions = {Session(queue, partitions[0]): partitions for partitions in by_leader.values()}
        for session in self.sessions:
            session.member_id = self.member.id
            assert session.poll(Topics=[], MaxWaitMs=0) == []

    def fetch(self, **fields):
        """Sends one fetch to each node. Returns the jobs in the order of the responses and their rows."""
        for session in self.sessions:
            self.post(session, **fields)
        return [job for session in self.sessions for job in self.receive(session)]

    def post(self, session, **fields):
        session.post(
            "ShareFetch", Topics=topic_rows(self.queue.topic_id, dict.fromkeys(self.sessions[session], [])), **fields
        )

    def receive(self, session):
        response = session.receive("ShareFetch")
        assert not schemas.errors(response), response
        rows = [row for topic in response["Responses"] for row in topic["Partitions"]]
        return [
            Held(row["PartitionIndex"], *job) for row in rows for job in jobs_of({"Responses": [{"Partitions": [row]}]})
        ]

    def hoard(self):
        """Fetches until the nodes give it nothing more. Returns all jobs."""
        jobs = []
        while more := self.fetch(MaxWaitMs=50):
            jobs += more
        return jobs

    def acknowledge(self, job, kind=ACCEPT):
        """Returns the error."""
        [session] = [session for session, partitions in self.sessions.items() if job.partition in partitions]
        return session.acknowledge(
            Topics=topic_rows(self.queue.topic_id, {job.partition: [(job.offset, job.offset, kind)]})
        )

    def close(self):
        for session in self.sessions:
            assert session.acknowledge(ShareSessionEpoch=CLOSING) == errors.NONE
        self.member.leave()
        self.crash()

    def crash(self):
        for session in self.sessions:
            session.disconnect()


def spread(queue, partition_count, job_count, prefix="job"):
    """Adds a batch of distinct jobs to each partition. Returns their values."""
    batches = [[f"{prefix}-{index}-{number}" for number in range(job_count)] for index in range(partition_count)]
    for index, batch in enumerate(batches):
        assert queue.client.produce(queue.topic, records.build(batch), index)[0] == errors.NONE
    return sum(batches, [])


def lag_of(queue):
    """Returns the number of unfinished jobs in all partitions."""
    return sum(
        schemas.values(
            queue.ask("DescribeShareGroupOffsets", 1, Groups=[{"GroupId": queue.group, "Topics": None}]), "Lag"
        )
    )
