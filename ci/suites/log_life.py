"""Checks that a topic keeps and deletes the right records while clients produce and consume. Uses ouzel's command line,
confluent-kafka and Kafka's own tools, with a real broker.

Retention by size and by age, records deleted by request, settings changed for one topic and for the cluster, partitions
added, a topic made anew, kill -9 in between, and `ouzel inspect --verify` beside the running broker. Installs the
clients as ci/clients does. The last line is `N passed, N failed, N skipped`, in checks.
"""
import json
import os
import subprocess
import time

from harness import brokers, command, install
from harness.results import Results

WITHIN_S = 30
VALUE = 100_000 * b"x"


class Life:
    def __init__(self, broker, jars, checks):
        from harness import kafka
        self.kafka, self.broker, self.jars, self.checks = kafka.Client(broker.bootstrap), broker, jars, checks
        self.range = self.kafka.range

    def tool(self, name, *words):
        """Runs one of Kafka's tools. Returns whether it succeeds."""
        done = subprocess.run(["java", "-Xmx256M", "-XX:TieredStopAtLevel=1", "-cp", os.path.join(self.jars, "*"),
                               f"org.apache.kafka.tools.{name}", "--bootstrap-server", self.broker.bootstrap, *words],
                              capture_output=True, text=True, timeout=120)
        if done.returncode:
            print(done.stdout + done.stderr)
        return done.returncode == 0

    def produce(self, topic, count, value=VALUE, partition=0, keys=(None,)):
        """Produces records with the current time, which get the keys in turn. Returns their offsets, or their errors.
        """
        records = [{"value": value, "key": keys[index % len(keys)], "partition": partition} for index in range(count)]
        return self.kafka.send(topic, records, **{"linger.ms": 0, "batch.num.messages": 1})

    def until(self, topic, holds):
        """Waits until `holds` accepts the first and the next offset of a topic, but not longer than the time limit.
        Returns both offsets.
        """
        end = time.monotonic() + WITHIN_S
        while not holds(*self.range(topic)) and time.monotonic() < end:
            time.sleep(0.1)
        return self.range(topic)

    def first_read(self, topic, offset, reset):
        """Returns the offset of the first record that a consumer gets if it begins at `offset`, or the name of the
        error.
        """
        from confluent_kafka import TopicPartition
        consumer = self.kafka.consumer(**{"auto.offset.reset": reset})
        try:
            consumer.assign([TopicPartition(topic, 0, offset)])
            message = consumer.poll(WITHIN_S)
            return None if message is None else message.error().name() if message.error() else message.offset()
        finally:
            consumer.close()

    def by_size(self):
        print("retention by size, set by ouzel's command line")
        configs = ("segment.bytes=1MiB", "retention.bytes=2MiB")
        self.broker.run("topic", "create", "sized", *flags("--config", configs))
        self.checks.equal("60 records are acknowledged", self.produce("sized", 60), list(range(60)))
        low, high = self.until("sized", lambda low, _: low >= 30)
        self.checks.equal("the oldest segments go and 2 MiB stay", (30 <= low <= 40, high), (True, 60))
        self.checks.equal("a consumer of deleted records goes on at the beginning", self.first_read("sized", 0, "earliest"), low)
        self.checks.equal("or gets an error", self.first_read("sized", 0, "error"), "_AUTO_OFFSET_RESET")
        self.broker.kill()
        self.broker.start()
        self.checks.equal("the beginning is the same after kill -9", self.range("sized"), (low, high))

    def by_age(self):
        print("retention by age, set by Kafka's tools for one topic and for the cluster")
        created = self.tool("TopicCommand", "--create", "--topic", "aged", "--config", "retention.ms=2000")
        self.checks.check(created, "kafka-topics creates the topic")
        self.broker.run("topic", "create", "follows")
        self.broker.run("topic", "create", "kept", "--config", "retention.ms=-1")
        for topic in ("aged", "follows", "kept"):
            self.produce(topic, 5, b"old")
        self.checks.equal("all records of a quiet topic go", self.until("aged", lambda low, _: low == 5), (5, 5))
        self.checks.equal("the next record has the next offset", self.produce("aged", 1, b"new"), [5])
        self.checks.equal("a topic that follows the cluster keeps its records for a week", self.range("follows"), (0, 5))
        changed = self.tool("ConfigCommand", "--entity-type", "brokers", "--entity-default", "--alter", "--add-config", "log.retention.ms=1000")
        self.checks.check(changed, "kafka-configs changes the cluster")
        self.checks.equal("the topic follows it", self.until("follows", lambda low, _: low == 5), (5, 5))
        self.checks.equal("one that says otherwise does not", self.range("kept"), (0, 5))
        self.tool("ConfigCommand", "--entity-type", "brokers", "--entity-default", "--alter", "--delete-config", "log.retention.ms")

    def by_hand(self):
        print("records deleted by request, partitions added, the topic made anew")
        self.broker.run("topic", "create", "orders")
        self.produce("orders", 10, b"x")
        request = os.path.join(self.broker.directory, "delete.json")
        with open(request, "w") as file:
            json.dump({"partitions": [{"topic": "orders", "partition": 0, "offset": 4}], "version": 1}, file)
        self.checks.check(self.tool("DeleteRecordsCommand", "--offset-json-file", request), "kafka-delete-records deletes")
        self.checks.equal("the first offset is the one that was asked for", self.range("orders"), (4, 10))
        grown = self.tool("TopicCommand", "--alter", "--topic", "orders", "--partitions", "3")
        self.checks.check(grown, "kafka-topics adds partitions")
        self.checks.equal("a new partition begins at 0", self.produce("orders", 2, b"y", partition=2), [0, 1])
        self.broker.run("topic", "delete", "orders")
        self.broker.run("topic", "create", "orders")
        self.checks.equal("a topic made anew begins at 0", self.produce("orders", 1, b"z"), [0])

    def read(self, topic):
        """Returns the offset, key and value length of all records."""
        return [(message.offset(), message.key().decode(), message.value() and len(message.value())) for message in self.kafka.messages(topic)[0]]

    def by_key(self):
        print("compaction, set by Kafka's tools")
        configs = ("cleanup.policy=compact", "segment.bytes=1048576", "min.cleanable.dirty.ratio=0.1", "delete.retention.ms=1000")
        created = self.tool("TopicCommand", "--create", "--topic", "prices", *flags("--config", configs))
        self.checks.check(created, "kafka-topics creates a compacted topic")
        self.checks.equal("a record without a key is refused", self.produce("prices", 1, b"x"), ["INVALID_RECORD"])
        self.produce("prices", 10, keys=("gone",))
        self.produce("prices", 1, None, keys=("gone",))
        self.produce("prices", 60, keys=("bread", "milk", "salt"))
        self.checks.equal("the log becomes smaller", self.bytes_below("prices", 25 * len(VALUE)), True)
        # After this time the tombstone may be removed.
        time.sleep(1.1)
        self.checks.equal("more records are acknowledged", self.produce("prices", 60, keys=("bread", "milk", "salt")), list(range(71, 131)))
        self.checks.equal("and compacted with the others", self.bytes_below("prices", 25 * len(VALUE)), True)
        for when in ("", " after kill -9"):
            found = self.read("prices")
            self.checks.equal("the latest record of each key is there" + when, found[-3:], [(128, "bread", 100000), (129, "milk", 100000), (130, "salt", 100000)])
            self.checks.equal("offsets and their order stay" + when, [offset for offset, *_ in found], sorted({offset for offset, *_ in found}))
            if when:
                self.checks.equal("most others are gone, and the deleted key too", (len(found) < 25, [row for row in found if row[1] == "gone"]), (True, []))
            self.broker.kill()
            self.broker.start()
        self.broker.run("topic", "alter", "prices", *flags("--config", ("retention.bytes=10000000", "cleanup.policy=compact,delete")))
        self.checks.equal("ouzel topic alter adds deletion", self.kafka.config("prices", "cleanup.policy"), "compact,delete")

    def bytes_below(self, topic, most):
        """Returns whether the only partition of a topic becomes smaller than `most` bytes."""
        end, found = time.monotonic() + WITHIN_S, most
        while found >= most and time.monotonic() < end:
            time.sleep(0.1)
            found = json.loads(self.broker.run("topic", "describe", topic, "--json"))["partitions"][0]["bytes"]
        return found < most

    def paced(self):
        print("a budget for disk work that can wait: 4 MiB a second for each shard")
        self.broker.run("topic", "create", "paced")
        self.produce("paced", 160)
        self.broker.stop()
        self.broker.settings["background.bytes.per.second.max"] = "8MiB"
        self.broker.start()
        started = time.monotonic()
        self.checks.equal("all old records are read", len(self.kafka.messages("paced")[0]), 160)
        self.checks.equal("16 MB take more than 3 s", time.monotonic() - started > 3, True)

    def inspected(self):
        print("the data directory, beside the running broker")
        done = subprocess.run([self.broker.binary, "inspect", "--verify", self.broker.data], capture_output=True, text=True, timeout=60)
        self.checks.equal("ouzel inspect --verify finds no damage", done.returncode, 0)
        if done.returncode:
            print(done.stdout[-2000:] + done.stderr[-2000:])


def flags(flag, values):
    return [word for value in values for word in (flag, value)]


def main():
    asked, results = command.parser("ci/log-life", __doc__).parse_args(), Results()
    command.prepare_clients()
    installed = install.Installed()
    try:
        installed.use()
        jars = installed.jars()
    except install.Unavailable as why:
        results.fail(why)
        return results.end()
    binary = command.ouzel(asked.profile)
    with results.directory("log-life", asked.keep) as directory:
        broker = brokers.Ouzel(binary, directory, shards=2, settings={"log.retention.check.interval.ms": 100})
        broker.start()
        try:
            life = Life(broker, jars, results)
            for part in (life.by_size, life.by_age, life.by_hand, life.by_key, life.paced, life.inspected):
                part()
        finally:
            broker.stop()
    return results.end()
