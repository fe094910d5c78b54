"""The attacks of a user with the presets `producer` and `consumer`, who may also configure its groups. Each one is a
step that a thread repeats.
"""

import contextlib
import itertools
import multiprocessing
import random
import threading
import time

from harness import connections, queues, schemas, wire
from harness.connections import Refused, fetch_fields, produce_fields
from tests.security import costly

USER, PREFIX = "hostile", "own-"
VICTIM = "shop"
# The client id that has a quota. A quota of the whole user would slow the other attacks down.
THROTTLED = "throttled"
# The share groups that exist before the tables are full.
HOARDING_GROUPS = [f"{PREFIX}hoard-{number}" for number in range(4)]
WITHIN_S = 20
PAUSE_S = 0.2
# Time for which an attack keeps the connections that it has opened.
HOLD_S = 8
FORK = multiprocessing.get_context("fork")


class Attacker:
    """A process that runs steps against all nodes at once, until it cannot log in any more.

    Start it before any client of librdkafka, whose threads a fork would lose.
    """

    def __init__(self, nodes, scope, steps):
        self.nodes, self.scope, self.steps = nodes, scope, steps
        self.payloads = Payloads(scope)
        self.counts = {step: FORK.Value("q") for step in steps}
        self.process = FORK.Process(target=self.run, daemon=True)

    def start(self):
        self.process.start()

    def kill(self):
        self.process.kill()
        self.process.join()

    def step_counts(self):
        """Returns how often each step has run to its end."""
        return {step.__name__: count.value for step, count in self.counts.items()}

    def run(self):
        for node, step in itertools.product(self.nodes, self.steps):
            threading.Thread(
                target=self.repeat, args=(Target(node, self.scope, self.payloads), step), daemon=False
            ).start()

    def repeat(self, target, step):
        while True:
            try:
                step(target)
                self.counts[step].value += 1
            except Refused as refusal:
                if refusal.args[0] == connections.AUTHENTICATION_FAILED:
                    return
            except OSError:
                pass
            time.sleep(PAUSE_S)


class Payloads:
    """The bytes that are made before the attack, because that takes seconds."""

    def __init__(self, scope):
        self.large_batch = wire.batch(bytes(900_000))
        self.recompressions = [
            costly.recompression(scope, codec, scope.unpacked_bytes_max).frame for codec in ("gzip", "zstd")
        ]
        self.unfinished = costly.written("Produce", "", **produce_fields(PREFIX + "plain", bytes(16 << 20))).frame[:-1]


class Target:
    """One node, as one attack sees it."""

    def __init__(self, node, scope, payloads):
        self.node, self.scope, self.payloads = node, scope, payloads
        self.tls = node.deployment.tls()
        self.connection = None
        self.numbers = itertools.count(random.randrange(1 << 50))
        # Each node begins with another API, so that a short run has many of them.
        apis = [(costly.of_kafka, api) for api in costly.VERSIONS] + [(costly.of_native, api) for api in costly.NATIVE]
        random.Random(node.id).shuffle(apis)
        self.costly = (request for requests, api in itertools.cycle(apis) for request in requests(api, scope))

    def log_in(self, kind=connections.Kafka):
        return connections.log_in(self.node, USER, kind, tls=self.tls, within_s=WITHIN_S)

    def check_login(self):
        """Fails if the user is deleted, so that the attacks without a login end too."""
        self.send(1, "DescribeCluster", 0, dict)

    def new_name(self):
        return f"{PREFIX}{next(self.numbers)}"

    def hold(self, count, begin):
        """Opens up to `count` connections, lets each begin something, and keeps them for a while."""
        with contextlib.ExitStack() as opened:
            with contextlib.suppress(OSError):
                for _ in range(count):
                    connection = opened.enter_context(self.log_in())
                    connection.socket.settimeout(0.1)
                    with contextlib.suppress(TimeoutError):
                        begin(connection)
            time.sleep(HOLD_S)

    def send(self, count, api, version, fields):
        """Sends `count` requests at once, and keeps the connection. `fields` returns those of the next request."""
        connection, self.connection = self.connection or self.log_in(), None
        connection.socket.sendall(
            b"".join(connection.frame(schemas.request(api, version, fields())) for _ in range(count))
        )
        for _ in range(count):
            connection.next_message()
        self.connection = connection


def send_costly_request(target):
    request = next(target.costly)
    with target.log_in(request.kind) as connection:
        request.send(connection)


def recompress(target):
    frames = itertools.cycle(target.payloads.recompressions)
    target.hold(4, lambda connection: connection.socket.sendall(next(frames)))


