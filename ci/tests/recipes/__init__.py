"""Runs the recipes of docs/guides/recipes.md, with the commands and files that the page shows."""

import pytest

pytest.register_assert_rewrite("tests.recipes.reader")
