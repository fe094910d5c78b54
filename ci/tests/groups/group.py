"""A group under test: its members, its flow of records, and functions that wait for a condition."""

import threading
import time

import confluent_kafka

from harness import group_ledger as ledger
from harness.group_host import READY_WITHIN_S, SESSION_MS

# Time limit for every wait of a scenario. Only a failed scenario reaches it.
WAIT_S = 45
# Records per second and partition.
RATE = 20
# Time between two small bursts of records, and the limit for those in flight when a flow ends.
FLOW_TURN_S, FLOW_END_S_MAX = 0.02, 60


class Flow:
    """A thread that keeps producing records to some topics: name -> partitions. `rate` is that of all partitions
    together.
    """

    def __init__(self, kafka, topics, rate):
        self.topics, self.rate, self.ends, self.refused, self.stopping = dict(topics), rate, {}, [], threading.Event()
        self.producer = confluent_kafka.Producer(
            {
                **kafka.settings,
                "enable.idempotence": True,
                "linger.ms": 2,
                "message.timeout.ms": 120_000,
                "topic.metadata.refresh.interval.ms": 1000,
            }
        )
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()

    def delivered(self, error, message):
        if error:
            self.refused.append(str(error))
            return
        place = f"{message.topic()}/{message.partition()}"
        self.ends[place] = max(self.ends.get(place, 0), message.offset() + 1)

    def run(self):
        index, started = 0, time.monotonic()
        while not self.stopping.wait(FLOW_TURN_S):
            places = [(topic, p) for topic, partitions in self.topics.items() for p in range(partitions)]
            due = int((time.monotonic() - started) * self.rate)
            while index < due:
                topic, partition = places[index % len(places)]
                try:
                    self.producer.produce(topic, b"%d" % index, partition=partition, on_delivery=self.delivered)
                except BufferError:
                    break
                except confluent_kafka.KafkaException as error:
                    # The producer finds new partitions by itself, once a second.
                    if error.args[0].code() != confluent_kafka.KafkaError._UNKNOWN_PARTITION:
                        self.refused.append(str(error))
                index += 1
            self.producer.poll(0)

    def stop(self):
        """Ends the flow. Returns place -> offset after the last record."""
        self.stopping.set()
        self.thread.join()
        left = self.producer.flush(FLOW_END_S_MAX)
        assert not self.refused, f"{len(self.refused)} records of the flow were refused: {self.refused[0]}"
        assert not left, f"{left} records of the flow have no response"
        return self.ends

    def abandon(self):
        """Ends the flow and its producer, without waiting for responses."""
        self.stopping.set()
        self.thread.join()
        self.producer.purge()
        self.producer.poll(0)
        self.producer = None


