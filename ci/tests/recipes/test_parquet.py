"""A topic is archived to Parquet files, and DuckDB finds each record in them once."""

import json
import os

import pytest

from harness.program import execute

from . import hostile
from .reader import Reader

pytestmark = pytest.mark.full

DUCKDB = ("duckdb", ("duckdb-cli=1.5.1",))


def test_the_archive_has_each_record_once_and_unchanged_after_failures_and_repeats(testbed, recipe):
    os.environ["PATH"] = f"{testbed.installed.conda(*DUCKDB)}:{os.environ['PATH']}"
    node = testbed.ouzel()
    with recipe("Archive to Parquet") as steps:
        reader = Reader(testbed, steps, node)
        reader.save("archive.sh", "clicks.sql")
        reader.run(3)
        archive = steps.lines[0]
        reader.expect(reader.run(2))

    def query(statement):
        return json.loads(execute("duckdb", "-json", "-cmd", ".read clicks.sql", "-c", statement, cwd=reader.home))

    # This batch is written and never committed. The next one overlaps it, but has other boundaries.
    hostile.produce(node, "clicks", partition=0)
    assert "gave up" in steps.execute(node, archive.replace("archive.sh", "archive.sh; false"), status=1)
    node.run("group", "reset-offsets", "archive", "--to-earliest", "--execute")
    steps.execute(node, archive.replace("1000000", "7"))

    # A file that cannot be written completely must not be committed or found.
    node.run("produce", "clicks", "--partition", 1, lines="last\n")
    steps.execute(node, archive.replace("sh archive.sh", "ulimit -f 1; sh archive.sh"), status=1)
    steps.execute(node, archive)

    count = 3 + len(hostile.BYTES) + 1
    assert query("SELECT count(*) AS n FROM 'archive/*.parquet'")[0]["n"] > count
    assert query("SELECT count(*) AS n, count(event->>'page') AS pages FROM clicks") == [{"n": count, "pages": 3}]
    rows = query("""SELECT coalesce(key_hex, hex(key)) AS k, coalesce(value_hex, hex(value)) AS v
                    FROM clicks WHERE partition = 0 ORDER BY "offset" """)
    stored = [[None if text is None else bytes.fromhex(text) for text in row.values()] for row in rows]
    assert stored[-len(hostile.BYTES) :] == [[data, data] for data in hostile.BYTES]
