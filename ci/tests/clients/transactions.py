"""Transactions: the steps of each client and of `kafka-transactions`, and a partition that all clients write and read.

A host program keeps its transactional producers by `name`, and uses partition 0 of each topic. Its commands are:

- `transaction_init` with `id`, and optionally `codec` and `timeout_ms`. A producer that will send offsets also gets
  `group` and `input`, because franz-go sends only the positions of a member.
- `transaction_begin`, `transaction_commit`, `transaction_abort` and `transaction_close`.
- `transaction_send` with `topic` and `values`. It waits for the acknowledgements.
- `transaction_offset` with `group`, `input` and `offset`.

The command `values` has no producer. It reads `topic` with an `isolation` level up to the value `last`, and returns the
offset and the value of each record.

The Java, Go and native clients have no such commands of their own. driven.py runs them on their transactors.
"""

import re
from concurrent.futures import ThreadPoolExecutor

from .libraries import CODECS, wait_until_open

COMMITTED, UNCOMMITTED = LEVELS = "read_committed", "read_uncommitted"
LAST = "last"
# Producers compress only the batches that become smaller.
PADDING = "." * 200
# The reader of kafka-go shows markers and aborted records at both levels, with Apache Kafka as well.
SHOWS_ALL = "kafka-go"
MARKER_VALUE = re.compile("\0\0....", re.DOTALL)
# kafkajs needs the aborted transactions of a fetch response in the order of their first offsets. Apache Kafka sends
# them in the order of their markers, so kafkajs shows aborted records of transactions that overlap.
NEEDS_ORDER = "kafkajs"


class Producer:
    """A transactional producer in a host program. Each method stops at a failure, and returns the last response."""

    def __init__(self, client, name):
        self.client, self.name = client, name

    def call(self, action, **arguments):
        return self.client.call(f"transaction_{action}", name=self.name, **arguments)

    def write(self, topic, *values):
        """Begins a transaction, and sends the values."""
        response = self.call("begin")
        return self.call("send", topic=topic, values=values) if "ok" in response else response

    def transact(self, ending, topic, *values, **offset):
        """Runs a whole transaction. `ending` is `commit` or `abort`."""
        response = self.write(topic, *values)
        if offset and "ok" in response:
            response = self.call("offset", **offset)
        return self.call(ending) if "ok" in response else response


def transaction_steps(s):
    """Commits, aborts, fences a producer and sends offsets."""
    t, old, new = s.topic(), Producer(s.client, "old"), Producer(s.client, "new")
    consumed = {"group": t, "input": s.topic("-input")}
    if not s.note("init", old.call("init", id=t)):
        return
    s.made(t, 1)
    s.filled(consumed["input"], 10)
    s.note("send", old.write(t, "a", "b"))
    s.outcomes["visible while it is open"] = visible(s.helper, t)
    s.note("commit", old.call("commit"))
    s.note("abort", old.transact("abort", t, "aborted"))
    s.note("send again", old.write(t, "fenced"))
    s.note("init of a successor", new.call("init", id=t, **consumed))
    s.note("commit of the fenced producer", old.call("commit"))
    for ending, offset in (("commit", 3), ("abort", 7)):
        s.note(f"{ending} with an offset", new.transact(ending, t, f"{ending}-{offset}", offset=offset, **consumed))
        s.outcomes[f"the group's offset after the {ending}"] = s.outcome(
            s.helper.call("stable_offset", **consumed), int
        )
    s.note("commit after an abort", new.transact("commit", t, LAST))
    for level in LEVELS:
        s.step(level, "values", topic=t, isolation=level, last=LAST)
    s.note(
        "a timeout above the maximum", Producer(s.client, "slow").call("init", id=s.topic("-slow"), timeout_ms=900_001)
    )
    old.call("close")
    new.call("close")


