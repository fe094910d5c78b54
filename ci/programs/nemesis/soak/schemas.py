"""The clients of the schema registry. Each tenant registers, looks up and deletes schemas over new connections. Each
veteran also has a reader, which keeps its connection, and looks up the ids of all tenants so far.
"""

import collections
import contextlib
import functools
import itertools
import random
import time

from harness import logins, registry
from harness.registry import UNAVAILABLE, Registry, labelled
from programs.nemesis.registry.clients import CONFLICT, NOT_FOUND, WRITE_S_MAX, sighting_of
from programs.nemesis.registry.ledger import Ack, Ledger
from programs.nemesis.soak import threads

TURN_S = 1
# A tenant gets these statuses from a node that has not heard of it yet, and once the operator has deleted it.
DENIED = (401, 403)
INVALID = 422


class Schemas:
    def __init__(self, run):
        self.run, self.cluster, self.ledger = run, run.cluster, Ledger()
        self.chance, self.numbers = random.Random(f"{run.seed} schemas"), itertools.count()
        self.tls = logins.current().tls_context()
        # The acknowledged schemas that nobody is going to delete.
        self.kept = []
        self.successes = collections.Counter(dict.fromkeys(("POST", "GET", "DELETE"), 0))

    @contextlib.contextmanager
    def under_load(self):
        readers = [
            functools.partial(self.look_up_old, self.connect(node, logins.current())) for node in self.cluster.veterans
        ]
        with threads.repeating(self.run.history, TURN_S, self.visit, *readers):
            yield
        with self.run.judging_anyway():
            self.judge()

    def connect(self, node, login):
        return Registry(node.http_listener, "", {"Authorization": login.basic()}, self.tls, WRITE_S_MAX)

    def look_up_old(self, client):
        if self.kept:
            self.look_up(client, self.chance.choice(self.kept), logins.current())

    def visit(self):
        if not (login := self.run.tenants.login):
            return

        writer, reader = (self.connect(self.run.draw_node(self.chance), login) for _ in range(2))
        label = f"{login.user}.{next(self.numbers)}"
        with contextlib.closing(writer.connection), contextlib.closing(reader.connection):
            if self.chance.random() < 0.5:
                self.add_and_delete(writer, label)
            elif ack := self.register(writer, f"{login.user}-value", label):
                self.kept.append(ack)
                self.look_up(reader, ack, login)
                self.send_unfit(writer, ack)

    def add_and_delete(self, client, label):
        self.ledger.deletions[label] = False
        if not self.register(client, label, label):
            return

        # A node that did not learn the outcome of its own write finds the subject deleted when it tries again.
        status, _ = self.send(client, ("DELETE", f"/subjects/{label}"), 200, NOT_FOUND, *DENIED)
        self.ledger.deletions[label] = status == 200
        if status == 200 and self.chance.random() < 0.5:
            self.send(client, ("DELETE", f"/subjects/{label}?permanent=true"), 200, NOT_FOUND, *DENIED)

    def register(self, client, subject, label):
        """Returns the acknowledgement, or None."""
        status, response = self.send(client, ("POST", f"/subjects/{subject}/versions", labelled(label)), 200, *DENIED)
        if status != 200:
            return None
        ack = Ack(subject, label, response["id"])
        self.ledger.acks.append(ack)
        return ack

    def look_up(self, client, ack, login):
        """Asks a node for an acknowledged schema. It may be unable to tell, but it must not deny the schema."""
        by_id, by_text = ("GET", f"/schemas/ids/{ack.id}"), ("POST", f"/subjects/{ack.subject}", labelled(ack.label))
        status, response = self.send(client, self.chance.choice([by_id, by_text]), 200, NOT_FOUND, *DENIED)
        if status == 200:
            self.ledger.sightings.append(sighting_of(response, response.get("id", ack.id)))
        elif status == NOT_FOUND and login in (logins.current(), self.run.tenants.login):
            self.run.history.note("schemas", f"{client.url} does not find {ack}: {response}", time.monotonic())

    def send_unfit(self, client, ack):
        """Sends a schema that the parser has to read, but that the subject of `ack` must not accept."""
        schema, status = self.chance.choice(
            [
                (registry.avro({"type": "enum", "name": "Kind", "symbols": [f"S{ack.id}"]}), CONFLICT),
                (registry.protobuf(f'syntax = "proto3"; message M{ack.id} {{ string label = 1; }}'), CONFLICT),
                (registry.json_schema({"type": "string", "title": ack.label}), CONFLICT),
                (registry.avro({"type": ack.label}), INVALID),
            ]
        )
        self.send(client, ("POST", f"/subjects/{ack.subject}/versions", schema), status, *DENIED)

    def send(self, client, request, *expected):
        """Returns the status and the body of the response, or no status if there is none."""
        status = response = None
        with contextlib.suppress(OSError):
            status, response = client.call(*request)
        if status not in (None, UNAVAILABLE, *expected):
            text = f"{' '.join(request[:2])} at {client.url} gets {status}: {response}"
            self.run.history.note("schemas" if status == 200 else "failed", text, time.monotonic())
        self.successes[request[0]] += status == 200
        return status, response

    def judge(self):
        print(f"registry: {len(self.ledger.acks)} schemas, and these successes: {dict(self.successes)}")
        if not min(self.successes.values()):
            self.run.history.note("coverage", f"a request to the registry has never succeeded: {dict(self.successes)}")

        for node in self.cluster.nodes:
            rows = self.connect(node, logins.current()).when_ready().versions()
            self.ledger.final[node.id] = [sighting_of(row, row["id"]) for row in rows if not row.get("deleted")]
        self.run.note(("schemas", f"{rule}: {text}") for rule, text in self.ledger.violations())
