"""Debezium: changes of a PostgreSQL table become records of a topic."""
import json
import os

from harness.results import until
from suites.ecosystem import packages
from suites.ecosystem.connect import Worker
from suites.ecosystem.postgres import Postgres

TOPIC = "shop.public.orders"
JSON = {f"{part}.converter{setting}": value for part in ("key", "value")
        for setting, value in (("", "org.apache.kafka.connect.json.JsonConverter"), (".schemas.enable", "false"))}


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


def run(kafka, found, checks, directory):
    connector = os.path.dirname(found.jars(*packages.POSTGRES_CONNECTOR))
    database = Postgres(os.path.join(directory, "postgres.log"))
    worker = Worker(kafka, found, directory, [connector])
    try:
        database.start()
        database.run("CREATE TABLE orders (id int PRIMARY KEY, item text)", "ALTER TABLE orders REPLICA IDENTITY FULL",
                     "INSERT INTO orders VALUES (1, 'tea'), (2, 'salt')")
        worker.start()
        if not checks.equal("a worker starts", worker.ready(), True):
            return
        checks.equal("the connector is configured", worker.configure("orders", **JSON, **{
            "connector.class": "io.debezium.connector.postgresql.PostgresConnector", "plugin.name": "pgoutput", "topic.prefix": "shop",
            "database.hostname": "127.0.0.1", "database.port": str(database.port), "database.user": "postgres", "database.password": "none",
            "database.dbname": "postgres", "table.include.list": "public.orders", "topic.creation.default.partitions": "1",
            "topic.creation.default.replication.factor": "1", "topic.creation.default.cleanup.policy": "compact"}), True)
        expected = [("r", None, order(1, "tea")), ("r", None, order(2, "salt"))]
        checks.equal("the rows of the table arrive", until(expected, lambda: changes(kafka)), expected)

        database.run("INSERT INTO orders VALUES (3, 'rice')", "UPDATE orders SET item = 'green tea' WHERE id = 1", "DELETE FROM orders WHERE id = 2")
        expected += [("c", None, order(3, "rice")), ("u", order(1, "tea"), order(1, "green tea")), ("d", order(2, "salt"), None),
                     ("tombstone", {"id": 2}, None)]
        checks.equal("an inserted, an updated and a deleted row arrive", until(expected, lambda: changes(kafka)), expected)

        worker.program.kill()
        database.run("INSERT INTO orders VALUES (4, 'milk')", "ALTER TABLE orders ADD COLUMN count int", "INSERT INTO orders VALUES (5, 'bread', 7)")
        worker.start()
        expected += [("c", None, order(4, "milk")), ("c", None, order(5, "bread", count=7))]
        checks.equal("after kill -9, the connector goes on with the changes since then", until(expected, lambda: changes(kafka)), expected)
    finally:
        worker.program.stop()
        database.stop()
