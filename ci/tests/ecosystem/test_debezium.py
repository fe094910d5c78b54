"""Debezium: changes of a PostgreSQL table become records of a topic."""

import json
import os

import pytest

from harness.postgres import Postgres
from harness.results import until

from . import packages
from .connect import Worker

pytestmark = pytest.mark.full

TOPIC = "shop.public.orders"
JSON = {
    f"{part}.converter{setting}": value
    for part in ("key", "value")
    for setting, value in (("", "org.apache.kafka.connect.json.JsonConverter"), (".schemas.enable", "false"))
}


def changes(kafka):
    """Returns the change events in their order, without repetitions: Connect may send an event again after a kill."""
    found = []
    for key, value in kafka.read(TOPIC) if TOPIC in kafka.topics() else []:
        event = value and json.loads(value)
        change = (event["op"], event["before"], event["after"]) if event else ("tombstone", json.loads(key), None)
        if change not in found:
            found.append(change)
    return found


def order(number, item, **columns):
    return {"id": number, "item": item, **columns}


def test_debezium_sends_each_change_of_a_table_also_after_a_kill(testbed, kafka):
    connector = os.path.dirname(testbed.installed.jars(*packages.POSTGRES_CONNECTOR))
    database = testbed.enter_context(Postgres(testbed.path("postgres.log")))
    worker = Worker(kafka, testbed, [connector])

    database.run(
        "CREATE TABLE orders (id int PRIMARY KEY, item text)",
        "ALTER TABLE orders REPLICA IDENTITY FULL",
        "INSERT INTO orders VALUES (1, 'tea'), (2, 'salt')",
    )
    worker.start()
    assert worker.ready(), "a worker starts"
    assert worker.configure(
        "orders",
        **JSON,
        **{
            "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
            "plugin.name": "pgoutput",
            "topic.prefix": "shop",
            "database.hostname": "127.0.0.1",
            "database.port": str(database.port),
            "database.user": "postgres",
            "database.password": "none",
            "database.dbname": "postgres",
            "table.include.list": "public.orders",
            "topic.creation.default.partitions": "1",
            "topic.creation.default.replication.factor": "1",
            "topic.creation.default.cleanup.policy": "compact",
        },
    ), "the connector is configured"
    expected = [("r", None, order(1, "tea")), ("r", None, order(2, "salt"))]
    assert until(expected, lambda: changes(kafka)) == expected, "the rows of the table arrive"

    database.run(
        "INSERT INTO orders VALUES (3, 'rice')",
        "UPDATE orders SET item = 'green tea' WHERE id = 1",
        "DELETE FROM orders WHERE id = 2",
    )
    expected += [
        ("c", None, order(3, "rice")),
        ("u", order(1, "tea"), order(1, "green tea")),
        ("d", order(2, "salt"), None),
        ("tombstone", {"id": 2}, None),
    ]
    assert until(expected, lambda: changes(kafka)) == expected, "an inserted, an updated and a deleted row arrive"

    worker.program.kill()
    database.run(
        "INSERT INTO orders VALUES (4, 'milk')",
        "ALTER TABLE orders ADD COLUMN count int",
        "INSERT INTO orders VALUES (5, 'bread', 7)",
    )
    worker.start()
    expected += [("c", None, order(4, "milk")), ("c", None, order(5, "bread", count=7))]
    assert until(expected, lambda: changes(kafka)) == expected, (
        "after kill -9, the connector goes on with the changes since then"
    )
