"""The charts of topics and nodes, and numbers that must agree with each other. The last test kills a node."""

import pytest
from confluent_kafka import Producer

from harness.backups import Backups

from .console import SETTINGS

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("console")]


@pytest.fixture(scope="module")
def nodes(module_testbed):
    return module_testbed.cluster(3, settings=SETTINGS | Backups(module_testbed).settings)


@pytest.fixture(scope="module")
def broker(nodes):
    node = nodes.nodes[0]
    node.run("topic", "create", "orders", "--partitions", 3)
    node.run("produce", "orders", lines="a\n" * 10)
    node.run("consume", "orders", "--group", "billing", "--from", "earliest", "--count", 10)
    return node


def traffic(broker, topic):
    """Returns the samples in which a topic received records."""
    return [sample for sample in broker.api(f"topics/{topic}/history")["samples"] if sample["records_in_per_s"]]


def produce_until(browser, broker, topic, what, condition):
    producer = Producer({"bootstrap.servers": broker.bootstrap})

    def holds():
        producer.produce(topic, b"x" * 4000, partition=0)
        producer.flush()
        return condition()

    browser.wait(what, holds)


def test_a_topic_opens_with_its_earlier_traffic_and_a_recreated_one_has_none(console, browser, broker):
    def has_peak(selector):
        script = "return [...document.querySelectorAll(arguments[0])].some((line) => line.getBBox().height > 5)"
        return browser.run(script, selector)

    broker.run("topic", "create", "clicks", "--partitions", 1)
    produce_until(browser, broker, "clicks", "the traffic is sampled", lambda: traffic(broker, "clicks"))
    browser.wait("the topic is idle", lambda: broker.api("topics/clicks/history")["samples"][-1]["bytes_in_per_s"] == 0)

    console.page("topics/clicks", "Showing")
    browser.wait("a sparkline has the peak", lambda: has_peak(".sparkline polyline"))
    assert console.texts(".sparkline > span")[:2] == ["Records in 0/s", "In 0 B/s"]
    browser.click(".sparklines")
    browser.wait("a chart has the peak", lambda: has_peak(".plot polyline"))
    browser.screenshot("topic-traffic")

    console.page("topics")
    broker.run("topic", "delete", "clicks", "--yes")
    broker.run("topic", "create", "clicks", "--partitions", 1)
    console.page("topics/clicks/partitions")
    console.charts({"Records": "in 0/s"})
    assert not has_peak(".plot polyline")
    broker.run("topic", "delete", "clicks", "--yes")


def test_the_total_lag_is_as_fresh_as_the_lag_of_each_group(console, browser, broker):
    def shown():
        """Returns the group's lag and the total, at one moment."""
        return console.texts(".ranking [data-name=Lag], .plot:has([aria-label^='now: total']) .values b")[:2]

    # Each page opens long before the broker's next sample of the lag.
    for lag in ("7", "14", "21"):
        console.page("topics", "orders")
        broker.run("produce", "orders", lines="a\n" * 7)
        console.page("overview")
        browser.wait("the ranking has the new lag", lambda: lag in shown())
        assert shown() == [lag, lag]

    broker.run("produce", "orders", lines="a\n")
    console.page("groups/billing")
    console.total_lag("22")
    assert console.texts(".plot .values b")[0] == "22"


def test_a_fresh_backup_does_not_stand_next_to_an_empty_bucket(console, broker):
    broker.run("backup", "create")
    console.page("overview", "Last backup", " ago")
    assert "0 B" not in console.texts(".facts dd")


def test_each_node_has_its_leaders_and_its_throughput(console, browser, broker):
    def column(name):
        return console.texts(f"[aria-label=Nodes] [data-name={name}]")

    def only_the_leader_is_busy():
        leader = broker.api("topics/orders")["partitions"][0]["leader"]
        return [node for node, rate in zip(column("Node"), column("In")) if "KiB" in rate] == [str(leader)]

    console.page("cluster", "Leaders")
    produce_until(browser, broker, "orders", "only the leader receives records", only_the_leader_is_busy)
    assert sum(map(int, column("Leaders"))) == broker.api("cluster")["partitions"]
    assert len(console.texts(".plot .values b")) == 6, "two charts have a line for each node"
    browser.screenshot("node-traffic")


def test_the_partitions_in_the_banner_and_in_the_summary_agree_in_an_outage(console, browser, broker, nodes):
    topics = broker.api("cluster/topics")["topics"]
    internal = sum(topic["partitions"] for topic in topics if topic["internal"])
    nodes.nodes[-1].kill()

    console.page("overview", f"2 of 3 nodes are up; partitions: {internal + 3} under-replicated.")
    console.facts({"Nodes": "2 of 3 up", "Partitions": f"{internal + 3} ({internal} internal)"})

    console.page("cluster", f"include {internal} partitions of internal topics")
    cells = "[aria-label=Nodes] tr:last-child :is([data-name=Leaders], [data-name=In])"
    browser.wait("the node leads nothing, and its traffic is unknown", lambda: console.texts(cells) == ["0", "unknown"])
