"""Measures transactions of one record, back to back, beside Apache Kafka. Judges no speed: that needs a release build
on a quiet machine. The brokers take turns, and each figure is the median of the rounds.
"""

import collections
import contextlib
import os
import statistics
import time

from harness import command, install, wire
from harness.kafka_cluster import KafkaCluster
from harness.program import Jvm
from harness.results import Results, table
from harness.transactions import frames, launch
from harness.transactions.client import Client
from harness.transactions.producer import Producer

SOURCE = os.path.join(os.path.dirname(__file__), "BackToBack.java")
# Rounds that warm the JVMs up, rounds that count, and the seconds of a round.
Plan = collections.namedtuple("Plan", "warm_up rounds seconds")
WHOLE, SHORT = Plan(5, 7, 2), Plan(0, 1, 0.5)
JAVA, PLAIN = "Java client, transactions per second", "plain produce, ms"
TRANSACTION = {protocol: f"transaction of protocol {protocol}, ms" for protocol in (1, 2)}


def main():
    parser = command.parser("bench/transactions", __doc__)
    parser.add_argument("--nodes", type=int, help="nodes of each broker (default: 1 and 3)")
    parser.add_argument("--shards", type=int, default=launch.SHARDS, help="shards of each node (default: %(default)s)")
    parser.add_argument("--short", action="store_true", help="short rounds, whose figures mean little")
    asked = parser.parse_args()

    install.Installed().use()
    command.prepared("install_programs", "java:default-jdk-headless", "mvn:maven")
    binary = command.ouzel(asked.profile)

    results = Results()
    with results.directory("transactions", asked.keep) as directory:
        run(results, binary, directory, asked)
    return results.end()


def run(results, binary, directory, asked):
    command.refuse_memory(directory)
    plan, installed = SHORT if asked.short else WHOLE, install.Installed()
    class_path = installed.compiled("back-to-back", SOURCE)
    for count in [asked.nodes] if asked.nodes else [1, 3]:
        with contextlib.ExitStack() as stack:
            ouzel = launch.started(binary, os.path.join(directory, f"ouzel-{count}"), count, asked.shards)
            ours = stack.enter_context(ouzel).bootstrap
            kafka = KafkaCluster(installed.jars(), os.path.join(directory, f"kafka-{count}"), count)
            stack.callback(kafka.kill)
            kafka.start()
            sides = [
                Side(stack, bootstrap, class_path, directory, plan.seconds) for bootstrap in (ours, kafka.bootstrap)
            ]
            for number in range(plan.warm_up + plan.rounds):
                for side in sides[:: 1 if number % 2 else -1]:
                    side.round()
            report(count, *(side.medians(plan.warm_up) for side in sides))
            for name, side in zip(("ouzel", "Apache Kafka"), sides):
                stored = side.stored()
                results.check(
                    stored == side.committed,
                    f"{name} on {count} node(s) has {stored} of the Java client's {side.committed} records",
                )


def report(count, ours, theirs):
    def cell(figures, name):
        return f"{figures[name]:,.2f}" + (
            f", {figures[name] / figures[PLAIN]:.1f} x plain" if name in TRANSACTION.values() else ""
        )

    rows = [[name, cell(ours, name), cell(theirs, name), f"{ours[name] / theirs[name]:.2f} x"] for name in ours]
    print(table([[f"{count} node(s)", "ouzel, with fsync", "Apache Kafka, without", "ouzel / Kafka"], *rows]))


class Side:
    """The producers of one broker. Those of the suite repeat a request at once after CONCURRENT_TRANSACTIONS."""

    def __init__(self, stack, bootstrap, class_path, directory, seconds):
        self.client, self.seconds = Client(bootstrap), seconds
        self.figures, self.committed = collections.defaultdict(list), 0
        self.topic, other = self.client.create(), self.client.create()
        arguments = [bootstrap, self.topic, str(int(1000 * seconds))]
        self.java = Jvm(
            "BackToBack",
            class_path,
            os.path.join(directory, f"{self.topic}.log"),
            arguments,
            flags=["-XX:TieredStopAtLevel=4"],
            responds=True,
        )
        self.java.start()
        stack.callback(self.java.kill)
        self.workers = {
            name: frames.Worker(Producer(self.client, protocol).init(), other) for protocol, name in TRANSACTION.items()
        }
        plain = self.client.must(self.client.any_node, "InitProducerId", 4, TransactionalId=None)["ProducerId"]
        self.workers[PLAIN] = frames.Worker(Producer(self.client, 2).but(name=None, id=plain, epoch=0), other)

    def round(self):
        lines = self.java.ask()
        if not lines:
            raise RuntimeError(f"the Java client has ended; its log: {self.java.log}")
        count, nanoseconds = map(int, lines[0].split())
        self.committed += count
        self.figures[JAVA].append(count * 1e9 / nanoseconds)
        for name, worker in self.workers.items():
            self.figures[name].append(self.mean_ms(worker, name != PLAIN))

    def mean_ms(self, worker, is_transaction):
        began, count = time.monotonic(), 0
        while (seconds := time.monotonic() - began) < self.seconds / 2:
            frames.produce([worker], [(0, count)], wire.TRANSACTIONAL * is_transaction)
            if is_transaction:
                frames.end([worker], [True])
            count += 1
        return 1000 * seconds / count

    def medians(self, skipped):
        return {name: statistics.median(values[skipped:]) for name, values in self.figures.items()}

    def stored(self):
        return len(self.client.settled(self.topic))
