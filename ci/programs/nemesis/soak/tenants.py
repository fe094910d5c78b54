"""The churn of a soak. Each round has a new *tenant*: a user with ACLs, a quota, a topic and a queue of the same name.
Its short-lived clients use new names, and leave everything behind. An operator deletes all that after the round.
"""

import collections
import concurrent.futures
import contextlib
import dataclasses
import functools
import itertools
import os
import random
import re
import subprocess

from harness import brokers, logins, queues, schemas, wire
from harness.group_host import SESSION_MS
from harness.results import until
from programs.nemesis import load, probes
from programs.nemesis.soak import threads

PREFIX = "tenant-"
# The records of one visit exceed the quota.
QUOTA, LINES = "1KiB", "".join(f"{os.urandom(500).hex()}\n" for _ in range(6))
TURN_S, COMMAND_S_MAX = 1.5, 5
# Time limit for the last members to expire.
GONE_WITHIN_S, LOOK_S = 120, 5
# The records of these names give most internal partitions more than the 64 KiB that the journal would carry.
FIRST_NAME_COUNT, FIRST_NAME_LENGTH, FIRST_RECORDS_PER_NAME = 1000, 1000, 6


class Tenants:
    def __init__(self, run):
        self.run, self.cluster, self.operate = run, run.cluster, run.cluster.veterans[0].run
        self.chance, self.numbers = random.Random(f"{run.seed} tenants"), itertools.count()
        # The login of the present tenant, and the kind of a client -> its successes.
        self.login, self.successes = None, collections.Counter()

    @contextlib.contextmanager
    def under_load(self):
        """Runs short-lived clients during the block. Afterwards no tenant is left."""
        visits = [functools.partial(self.visit, client) for client in (self.run_commands, self.send_requests)]
        with threads.repeating(self.run.history, TURN_S, *visits):
            yield
        with self.run.judging_anyway():
            self.judge()

    def visit(self, client):
        if login := self.login:
            client(login, f"{login.user}.{next(self.numbers)}")

    def fill_internal_topics(self):
        """Gives most internal partitions their first segment. With the usual churn, that would take most of the run."""
        self.admit()
        names = [
            f"{self.login.user}.first-{number}".ljust(FIRST_NAME_LENGTH, "-") for number in range(FIRST_NAME_COUNT)
        ]
        offsets = [{"Name": self.login.user, "Partitions": [{"PartitionIndex": 0, "CommittedOffset": 0}]}]
        requests = [
            ("InitProducerId", 1, {"TransactionalId": name, "TransactionTimeoutMs": wire.WITHIN_MS}) for name in names
        ]
        requests += [("OffsetCommit", 7, {"GroupId": name, "Topics": offsets}) for name in names]

        def offer(node):
            with wire.Client(node.bootstrap, probes.RESPONSE_S_MAX, self.login) as client:
                for api, version, fields in requests:
                    if not schemas.errors(client.request(api, version, **fields)):
                        client.pipeline(api, version, [fields] * (FIRST_RECORDS_PER_NAME - 1))

        with concurrent.futures.ThreadPoolExecutor() as pool:
            list(pool.map(offer, self.cluster.nodes))

    def admit(self):
        name = f"{PREFIX}{next(self.numbers)}"
        password = self.operate("user", "create", name).strip()
        self.operate(
            "acl",
            "add",
            "--user",
            name,
            "--operation",
            "all",
            *(f"--{kind}-prefix={name}" for kind in ("topic", "group", "transactional-id")),
        )
        self.operate("quota", "set", "--user", name, "--produce", QUOTA, "--consume", "1MiB")
        self.operate("group", "alter", name, "--config", f"{queues.START}=earliest")
        with wire.Client(self.cluster.bootstrap) as client:
            client.create_topics([name], load.PARTITIONS, self.run.with_tiering(name, load.COMMON).items(), 3)
        self.login = dataclasses.replace(logins.current(), user=name, password=password)

    def dismiss(self):
        login, self.login = self.login, None
        if login:
            self.run.senders.judge(login.user)
            self.operate("topic", "delete", login.user)
            self.operate("user", "delete", login.user)
            self.operate("acl", "delete", "--user", login.user)
            self.operate("quota", "delete", "--user", login.user)
            self.operate("group", "alter", login.user, "--config", f"{queues.START}=")
        self.purge()

    def purge(self):
        """Deletes the idle groups and transactional ids of all tenants. Returns the tenants that held anything."""
        pages = "".join(node.get("/metrics")[1] for node in self.cluster.nodes)
        holders = sorted(set(re.findall(rf'holder="User:({PREFIX}\d+)"', pages)))
        for name in holders:
            # The command fails while a coordinator moves. The next call repeats it.
            with contextlib.suppress(RuntimeError):
                self.operate("user", "purge", name, "--execute")
        return holders

    def judge(self):
        self.dismiss()
        if left := until([], self.purge, GONE_WITHIN_S, LOOK_S):
            self.run.history.note("leaks", f"the deleted users {left} still hold entries after {GONE_WITHIN_S} s")
        print(f"clients of tenants: {dict(self.successes)}")
        if not min(self.successes.values(), default=0):
            self.run.history.note("coverage", f"a client of the tenants has never succeeded: {dict(self.successes)}")

    def run_commands(self, login, name):
        """Runs a producer, a member of a new group, and a worker. They use the native client."""
        environment = {
            "OUZEL_BOOTSTRAP": self.chance.choice(self.cluster.nodes).native,
            "OUZEL_CA_FILE": login.ca,
            "OUZEL_USER": login.user,
            "OUZEL_PASSWORD": login.password,
        }
        commands = {
            "producer": ["produce"],
            "member": ["consume", "--group", name, "--from", "earliest", "--count", "4"],
            "worker": ["consume", "--queue", login.user, "--count", "4"],
        }
        for kind, words in commands.items():
            self.successes[kind] += 0
            with (
                contextlib.suppress(subprocess.TimeoutExpired),
                open(os.path.join(self.run.directory, "tenants.log"), "a") as log,
            ):
                self.successes[kind] += not subprocess.run(
                    [self.cluster.binary, *words, login.user],
                    input=LINES,
                    text=True,
                    env=environment,
                    stdout=subprocess.DEVNULL,
                    stderr=log,
                    timeout=COMMAND_S_MAX,
                ).returncode

    def send_requests(self, login, name):
        """Offers a new transactional id and a new group of each protocol to all nodes. Their members never return."""
        member = {
            "MemberId": brokers.kafka_uuid(),
            "SubscribedTopicNames": [login.user],
            "RebalanceTimeoutMs": SESSION_MS,
            "TopicPartitions": [],
        }
        requests = [
            ("InitProducerId", 1, {"TransactionalId": name, "TransactionTimeoutMs": wire.WITHIN_MS}),
            (
                "JoinGroup",
                0,
                {
                    "GroupId": f"{name}.classic",
                    "SessionTimeoutMs": SESSION_MS,
                    "ProtocolType": "any",
                    "Protocols": [{"Name": "any", "Metadata": b""}],
                },
            ),
            ("ConsumerGroupHeartbeat", 1, {"GroupId": f"{name}.consumer", **member}),
            ("ShareGroupHeartbeat", 1, {"GroupId": f"{name}.share", **member}),
        ]
        for node in list(self.cluster.nodes):
            with contextlib.suppress(OSError), wire.Client(node.bootstrap, probes.RESPONSE_S_MAX, login) as client:
                for api, version, fields in requests:
                    self.successes[api] += not schemas.errors(client.request(api, version, **fields))
