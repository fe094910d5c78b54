"""Tests of daily work with a broker as in a container: it listens on all addresses, and the browser uses the name
of an ingress, without TLS. Later tests need the results of earlier ones.
"""

import json
import os
import subprocess
import time

import pytest

from harness import brokers, wire

from .console import CONTROL, ENTER, SETTINGS, Console

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("console")]

INGRESS, STRANGER = "ouzel.example", "evil.example"
LAPTOP_SCREEN = (1280, 720)
PAGES = {
    "overview": "overview",
    "topics": "topics",
    "messages": "topics/{topic}",
    "partitions": "topics/{topic}/partitions",
    "readers": "topics/{topic}/groups",
    "settings": "topics/{topic}/settings",
    "schemas": "schemas",
    "groups": "groups",
    "group": "groups/{group}",
    "transactions": "transactions",
    "cluster": "cluster",
    "shards": "shards",
    "configuration": "configuration",
}


class Exposed(brokers.Ouzel):
    """An ouzel whose Kafka port listens on all addresses."""

    def command(self):
        return [f"0.0.0.0:{self.port}" if word == self.bootstrap else word for word in super().command()] + [
            "--insecure"
        ]


@pytest.fixture(scope="module")
def broker(module_testbed, binary, registry):
    settings = {**SETTINGS, "schema.registry.url": registry.url, "admin.hosts": f"other.example,{INGRESS}"}
    return module_testbed.start(Exposed(binary, module_testbed.mkdir("broker"), settings=settings))


@pytest.fixture(scope="module", autouse=True)
def laptop_screen(browser):
    browser.size(*LAPTOP_SCREEN)


def test_only_a_name_in_admin_hosts_shows_the_console(console):
    open_under(console, STRANGER, "topics", f"under the host name {STRANGER}", "admin.hosts")
    open_under(console, INGRESS, "topics", "There are no topics yet")


def test_pages_show_the_use_of_the_disk_and_no_wildcard_address(console, browser, broker):
    for page in ("overview", "cluster"):
        open_under(console, INGRESS, page, f"port {broker.port} on this host", broker.native, "Disk usage", "% of ")
        assert "0.0.0.0" not in browser.find("main").text, f"{page} shows no wildcard"


def test_the_search_finds_names_and_values_of_headers(console, browser, broker):
    broker.run("topic", "create", "traced", "--partitions", 1)
    for header, value in (("trace-id=4BF9", "one"), ("trace-id=77aa", "two"), ("tenant=4bf9", "three")):
        broker.run("produce", "traced", "--header", header, lines=f"{value}\n")
    open_under(console, INGRESS, "topics", "traced")
    browser.run("document.querySelector('tbody a').click()")
    console.listed(["three", "two", "one"])
    for search, values in (("trace-id", ["two", "one"]), ("4bf9", ["three", "one"])):
        browser.type("#field-search", search + ENTER)
        console.listed(values)
    browser.type("#field-search", "trace-id=4bf9" + ENTER)
    browser.act("Search as plain text")
    console.listed(["one"])
    assert console.texts(".line .header mark") == ["trace-id", "4BF9"], "the line shows the header that matches"


def test_a_whole_value_and_a_whole_record_are_copied_without_tls(console, broker):
    value = "long " * 2000
    broker.run("produce", "traced", "--header", "a=b", lines=f"{value}\n")
    for name in ("localhost", INGRESS):
        open_under(console, name, "topics/traced", "Showing 4 record")
        console.open_record(1)
        console.open_record(4)
        assert copied(console, "[aria-label='Copy the value at offset 3']") == value, (
            f"the whole value is copied under {name}"
        )
        record = json.loads(copied(console, "[aria-label='Copy the record at offset 0']"))
        assert record == consumed(console, "traced")[0], f"the record is copied as the command prints it: {record}"


