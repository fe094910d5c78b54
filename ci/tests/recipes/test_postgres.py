"""A topic is loaded into a real PostgreSQL, with each record once."""

import json
import os
import pathlib
import random
import shlex
import statistics
import threading
import time

import pytest

from harness.options import only_if
from harness.program import Program, execute
from harness.results import until

from . import hostile
from .reader import Reader

pytestmark = pytest.mark.full

WITHIN_S = 180
MEASURED_RECORDS, MEASURED_ROUNDS = 500_000, 5


class Recipe:
    """The recipe after the reader has followed it, with three records in the table. `load` is its `ouzel consume`."""

    def __init__(self, testbed, recipe, node):
        with recipe("Load PostgreSQL") as steps:
            reader = Reader(testbed, steps, node)
            reader.home = self.home = pathlib.Path(node.directory).parent
            reader.save("orders.sql", "load.sql")
            reader.run(3)
            self.load = steps.lines[0]
            reader.expect(reader.run(2))
        self.run = lambda line, **options: steps.execute(node, line, **options)


def bytes_of(text):
    """Returns the bytes of a text column, which shows binary data in hexadecimal."""
    if text is None:
        return None
    return bytes.fromhex(text[2:]) if text.startswith("\\x") else text.encode()


def test_hostile_records_are_stored_unchanged_and_repeats_are_skipped(testbed, recipe, postgres):
    node = testbed.ouzel()
    steps = Recipe(testbed, recipe, node)
    hostile.produce(node, "orders", partition=0)

    # An error in a statement must fail the batch, although psql could connect.
    postgres.run("ALTER TABLE orders ADD CONSTRAINT closed CHECK (false) NOT VALID")
    assert "gave up" in steps.run(steps.load, status=1)
    postgres.run("ALTER TABLE orders DROP CONSTRAINT closed")

    steps.run(f"{steps.load} --batch-count 3 --count 10")
    node.run("group", "reset-offsets", "warehouse", "--to-earliest", "--execute")
    steps.run(f"{steps.load} --batch-count 7")

    assert int(postgres.run("SELECT count(*) FROM orders")) == 3 + len(hostile.BYTES)
    columns = "json_build_array(key, value::text, unparsed)"
    rows = postgres.run(f"SELECT {columns} FROM orders WHERE partition = 0 ORDER BY orders.offset").split("\n")[:-1]
    for data, row in zip(hostile.BYTES, rows[-len(hostile.BYTES) :], strict=True):
        key, value, unparsed = json.loads(row)
        assert bytes_of(key) == data
        if value is None:
            assert bytes_of(unparsed) == data
        else:
            assert (json.loads(value), unparsed) == (json.loads(data), None)


def test_every_record_is_stored_once_after_kills_of_the_database_the_consumer_and_a_node(
    testbed, recipe, postgres, cluster, options, seed
):
    steps = Recipe(testbed, recipe, cluster.nodes[0])
    cluster.run("group", "alter", "warehouse", "-c", "consumer.heartbeat.interval.ms=500")
    cluster.run("group", "alter", "warehouse", "-c", "consumer.session.timeout.ms=4s")
    os.environ["OUZEL_BOOTSTRAP"] = cluster.native
    binary, dice = shlex.quote(testbed.binary), random.Random(seed)

    # The file `crash` makes a consumer die between an insert and its commit, so that records are repeated.
    crash = "load.sql && if rm crash 2> /dev/null; then kill -9 $PPID; fi"
    follow = steps.load.removeprefix("ouzel").removesuffix(" -e").replace("load.sql", crash)
    script = f"cd {shlex.quote(str(steps.home))} && exec {binary} {follow} --batch-ms 100"
    consumers = [testbed.start(Program(["sh", "-c", script], testbed.path(f"consumer-{n}.log"))) for n in range(2)]
    producer = testbed.start(Producer([testbed.binary, "produce", "orders", "-K", ":"], testbed.path("producer.log")))

    def stored():
        return int(postgres.run("SELECT count(*) FROM orders"))

    def failures():
        return execute("cat", *(consumer.log for consumer in consumers)).count("the command failed")

    def wait_for_progress():
        before = stored()
        assert until(True, lambda: stored() > before, WITHIN_S, 0.02), "nothing is loaded any more"

    def kill_database():
        before = failures()
        postgres.kill()
        assert until(True, lambda: failures() > before, WITHIN_S), "no batch has failed"
        postgres.start()

    def kill_consumers():
        for consumer in dice.sample(consumers, dice.randint(1, 2)):
            consumer.kill()
            consumer.start()

    def kill_consumer_before_its_commit():
        (steps.home / "crash").touch()
        assert until(1, lambda: sum(consumer.runs() for consumer in consumers), WITHIN_S) == 1
        next(consumer for consumer in consumers if not consumer.runs()).start()

    def kill_coordinator():
        node = cluster.coordinator("warehouse")
        node.kill()
        cluster.wait_for_successors(node)
        wait_for_progress()
        cluster.start()

    for _ in range(options.rounds or 3):
        for fault in dice.sample([kill_database, kill_consumers, kill_consumer_before_its_commit, kill_coordinator], 4):
            wait_for_progress()
            print(f"{fault.__name__} at {stored()} rows")
            fault()
            assert all(consumer.runs() for consumer in consumers)

    count = producer.finish()
    assert until(3 + count, stored, WITHIN_S) == 3 + count
    assert all([consumer.stop() for consumer in consumers])

    ids = postgres.run("SELECT coalesce(value->>'id', unparsed) FROM orders WHERE key <> 'alice'").split()
    assert sorted(ids) == sorted(f"#{n}" if n % Producer.INVALID_EVERY == 0 else str(n) for n in range(count))


