"""Tests of an operator's work with five nodes. Later tests need the results of earlier ones."""

import json

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

from .console import ENTER, SETTINGS, Console

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("console")]

NODE_COUNT = 5


@pytest.fixture(scope="module")
def nodes(module_testbed):
    return module_testbed.cluster(NODE_COUNT, settings={**SETTINGS, "balance.enable": "false"})


@pytest.fixture(scope="module")
def broker(nodes):
    node = nodes.nodes[0]
    for topic, group in (("orders", "billing"), ("scratch", "audit")):
        node.run("topic", "create", topic, "--partitions", NODE_COUNT)
        fill(node, topic)
        node.run("consume", topic, "--group", group, "--from", "earliest", "--count", 50)
    fill(node, "orders")
    return node


def test_topics_have_the_records_of_all_nodes_and_internal_ones_are_folded(console, browser):
    console.page("topics", "Internal topics")
    console.cells("Topics", "Records", ["100", "50"])
    assert "__consumer_offsets" not in browser.find("main").text

    browser.click("#internal summary")
    browser.see("__consumer_offsets")


def test_groups_are_filtered_and_have_a_history_of_their_lag(console, browser):
    console.page("groups")
    console.cells("Groups", "Lag", ["0", "50"])
    browser.click("#lagging")
    console.cells("Groups", "Group", ["billing"])
    browser.click("#lagging")
    browser.type("#field-filter", "SCRA")
    console.cells("Groups", "Group", ["audit"])

    console.page("groups/billing")
    browser.find("svg[aria-label='now: total 50']")


def test_the_first_page_names_a_busy_topic_and_its_client_on_another_node(console, browser, nodes):
    partition = next(index for index, replicas in enumerate(nodes.replicas_of("scratch")) if 1 not in replicas)
    producer = Producer({"bootstrap.servers": nodes.nodes[1].bootstrap, "client.id": "firehose"})

    def are_named():
        producer.produce("scratch", b"x" * 4000, partition=partition)
        producer.flush()
        return [text.split()[0] for text in console.texts(".ranking tr:first-child td:first-child")][:2] == [
            "scratch",
            "firehose",
        ]

    console.page("overview", "5 of 5 up", "billing")
    browser.wait("the topic and the client are the busiest", are_named)


def test_a_topic_is_emptied_unless_it_is_compacted(console, broker):
    empty(console, "scratch", "The topic was emptied.")
    assert console.texts(".facts dd")[0] == "0", "the page counts no deleted records"
    assert broker.run("consume", "scratch", "--from", "earliest", "-e") == ""

    broker.run("topic", "alter", "scratch", "--config", "cleanup.policy=compact")
    empty(console, "scratch", "It is compacted")
    assert console.browser.run("return document.querySelector('dialog .danger').disabled"), (
        "a second click deletes nothing"
    )


def test_a_transaction_goes_on_after_its_topic_is_emptied(console, broker):
    broker.run("topic", "create", "ledger")
    producer = Producer({"bootstrap.servers": broker.bootstrap, "transactional.id": "till"})
    producer.init_transactions()
    producer.begin_transaction()
    producer.produce("ledger", b"before")
    producer.flush()

    empty(console, "ledger", "The topic was emptied.")
    producer.produce("ledger", b"after")
    producer.commit_transaction()
    assert broker.run("consume", "ledger", "--from", "earliest", "--count", 1) == "after\n"
    broker.run("topic", "delete", "ledger")


def test_a_quota_is_added_changed_and_deleted(console, browser, broker):
    def rates():
        return [
            (row["producer_byte_rate"], row["consumer_byte_rate"])
            for row in json.loads(broker.run("quota", "list", "--json"))["quotas"]
        ]

    console.page("quotas", "There are no quotas")
    browser.act("Add a quota")
    browser.type("#quota-user", "*")
    browser.type("#quota-client", "batch")
    browser.type("#quota-produce", "fast" + ENTER)
    browser.see("is not a valid size", "dialog")
    browser.type("#quota-produce", "1234.567 kB" + ENTER)

    browser.act("Change the quota for each user with client-id batch")
    browser.type("#quota-consume", "1.5 MiB" + ENTER)
    console.cells("Quotas", "Consume", ["1.5 MiB/s"])
    assert rates() == [(1234567, 3 << 19)], "the other rate is not rounded"

    browser.act("Change the quota for each user with client-id batch")
    browser.act("Delete quota")
    browser.see("There are no quotas")
    assert rates() == []


