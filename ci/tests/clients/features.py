"""Features of clients other than producing and consuming in bulk. Each feature is a list of steps. Their outcomes are
compared with those that the same client has with Apache Kafka (expected.json): a value, an error code, or the client's
own refusal.
"""

import re
import time
from concurrent.futures import ThreadPoolExecutor

from harness import results
from harness.hosts.records import expected

from .libraries import CODECS, wait_until_open
from .transactions import tool_steps, transaction_steps

FEATURES = {}
# The outcome of a step that the client does not have.
UNSUPPORTED = "no such thing"
COMPLETED = "Reassignment of partition TOPIC-0 is completed."
# A rate in bytes per second, and records that take minutes at that rate.
THROTTLE, THROTTLED_RECORDS = 1024, 4000
# The outcomes on a cluster, where a throttled partition still moves. A single broker has nothing to move.
WHILE_MOVING = {
    ("reassign", "--list, throttled"): True,
    ("reassign", "--verify, throttled"): ["Reassignment of partition TOPIC-0 is still in progress."],
    ("reassign", "--cancel"): [
        "Successfully cancelled partition reassignment for: TOPIC-0",
        "None of the specified partition moves are active.Clearing broker-level throttles on BROKERS",
        "Clearing topic-level throttles on topic TOPIC",
    ],
}


def feature(function):
    FEATURES[function.__name__.replace("_", " ")] = function
    return function


class Steps:
    """The steps of one feature for one client, in topics of its own."""

    def __init__(self, client, helper, prefix, base):
        self.client, self.helper, self.prefix, self.base = client, helper, prefix, base
        self.outcomes, self.can = {}, False

    def topic(self, suffix=""):
        return f"{self.prefix}{suffix}"

    def step(self, title, verb, show=lambda value: value, until=None, **arguments):
        """Runs a step and stores its outcome under a title. If `until` is given, the step is repeated until it has
        that outcome, because earlier changes may not be visible yet (Kafka announces a change of a topic a moment
        after its response).
        """
        if verb == "create":
            arguments.setdefault("replicas", self.helper.nodes)
        deadline = time.monotonic() + results.WITHIN_S
        while True:
            response = self.client.call(verb, **arguments)
            outcome = self.outcome(response, show)
            if until is None or outcome in (until, UNSUPPORTED) or time.monotonic() > deadline:
                break
            time.sleep(0.25)
        if outcome != UNSUPPORTED:
            self.can = True
        self.outcomes[title] = outcome
        return response.get("ok")

    def note(self, title, response):
        """Stores the outcome of a response that has no value. Returns whether it is a success."""
        self.outcomes[title] = self.outcome(response, done)
        self.can |= "unsupported" not in response
        return "ok" in response

    def outcome(self, response, show):
        if "unsupported" in response:
            return UNSUPPORTED
        if "error" in response:
            error = response["error"]
            if error["code"] is not None:
                return f"error {error['code']}"
            # The client's own message, without the parts that differ from run to run.
            text = error["text"].replace(self.prefix, "TOPIC").replace(self.client.bootstrap, "BROKER")
            # librdkafka reports the broker's refusal, or an error of its own if the refusal arrived before the message.
            text = re.sub(
                r"% ERROR: Failed to produce message \(\d+ bytes\): Local: Unknown topic",
                "% Delivery failed for message: Broker: Invalid topic",
                text,
            )
            return "error: " + re.sub(r"0x[0-9a-f]+|\b\d{5,}\b", "N", text.partition("\n")[0])[:160]
        return show(response["ok"])

    def made(self, topic, partitions=2, replicas=None, **configs):
        """Creates a topic for the next steps. The helper creates it, because the creation is not under test."""
        spelled = {name.replace("_", "."): value for name, value in configs.items()}
        replicas = replicas or self.helper.nodes
        response = self.helper.call("create", topic=topic, partitions=partitions, replicas=replicas, configs=spelled)
        if "error" in response:
            self.outcomes["topic made for it"] = self.outcome(response, str)
            return
        wait_until_open(self.helper, topic, partitions)

    def filled(self, topic, count=200, partitions=1, replicas=None):
        self.made(topic, partitions, replicas)
        response = self.helper.call("produce", topic=topic, count=count, seed=7, base=self.base, partitions=partitions)
        if "error" in response:
            self.outcomes["records made for it"] = self.outcome(response, str)


