"""`--record -k picture` takes the screenshots for the README and the guide: an online shop on three nodes."""

import contextlib
import json
import math
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from confluent_kafka import Consumer, Producer

from harness import command
from harness.options import only_if

from .console import ENTER

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("console"), only_if(lambda options: options.record)]

# Each topic's producer, and its average records per second.
TOPICS = {
    "page-views": ("storefront", 3000),
    "inventory": ("warehouse", 1200),
    "orders": ("checkout", 600),
    "payments": ("payment-gateway", 450),
    "shipments": ("dispatch", 150),
}
# Each group's topic, and its commit interval in milliseconds.
GROUPS = {
    "analytics": ("page-views", 3000),
    "recommendations": ("page-views", 1000),
    "search-index": ("inventory", 2000),
    "billing": ("orders", 1000),
    "fraud-check": ("payments", 1000),
}
PARTITION_COUNT = 6
CHART_S = 300
WARM_UP_S = 20
TICK_S = 0.25
WIDTH = 1440


@pytest.fixture(scope="module")
def broker(module_testbed):
    return module_testbed.cluster().nodes[0]


def test_the_pictures_are_written(console, browser, broker):
    for topic in TOPICS:
        broker.run("topic", "create", topic, "--partitions", PARTITION_COUNT)
    browser.size(WIDTH, 1000)

    with traffic(broker):
        # The charts fill in real time.
        time.sleep(WARM_UP_S + CHART_S)
        console.page("overview", "3 of 3 up", "storefront", "analytics")
        browser.choose("#field-period", str(CHART_S * 1000))
        save(console, "console", ".plots:has(.ranking) + .plots", margin=16)

        console.page("topics/orders", "Showing 50 records")
        browser.type("#field-search", "customer.city = Osaka and total > 100" + ENTER)
        browser.see("Showing 50 records. Scanned")
        console.open_record(6)
        browser.run("document.querySelectorAll('.json summary')[2].click()")
        save(console, "console-topic", ".records > li:nth-child(10)")


def save(console, name, last, margin=0):
    """Saves the page down to the element `last`."""
    browser = console.browser
    browser.wait("the cluster is healthy", lambda: console.texts("#state .badge") == ["healthy"])
    box = browser.find(last).rect
    browser.size(WIDTH, round(box["y"] + box["height"]) + margin)
    browser.driver.save_screenshot(f"{command.ROOT}/docs/{name}.png")


@contextlib.contextmanager
def traffic(broker):
    stop = threading.Event()
    with ThreadPoolExecutor(len(TOPICS) + len(GROUPS)) as pool:
        clients = [pool.submit(produce, broker, topic, stop) for topic in TOPICS]
        clients += [pool.submit(consume, broker, group, stop) for group in GROUPS]
        try:
            yield
        finally:
            stop.set()
    for client in clients:
        client.result()


def produce(broker, topic, stop):
    client, rate = TOPICS[topic]
    draw = random.Random(topic)
    records = [(f"order-{number}", order(draw)) for number in range(48_000, 60_000)]
    producer = Producer({"bootstrap.servers": broker.bootstrap, "client.id": client, "linger.ms": 30})

    while not stop.wait(TICK_S * draw.uniform(0.5, 1.5)):
        demand = 1 + 0.25 * math.sin(time.monotonic() / 37) + 0.1 * math.sin(time.monotonic() / 11)
        # Send one batch at a time, because all three nodes and their clients share one machine.
        partition = draw.randrange(PARTITION_COUNT)
        for key, value in draw.sample(records[partition::PARTITION_COUNT], round(rate * TICK_S * demand)):
            producer.produce(topic, value, key, partition)
        producer.poll(0)
    producer.flush()


def consume(broker, group, stop):
    topic, commit_ms = GROUPS[group]
    settings = {
        "bootstrap.servers": broker.bootstrap,
        "group.id": group,
        "client.id": group,
        "auto.commit.interval.ms": commit_ms,
    }
    with contextlib.closing(Consumer(settings)) as consumer:
        consumer.subscribe([topic])
        while not stop.is_set():
            consumer.consume(1000, TICK_S)


def order(draw):
    return json.dumps(
        {
            "status": draw.choice(["placed", "paid", "shipped"]),
            "customer": {"id": draw.getrandbits(62), "city": draw.choice(["Lisbon", "Osaka", "Denver", "Nairobi"])},
            "items": [{"sku": f"A-{draw.randrange(100, 999)}", "quantity": draw.randrange(1, 5)} for _ in range(2)],
            "total": draw.randrange(900, 30_000) / 100,
        },
        separators=(",", ":"),
    )