class Producer(Program):
    """An `ouzel produce` that sends numbered records until `finish`. A few of them are not JSON."""

    INVALID_EVERY = 1000

    def start(self):
        super().start()
        self.count, self.finished = 0, threading.Event()
        self.feeder = threading.Thread(target=self.feed, daemon=True)
        self.feeder.start()

    def feed(self):
        while not self.finished.wait(0.02):
            for n in range(self.count, self.count + 20):
                value = f"#{n}" if n % self.INVALID_EVERY == 0 else json.dumps({"id": n})
                print(f"{n}:{value}", file=self.process.stdin)
            self.process.stdin.flush()
            self.count += 20

    def finish(self):
        """Returns the number of records, all of which were acknowledged."""
        self.finished.set()
        self.feeder.join(WITHIN_S)
        self.process.stdin.close()
        assert self.process.wait(WITHIN_S) == 0
        return self.count

    def kill(self):
        self.finished.set()
        super().kill()


@only_if(lambda options: options.long)
def test_the_rate_is_compared_with_a_plain_copy(testbed, recipe, postgres, options):
    """Loads the same rows into the same table in both ways, in turns. It prints the rates, and judges no figure."""
    node = testbed.ouzel()
    steps = Recipe(testbed, recipe, node)
    order = {"item": "green tea", "count": 2, "price": 4.5, "note": "leave it at the door"}
    lines = (f"customer-{n % 1000}:{json.dumps({'id': n, **order})}\n" for n in range(MEASURED_RECORDS))
    node.run("topic", "delete", "orders", "--yes")
    node.run("topic", "create", "orders", "--partitions", 3)
    node.run("produce", "orders", "-K", ":", lines="".join(lines))
    steps.run("ouzel consume orders -e --format tsv > orders.tsv")

    copy = r"""psql -qc '\copy orders (topic, partition, "offset", timestamp_ms, key, value) FROM orders.tsv'"""
    rates = {"COPY": [], "recipe": []}
    for number in range(options.rounds or MEASURED_ROUNDS):
        ways = [("COPY", copy), ("recipe", steps.load.replace("warehouse", f"round-{number}"))]
        for name, line in reversed(ways) if number % 2 else ways:
            postgres.run("TRUNCATE orders", "CHECKPOINT")
            started = time.monotonic()
            steps.run(line)
            rates[name].append(round(MEASURED_RECORDS / (time.monotonic() - started)))
            assert int(postgres.run("SELECT count(*) FROM orders")) == MEASURED_RECORDS

    medians = {name: statistics.median(values) for name, values in rates.items()}
    for name, values in rates.items():
        print(f"{name}: median {medians[name]:,.0f} records/s, rounds {values}")
    print(f"recipe / COPY: {medians['recipe'] / medians['COPY']:.2f}")
