"""`--record -k picture` writes the picture of the console in README.md: the orders of a shop, in Avro."""
import decimal
import random
import time

import pytest
from confluent_kafka import Producer

from harness import command
from harness.options import only_if

pytestmark = [pytest.mark.full, only_if(lambda options: options.record)]


def test_the_picture_is_written(console, browser, broker, registry):
    from .registry import avro_record
    draw = random.Random(7)
    broker.run("topic", "create", "orders", "--partitions", 6)
    total = {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}
    serialize = registry.avro("orders", avro_record("Order", status="string", city="string", items="int", total=total))
    producer, at = Producer({"bootstrap.servers": broker.bootstrap}), int(time.time() - 3600) * 1000
    for number in range(12_000):
        at += draw.randrange(600)
        order = {"status": draw.choice(["placed", "paid", "shipped"]), "city": draw.choice(["Lisbon", "Osaka", "Denver", "Nairobi", "Tromsø"]),
                 "items": draw.randrange(1, 7), "total": decimal.Decimal(draw.randrange(900, 30_000)) / 100}
        producer.produce("orders", serialize(order), f"order-{48_000 + number}", timestamp=at)
    producer.flush()
    browser.size(1400, 585)
    console.page("topics/orders", "Showing 50 record")
    assert not console.texts(".value .hint"), "all values are decoded; a busy machine may be too slow for that"
    browser.see("healthy", "#state")
    browser.driver.save_screenshot(f"{command.ROOT}/docs/console.png")
