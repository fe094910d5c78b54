"""Transactions: the steps of each client and of `kafka-transactions`, and a partition that all clients write and read.

A host program keeps its transactional producers by `name`, and uses partition 0 of each topic. Its commands are:

- `transaction_init` with `id`, and optionally `codec` and `timeout_ms`. A producer that will send offsets also gets
  `group` and `input`, because franz-go sends only the positions of a member.
- `transaction_begin`, `transaction_commit`, `transaction_abort` and `transaction_close`.
- `transaction_send` with `topic` and `values`. It waits for the acknowledgements.
- `transaction_offset` with `group`, `input` and `offset`.

The command `values` has no producer. It reads `topic` with an `isolation` level up to the value `last`, and returns the
offset and the value of each record.
"""
import re
from concurrent.futures import ThreadPoolExecutor

from harness.results import until

COMMITTED, UNCOMMITTED = LEVELS = "read_committed", "read_uncommitted"
CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
WRITTEN, READS = "its transactions are read", "reads the others' transactions"
LAST = "last"
# Producers compress only the batches that become smaller.
PADDING = "." * 200
# Time limit for the markers of a transaction that has ended.
VISIBLE_WITHIN_S = 10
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
        s.note(f"{ending} with an offset", new.transact(ending, t, f"{ending} {offset}", offset=offset, **consumed))
        s.outcomes[f"the group's offset after the {ending}"] = s.outcome(s.helper.call("stable_offset", **consumed), int)
    s.note("commit after an abort", new.transact("commit", t, LAST))
    for level in LEVELS:
        s.step(level, "values", topic=t, isolation=level, last=LAST)
    s.note("a timeout above the maximum", Producer(s.client, "slow").call("init", id=s.topic("-slow"), timeout_ms=900_001))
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
    described = s.step("describe", "transactions_describe", id=t, show=lambda row: [
        row["TransactionState"], row["TransactionTimeoutMs"], sorted(row["TopicPartitions"].replace(t, "TOPIC").split(","))])
    s.step("describe-producers", "transactions_producers", topic=t, show=lambda rows: [
        [row["ProducerId"] == (described or {}).get("ProducerId"), row["ProducerEpoch"], row["LastSequence"],
         row["CurrentTransactionStartOffset"]] for row in rows])
    s.step("find-hanging", "transactions_hanging", topic=t)
    s.step("abort at an offset that begins no transaction", "transactions_abort", topic=t, offset=0)
    s.step("abort", "transactions_abort", topic=t, offset=2)
    s.step("describe-producers after the abort", "transactions_producers", topic=t, until=["None"],
           show=lambda rows: [row["CurrentTransactionStartOffset"] for row in rows])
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


def cross(clients, helper, results, prefix, is_ouzel):
    """Lets all clients commit and abort in one partition with each codec. Each client then reads the partition with
    both isolation levels.
    """
    topic = f"{prefix}-all-transactions"
    helper.call("create", topic=topic, partitions=1, replicas=helper.nodes)
    until(True, lambda: "ok" in helper.call("offset", topic=topic, partition=0, at="latest"), VISIBLE_WITHIN_S)
    writers, written = clients, {}
    with ThreadPoolExecutor(len(clients)) as pool:
        for codec in CODECS:
            writers = write_together(pool, writers, results, topic, codec, written)
        closing = Producer(helper, LAST)
        closing.call("init", id=topic)
        closing.transact("commit", topic, LAST)
        closing.call("close")
        # The writers run at the same time, so only the log has their order.
        log = helper.call("values", topic=topic, isolation=UNCOMMITTED, last=LAST).get("ok", [])
        for writer in writers:
            sent = [value for value in written if value.startswith(f"{writer.name}/")]
            results.judge(writer.name, WRITTEN, difference([value for _, value in log if value in sent], sent))
        for reader, responses in zip(clients, pool.map(lambda reader: read_both(reader, topic), clients)):
            for level, response in responses.items():
                if is_ouzel or (reader.name, level) != (NEEDS_ORDER, COMMITTED):
                    fault = misread(reader, level, response, log, written)
                    results.judge(reader.name, READS, fault and f"topic {topic}, {level}: {fault}")
    for client in clients:
        results.cells.setdefault((client.name, WRITTEN), "–")
        if client.name == SHOWS_ALL and results.cells[client.name, READS] == "yes":
            results.cells[client.name, READS] = "shows all records and markers"


def write_together(pool, clients, results, topic, codec, written):
    """Runs two transactions of each client. They overlap with those of all others, and half of them abort. Notes the
    ending of each value in `written`. Returns the clients that have transactions.
    """
    def each(producers, work):
        responses = list(pool.map(work, producers))
        for producer, response in zip(producers, responses):
            if "error" in response:
                results.judge(producer.client.name, WRITTEN, f"topic {topic}, {codec}: {response}")
        return [producer for producer, response in zip(producers, responses) if "ok" in response]

    producers = each([Producer(client, codec) for client in clients],
                     lambda one: one.call("init", id=f"{topic}-{one.client.name}", codec=codec))
    for turn in range(2):
        endings = {one: ("commit", "abort")[(number + turn + CODECS.index(codec)) % 2] for number, one in enumerate(producers)}
        values = {one: [f"{one.client.name}/{codec}/{endings[one]}/{index}{PADDING}" for index in range(3)] for one in producers}
        written.update({value: endings[one] for one in producers for value in values[one]})
        producers = each(producers, lambda one: one.write(topic, *values[one]))
        producers = each(producers, lambda one: one.call(endings[one]))
    return [one.client for one in each(producers, lambda one: one.call("close"))]


def read_both(reader, topic):
    return {level: reader.call("values", topic=topic, isolation=level, last=LAST) for level in LEVELS}


def misread(reader, level, response, log, written):
    """Returns the first fault in the response of a reader, or an empty text."""
    if "ok" not in response:
        return str(response)[:500]
    if reader.name == SHOWS_ALL:
        return difference([row for row in response["ok"] if not MARKER_VALUE.fullmatch(row[1])], log)
    return difference(response["ok"], [row for row in log if level == UNCOMMITTED or written.get(row[1]) != "abort"])


def difference(found, wanted):
    """Returns a description of the first difference of two lists, or an empty text."""
    for index, pair in enumerate(zip([*found, "nothing"], [*wanted, "nothing"])):
        if pair[0] != pair[1]:
            return f"record {index}: expected {pair[1]!r}, got {pair[0]!r}".replace(PADDING, "")
    return ""
