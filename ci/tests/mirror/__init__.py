"""`ouzel mirror`: following another cluster at the same offsets, promoting its topics, and switching back.

The short form mirrors one ouzel into another. The tests with a real Kafka have the marker `full`.
"""

import pytest

pytest.register_assert_rewrite("tests.mirror.sides")