def done(_):
    return "done"


def partition_rows(found):
    return [[p["id"], p["replicas"], p["isr"], p["leader"] >= 0] for p in found["partitions"]]


def on_cluster(name, step, outcome, nodes):
    """Converts an outcome of a feature on one broker to the outcome on a cluster: more brokers, more replicas, and a
    reassignment that takes time.
    """
    if (name, step) in WHILE_MOVING and nodes > 1:
        return WHILE_MOVING[name, step]
    if name != "list and describe" or isinstance(outcome, (str, bool)):
        return outcome
    if isinstance(outcome, dict):
        return outcome | {"brokers": outcome["brokers"] * nodes}
    return [[index, replicas * nodes, in_sync * nodes, has_leader] for index, replicas, in_sync, has_leader in outcome]


@feature
def create(s):
    t = s.topic()
    s.step("a topic of 3 partitions", "create", done, topic=t, partitions=3, configs={"max.message.bytes": "200000"})
    s.step("again", "create", done, topic=t, partitions=3)
    s.step("illegal name", "create", done, topic="not legal!", partitions=1)
    s.step("name of 250 letters", "create", done, topic="x" * 250, partitions=1)
    s.step("the name ..", "create", done, topic="..", partitions=1)
    s.step("a name that differs by . for _", "create", done, topic=t.replace("-", "."), partitions=1)
    s.step("0 partitions", "create", done, topic=t + "-none", partitions=0)
    s.step("more replicas than brokers", "create", done, topic=t + "-two", partitions=1, replicas=s.helper.nodes + 1)
    s.step("unknown config", "create", done, topic=t + "-odd", partitions=1, configs={"no.such.thing": "1"})
    s.step("config out of range", "create", done, topic=t + "-range", partitions=1, configs={"max.message.bytes": "-1"})
    s.step("default count of partitions", "create", done, topic=t + "-default", partitions=-1, replicas=-1)


@feature
def list_and_describe(s):
    s.made(s.topic(), 3)
    s.step("the topic is listed", "list", lambda names: s.topic() in names)
    s.step("its partitions", "describe", partition_rows, topic=s.topic())
    s.step("a topic that is not there", "describe", partition_rows, topic=s.topic("-absent"))
    s.step("the cluster", "cluster")


@feature
def grow(s):
    s.filled(s.topic(), partitions=2)
    s.step("from 2 to 5 partitions", "grow", done, topic=s.topic(), partitions=5)
    if not s.can:
        return
    s.step("described", "describe", until=5, show=lambda found: len(found["partitions"]), topic=s.topic())
    s.step("to fewer", "grow", done, topic=s.topic(), partitions=3)
    s.step("to the same", "grow", done, topic=s.topic(), partitions=5)
    s.step("a topic that is not there", "grow", done, topic=s.topic("-absent"), partitions=3)
    s.step("a new partition is empty", "offset", until=0, topic=s.topic(), partition=4, at="latest")


