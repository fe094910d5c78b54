"""The two sides of the comparison: each is a secured cluster with its volumes and its clients."""

import collections
import json
import math
import os
import secrets
import subprocess

from benchmarks import measuring
from benchmarks.compare import cpu
from harness import install, logins, volumes
from harness.kafka_cluster import KafkaCluster
from harness.program import Program
from harness.security.ca import CA
from harness.security.deployment import Deployment

PARTITIONS, CONSUMERS, RECORD_BYTES = 100, 2, 1000
# The topic retains the bytes of this time at the first rate. An age as the limit would empty it between two turns.
RETAINED_S = 60
SOURCES = os.path.dirname(__file__)

# `rate` is the first rate, in records a second. `limits` are those of each volume, or None for plain directories.
Setup = collections.namedtuple("Setup", "nodes shards rate has_keys limits")


def retention_bytes(setup):
    """Returns the bytes that a partition retains, which are also those of a segment."""
    return math.ceil(setup.rate * RECORD_BYTES * RETAINED_S / PARTITIONS / 2**20) << 20


def node_bytes(machine, setup):
    """Returns the disk space for a node: two segments of each partition, and a journal with its reserve."""
    # A segment's file grows by doubling, so it may take twice its size.
    return 2 * 2 * PARTITIONS * retention_bytes(setup) + ((2 * machine.journal_mib + 90 * setup.shards) << 20)


def class_path():
    return install.Installed().compiled("steady-load", f"{SOURCES}/SteadyLoad.java", parts=[f"{SOURCES}/Ledger.java"])


class Side:
    """A running cluster with its clients. All of it ends with `stack`."""

    def __init__(self, stack, machine, setup):
        self.machine, self.setup = machine, setup
        self.sent = 0
        directory = os.path.join(machine.directory, self.name)
        os.mkdir(directory)
        self.volumes = [
            stack.enter_context(volumes.Volume(f"{directory}/volume-{node}", node_bytes(machine, setup), setup.limits))
            for node in range(setup.nodes)
            if setup.limits
        ]
        self.cluster, self.login = self.start(
            stack.enter_context(Deployment(machine.binary, directory, install.Installed()))
        )

        self.clients = Program(
            ["java", "-Xms512M", "-Xmx512M", "-cp", class_path(), "SteadyLoad"],
            f"{directory}/clients.log",
            responds=True,
        )
        stack.callback(self.clients.kill)
        self.clients.start()
        topic = {
            "retention.bytes": retention_bytes(setup),
            "segment.bytes": retention_bytes(setup),
            "min.insync.replicas": setup.nodes // 2 + 1,
        }
        self.send(
            client={"bootstrap.servers": self.cluster.bootstrap, **self.login.java()},
            topic=topic,
            nodes=setup.nodes,
            partitions=PARTITIONS,
            consumers=CONSUMERS,
            recordBytes=RECORD_BYTES,
            hasKeys=setup.has_keys,
        )
        self.receive()

    def turn(self, rate, windows, window_s, is_measured=False):
        """Runs the load. Returns its windows and its costs, and the ledger and the latencies of all turns so far."""
        before = self.counters()
        meter = cpu.Meter(self.cluster.nodes, self.clients)
        self.send(rate=rate, windows=windows, windowMs=round(1000 * window_s), isMeasured=is_measured)
        found = [{**self.receive(), "cores": meter.read(), "rss_bytes": self.rss_bytes()} for _ in range(windows)]
        totals = self.receive()
        self.sent = totals["sent"]

        # The rest of the write-back must not fall into the turn of the other side.
        measuring.run(["sync", "--file-system", *(node.data for node in self.cluster.nodes)])
        return {
            **totals,
            "windows": found,
            "counters": [before, self.counters()],
            "space_bytes": max(map(space_bytes, self.cluster.nodes)),
        }

    def rss_bytes(self):
        if ended := [node for node in self.cluster.nodes if not node.runs()]:
            raise measuring.Missing(f"a node of {self.name} has ended: {install.contents(ended[0].log)[-2000:]}")
        return max(node.memory_bytes() for node in self.cluster.nodes)

    def counters(self):
        """Returns the records so far, and the sums of all volumes. Plain directories share a device, and have none."""
        sums = map(sum, zip(*(volume.counters() for volume in self.volumes)))
        return {"sent": self.sent, **dict(zip(volumes.Counters._fields, sums))}

    def send(self, **fields):
        print(json.dumps(fields), file=self.clients.process.stdin, flush=True)

    def receive(self):
        if line := self.clients.process.stdout.readline():
            return json.loads(line)
        raise measuring.Missing(f"the clients of {self.name} have ended: {install.contents(self.clients.log)[-2000:]}")


class Ouzel(Side):
    name = "ouzel"

    def start(self, deployment):
        cluster = deployment.cluster(
            self.setup.nodes, start=False, disks=self.volumes, shards=self.setup.shards, settings=self.machine.journal
        )
        if self.setup.nodes == 1:
            cluster.nodes[0].stand_alone()
        cluster.start()
        return cluster, logins.admin_of(deployment.binary, deployment.token_file)

    def description(self):
        version = measuring.run([self.machine.binary, "--version"]).splitlines()[0]
        return f"{version} syncs before each acknowledgement, and runs with --shards {self.setup.shards}."


class Kafka(Side):
    name = "Kafka"

    def start(self, deployment):
        ca = CA(deployment, "ca")
        login = logins.Login(ca.file, logins.ADMIN, secrets.token_hex(12), logins.PLAIN)
        users = f'{login.java()["sasl.jaas.config"].removesuffix(";")} user_{login.user}="{login.password}";'
        settings = {
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": ca.issue("kafka"),
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": ca.file,
            **dict.fromkeys(
                [
                    "sasl.enabled.mechanisms",
                    "sasl.mechanism.inter.broker.protocol",
                    "sasl.mechanism.controller.protocol",
                ],
                login.mechanism,
            ),
            **{f"listener.name.{listener}.plain.sasl.jaas.config": users for listener in ("broker", "controller")},
            # By default, a segment stays for up to six minutes beyond its retention.
            "log.retention.check.interval.ms": 5000,
            "log.segment.delete.delay.ms": 5000,
            # The idle controllers would sync during the turns of ouzel.
            "metadata.max.idle.interval.ms": 0,
        }
        cluster = KafkaCluster(
            deployment.installed.jars(), deployment.directory, self.setup.nodes, self.volumes, "SASL_SSL", settings
        )
        # The clients wait for the nodes.
        deployment.own(cluster).spawn()
        return cluster, login

    def description(self):
        java = " ".join(measuring.run(["java", "--version"]).split()[:2])
        return f"Kafka {install.KAFKA} does not sync, which is its default, and has a heap of {self.cluster.nodes[0].heap} on {java}."


def space_bytes(node):
    # Retention may remove a file that `du` has listed, so its exit code does not count.
    done = subprocess.run(
        ["du", "--summarize", "--block-size=1", node.data], capture_output=True, text=True, check=False
    )
    return int(done.stdout.split()[0])
