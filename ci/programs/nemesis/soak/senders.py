"""The clients that produce over HTTP. Each veteran has a sender that keeps its connection. Each tenant sends to its own
topic over new connections, and a stranger makes requests that the listener has to reject, or never finishes them.
"""

import collections
import contextlib
import dataclasses
import functools
import itertools
import json
import random
import socket
import time

from harness import logins, network
from harness.registry import UNAVAILABLE
from harness.sender import JSON, Sender
from programs.nemesis import load, probes, records
from programs.nemesis.soak import checker, threads

TOPIC = "webhooks"
TURN_S, BATCH_RECORDS = 0.5, 3
# A node gives up a record after 15 s, and a request may wait for its quota before that.
RESPONSE_S_MAX = 25
# The statuses for a correct request whose node was paused, or whose user has used up a quota.
BUSY = (408, 429)
# A tenant also gets these before a node has heard of it, and once the operator has deleted it.
GONE = (401, 403, 404)
# The stranger has its own address, because wrong passwords delay the logins of other users from theirs.
STRANGER_IP = "10.77.0.99"
# A body of this size needs memory from the listener's budget, and one of the second size is too large.
LARGE_BYTES, OVERSIZED_BYTES = 100_000, 5 << 20
# The stranger keeps so many silent connections open, which is long enough for the nodes to close them first.
SILENT_COUNT_MAX = 64


class Senders:
    def __init__(self, run):
        self.run, self.cluster, self.login = run, run.cluster, logins.current()
        self.chance, self.numbers = random.Random(f"{run.seed} senders"), itertools.count()
        self.tls = self.login.tls_context()
        # Topic -> value -> its result.
        self.results = collections.defaultdict(dict)
        self.statuses, self.silent = collections.Counter(), collections.deque()

    @contextlib.contextmanager
    def under_load(self):
        network.run("ip", "address", "add", f"{STRANGER_IP}/24", "dev", "hub")
        steady = [
            functools.partial(self.send_steadily, self.connect(node, self.login)) for node in self.cluster.veterans
        ]
        with (
            threads.repeating(self.run.history, TURN_S, *steady),
            threads.repeating(self.run.history, 2 * TURN_S, self.visit, self.misbehave),
        ):
            yield
        for connection in self.silent:
            connection.close()

        print(f"statuses of HTTP senders: {dict(self.statuses)}")
        with self.run.judging_anyway():
            self.judge(TOPIC)

    def connect(self, node, login, has_tls=True):
        sender = Sender(node, login and {"Authorization": login.basic()}, self.tls if has_tls else None)
        sender.connection.timeout = RESPONSE_S_MAX
        return sender

    def send_steadily(self, sender):
        if self.chance.random() < 0.5:
            self.send_record(sender, TOPIC, 200, *BUSY)
            return

        values = [self.new_value() for _ in range(BATCH_RECORDS)]
        body = json.dumps({"records": [{"value": value} for value in values]})
        # The whitespace makes the request large without filling the disks.
        body += " " * LARGE_BYTES * (self.chance.random() < 0.1)
        request = f"/topics/{TOPIC}", body, {"Content-Type": JSON}
        self.post(sender, request, TOPIC, list(map(json.dumps, values)), (200, *BUSY))

    def visit(self):
        if not (login := self.run.tenants.login):
            return

        sender = self.connect(self.run.draw_node(self.chance), login)
        with contextlib.closing(sender.connection):
            self.send_record(sender, login.user, 200, *BUSY, *GONE)
            if self.chance.random() < 0.2:
                self.send_record(sender, TOPIC, *BUSY, *GONE)

    def misbehave(self):
        node = self.chance.choice(self.cluster.veterans)
        self.chance.choice([self.send_without_login, self.send_malformed, self.fall_silent])(node)

    def send_without_login(self, node):
        stranger = dataclasses.replace(self.login, user="stranger")
        login, has_tls, status = self.chance.choice([(None, True, 401), (stranger, True, 401), (None, False, 426)])
        sender = self.connect(node, login, has_tls)
        sender.connection.source_address = STRANGER_IP, 0
        with contextlib.closing(sender.connection):
            self.send_record(sender, TOPIC, status)

    def send_malformed(self, node):
        value = self.new_value()
        body = json.dumps({"records": [{"value": value}]})
        request, status = self.chance.choice(
            [
                ((f"/topics/{TOPIC}", body[:-1], {"Content-Type": JSON}), 400),
                ((f"/topics/{TOPIC}", body, {"Content-Type": "text/plain"}), 415),
                ((f"/topics/{TOPIC}", body, {"Content-Type": JSON, "Content-Length": OVERSIZED_BYTES}), 413),
                ((f"/topics/{value}", body, {"Content-Type": JSON}), 404),
            ]
        )
        sender = self.connect(node, self.login)
        with contextlib.closing(sender.connection):
            self.post(sender, request, TOPIC, [json.dumps(value)], (status, *BUSY))

    def fall_silent(self, node):
        """Stops before the TLS handshake, within a header, within a body, or after a request. Half of these connections
        stay open.
        """
        host, port = node.http_listener.split(":")
        headers = f"HTTP/1.1\r\nHost: {host}\r\nAuthorization: {self.login.basic()}\r\n"
        value, head = self.new_value(), f"POST /topics/{TOPIC}/record {headers}"
        unfinished = f"{head}Content-Length: {LARGE_BYTES}\r\n\r\n{value}"
        text = self.chance.choice(["", head, unfinished, f"GET /topics {headers}\r\n"])
        self.results[TOPIC][value] = checker.REJECTED

        with contextlib.suppress(OSError):
            connection = socket.create_connection((host, int(port)), probes.RESPONSE_S_MAX, (STRANGER_IP, 0))
            if text:
                connection = self.tls.wrap_socket(connection, server_hostname=host)
                connection.sendall(text.encode())
            self.silent.append(connection)
            if self.chance.random() < 0.5:
                self.silent.pop().close()
        if len(self.silent) > SILENT_COUNT_MAX:
            self.silent.popleft().close()

    def new_value(self):
        return f"http-{next(self.numbers)}"

    def send_record(self, sender, topic, *expected):
        value = self.new_value()
        self.post(sender, (f"/topics/{topic}/record", value), topic, [value], expected)

    def post(self, sender, request, topic, values, expected):
        """Sends a request, and notes the result of each value that it would store."""
        results = [checker.UNKNOWN] * len(values)
        with contextlib.suppress(OSError):
            response = sender.call("POST", *request)
            self.statuses[response.status] += 1
            if response.status == 200:
                results = response.places
            elif response.status < 500 and "offsets" not in response.body:
                results = [checker.REJECTED] * len(values)

            if response.status not in (UNAVAILABLE, *expected):
                text = f"POST {request[0]} at {sender.connection.host} gets {response.status}: {response.body}"
                self.run.history.note("http" if response.status == 200 else "failed", text, time.monotonic())
        self.results[topic].update(zip(values, results, strict=True))

    def judge(self, topic):
        """Compares a topic with the responses that have arrived so far."""
        if results := self.results.pop(topic, {}).copy():
            self.run.note(self.faults(topic, results), time.monotonic())

    def faults(self, topic, results):
        if (found := (yield from records.read(self.run.reader, topic))) is None:
            return
        log = {
            index: [(message.offset(), message.value().decode()) for message in found[index]]
            for index in range(load.PARTITIONS)
        }
        yield from (("http", f"{topic}: {text}") for text in checker.http_faults(results, log))
