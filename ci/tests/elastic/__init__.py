"""Grows, shrinks and upgrades a cluster. The load and the checks are those of ci/nemesis, but all clients keep their
timeouts and back-offs, know only the nodes of the start, and must see no error.
"""

import pytest

pytest.register_assert_rewrite("tests.elastic.operation")
