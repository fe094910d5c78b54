"""Runs the clients that Kafka's users have, unmodified, against ouzel. Each client produces with every codec, and all
others read the records back. The outcomes of its other features are compared with those that it has with Apache Kafka.

--long sends more records, and adds the transactions of franz-go and sarama. If all tests of that form pass against one
ouzel, the run writes docs/reference/clients.md. `--long --broker kafka --record` writes expected.json.
"""

import pytest

pytest.register_assert_rewrite(*(f"{__name__}.{module}" for module in ("matrix", "native", "sizes")))