def test_an_export_has_the_original_bytes_of_all_matches_and_names_its_gaps(console, browser, broker, registry):
    broker.run("topic", "create", "mixed", "--partitions", 1)
    payloads = [payload for payload, _ in registry.sound()]
    with wire.Client(broker.bootstrap) as client:
        client.produce(
            "mixed",
            *payloads,
            (b"\xff", b"\xfe"),
            (b"gone", None),
            b"x" * 9000,
            *(b"line %d" % n for n in range(600)),
            timestamp=int(time.time()) * 1000,
        )
    all_rows = consumed(console, "mixed")
    for query in ("", "order=oldest"):
        open_under(console, INGRESS, f"topics/mixed?{query}", "Showing 50 record")
        rows = exported(console, "mixed", f"Exported {len(all_rows)} records")
        assert rows == all_rows, f"the file has all records with “{query}”"
    broker.run("topic", "create", "replayed", "--partitions", 1)
    broker.run("produce", "replayed", "--format", "json", lines="".join(f"{json.dumps(row)}\n" for row in rows))
    assert [{**row, "topic": "mixed"} for row in consumed(console, "replayed")] == all_rows, "the file is replayed"
    broker.run("topic", "delete", "replayed")
    open_under(console, INGRESS, "topics/mixed?search=-12.50", "Showing 1 record")
    assert exported(console, "mixed", "Exported 1 record") == all_rows[:1], "the file has only the match"
    broker.run("produce", "traced", lines="y" * 500_000)
    open_under(console, INGRESS, "topics/traced", "Showing 5 record")
    assert len(exported(console, "traced", "Skipped 1 record")) == 4, "no record is saved in part"
    browser.screenshot("export")
    command = browser.find(".notice .command").text.replace("ouzel", broker.binary, 1)
    printed = subprocess.run(
        [*command.split(), "--bootstrap", broker.native], capture_output=True, text=True, timeout=60
    )
    assert len(printed.stdout.splitlines()) == 5, f"{command} prints all records: {printed.stderr}"


def test_a_stopped_export_sends_no_further_request_and_saves_no_file(console, browser, broker):
    open_under(console, INGRESS, "topics/mixed", "Showing 50 record")
    # Stops during the first request for records, however fast the export is.
    browser.run("""const send = fetch; window.reads = 0;
        window.fetch = (path, options) => {
            if (path.includes("/records") && ++reads === 1) document.querySelector("#stop-export").click();
            return send(path, options);
        }""")
    browser.click("#export")
    browser.until("the export has ended", "return reads > 0 && !document.querySelector('#export').disabled")

    browser.see("The export was stopped.")
    assert browser.run("return reads") == 1
    assert not os.path.exists(os.path.join(broker.directory, "mixed.jsonl"))
    assert exported(console, "mixed", "Exported") == consumed(console, "mixed"), "the next export is whole"


def test_columns_sort_in_both_directions_and_the_order_outlasts_a_refresh(console, browser, broker):
    broker.run("topic", "create", "wide", "--partitions", 10)
    broker.run("produce", "wide", lines="z" * 700)
    open_under(console, INGRESS, "topics", "wide")
    browser.wait("the size of wide is shown", lambda: console.texts("[data-name=Size]")[-1] not in ("unknown", "0 B"))
    assert sorted_by(console, "Size", "Topic") == ["traced", "mixed", "wide"], "sizes sort by their bytes"
    assert sorted_by(console, "Partitions", "Partitions") == ["10", "1", "1"], "the greatest number is the first"
    assert sorted_by(console, "Topic", "Topic") == ["mixed", "traced", "wide"], "names ascend"
    assert sorted_by(console, "Topic", "Topic") == ["wide", "traced", "mixed"], "a second click reverses the order"
    broker.run("topic", "create", "under")
    browser.see("under")
    assert console.texts("[data-name=Topic]") == ["wide", "under", "traced", "mixed"], "a new row takes its place"
    assert console.texts("th[aria-sort=descending]") == ["Topic"], "the heading names the order"


def test_a_reset_of_one_partition_leaves_the_others(console, browser, broker):
    broker.run("topic", "create", "pair", "--partitions", 2)
    for partition, lines in enumerate(("a\nb\n", "c\nd\ne\n")):
        broker.run("produce", "pair", "--partition", partition, lines=lines)
    broker.run("consume", "pair", "--group", "billing", "--from", "earliest", "--count", 5)
    open_under(console, INGRESS, "groups/billing", "The group has no members")
    browser.click("#reset")
    browser.see("pair", "#reset-topic")
    browser.choose("#reset-topic", "pair")
    browser.type("#reset-partition", "2" + ENTER)
    browser.see("pair has 2 partitions and no partition 2")
    browser.type("#reset-partition", "1" + ENTER)
    browser.click("#reset-apply")
    console.total_lag("3")
    offsets = json.loads(broker.run("--json", "group", "describe", "billing"))["offsets"]
    assert [row["lag"] for row in offsets] == [0, 3], f"only partition 1 has moved: {offsets}"