@feature
def configs(s):
    t = s.topic()
    s.made(t)
    for name in ("max.message.bytes", "cleanup.policy", "compression.type", "message.timestamp.type", "retention.ms"):
        s.step(f"default of {name}", "config_get", topic=t, name=name)
    s.step("set", "config_set", done, topic=t, name="max.message.bytes", value="100000")
    s.step("is set", "config_get", topic=t, name="max.message.bytes")
    s.step("set an unknown one", "config_set", done, topic=t, name="no.such.thing", value="1")
    s.step("set nonsense", "config_set", done, topic=t, name="max.message.bytes", value="many")
    s.step(
        "replace all (AlterConfigs)",
        "config_replace",
        done,
        topic=t,
        name="message.timestamp.type",
        value="LogAppendTime",
    )
    s.step("the earlier setting", "config_get", topic=t, name="max.message.bytes")
    s.step("the new setting", "config_get", topic=t, name="message.timestamp.type")
    s.step("set retention.ms", "config_set", done, topic=t, name="retention.ms", value="86400000")
    s.step("a topic that is not there", "config_get", topic=s.topic("-absent"), name="max.message.bytes")


@feature
def offsets(s):
    t = s.topic()
    s.filled(t)
    for at in ("earliest", "latest", "max"):
        s.step(at, "offset", topic=t, partition=0, at=at)
    for title, time_ms in (("by time", 50), ("before all", -1000), ("between", 52), ("after all", 100_000)):
        s.step(title, "offset", topic=t, partition=0, at=str(s.base + time_ms))
    s.made(t + "-empty", 1)
    s.step("of an empty partition by time", "offset", topic=t + "-empty", partition=0, at=str(s.base))
    s.step("a partition that is not there", "offset", topic=t, partition=9, at="latest")


@feature
def seek(s):
    t = s.topic()
    s.filled(t)
    for offset in (0, 1, 73, 199):
        s.step(
            f"offset {offset}", "fetch", lambda found: found and found["offset"], topic=t, partition=0, offset=offset
        )
    s.step("offset beyond the end", "fetch", lambda found: found and found["offset"], topic=t, partition=0, offset=5000)


@feature
def delete_records(s):
    t = s.topic()
    s.filled(t)
    s.step("before offset 100", "delete_records", topic=t, partition=0, before=100)
    if not s.can:
        return
    s.step("earliest", "offset", topic=t, partition=0, at="earliest")
    s.step(
        "deleted records are out of range",
        "fetch",
        lambda found: found and found["offset"],
        topic=t,
        partition=0,
        offset=10,
    )
    s.step("the first that is left", "fetch", lambda found: found and found["offset"], topic=t, partition=0, offset=100)
    s.step("beyond the end", "delete_records", topic=t, partition=0, before=5000)
    s.step("all", "delete_records", topic=t, partition=0, before=-1)
    s.step("earliest then", "offset", topic=t, partition=0, at="earliest")
    s.step("latest", "offset", topic=t, partition=0, at="latest")


@feature
def idempotent(s):
    t = s.topic()
    s.made(t)
    s.step(
        "500 records",
        "produce",
        topic=t,
        count=500,
        seed=9,
        base=s.base,
        partitions=2,
        profile=s.client.profile,
        idempotent=True,
    )
    if not s.can:
        return
    s.outcomes["as sent"] = as_sent(s, t, 500, 9)


@feature
def transactions(s):
    transaction_steps(s)


@feature
def transactions_tool(s):
    tool_steps(s)


@feature
def acks(s):
    t = s.topic()
    for level in ("1", "0"):
        s.made(f"{t}-{level}")
        s.step(
            f"acks {level}",
            "produce",
            topic=f"{t}-{level}",
            count=300,
            seed=3,
            base=s.base,
            partitions=2,
            profile=s.client.profile,
            acks=level,
            idempotent=False,
        )
        s.outcomes[f"acks {level}, as sent"] = as_sent(s, f"{t}-{level}", 300, 3)


def as_sent(s, topic, count, seed):
    """Returns whether the helper finds the records that the client sent. Records with acks=0 may arrive later."""
    wanted = expected(seed, count, s.base, 2, s.client.profile)["partitions"]

    def compare():
        found = s.helper.call("read", topic=topic, partitions=2).get("ok", {}).get("partitions", [])
        return [p["content"] for p in found] == [p["content"] for p in wanted] or [p["count"] for p in found]

    return results.until(True, compare)