def fill_groups(target):
    # Small entries fill the room that the large ones leave.
    for count, size in ((50, 4096), (1, 0)):
        topics = [
            {
                "Name": PREFIX + "wide",
                "Partitions": [{"PartitionIndex": index, "CommittedMetadata": "x" * size} for index in range(count)],
            }
        ]
        target.send(20, "OffsetCommit", 7, lambda topics=topics: {"GroupId": target.new_name(), "Topics": topics})


def fill_members(target):
    for size in (200_000, 1):
        member = {
            "GroupInstanceId": "member",
            "SessionTimeoutMs": 600_000,
            "RebalanceTimeoutMs": 600_000,
            "ProtocolType": "other",
            "Protocols": [{"Name": "any", "Metadata": bytes(size)}],
        }
        target.send(20, "JoinGroup", 5, lambda member=member: {"GroupId": target.new_name(), **member})


def fill_queues(target):
    target.send(
        5,
        "ShareGroupHeartbeat",
        1,
        lambda: {"GroupId": target.new_name(), "MemberId": "member", "SubscribedTopicNames": [PREFIX + "wide"]},
    )


def fill_group_settings(target):
    def fields():
        return {
            "Resources": [queues.settings_fields(target.new_name(), queues.SETTINGS)["Resources"][0] for _ in range(50)]
        }

    target.send(1, "IncrementalAlterConfigs", 1, fields)


def hoard_jobs(target):
    partitions = dict.fromkeys(range(target.scope.partition_count), [])
    groups = iter(HOARDING_GROUPS)

    def begin(connection):
        fields = queues.share_fields(next(groups), "member", queues.OPENING, target.scope.topic_ids["wide"], partitions)
        connection.post("ShareFetch", 2, **fields | {"MaxWaitMs": 600_000, "MaxRecords": 2**31 - 1})

    target.hold(len(HOARDING_GROUPS), begin)


def fill_transactional_ids(target):
    for length in (costly.STRING_BYTES_MAX, 0):
        target.send(
            40,
            "InitProducerId",
            4,
            lambda length=length: {"TransactionalId": target.new_name().ljust(length), "TransactionTimeoutMs": 60_000},
        )


def fill_producers(target):
    def fields():
        batch = wire.batch(b"x", producer=(next(target.numbers), 0, 0))
        partitions = [{"Index": index, "Records": batch} for index in range(target.scope.partition_count)]
        return {"Acks": -1, "TimeoutMs": 30_000, "TopicData": [{"Name": PREFIX + "wide", "PartitionData": partitions}]}

    target.send(10, "Produce", 9, fields)


def fill_topics(target):
    for count in (1000, 1):
        target.send(
            1,
            "CreateTopics",
            7,
            lambda count=count: {
                "Topics": [{"Name": target.new_name(), "NumPartitions": count, "ReplicationFactor": -1}]
            },
        )


def fill_connections(target):
    target.hold(target.node.settings["connections.max"], lambda _: None)
    # The other attacks need connections too.
    time.sleep(2 * HOLD_S)


def exceed_quota(target):
    def begin(connection):
        connection.client_id = THROTTLED
        connection.post("Produce", 9, **produce_fields(PREFIX + "plain", target.payloads.large_batch))

    target.hold(40, begin)


def leave_request_unfinished(target):
    target.hold(8, lambda connection: connection.socket.sendall(target.payloads.unfinished))


def read_no_response(target):
    request = costly.written("Fetch", "", 20, **fetch_fields(PREFIX + "plain", bytes_max=50 << 20))
    target.hold(8, lambda connection: connection.socket.sendall(request.frame))


def fill_audit_log(target):
    target.send(1, "Metadata", 9, lambda: {"Topics": [{"Name": f"foreign-{next(target.numbers)}"} for _ in range(200)]})


def flood_before_login(target):
    target.check_login()
    with connections.connect(target.node, tls=target.tls) as stranger, contextlib.suppress(OSError):
        costly.written("ApiVersions", "", 2000, ClientSoftwareName="suites", ClientSoftwareVersion="1").send(stranger)


def guess_password(target):
    target.check_login()
    with connections.connect(target.node, tls=target.tls) as stranger:
        connections.refusal(lambda: stranger.plain(VICTIM, target.new_name()))


ALL = [
    send_costly_request,
    recompress,
    fill_groups,
    fill_members,
    fill_transactional_ids,
    fill_producers,
    fill_topics,
    fill_connections,
    exceed_quota,
    leave_request_unfinished,
    read_no_response,
    fill_audit_log,
    flood_before_login,
    guess_password,
    fill_queues,
    fill_group_settings,
    hoard_jobs,
]
