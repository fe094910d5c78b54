"""The stage of a scenario: the processes of the members, the flow of records, and functions that wait for a condition.
"""
import itertools
import json
import os
import subprocess
import threading
import time

import confluent_kafka

from suites.groups import SESSION_MS, ledger

# Time limit for every wait of a scenario. Only a failed scenario reaches it.
WAIT_S = 45
# Records per second and partition.
RATE = 20
# Time between two small bursts of records, and the limit for those in flight when a flow ends.
FLOW_TURN_S, FLOW_END_S_MAX = 0.02, 60


class Fault(Exception):
    """An expectation that was not met in time."""


class Host:
    """A process with members of one client. A thread reads their events, and a file keeps them as well."""

    def __init__(self, command, environment, log):
        self.log, self.members, self.changed = log, {}, threading.Condition()
        self.errors = open(log + ".err", "ab")
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=self.errors,
                                        env={**os.environ, **(environment or {})})
        self.listener = threading.Thread(target=self.listen, daemon=True)
        self.listener.start()

    def listen(self):
        with open(self.log, "ab", buffering=0) as kept:
            for line in self.process.stdout:
                kept.write(line)
                if not line.endswith(b"\n"):
                    # The process was killed while it wrote this line.
                    break
                event = json.loads(line)
                if "m" not in event:
                    # The response to a command.
                    continue
                with self.changed:
                    self.members[event["m"]].events.append(event)
                    self.changed.notify_all()

    def tell(self, member, **command):
        with self.changed:
            self.members.setdefault(command["name"], member)
        self.process.stdin.write(json.dumps(command).encode() + b"\n")
        self.process.stdin.flush()

    def kill(self):
        """Kills the process with SIGKILL, and with it all its members."""
        self.process.kill()
        self.process.wait()
        died = time.monotonic_ns()
        # The thread still has to read the last events.
        self.listener.join()
        self.errors.close()
        for member in self.members.values():
            member.died = min(member.died, died)


class Flow:
    """A thread that keeps producing records to some topics: name -> partitions. `rate` is that of all partitions
    together.
    """

    def __init__(self, kafka, topics, rate):
        self.topics, self.rate, self.ends, self.refused, self.stopping = dict(topics), rate, {}, [], threading.Event()
        self.producer = confluent_kafka.Producer({**kafka.settings, "enable.idempotence": True, "linger.ms": 2, "message.timeout.ms": 120_000,
                                                  "topic.metadata.refresh.interval.ms": 1000})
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
        if left or self.refused:
            raise Fault(f"{len(self.refused)} records of the flow were refused ({self.refused[:1]}), {left} are without a response")
        return self.ends


class Client:
    """One of the clients, and the command that starts its members. `protocol` is the protocol of its groups."""

    def __init__(self, name, command, environment, bootstrap, logs, protocol="classic"):
        self.name, self.command, self.environment, self.logs, self.protocol = name, [*command, bootstrap], environment, logs, protocol
        self.hosts, self.shared, self.lock = [], None, threading.Lock()

    def host(self):
        with self.lock:
            self.hosts.append(Host(self.command, self.environment, os.path.join(self.logs, f"{self.name.replace(', ', '-')}-{len(self.hosts)}")))
            return self.hosts[-1]

    def common(self):
        """Returns the shared process of all members that no scenario kills."""
        with self.lock:
            have = self.shared
        if have is None:
            have = self.host()
            with self.lock:
                self.shared = self.shared or have
        return self.shared

    def stop(self):
        for host in self.hosts:
            if host.process.poll() is None:
                host.kill()


class Mixed:
    """Several clients, which take turns in starting the members of a group."""

    def __init__(self, name, clients):
        self.name, self.clients, self.turns = name, clients, itertools.cycle(clients)
        self.logs, self.protocol, self.lock = clients[0].logs, clients[0].protocol, threading.Lock()

    def next(self):
        with self.lock:
            return next(self.turns)

    def host(self):
        return self.next().host()

    def common(self):
        return self.next().common()

    def stop(self):
        for client in self.clients:
            client.stop()


class Stage:
    """One group of one client, with its topics and its flow of records."""

    def __init__(self, client, kafka, name, topics, group=None, flow=True, rate=RATE, **settings):
        self.client, self.kafka, self.group, self.topics = client, kafka, group or name, topics
        self.settings = {"group": self.group, "topics": list(topics), "session_ms": SESSION_MS, "commit_ms": 200,
                         "protocol": client.protocol, **settings}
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
        spelled = f"{self.group}-{name}"
        member = ledger.Member(spelled)
        self.members[name], self.hosts[name] = member, host or self.client.common()
        self.hosts[name].tell(member, do="start", **{**self.settings, **settings, "name": spelled})
        return member

    def start_all(self, names, host=None, **settings):
        return [self.start(name, host, **settings) for name in names]

    def alone(self, name, **settings):
        """Starts a member in a process of its own, which can be killed."""
        return self.start(name, self.client.host(), **settings)

    def kill(self, name):
        self.hosts[name].kill()

    def close(self, name):
        """Makes a member leave the group, and waits until it has left."""
        member = self.members[name]
        self.hosts[name].tell(member, do="close", name=member.name)
        self.until(lambda: member.said("closed") or member.said("failed"), f"{member.name} is closed")

    def living(self):
        return [m for m in self.members.values() if m.died == ledger.FOREVER and not m.said("closed")]

    def until(self, condition, what, wait_s=WAIT_S):
        deadline = time.monotonic() + wait_s
        while not condition():
            for member in self.members.values():
                for event in member.said("failed"):
                    raise Fault(f"{member.name} failed: {event['why']}")
            if time.monotonic() > deadline:
                shown = {m.name: sorted(m.owned()) for m in self.living()}
                raise Fault(f"not within {wait_s} s: {what}; owned: {shown}")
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
        return self.kafka.describe(self.group) == ("STABLE", {m.name: sorted(m.owned()) for m in self.living()})

    def progressed(self, count=20):
        """Waits until `count` more records are processed in every partition."""
        before = ledger.processed(self.members.values())
        self.until(lambda: all(ledger.processed(self.members.values()).get(place, 0) >= before.get(place, 0) + count
                               for place in self.places()), "every partition is processed further")

    def drained(self):
        """Ends the flow and waits until all of its records are processed."""
        if self.ends is None:
            self.ends = self.flow.stop()
        self.until(lambda: not ledger.missing(self.members.values(), self.ends), "everything that was produced is processed")

    def close_all(self):
        """Makes all members leave at the same time."""
        leaving = [(name, m) for name, m in self.members.items() if m in self.living()]
        for name, member in leaving:
            self.hosts[name].tell(member, do="close", name=member.name)
        self.until(lambda: all(m.said("closed") for _, m in leaving), "everybody has left")

    def end(self):
        """Ends the flow if it still runs. The members end with their processes."""
        if self.flow:
            self.flow.stopping.set()

    def judged(self, **rules):
        return ledger.checked(list(self.members.values()), self.ends, **rules)

