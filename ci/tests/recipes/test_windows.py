"""A Kafka Streams application counts records per key and minute."""

import os
import time

import pytest

from harness.kafka import Client
from harness.results import until

from .reader import Reader

pytestmark = pytest.mark.full


def test_streams_counts_views_per_minute_and_drops_those_after_the_grace_period(testbed, recipe):
    os.environ["JDK_JAVA_OPTIONS"] = "-Xmx256M -XX:TieredStopAtLevel=1"
    node = testbed.ouzel()
    with recipe("Count in windows") as steps:
        reader = Reader(testbed, steps, node)
        reader.unpack_kafka()
        reader.save("CountViews.java")
        reader.run()
        reader.start()
        reader.run()
        reader.expect(reader.run(), varying=r"\d{4}-\d\d-\d\dT\d\d:\d\d:00Z")

    # In the next minute and the one after it. The fifth view comes after its window has closed.
    start_s = (int(time.time()) // 60 + 1) * 60
    views = [{"key": "/faq", "value": "eve", "timestamp": (start_s + s) * 1000} for s in (0, 89, 1, 90, 2, 91)]
    assert Client(node.bootstrap).produce("views", views) == []

    first, second = (time.strftime("%FT%TZ", time.gmtime(start_s + s)) for s in (0, 60))
    expected = [f"{first} /faq 1", f"{second} /faq 1", f"{first} /faq 2", f"{second} /faq 2", f"{second} /faq 3"]
    counts = lambda: node.run("consume", "views-per-minute", "-e", "--format", r"%k %v\n").splitlines()[3:]
    assert until(expected, counts) == expected
