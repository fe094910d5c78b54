"""Twenty writers that are spread over the nodes, and one reader for each node.

A writer looks each acknowledged schema up at every node. It skips a node that has stopped responding, because otherwise
one fault would stall all writers. That node's reader keeps asking it for the newest schema, so it is checked again from
the moment at which it returns.
"""

import collections
import contextlib
import itertools
import json
import random
import threading
import traceback

from harness.registry import UNAVAILABLE, Registry, avro, label_of, labelled
from harness.results import until
from programs.nemesis.registry.ledger import RACE, Ack, Ledger, Sighting

WRITER_COUNT, SHARED_SUBJECT_COUNT = 20, 4
WRITE_S_MAX, LOOKUP_S_MAX = 15, 2
# The longest pause between two writes of a client, which keeps a run far below the registry's limits.
PAUSE_S_MAX = 0.15
READER_PAUSE_S = 0.02
# Writers choose the same schema or subject until so many more writes are acknowledged, which makes them collide.
COLLISION_WINDOW = 10
CONFLICT, NOT_FOUND = 409, 404


class Clients:
    """The clients run during a `with` block."""

    def __init__(self, nodes, seed):
        self.nodes, self.ledger = nodes, Ledger()
        self.writers = [Writer(self, number, random.Random(f"{seed} {number}")) for number in range(WRITER_COUNT)]
        # The ids of the nodes that did not respond to their last lookup.
        self.silent = set()
        # The newest schema that nobody is going to delete.
        self.newest = None
        self.is_rushing = False
        self.ending = threading.Event()
        self.threads = []

    def __enter__(self):
        jobs = [(writer.run,) for writer in self.writers] + [(self.read, node) for node in self.nodes]
        self.threads = [threading.Thread(target=self.guarded, args=job, daemon=True) for job in jobs]
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.ending.set()
        for thread in self.threads:
            thread.join()

    def wait_for_writes(self, count):
        """Waits until every writer has registered so many more new schemas. Returns the writers that have not."""
        goals = {writer: writer.new_count + count for writer in self.writers}
        return until([], lambda: [str(writer) for writer, goal in goals.items() if writer.new_count < goal])

    def rush(self, count):
        """Lets the writers register so many new schemas as fast as they can. Returns node id -> its writers' part."""
        before = self.counts()
        self.is_rushing = True
        until(True, lambda: self.counts().total() >= before.total() + count)
        self.is_rushing = False
        return {node: after - before[node] for node, after in self.counts().items()}

    def counts(self):
        counts = collections.Counter()
        for writer in self.writers:
            counts[writer.node.id] += writer.new_count
        return counts

    def read_final_state(self):
        for node in self.nodes:
            self.ledger.final[node.id] = [
                sighting_of(row, row["id"]) for row in Registry.of(node).versions() if not row.get("deleted")
            ]

    def guarded(self, job, *arguments):
        try:
            job(*arguments)
        except Exception as error:
            traceback.print_exc()
            self.ledger.noted.append(("failed", f"a client has crashed: {error!r}"))

    def read(self, node):
        registry = Registry(node.http_listener, within_s=WRITE_S_MAX)
        for turn in itertools.count():
            if self.ending.wait(READER_PAUSE_S):
                return
            if newest := self.newest:
                self.look_up(node, registry, *newest, by_id=turn % 2 == 0)

    def look_up(self, node, registry, ack, schema, by_id):
        """Asks a node for an acknowledged schema. It may be unable to tell, but it must not deny the schema."""
        request = ("GET", f"/schemas/ids/{ack.id}") if by_id else ("POST", f"/subjects/{ack.subject}", schema)
        status, response = self.send(registry, request, expected=(NOT_FOUND,))
        if status in (None, UNAVAILABLE):
            self.silent.add(node.id)
            return

        self.silent.discard(node.id)
        if status == NOT_FOUND:
            self.ledger.noted.append(("stale", f"node {node.id} does not find {ack}: {response}"))
        elif status == 200:
            self.ledger.sightings.append(sighting_of(response, response.get("id", ack.id)))

    def send(self, registry, request, expected=()):
        """Returns the status and the body of the response, or no status if there is none."""
        status = response = None
        with contextlib.suppress(OSError):
            status, response = registry.call(*request)
        if status not in (None, 200, UNAVAILABLE, *expected):
            self.ledger.noted.append(("failed", f"{' '.join(request[:2])} at {registry.url} gets {status}: {response}"))
        return status, response


