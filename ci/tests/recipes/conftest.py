"""The page's sections, and the database that some of them need."""

import os

import pytest

from harness.postgres import Postgres
from harness.runbook import Section


@pytest.fixture
def recipe():
    """A function that returns the `Section` of the page with this heading."""
    return lambda heading: Section("guides/recipes.md", heading)


@pytest.fixture
def postgres(testbed, environment):
    """A running `Postgres`, to which the page's `psql` connects without any flags."""
    database = testbed.enter_context(Postgres(testbed.path("postgres.log")))
    os.environ.update(database.environment)
    return database
