"""Runs tools of Kafka's ecosystem, unmodified, against a real broker. Installs them at pinned versions in the cache.

`--broker kafka` checks the tests themselves, against one node of Apache Kafka.
"""

import pytest

pytest.register_assert_rewrite("tests.ecosystem.migration_guide")
