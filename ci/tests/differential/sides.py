"""The two brokers. A request to either returns only when its effects are visible, so no result depends on speed."""

import os
import time
import uuid
from unittest import mock

from harness import brokers, logins, schemas, wire
from harness.transactions.errors import PASSING

SETTLED_WITHIN_S = 120
KAFKA_SETTINGS = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
    "transaction.state.log.num.partitions": 1,
    "share.coordinator.state.topic.num.partitions": 1,
    "controller.quorum.append.linger.ms": 0,
    "group.coordinator.append.linger.ms": 0,
    "group.initial.rebalance.delay.ms": 0,
    # The remaining settings keep timers and background threads from changing the state.
    "broker.session.timeout.ms": 600_000,
    "group.consumer.session.timeout.ms": 600_000,
    "group.consumer.max.session.timeout.ms": 600_000,
    "group.consumer.assignment.interval.ms": 0,
    "group.consumer.assignor.offload.enable": "false",
    "group.share.session.timeout.ms": 600_000,
    "group.share.max.session.timeout.ms": 600_000,
    "group.share.assignment.interval.ms": 0,
    "group.share.assignor.offload.enable": "false",
    "offsets.retention.check.interval.ms": 3_600_000,
    "log.initial.task.delay.ms": 3_600_000,
}
OUZEL_SETTINGS = {
    "group.initial.rebalance.delay.ms": 0,
    "group.consumer.session.timeout.ms": 600_000,
    "group.share.session.timeout.ms": 600_000,
}
# Kafka's controller responds to these requests before the broker has applied the change.
CONTROLLER_APIS = {
    "CreateTopics",
    "DeleteTopics",
    "CreatePartitions",
    "AlterConfigs",
    "IncrementalAlterConfigs",
    "CreateAcls",
    "DeleteAcls",
    "AlterClientQuotas",
}


class Side:
    def __init__(self, address, login=None):
        self.address, self.login = address, login
        self.connect()
        self.versions = {
            schemas.api_names()[row["ApiKey"]]: range(row["MinVersion"], row["MaxVersion"] + 1)
            for row in self.send("ApiVersions", 3, {"ClientSoftwareName": "suites", "ClientSoftwareVersion": "1"})[
                "ApiKeys"
            ]
        }
        for kind in (0, 1):
            self.until(is_success, "FindCoordinator", 3, Key="first", KeyType=kind)
        self.until(is_success, "OffsetFetch", 7, GroupId="first")
        self.until(is_success, "InitProducerId", 4, TransactionalId="first", TransactionTimeoutMs=60_000)

    def connect(self):
        with mock.patch.dict(os.environ):
            if self.login:
                logins.use(self.login)
            self.client = wire.Client(self.address)

    def request(self, api, version, fields):
        response = self.until(lambda found: not PASSING.intersection(schemas.errors(found)), api, version, **fields)
        if api in ("EndTxn", "InitProducerId"):
            self.until(
                lambda found: not found["TransactionStates"],
                "ListTransactions",
                0,
                StateFilters=["PrepareCommit", "PrepareAbort"],
            )
        return response

    def send(self, api, version, fields):
        try:
            return self.client.request(api, version, **fields)
        except ConnectionError:
            self.connect()
            return {"ErrorCode": "disconnect"}
        except TimeoutError as error:
            raise AssertionError(f"{self.address} does not respond to {api} v{version} {fields}") from error

    def until(self, condition, api, version, **fields):
        end = time.monotonic() + SETTLED_WITHIN_S
        while not condition(response := self.send(api, version, fields)):
            assert time.monotonic() < end, f"{self.address} still responds to {api} {fields} with {response}"
            time.sleep(0.005)
        return response


class KafkaSide(Side):
    def request(self, api, version, fields):
        response = super().request(api, version, fields)
        # Kafka applies the first of two equal entries of a quota request, and responds with an error alone.
        if api == "AlterClientQuotas" or (api in CONTROLLER_APIS and 0 in schemas.values(response, "ErrorCode")):
            # One thread applies the metadata, in batches. A change is visible before its batch is wholly applied, so
            # only a second change proves the end of the first batch. Settings and quotas only have to be visible.
            self.change_metadata()
            if not api.endswith(("Configs", "Quotas")):
                self.change_metadata()
        return response

    def change_metadata(self):
        """Changes a quota that no sequence sees, and waits until the broker shows it."""
        rate = uuid.uuid4().int % 2**30 + 1
        entity = {"EntityType": "ip", "EntityName": "192.0.2.1", "Match": "192.0.2.1"}
        self.client.change(
            "AlterClientQuotas",
            1,
            Entries=[{"Entity": [entity], "Ops": [{"Key": "connection_creation_rate", "Value": rate}]}],
        )
        self.until(
            lambda found: schemas.values(found, "Value") == [rate], "DescribeClientQuotas", 1, Components=[entity]
        )


def start_kafka(testbed, settings=None):
    # The optimizing compiler would take more CPU than the requests.
    with mock.patch.dict(os.environ, JAVA_TOOL_OPTIONS="-XX:TieredStopAtLevel=1"):
        kafka = brokers.Kafka(
            testbed.installed.jars(), testbed.mkdir("kafka"), settings=KAFKA_SETTINGS | (settings or {}), node_id=0
        )
        return KafkaSide(testbed.start(kafka).bootstrap)


def start_ouzel(testbed, settings=None):
    """Starts an ouzel with a token, which ACLs need."""
    token = logins.create_token(testbed.binary, os.path.join(testbed.mkdir("token"), "token"))
    broker = testbed.ouzel(shards=2, settings={"token.file": token, **OUZEL_SETTINGS, **(settings or {})})
    return Side(broker.bootstrap, logins.admin_of(testbed.binary, token))


def is_success(response):
    return not schemas.errors(response)