@feature
def odd_records(s):
    if s.client.profile == "text":
        # Command-line consumers print null like text.
        return
    for codec in CODECS:
        t = s.topic(f"-{codec}")
        s.made(t, 1)
        s.helper.call("produce", topic=t, count=48, seed=1, base=s.base, partitions=1, codec=codec, profile="odd")
        wanted = expected(1, 48, s.base, 1, "odd")["partitions"]
        s.step(f"{codec}, as sent", "read", lambda found: found["partitions"] == wanted, topic=t, partitions=1)


@feature
def partition(s):
    t = s.topic()
    s.made(t, 3)
    s.step("partition 2", "send", lambda placed: placed["partition"], topic=t, partition=2)
    if s.can:
        s.outcomes["is there"] = s.helper.call("offset", topic=t, partition=2, at="latest").get("ok")
    s.step("a partition that is not there", "send", done, topic=t, partition=77)


@feature
def refusals(s):
    t = s.topic()
    s.made(t, 1, max_message_bytes="1000")
    s.step("record too large", "send", done, topic=t, size=5000)
    s.step("illegal topic name", "send", done, topic="not legal!")
    s.step("a timestamp far in the future", "send", done, topic=t, timestamp=s.base + 10 * 86_400_000)


@feature
def compaction(s):
    s.step("a compacted topic", "create", done, topic=s.topic(), partitions=1, configs={"cleanup.policy": "compact"})
    if s.can:
        s.step("a record without a key", "send", done, topic=s.topic())


@feature
def auto_create(s):
    s.step(
        "send to a topic that is not there", "send", lambda placed: placed["partition"] in (0, None), topic=s.topic()
    )
    if s.can:
        found = s.helper.call("describe", topic=s.topic()).get("ok", {})
        s.outcomes["partitions it has then"] = len(found.get("partitions", []))


@feature
def append_time(s):
    t = s.topic()
    s.made(t, 1, message_timestamp_type="LogAppendTime")
    # kcat and the tools send no timestamps of their own. The helper's record then shows the same.
    sender = s.client if s.client.profile == "full" else s.helper
    sender.call("send", topic=t, partition=0, timestamp=s.base - 86_400_000)
    s.step(
        "type, and the broker's clock",
        "fetch",
        lambda found: found and [found["time_type"], abs(found["timestamp"] - time.time() * 1000) < 120_000],
        topic=t,
        partition=0,
        offset=0,
    )
    s.step("found by that time", "offset", topic=t, partition=0, at=str(s.base - 1000))


@feature
def delete(s):
    s.filled(s.topic())
    s.step("the topic", "delete", done, topic=s.topic())
    if s.can:
        s.outcomes["is gone"] = gone(s.helper, s.topic())
    s.step("a topic that is not there", "delete", done, topic=s.topic("-absent"))
    if s.can:
        s.made(s.topic())
        s.step("made again, it is empty", "offset", until=0, topic=s.topic(), partition=0, at="latest")


def gone(helper, topic):
    """Returns whether the topic is gone. A deletion reaches the broker's metadata a moment after the response."""
    return results.until(True, lambda: topic not in helper.call("list").get("ok", [topic]))


@feature
def extras(s):
    s.filled(s.topic())
    s.step("perf test", "perf", topic=s.topic(), count=2000, size=100)
    found = s.helper.call("describe", topic=s.topic()).get("ok", {"partitions": [{"leader": 0}]})
    s.step("log dirs", "log_dirs", topic=s.topic(), broker=found["partitions"][0]["leader"])
    # A cluster balances itself now and then.
    s.step("reassignments", "reassignments", until="No partition reassignments found.")
    s.step("name by id", "name_by_id", topic=s.topic())
    s.step("quorum", "quorum")
    s.step("endpoints", "endpoints")


