"""Share groups that a test drives request by request."""

import collections
import time

from harness import schemas, wire
from harness.transactions import errors, records
from harness.transactions.client import OF_GROUP, WITHIN_S, error_of, eventually, fresh, only

GAP, ACCEPT, RELEASE, REJECT, RENEW = range(5)
WHOLE_BATCHES, EXACT_COUNT = 0, 1
OPENING, CLOSING = 0, -1
GROUP_RESOURCE = 32
WAIT_MS = 100

START = "share.auto.offset.reset"
LOCK_MS = "share.record.lock.duration.ms"
ATTEMPTS = "share.delivery.count.limit"
LOCKS = "share.partition.max.record.locks"
RENEWS = "share.renew.acknowledge.enable"
ISOLATION = "share.isolation.level"
BACKOFF_MS = "ouzel.share.retry.backoff.ms"
BACKOFF_MS_MAX = "ouzel.share.retry.backoff.max.ms"
DELAY_MS = "ouzel.share.delay.ms"
ORDER = "ouzel.share.order"
DEAD_LETTERS = "errors.deadletterqueue.topic.name"
COPIES_RECORDS = "errors.deadletterqueue.copy.record.enable"
TAKES_DEAD_LETTERS = "errors.deadletterqueue.group.enable"
# With these settings, no lock ends by itself during a test.
SETTINGS = {START: "earliest", LOCK_MS: 3_600_000}

Job = collections.namedtuple("Job", "offset count value")


class Queue:
    """A new share group of one topic. `client` is a `transactions.client.Client`."""

    def __init__(self, client, topic, group=None):
        self.client, self.topic, self.group = client, topic, group or fresh("queue")
        self.sessions = []

    @property
    def topic_id(self):
        return self.client.topic_ids[self.topic]

    def start(self, settings=None):
        """Gives the group its settings and its start offsets. Returns the queue, which has no member."""
        self.configure(SETTINGS | (settings or {}))
        self.join().leave()
        return self

    def close(self):
        for session in self.sessions:
            session.disconnect()

    def configure(self, settings):
        """Changes settings, and waits until all nodes have them."""
        assert self.try_configure(settings) == errors.NONE
        expected = {name: str(value) for name, value in settings.items()}
        for address in self.client.addresses:
            assert eventually(True, lambda: expected.items() <= self.settings(address).items()), self.settings(address)

    def try_configure(self, settings):
        return error_of(
            self.client.ask(self.client.any_node, "IncrementalAlterConfigs", 1, **settings_fields(self.group, settings))
        )

    def settings(self, address=None):
        response = self.client.must(
            lambda: address or self.client.any_node(), "DescribeConfigs", 4, **settings_fields(self.group, {})
        )
        return {row["Name"]: row["Value"] for row in only(response, "Configs")}

    def add(self, *values):
        """Appends one batch to partition 0. Returns its offset."""
        return self.client.append(self.topic, *values)

    def join(self):
        """Returns a new member once it has a partition."""
        member = Member(self)
        assert eventually(True, lambda: bool(member.partitions()))
        return member

    def session(self, **arguments):
        """Returns a new open session. The arguments are those of `Session`."""
        session = Session(self, **arguments)
        assert error_of(session.fetch(Topics=[], MaxWaitMs=0)) == errors.NONE
        return session

    def ask(self, api, version, **fields):
        """Sends a request to the group's coordinator."""
        return self.client.ask(
            self.client.coordinator(self.group, OF_GROUP), api, version, **{"GroupId": self.group, **fields}
        )

    def describe(self):
        return self.ask("ShareGroupDescribe", 1, GroupIds=[self.group])["Groups"][0]

    def progress(self, partition=0):
        """Returns the stored start offset, and the lag."""
        topics = [{"TopicName": self.topic, "Partitions": [partition]}]
        response = self.ask("DescribeShareGroupOffsets", 1, Groups=[{"GroupId": self.group, "Topics": topics}])
        assert error_of(response) == errors.NONE
        return only(response, "StartOffset"), only(response, "Lag")

    def expect_finished(self):
        """Waits until no job of partition 0 is unfinished."""
        expected = (self.client.end_offset(self.topic), 0)
        assert eventually(expected, self.progress) == expected, (
            f"start offset and lag are {self.progress()}, not {expected}"
        )

    def try_reset(self, offset):
        return error_of(
            self.ask(
                "AlterShareGroupOffsets", 0, Topics=[{"TopicName": self.topic, "Partitions": [{"StartOffset": offset}]}]
            )
        )

    def try_delete_offsets(self):
        return error_of(self.ask("DeleteShareGroupOffsets", 0, Topics=[{"TopicName": self.topic}]))

    def try_delete(self):
        return error_of(self.ask("DeleteGroups", 2, GroupsNames=[self.group]))


class Member:
    """A member at the coordinator. It joins with its first heartbeat."""

    def __init__(self, queue):
        self.queue, self.id, self.epoch, self.assigned = queue, fresh("member"), 0, []

    def heartbeat(self, **changes):
        fields = {
            "MemberId": self.id,
            "MemberEpoch": self.epoch,
            "SubscribedTopicNames": None if self.epoch else [self.queue.topic],
        }
        return self.queue.ask("ShareGroupHeartbeat", 1, **fields | changes)

    def partitions(self):
        """Sends a heartbeat. Returns the member's partitions of the queue's topic."""
        response = self.heartbeat()
        assert error_of(response) == errors.NONE, response
        self.epoch = response["MemberEpoch"]
        if response["Assignment"]:
            self.assigned = response["Assignment"]["TopicPartitions"]
        return sorted(
            index for row in self.assigned if row["TopicId"] == self.queue.topic_id for index in row["Partitions"]
        )

    def leave(self):
        assert error_of(self.heartbeat(MemberEpoch=-1)) == errors.NONE