def tool_steps(s):
    """Looks at an open transaction of the helper with `kafka-transactions`, and aborts it."""
    t, other, producer = s.topic(), s.topic("-other"), Producer(s.helper, "inspected")
    s.step("describe an id that is not there", "transactions_describe", id=s.topic("-absent"))
    if not s.can:
        return
    s.made(t, 1)
    s.made(other, 1)
    producer.call("init", id=t)
    producer.transact("commit", t, "committed")
    producer.write(t, "open")
    producer.call("send", topic=other, values=["open"])
    s.step("list", "transactions_list", lambda states: states.get(t))
    described = s.step(
        "describe",
        "transactions_describe",
        id=t,
        show=lambda row: [
            row["TransactionState"],
            row["TransactionTimeoutMs"],
            sorted(row["TopicPartitions"].replace(t, "TOPIC").split(",")),
        ],
    )
    s.step(
        "describe-producers",
        "transactions_producers",
        topic=t,
        show=lambda rows: [
            [
                row["ProducerId"] == (described or {}).get("ProducerId"),
                row["ProducerEpoch"],
                row["LastSequence"],
                row["CurrentTransactionStartOffset"],
            ]
            for row in rows
        ],
    )
    s.step("find-hanging", "transactions_hanging", topic=t)
    s.step("abort at an offset that begins no transaction", "transactions_abort", topic=t, offset=0)
    s.step("abort", "transactions_abort", topic=t, offset=2)
    s.step(
        "describe-producers after the abort",
        "transactions_producers",
        topic=t,
        until=["None"],
        show=lambda rows: [row["CurrentTransactionStartOffset"] for row in rows],
    )
    commit = s.outcome(producer.call("commit"), lambda _: "done")
    producer.call("close")
    # The next transaction of the id begins after the markers of this one.
    producer.call("init", id=t)
    producer.write(t, LAST)
    producer.call("send", topic=other, values=[LAST])
    producer.call("commit")
    producer.call("close")
    s.outcomes["the aborted partition"] = visible(s.helper, t, LAST)
    s.outcomes["a commit after the abort, and its other partition"] = [commit, visible(s.helper, other, LAST)]


def visible(helper, topic, last=None):
    """Returns the committed values. Without `last`, the helper reads up to the last stable offset."""
    response = helper.call("values", topic=topic, isolation=COMMITTED, last=last)
    return [value for _, value in response["ok"]] if "ok" in response else response


class SharedPartition:
    """A partition in which all clients commit and abort at the same time, with each codec."""

    def __init__(self, topic, helper):
        self.topic = topic
        self.helper = helper
        # The ending of the transaction of each value.
        self.endings = {}
        # The first failed response of each writer.
        self.errors = {}
        # The offset and the value of each record. The writers run at the same time, so only the log has their order.
        self.log = []

    def fill(self, writers):
        self.helper.call("create", topic=self.topic, partitions=1, replicas=self.helper.nodes)
        wait_until_open(self.helper, self.topic, 1)
        for codec in CODECS:
            self.write_together([Producer(writer, codec) for writer in writers], codec)

        closing = Producer(self.helper, LAST)
        closing.call("init", id=self.topic)
        closing.transact("commit", self.topic, LAST)
        closing.call("close")
        self.log = self.read(self.helper, UNCOMMITTED)

    def read(self, reader, level):
        response = reader.call("values", topic=self.topic, isolation=level, last=LAST)
        assert "ok" in response, f"{reader.name} does not read {self.topic}: {response}"
        return response["ok"]

    def write_together(self, producers, codec):
        """Runs two transactions of each producer. They overlap with those of all others, and half of them abort."""
        self.each(producers, lambda one: one.call("init", id=f"{self.topic}-{one.client.name}", codec=codec))
        for turn in range(2):
            endings = {
                one: ("commit", "abort")[(number + turn + CODECS.index(codec)) % 2]
                for number, one in enumerate(producers)
            }
            values = {
                one: [f"{one.client.name}/{codec}/{endings[one]}/{index}{PADDING}" for index in range(3)]
                for one in producers
            }
            self.endings.update({value: endings[one] for one in producers for value in values[one]})
            self.each(producers, lambda one: one.write(self.topic, *values[one]))
            self.each(producers, lambda one: one.call(endings[one]))
        self.each(producers, lambda one: one.call("close"))

    def each(self, producers, work):
        """Runs `work` at the same time for the producers of all writers that have not failed."""
        healthy = [one for one in producers if one.client.name not in self.errors]
        with ThreadPoolExecutor(len(producers)) as pool:
            for one, response in zip(healthy, pool.map(work, healthy)):
                if "ok" not in response:
                    self.errors[one.client.name] = f"codec {one.name}: {response}"
