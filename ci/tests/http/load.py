"""Applications that keep using the `http` listener during a test, and the check of what they were told."""

import collections
import itertools
import json
import threading
from concurrent.futures import ThreadPoolExecutor

from harness.registry import Registry, label_of, labelled
from harness.results import until
from harness.sender import Sender

from .helpers import stored

TOPIC = "events"


class Load:
    """Threads that never repeat a request, and remember what was acknowledged. `login` has the arguments of `Sender`.

    A response with status 200 counts in `successes` under its node. Any other counts in `errors` under its status and
    message, and a missing one in `unanswered`.
    """

    def __init__(self, nodes, threads_per_node, **login):
        self.login, self.stopped, self.lock = login, threading.Event(), threading.Lock()
        self.acknowledged, self.unanswered = {}, 0
        self.successes, self.errors = collections.Counter(), collections.Counter()
        self.pool = ThreadPoolExecutor(len(nodes) * threads_per_node)
        self.threads = [self.pool.submit(self.run, *one) for one in enumerate(nodes * threads_per_node)]

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.stopped.set()
        self.pool.shutdown()
        for thread in self.threads:
            thread.result()

    def run(self, index, node):
        client = self.connect(node)
        for number in itertools.takewhile(lambda _: not self.stopped.is_set(), itertools.count()):
            try:
                status, body = self.send(client, f"{index}-{number}", number)
            except OSError:
                status = None
            with self.lock:
                if status is None:
                    self.unanswered += 1
                elif status == 200:
                    self.successes[node] += 1
                else:
                    self.errors[status, body["message"]] += 1
            self.stopped.wait(self.pause_s if status == 200 else 0.05)

    def failures(self):
        with self.lock:
            return list(self.errors)

    def wait_for_progress(self, count, nodes):
        """Waits until this many more requests have succeeded through each of the nodes."""
        wanted = {node: self.successes[node] + count for node in nodes}
        assert until(True, lambda: all(self.successes[node] >= wanted[node] for node in nodes)), self.failures()


class Records(Load):
    """Senders that use both produce calls."""

    pause_s = 0

    def connect(self, node):
        return Sender(node, **self.login)

    def send(self, sender, label, number):
        values = [f"{label}-{part}" for part in range(1 if number % 2 else 5)]
        if len(values) == 1:
            response = sender.record(TOPIC, json.dumps(values[0]))
        else:
            response = sender.records(TOPIC, *({"key": value, "value": value} for value in values))
        if response.status == 200:
            self.acknowledged.update(zip(values, response.places, strict=True))
        return response.status, response.body

    def check(self, broker):
        records = stored(broker, TOPIC)
        places = {json.loads(record["value"]): (record["partition"], record["offset"]) for record in records}
        print(f"{len(self.acknowledged)} of {len(records)} stored records were acknowledged; errors: {self.errors}")
        assert len(places) == len(records), "the node's own retries store nothing twice"
        assert {value: place for value, place in self.acknowledged.items() if places.get(value) != place} == {}


class Schemas(Load):
    """Clients that register new schemas, each under a subject of its own whose name begins with the topic's."""

    # This keeps the registry far from its limits.
    pause_s = 0.05

    def connect(self, node):
        return Registry(node.http_listener, **self.login)

    def send(self, registry, label, _):
        status, body = registry.call("POST", f"/subjects/{TOPIC}-{label}/versions", labelled(label))
        if status == 200:
            self.acknowledged[label] = body["id"]
        return status, body

    def check(self, node):
        versions = Registry.of(node, **self.login).versions()
        ids = {label_of(version): version["id"] for version in versions}
        print(f"{len(self.acknowledged)} of {len(versions)} stored schemas were acknowledged; errors: {self.errors}")
        assert len(ids) == len(set(ids.values())) == len(versions), "each schema has one version and its own id"
        assert {label: number for label, number in self.acknowledged.items() if ids.get(label) != number} == {}