class Session:
    """A share session for one partition. By default, it has a new connection to the present leader.

    An acknowledgement is a tuple of the first offset, the last offset, and one or more types.
    """

    def __init__(self, queue, partition=0, version=2, connection=None):
        self.queue, self.partition, self.version = queue, partition, version
        self.topic_id, self.member_id, self.epoch = queue.topic_id, fresh("member"), OPENING
        self.connection = connection or self.connect()
        queue.sessions.append(self)

    def connect(self):
        client, place = self.queue.client, (self.queue.topic, self.partition)
        # This request corrects the route.
        client.end_offset(*place)
        return client.connect(client.leader(*place)())

    def disconnect(self):
        self.connection.socket.close()

    def take(self, count=1):
        """Fetches until it has acquired this many jobs. Returns them."""
        jobs, end = [], time.monotonic() + WITHIN_S
        while len(jobs) < count:
            assert time.monotonic() < end, f"only {len(jobs)} of {count} jobs arrive, last {jobs[-10:]}"
            jobs += self.poll(MaxRecords=count - len(jobs))
        return jobs

    def delivery(self, **fields):
        """Returns the next response that has jobs."""
        end = time.monotonic() + WITHIN_S
        while not jobs_of(response := self.fetch(**fields)):
            assert time.monotonic() < end, f"no job arrives: {response}"
        return response

    def poll(self, **fields):
        """Returns the jobs of one fetch."""
        response = self.fetch(**fields)
        assert errors.PASSING.issuperset(schemas.errors(response)), response
        return jobs_of(response)

    def settle(self, jobs, kind=ACCEPT):
        """Acknowledges jobs, which must succeed. Returns them."""
        error = self.acknowledge(*sorted((job.offset, job.offset, kind) for job in jobs), IsRenewAck=kind == RENEW)
        assert error == errors.NONE, f"the acknowledgement has error {error}"
        return jobs

    def acknowledge(self, *acknowledgements, **fields):
        """Returns the error of a ShareAcknowledge."""
        self.post("ShareAcknowledge", *acknowledgements, **fields)
        return error_of(self.receive("ShareAcknowledge"))

    def fetch(self, *acknowledgements, **fields):
        self.post("ShareFetch", *acknowledgements, **fields)
        return self.receive("ShareFetch")

    def post(self, api, *acknowledgements, **changes):
        fields = share_fields(
            self.queue.group, self.member_id, self.epoch, self.topic_id, {self.partition: acknowledgements}
        )
        self.connection.post(api, self.version, **fields | changes)

    def receive(self, api):
        response = schemas.response(api, self.version, self.connection.next_message())
        if not response["ErrorCode"]:
            self.epoch += 1
        return response


def share_fields(group, member_id, epoch, topic_id, partitions):
    """Returns the fields of ShareFetch and ShareAcknowledge. `partitions` is index -> acknowledgements."""
    return {
        "GroupId": group,
        "MemberId": member_id,
        "ShareSessionEpoch": epoch,
        "Topics": topic_rows(topic_id, partitions),
        "MaxWaitMs": WAIT_MS,
        "MinBytes": 1,
        "MaxBytes": 1 << 20,
        "MaxRecords": 500,
        "BatchSize": 500,
        "ShareAcquireMode": EXACT_COUNT,
    }


def topic_rows(topic_id, partitions):
    def batches(acknowledgements):
        return [
            {"FirstOffset": first, "LastOffset": last, "AcknowledgeTypes": types}
            for first, last, *types in acknowledgements
        ]

    return [
        {
            "TopicId": topic_id,
            "Partitions": [
                {"PartitionIndex": index, "AcknowledgementBatches": batches(acknowledgements)}
                for index, acknowledgements in partitions.items()
            ],
        }
    ]


def settings_fields(group, settings):
    """Returns the fields of a request that changes these settings of a group, or that describes all."""
    configs = [{"Name": name, "Value": str(value)} for name, value in settings.items()]
    return {
        "Resources": [
            {"ResourceType": GROUP_RESOURCE, "ResourceName": group, "Configs": configs, "ConfigurationKeys": None}
        ]
    }


def jobs_of(response):
    """Returns a job for each acquired offset of a ShareFetch. Its value is None if the response lacks the record."""
    jobs = []
    for row in (row for topic in response["Responses"] for row in topic["Partitions"]):
        sent = {record.offset: record.value and record.value.decode() for record in records_of(row)}
        jobs += [
            Job(offset, acquired["DeliveryCount"], sent.get(offset))
            for acquired in row["AcquiredRecords"]
            for offset in range(acquired["FirstOffset"], acquired["LastOffset"] + 1)
        ]
    return jobs


def records_of(response):
    """Returns all records of a response or of its row, also those that are not acquired."""
    return [
        record
        for data in schemas.values(response, "Records")
        for batch in wire.batches(data or b"")
        for record in records.parse(*batch).records
    ]


def values(jobs):
    return [job.value for job in jobs]