def test_each_page_fits_a_laptop_and_reports_a_node_that_is_down(testbed, browser, broker):
    cluster = testbed.cluster(settings=broker.settings)
    node = cluster.nodes[0]
    remote = Console(browser, node)
    for topic, copies in (("safe", 3), ("single", 1)):
        node.run("topic", "create", topic, "--partitions", 3, "--replication-factor", copies)
        for partition in range(3):
            node.run("produce", topic, "--partition", partition, lines="one\n")
    node.run("consume", "single", "--group", "audit", "--from", "earliest", "--count", 3)
    for partition in range(3):
        node.run("produce", "single", "--partition", partition, lines="two\n")
    every_page(remote, "healthy")
    [lost] = [index for index, replicas in enumerate(cluster.replicas_of("single")) if replicas == [3]]
    cluster.nodes[2].kill()
    remote.page("topics/single/partitions", f"Partition {lost} is offline.")
    remote.page("topics/safe/partitions", "Partitions 0, 1 and 2 are under-replicated.")
    assert remote.texts("[data-name=State]") == ["under-replicated"] * 3, "no partition looks well"
    remote.page("groups/audit", "Lag is unknown for some partitions", "at least 2")
    every_page(remote, "unhealthy")


def open_under(console, name, hash_, *texts):
    """Opens a page under a host name."""
    console.browser.driver.get(f"http://{console.broker.admin.replace('127.0.0.1', name)}/#/{hash_}")
    for text in texts:
        console.browser.see(text)


def consumed(console, topic):
    return [json.loads(line) for line in console.broker.run("consume", topic, "-e", "--format", "json").splitlines()]


def copied(console, selector):
    """Clicks a button that copies. Returns the text that a paste then inserts."""
    console.browser.click(selector)
    console.browser.see("Copied", selector)
    console.browser.run(
        "document.body.append(Object.assign(document.createElement('textarea'), { id: 'pasted' })); pasted.focus()"
    )
    console.browser.find("#pasted").send_keys(CONTROL, "v")
    return console.browser.run("const { value } = pasted; pasted.remove(); return value")


def exported(console, topic, outcome):
    """Exports the matches of the filter. Returns the records of the file."""
    path = os.path.join(console.broker.directory, f"{topic}.jsonl")
    console.browser.cdp("Browser.setDownloadBehavior", {"behavior": "allow", "downloadPath": console.broker.directory})
    console.browser.click("#export")
    console.browser.see(outcome)
    console.browser.wait(f"{path} is saved", lambda: os.path.exists(path) and os.path.getsize(path))
    with open(path, encoding="utf-8") as file:
        rows = [json.loads(line) for line in file]
    os.remove(path)
    return rows


def sorted_by(console, name, column):
    """Sorts by the column `name`. Returns the cells of `column`."""
    # A refresh may replace the table, so one script finds the button and clicks it.
    console.browser.run(
        "[...document.querySelectorAll('th button')].find((node) => node.textContent === arguments[0]).click()", name
    )
    return console.texts(f"[data-name='{column}']")


def every_page(console, verdict):
    browser = console.browser
    faults = []
    for name, hash_ in PAGES.items():
        console.page(hash_.format(topic="safe", group="audit"))
        browser.until(
            f"{name} is loaded", "return document.querySelector('main h1') && !document.querySelector('[aria-busy]')"
        )
        browser.wait(f"{name} says “{verdict}”", lambda: console.texts("#state .badge")[:1] == [verdict])
        browser.screenshot(f"{name}-1280-{verdict.replace(' ', '-')}")
        faults += browser.run(
            """return [...document.querySelectorAll(".badge, .scroll")]
            .filter((node) => node.getClientRects().length > 1 || node.scrollWidth > node.clientWidth)
            .map((node) => `${arguments[0]}: ${node.ariaLabel ?? node.textContent}`)""",
            name,
        )
    assert not faults, f"everything fits: {faults}"