class Writer:
    def __init__(self, clients, number, chance):
        self.clients, self.ledger, self.number, self.chance = clients, clients.ledger, number, chance
        self.node = clients.nodes[number % len(clients.nodes)]
        self.registry = Registry(self.node.http_listener, within_s=WRITE_S_MAX)
        self.lookups = {node: Registry(node.http_listener, within_s=LOOKUP_S_MAX) for node in clients.nodes}
        self.own_subject = f"own-{number}"
        self.labels = (f"{number}-{count}" for count in itertools.count())
        # The acknowledged schemas that nobody had sent before, each of which needs a write to the log.
        self.new_count = 0

    def __str__(self):
        return f"writer {self.number} at node {self.node.id}"

    def run(self):
        actions = [self.add_to_own, self.add_to_shared, self.add_equal, self.add_incompatible, self.add_and_delete]
        while not self.clients.ending.wait(0 if self.clients.is_rushing else self.chance.uniform(0, PAUSE_S_MAX)):
            action = self.add_to_own if self.clients.is_rushing else self.chance.choice(actions)
            action()

    def add_to_own(self):
        self.new_count += self.register(self.own_subject, next(self.labels))

    def add_to_shared(self):
        self.new_count += self.register(self.shared_subject(), next(self.labels))

    def add_equal(self):
        self.register(self.chance.choice([self.own_subject, self.shared_subject()]), f"equal-{self.window()}")

    def add_incompatible(self):
        size = self.number + 1
        self.register(f"{RACE}{self.window()}", f"fixed-{size}", avro({"type": "fixed", "name": "Id", "size": size}))

    def add_and_delete(self):
        """Deletes a schema while its id is one of the highest, which a faulty registry would then issue again."""
        label = next(self.labels)
        subject = f"deleted-{label}"
        self.ledger.deletions[subject] = False
        if not self.register(subject, label):
            return

        # A node that did not learn the outcome of its own write finds the subject deleted when it tries again.
        status, _ = self.clients.send(self.registry, ("DELETE", f"/subjects/{subject}"), expected=(NOT_FOUND,))
        self.ledger.deletions[subject] = status == 200
        if status == 200 and self.chance.random() < 0.5:
            self.clients.send(self.registry, ("DELETE", f"/subjects/{subject}?permanent=true"), expected=(NOT_FOUND,))

    def register(self, subject, label, schema=None):
        """Registers a schema, and looks it up at every node. Returns whether it was acknowledged."""
        schema = schema or labelled(label)
        request = "POST", f"/subjects/{subject}/versions", schema
        status, response = self.clients.send(self.registry, request, (CONFLICT,) if subject.startswith(RACE) else ())
        if status != 200:
            return False

        ack = Ack(subject, label, response["id"])
        self.ledger.acks.append(ack)
        if subject not in self.ledger.deletions:
            self.clients.newest = ack, schema
        for node, registry in self.lookups.items():
            if node.id not in self.clients.silent and not self.clients.is_rushing:
                self.clients.look_up(node, registry, ack, schema, by_id=self.chance.random() < 0.5)
        return True

    def shared_subject(self):
        return f"shared-{self.chance.randrange(SHARED_SUBJECT_COUNT)}"

    def window(self):
        return len(self.ledger.acks) // COLLISION_WINDOW


def sighting_of(response, schema_id):
    size = json.loads(response["schema"]).get("size")
    label = f"fixed-{size}" if size else label_of(response)
    return Sighting(response.get("subject"), response.get("version"), label, schema_id)
