"""Proves the soak's `leaks` check on a real broker: it must find a planted leak, and nothing without it."""

import pytest

from harness import wire
from harness.options import only_if
from programs.nemesis.soak import meter, trends

SAMPLES = 16
# With 64 KiB lost for each connection, half of the run leaks 32 MiB, which is twice the check's limit.
CONNECTIONS_PER_SAMPLE = 64

# Only the dev build has mutations.
pytestmark = only_if(lambda options: options.profile == "dev")


@pytest.mark.parametrize("has_leak", [False, True], ids=["intact", "leaking"])
def test_the_check_fails_only_if_the_broker_leaks(testbed, has_leak):
    broker = testbed.ouzel(extra=["--mutation", "connection_leaks_memory"] if has_leak else [])

    samples = []
    for at in range(SAMPLES):
        for _ in range(CONNECTIONS_PER_SAMPLE):
            with wire.Client(broker.bootstrap) as client:
                client.apis()
        values = meter.memory_without_caches(broker, broker.get("/metrics")[1])
        samples.append(trends.Sample(at, 1, broker.process.pid, values))

    found = [violation.text for violation in trends.Trends(samples, [1]).violations()]
    if has_leak:
        assert any(f"{trends.HEAP}: grows" in text for text in found), samples
    else:
        assert not found