@feature
def reassign(s):
    """Moves a partition with one replica to another broker, if there is one, and cancels its way back."""
    t, brokers = s.topic(), s.client.call("brokers").get("ok")
    if not brokers:
        return
    s.filled(t, THROTTLED_RECORDS, replicas=1)
    # A throttle lets the first batch pass at once, and all those records may be in one.
    for seed in (8, 9):
        s.helper.call("produce", topic=t, count=THROTTLED_RECORDS, seed=seed, base=s.base, partitions=1)
    before = s.helper.call("read", topic=t, partitions=1)
    home = s.client.call("placement", topic=t).get("ok", {}).get("replicas")
    away = [next((broker for broker in brokers if [broker] != home), brokers[0])]
    s.step("--generate", "reassign_generate", lambda found: found == [away], topic=t, brokers=away)
    s.step("--execute", "reassign", action="execute", topic=t, replicas=away)
    s.step("--verify", "reassign", lambda lines: lines[:1], [COMPLETED], action="verify", topic=t, replicas=away)
    s.step("has moved", "placement", lambda found: found["replicas"] == away, True, topic=t)
    s.step(
        "--execute, throttled", "reassign", action="execute", topic=t, replicas=home, options=["--throttle", THROTTLE]
    )
    s.step("--list, throttled", "reassignments", lambda printed: f"{t}-0" in printed)
    s.step("--verify, throttled", "reassign", action="verify", topic=t, replicas=home, options=["--preserve-throttles"])
    s.step("--cancel", "reassign", action="cancel", topic=t, replicas=home)
    s.step("has stayed", "placement", lambda found: found["replicas"] == away, True, topic=t)
    s.step("--cancel again", "reassign", action="cancel", topic=t, replicas=home)
    s.step("a broker that is not there", "reassign", action="execute", topic=t, replicas=[77])
    s.outcomes["has its records"] = "ok" in before and s.helper.call("read", topic=t, partitions=1) == before


@feature
def leader_election(s):
    """Makes the last replica the preferred one, and elects it."""
    t = s.topic()
    if "ok" not in s.client.call("brokers"):
        return
    s.filled(t)
    order = s.client.call("placement", topic=t).get("ok", {}).get("replicas", [])[::-1]
    s.step("another order", "reassign", action="execute", topic=t, replicas=order)
    s.step("has that order", "placement", lambda found: found["replicas"] == order, True, topic=t)
    # In ouzel, another order is a move. Metadata shows the new order at once, but an election follows the old order
    # until the cutover, and finds no leader during the cutover.
    wait_until_moved(s.client, t, order)
    # Brokers also elect the preferred leader by themselves, so the tool may find nothing to do.
    s.step("preferred", "elect", done, kind="preferred", topic=t)
    s.step("the first replica leads", "placement", lambda found: [found["leader"]] == order[:1], True, topic=t)
    s.step("preferred again", "elect", kind="preferred", topic=t)
    s.step("unclean, with a leader", "elect", kind="unclean", topic=t)
    s.step("a topic that is not there", "elect", kind="preferred", topic=s.topic("-absent"))


def wait_until_moved(tools, topic, replicas):
    def verify():
        return tools.call("reassign", action="verify", topic=topic, replicas=replicas, options=["--preserve-throttles"])

    response = results.until({"ok": [COMPLETED]}, verify)
    assert response == {"ok": [COMPLETED]}, f"the reassignment of {topic} does not end: {response}"


def run(clients, library, names):
    """Runs these features of one client, in order. Returns a future for each, with its outcomes or its exception."""
    helper = clients.start_helper()

    def outcomes_of(name):
        helper.again()
        client = clients.for_transactions(library) if name == "transactions" else clients[library]
        steps = Steps(client, helper, clients.topic(f"{library}-{name.replace(' ', '-')}"), clients.base)
        FEATURES[name](steps)
        return steps.outcomes

    with ThreadPoolExecutor(1) as in_order:
        futures = {name: in_order.submit(outcomes_of, name) for name in names}
    helper.stop()
    return futures