def test_a_setting_changes_on_all_nodes_and_a_shorter_retention_needs_consent(console, browser, nodes):
    def changed():
        return nodes.nodes[-1].api("configuration")["changed"]

    console.page("configuration", "memory.bytes.max")
    assert not console.texts("[aria-label='This node'] td button")
    browser.act("Change log.retention.ms")
    browser.type("#setting-value", "30d" + ENTER)
    browser.see("30 d\tcluster")
    browser.wait("another node has the change", lambda: changed() == ["log.retention.ms"])

    browser.act("Change log.retention.ms")
    browser.act("Remove override")
    browser.confirm()
    browser.wait("another node has the old value", lambda: changed() == [])


def test_a_topic_setting_that_deletes_records_needs_consent(console, browser, broker):
    broker.run("topic", "create", "doomed", "--partitions", NODE_COUNT)
    fill(broker, "doomed")

    console.page("topics/doomed/settings", "cleanup.policy")
    browser.act("Change retention.ms")
    browser.type("#setting-value", "30ms" + ENTER)
    assert "Topic doomed will lose about 50 of its 50 records" in browser.confirm()
    console.setting("retention.ms", "30 ms", "topicdefault: 7 d")
    broker.run("topic", "delete", "doomed")


def test_maintenance_a_drain_and_a_balance_show_their_progress(console, browser, broker, nodes):
    console.page("cluster")
    operate(browser, "Start maintenance on node 2")
    browser.see("Done. Other nodes now lead", "#progress")
    assert 2 not in broker.leaders("orders").values()
    operate(browser, "End maintenance on node 2")

    operate(browser, "Drain node 5")
    browser.see("Draining node 5", "#progress")
    browser.screenshot("drain")
    browser.see("Done. The node has no replicas left.", "#progress")
    assert not any(5 in replicas for replicas in nodes.replicas_of("orders"))
    operate(browser, "Cancel the drain of node 5")

    browser.click("#balance")
    browser.see("Nothing has changed yet", "dialog")
    browser.screenshot("balance")
    reasons = console.texts("[data-name=Reason]")
    assert reasons and all(reasons) and not nodes.moving()
    browser.act("Start balancing")
    browser.until("the dialog is closed", "return !document.querySelector('dialog')")
    browser.wait("the moves have ended", lambda: not nodes.moving())
    assert any(5 in replicas for replicas in nodes.replicas_of("orders"))


def test_two_dead_nodes_make_one_banner_and_no_zero(console, browser, broker, nodes):
    lost = [node for node in nodes.replicas_of("orders")[0] if node != broker.id][:2]
    for node in lost:
        nodes.node(node).kill()

    for hash_, text in (
        ("cluster", "3 of 5 nodes are up"),
        ("topics/orders/partitions", "offline"),
        ("topics/orders", "records may be missing"),
        ("overview", "Shaded periods"),
        ("groups", "incomplete"),
        ("topics", "incomplete"),
    ):
        console.page(hash_, text)
        browser.screenshot(f"outage-{hash_.replace('/', '-')}")
        assert len(console.texts(".notice")) == 1, hash_
    assert console.texts("tr:has([href$=orders]) .number")[2:] == ["unknown"] * 4

    empty(console, "orders", "A partition has no leader")
    nodes.start()
    console.page("topics")
    console.cells("Topics", "Records", ["100", "0"])


def test_a_thousand_topics_come_in_parts_and_are_sorted_and_filtered_as_a_whole(testbed, browser):
    single = testbed.ouzel(settings=SETTINGS)
    console = Console(browser, single)
    names = [f"topic-{number:03}" for number in range(1000)]
    admin = AdminClient({"bootstrap.servers": single.bootstrap})
    for created in admin.create_topics([NewTopic(name, 1) for name in names]).values():
        created.result()
    single.run("produce", names[-1], lines="one\n")

    console.page("topics", "1 to 100 of 1,000")
    browser.screenshot("many-topics")
    browser.act("Next")
    console.cells("Topics", "Topic", names[100:200])
    browser.act("Records")
    console.cells("Topics", "Topic", [names[-1], *names[:99]])
    browser.type("#field-filter", "-77")
    console.cells("Topics", "Topic", names[770:780])


def fill(node, topic):
    for partition in range(NODE_COUNT):
        node.run("produce", topic, "--partition", partition, lines="record\n" * 10)


def empty(console, topic, outcome):
    console.page(f"topics/{topic}/partitions", "End offset")
    console.browser.click("#empty")
    console.browser.type("#empty-name", topic + ENTER)
    console.browser.see(outcome)


def operate(browser, label):
    """Clicks the button of a node, and agrees in its dialog."""
    browser.act(label)
    browser.click("dialog .main")
    browser.until("the dialog is closed", "return !document.querySelector('dialog')")
