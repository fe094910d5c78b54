"""Debezium, in a standalone Connect worker, sends the changes of a PostgreSQL table to a topic."""

import pytest

from harness import cache
from harness.ports import free_ports
from harness.results import until

from .reader import Reader

pytestmark = pytest.mark.full


def test_debezium_sends_the_rows_of_a_table_and_then_its_changes(testbed, recipe, postgres):
    node = testbed.ouzel()
    with recipe("Capture database changes") as steps:
        reader = Reader(testbed, steps, node)
        reader.real |= {"localhost:8083": f"127.0.0.1:{free_ports()}", "port=5432": f"port={postgres.port}"}
        reader.unpack_kafka()
        reader.save("customers.sql", "connect.properties", "shop.properties")

        reader.run(2)
        with cache.locked("maven"):
            reader.run(2)
        connect = reader.start()
        reader.run()
        reader.expect(reader.run(4))

    last_record = lambda: node.run("consume", "shop.public.customers", "--last", 1, "--format", "%k %V")
    assert until('{"id":2} -1', last_record) == '{"id":2} -1', "a tombstone follows the delete"

    connect.stop()
    postgres.run(steps.quote("SELECT pg_drop_replication_slot('debezium')"))