class Group:
    """One group of one client, with its topics and its flow of records."""

    def __init__(self, client, kafka, name, topics, flow=True, rate=RATE, **settings):
        self.client, self.kafka, self.name, self.topics = client, kafka, name, topics
        self.settings = {
            "group": self.name,
            "topics": list(topics),
            "session_ms": SESSION_MS,
            "commit_ms": 200,
            "protocol": client.protocol,
            **settings,
        }
        self.members, self.flow, self.hosts, self.ends = {}, None, {}, None
        if flow:
            for topic, partitions in topics.items():
                kafka.create(topic, partitions)
            self.flow = Flow(kafka, topics, rate * sum(topics.values()))

    def widen(self, change, topics):
        """Adds topics (`change` is `create`) or partitions to existing topics (`change` is `grow`)."""
        for topic, partitions in topics.items():
            getattr(self.kafka, change)(topic, partitions)
        self.topics.update(topics)
        self.flow.topics = {**self.flow.topics, **topics}

    def places(self):
        return {f"{topic}/{p}" for topic, partitions in self.topics.items() for p in range(partitions)}

    def start(self, name, host=None, **settings):
        """Starts a member, in the shared process or in a process that can be killed."""
        host = host or self.client.common()
        if host.needs_warm_up:
            self.warmed(host, name)

        spelled = f"{self.name}-{name}"
        member = ledger.Member(spelled)
        self.members[name], self.hosts[name] = member, host
        self.hosts[name].tell(member, do="start", **{**self.settings, **settings, "name": spelled})
        return member

    def start_all(self, names, host=None, **settings):
        return [self.start(name, host, **settings) for name in names]

    def alone(self, name, **settings):
        """Starts a member in a process of its own, which can be killed."""
        return self.start(name, self.client.host(), **settings)

    def warmed(self, host, name):
        """Returns a process once a member of another group has run in it. A JVM has then loaded all classes of a
        consumer, which can take longer than a session lasts.
        """
        host.needs_warm_up = False
        rehearsal = Group(self.client, self.kafka, f"{self.name}-rehearsal-{name}", self.topics, flow=False)
        member = rehearsal.start(name, host)
        rehearsal.until(lambda: member.said("read"), f"{member.name} reads", READY_WITHIN_S)
        rehearsal.close(name)
        return host

    def kill(self, name):
        self.hosts[name].kill()

    def ask_to_close(self, name):
        self.hosts[name].tell(self.members[name], do="close", name=self.members[name].name)

    def close(self, name):
        """Makes a member leave the group, and waits until it has left."""
        member = self.members[name]
        self.ask_to_close(name)
        self.until(lambda: member.said("closed") or member.said("failed"), f"{member.name} is closed")

    def living(self):
        return [m for m in self.members.values() if m.died == ledger.FOREVER and not m.said("closed")]

    def until(self, condition, what, wait_s=WAIT_S):
        deadline = time.monotonic() + wait_s
        while not condition():
            for member in self.members.values():
                for event in member.said("failed"):
                    raise AssertionError(f"{member.name} failed: {event['why']}")
            if time.monotonic() > deadline:
                shown = {m.name: sorted(m.owned()) for m in self.living()}
                raise AssertionError(f"not within {wait_s} s: {what}; owned: {shown}")
            time.sleep(0.02)

    def shares(self):
        """Returns the number of partitions of each living member in descending order, or None unless each partition has
        exactly one owner.
        """
        owned = [m.owned() for m in self.living()]
        whole = sum(map(len, owned)) == len(self.places()) and set().union(*owned) == self.places()
        return sorted(map(len, owned), reverse=True) if whole else None

    def until_shared(self, *wanted):
        self.until(lambda: self.shares() == sorted(wanted, reverse=True), f"the members own {wanted}")
        self.until(self.described, "DescribeGroups agrees with the members")

    def until_balanced(self):
        """Waits until all partitions have an owner, the members' numbers of partitions differ by at most one, and the
        broker reports the same assignment.
        """

        def balanced():
            shares = self.shares()
            return shares is not None and shares[0] - shares[-1] <= 1

        self.until(balanced, "everything is owned, within one by everybody")
        self.until(self.described, "DescribeGroups agrees with the members")

    def described(self):
        return self.kafka.describe(self.name) == ("STABLE", {m.name: sorted(m.owned()) for m in self.living()})

    def progressed(self, count=20):
        """Waits until `count` more records are processed in every partition."""
        before = ledger.processed(self.members.values())
        ends = {place: before.get(place, 0) + count for place in self.places()}
        self.until(lambda: not ledger.missing(self.members.values(), ends), "every partition is processed further")

    def drained(self):
        """Ends the flow and waits until all of its records are processed."""
        if self.ends is None:
            self.ends = self.flow.stop()
        self.until(
            lambda: not ledger.missing(self.members.values(), self.ends), "everything that was produced is processed"
        )

    def close_all(self):
        """Makes all members leave at the same time."""
        leaving = [(name, m) for name, m in self.members.items() if m in self.living()]
        for name, _ in leaving:
            self.ask_to_close(name)
        self.until(lambda: all(m.said("closed") for _, m in leaving), "everybody has left")

    def end(self):
        """Ends the flow, and the members that a failed test has left in a shared process."""
        if self.flow:
            self.flow.abandon()
        for name, member in self.members.items():
            if member in self.living() and self.hosts[name].runs():
                self.ask_to_close(name)

    def faults(self, **rules):
        """Returns rule -> first fault, for the rules that the ledgers break."""
        return {
            rule: fault
            for rule, fault in ledger.checked(list(self.members.values()), self.ends, **rules).items()
            if fault
        }
