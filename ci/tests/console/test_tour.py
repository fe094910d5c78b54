"""Uses the console in the order in which a person would. Later tests need the topics and groups of earlier ones."""

import json
import subprocess
import time

import pytest

from harness import wire

from .console import ENTER, LARGE_SCREEN, SMALL_SCREEN, Console

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("console")]

TOPIC = "orders"
GROUP = "readers"
SCRIPT = "<script>document.title = 'owned'</script><img src=x onerror=\"document.title='owned'\">"
LARGE = "x" * 6000
# A topic for odd records, a time that browsers cannot show as a date, a value that would need megabytes of spaces if it
# were indented, and a value that browsers would show in another order.
ODD, LONG_AGO, DEEP, TURNED = "odd", -9_000_000_000_000_000, "[" * 2048 + "]" * 2048, "pay \u202e001 OT"


def test_an_empty_broker_says_how_to_begin(console, browser):
    console.page("", "Throughput", "Produce latency", "Partitions")
    browser.find(".plot text")
    for labels in browser.run("""return [...document.querySelectorAll(".plot")]
            .map((plot) => [...plot.querySelectorAll("text")].map((text) => text.textContent))"""):
        assert labels and len(set(labels)) == len(labels), f"the labels of an idle plot differ: {labels}"
    sizes = browser.run("return import('/console/format.js').then(({ bytes }) => [1023, 1023.6, 1048575].map(bytes))")
    assert sizes == ["1,023 B", "1.0 KiB", "1.0 MiB"], f"no size is rounded to 1,024: {sizes}"
    console.page("topics", "There are no topics yet", "ouzel topic create")
    browser.screenshot("empty-topics")
    console.page("groups", "There are no groups yet")
    for hash_ in ("topics/nothing", "groups/nothing", "topics/nothing/messages", "topics/nothing/acls"):
        console.page(hash_, f"There is no {hash_[:5]} nothing")
        text = browser.find("main").text
        assert "Loading" not in text and "Delete" not in text, f"only the reason is shown: {text}"
    console.page("nowhere", "There is nothing here")


def test_the_logo_loads_and_is_also_the_favicon(console, browser):
    console.page("topics")
    browser.until("the logo has loaded", "return document.querySelector('.wordmark img').naturalWidth > 0")
    assert browser.find(".wordmark img").get_attribute("src") == browser.find("link[rel=icon]").get_attribute("href")


def test_the_form_creates_a_topic_from_the_keyboard_and_explains_a_refusal(console, browser, broker):
    console.page("topics", "Create topic")
    browser.run("document.querySelector('#create').focus()")
    browser.press(ENTER)
    browser.press("not a name", ENTER)
    browser.see("was not created")
    browser.type("#create-name", TOPIC)
    browser.type("#create-partitions", "2")
    browser.press(ENTER)
    browser.until("the new topic's page is shown", "return location.hash === '#/topics/orders'")
    browser.see("There are no records yet")
    assert TOPIC in broker.run("topic", "list"), "the broker has the topic"


def test_records_are_shown_with_their_keys_and_markup_stays_text(console, browser, broker):
    console.page(f"topics/{TOPIC}/messages?partition=0", "There are no records yet")
    browser.screenshot("empty-messages")
    order = json.dumps({"id": 9007199254740993, "items": [{"sku": "a-1", "count": 2}], "note": None})
    lines = [f"first={order}", f"<b>key</b>={SCRIPT}", f"large={LARGE}"]
    broker.run("produce", TOPIC, "--key-separator", "=", "--partition", "0", lines="\n".join(lines) + "\n")
    browser.click("#filter .main")
    for text in ("first", "<b>key</b>", SCRIPT, "Showing 3 record", '"id":9007199254740993,'):
        browser.see(text)
    for position in (1, 2, 3):
        console.open_record(position)
    inside = browser.run("return document.querySelectorAll('.records script, .records img, .records b').length")
    assert inside == 0, "no markup was made of a record"
    assert browser.run("return document.title") != "owned", "no script of a record ran"
    browser.screenshot("messages-kinds")
    browser.see(LARGE)
    browser.see("5.9 KiB", ".detail")
    browser.see('"id": 9007199254740993,', ".json")
    browser.choose("#field-values", "hex")
    browser.see("7b 22 69 64")


def test_an_odd_record_neither_hides_others_nor_looks_like_another(console, browser, broker):
    broker.run("topic", "create", ODD, "--partitions", "1")
    with wire.Client(broker.bootstrap) as client:
        client.produce(ODD, b"of no date", timestamp=LONG_AGO)
    broker.run("produce", ODD, lines=f"{DEEP}\n{TURNED}\nlast\n")
    console.page(f"topics/{ODD}/messages?partition=0", "last", "of no date", "none", DEEP[:100], "e2 80 ae")
    browser.screenshot("messages-odd")
    styles = browser.run(
        "return [...document.querySelectorAll('.records :is(code, pre)')].map((node) => getComputedStyle(node).unicodeBidi)"
    )
    assert styles and set(styles) == {"isolate"}, f"the text beside a value keeps its direction: {styles}"


def test_a_page_that_follows_shows_new_records(console, browser, broker):
    console.page(f"topics/{TOPIC}/messages", "first")
    browser.click("#follow")
    broker.run("produce", TOPIC, "--partition", "1", lines="came by itself\n")
    browser.see("came by itself", ".records > li")
    browser.see("Showing 4 record")


def test_headers_binary_values_and_tombstones_are_marked(console, browser, broker):
    def kcat(*words, lines):
        subprocess.run(
            ["kcat", "-b", broker.bootstrap, "-P", "-t", TOPIC, "-p", "1", *words],
            input=lines,
            text=True,
            check=True,
            timeout=60,
        )

    kcat("-k", "k1", "-H", "trace-id=4bf92f35", "-H", f"html={SCRIPT}", lines="with headers")
    kcat("-K", ":", "-Z", lines="k2:\n")
    kcat("-k", "k3", lines="a\x01b")
    console.page(f"topics/{TOPIC}/messages?partition=1", "with headers", "61 01 62")
    assert console.texts(".value > .badge") == ["hex", "null"], "a binary value and a missing one say so"
    console.open_record(3)
    assert console.texts("[aria-label=Headers] pre") == ["trace-id", "4bf92f35", "html", SCRIPT]


def test_the_printed_commands_work(console, browser, broker):
    broker.run("topic", "create", "wide", "--partitions", 2)
    console.page("topics/wide/messages?partition=1", "There are no records yet")
    printed(console)
    value = "word " * 100_000
    broker.run("produce", "wide", "--partition", 1, lines=value)
    console.page("topics/wide/messages", "hello")
    console.open_record()
    assert value in printed(console), "the command prints the whole value"


def test_partitions_are_merged_by_time_and_filtered(console, browser, broker):
    values, start = [f"line {n}" for n in range(70)], int(time.time()) - 600
    broker.run("topic", "create", "merged", "--partitions", 3)
    with wire.Client(broker.bootstrap) as client:
        for n, value in enumerate(values):
            client.send(
                wire.produce_request("merged", wire.batch(value.encode(), timestamp=(start + n) * 1000), min(n % 5, 2))
            )
    for query, ordered in (("", values[::-1]), ("order=oldest", values)):
        console.page(f"topics/merged/messages?{query}", ordered[0])
        console.listed(ordered[:50])
        browser.click("#more")
        console.listed(ordered)
    browser.choose("#field-partition", "1")
    console.listed(values[1::5])
    browser.click("#range")
    browser.type("#field-from-offset", "2")
    browser.type("#field-to-offset", "3" + ENTER)
    console.listed(["line 11", "line 16"])
    browser.type("#field-from-offset", "1000" + ENTER)
    browser.see("No records match")
    since, until = (time.strftime("%Y-%m-%dT%H:%M:%S", time.localtime(start + n)) for n in (28, 32))
    console.page(f"topics/merged/messages?since={since}&until={until}")
    console.listed(values[32:27:-1])
    browser.type("#field-search", "LINE 2" + ENTER)
    console.listed(["line 29", "line 28"])


def test_a_long_search_pauses_continues_and_finds_keys_and_values(console, browser, broker):
    broker.run("topic", "create", "hay", "--partitions", 1)
    lines = ["needle=by key", *(f"k=old {n}" for n in range(3000)), *["k=hay"] * 20_000, "k=a Needle"]
    broker.run("produce", "hay", "--key-separator", "=", lines="\n".join(lines))
    console.page("topics/hay/messages?search=old")
    console.listed([f"old {n}" for n in range(2999, 2949, -1)])
    # Stops at the first match, however fast the scan is.
    browser.run("""const list = document.querySelector(".records");
        new MutationObserver(() => list.children.length === 1 && document.querySelector("#stop:not([hidden])").click())
            .observe(list, { childList: true })""")
    browser.type("#field-search", "needle" + ENTER)
    browser.see("The scan is paused")
    browser.click("#more")
    console.listed(["a Needle", "by key"])
    browser.see("Scanned 23,002 records, 100%")


def test_the_form_produces_a_record_and_a_tombstone(console):
    check_produce(console, "merged")


def test_a_setting_is_changed_and_restored_and_partitions_are_added(console, browser):
    button = "[aria-label='Change retention.ms']"
    console.page("topics/merged/settings", "cleanup.policy")
    browser.type("#field-filter", "retention")
    assert "cleanup.policy" not in console.texts("td code"), "the filter hides other settings"
    browser.click(button)
    browser.type("#setting-value", "soon" + ENTER)
    browser.see("was not changed", "dialog")
    browser.screenshot("setting")
    browser.type("#setting-value", "3d" + ENTER)
    console.setting("retention.ms", "3 d", "topicdefault: 7 d")
    browser.click(button)
    browser.click("#setting-default")
    console.setting("retention.ms", "7 d", "default")
    browser.click(".tabs a[href$=partitions]")
    browser.see("End offset")
    browser.click("#grow")
    browser.type("#grow-total", "5" + ENTER)
    browser.see("now has 5 partitions")
    assert len(console.texts("tbody tr")) == 5, "the table has the new partitions"


def test_payloads_with_schemas_are_decoded_and_hostile_ones_show_a_reason(console, browser, broker, registry):
    sound, hostile = registry.sound(), registry.hostile()
    topics = {"typed": sound, "hostile": hostile, "numbers": registry.unknown()}
    with wire.Client(broker.bootstrap) as client:
        for topic, cases in topics.items():
            broker.run("topic", "create", topic, "--partitions", 1)
            client.produce(topic, *(payload for payload, _ in cases), timestamp=int(time.time()) * 1000)
    console.page("topics/typed/messages?order=oldest")
    console.listed([text for _, text in sound])
    browser.type("#field-search", "-12.50" + ENTER)
    console.listed([sound[0][1]])
    console.page("topics/hostile/messages?order=oldest", f"Showing {len(hostile)} record")
    browser.choose("#field-values", "tree")
    reasons = console.texts(".detail .hint")
    assert len(reasons) == len(hostile) and all(part in reason for (_, part), reason in zip(hostile, reasons)), (
        f"each has its reason: {reasons}"
    )
    before = registry.lookups
    console.page("topics/numbers/messages?search=nowhere", "No records match")
    assert registry.lookups - before <= 64, "unknown ids do not flood the registry"


def test_the_lag_falls_with_reads_and_rises_with_writes(console, browser, broker):
    consume = ["consume", TOPIC, "--group", GROUP, "--from", "earliest", "--timeout-ms", "3000"]
    before = end_offsets(console)
    broker.run(*consume, "--count", str(before))
    console.page("topics/merged/groups", "No groups consume this topic")
    console.page(f"topics/{TOPIC}/groups", GROUP)
    browser.click("tbody a")
    browser.see("The group has no members")
    console.total_lag("0")
    broker.run("produce", TOPIC, lines="".join(f"more {n}\n" for n in range(40)))
    console.total_lag("40")
    browser.screenshot("group-lag")
    console.page("groups", "40")
    console.page(f"groups/{GROUP}", "Lag")
    broker.run(*consume, "--count", "40")
    console.total_lag("0")


def test_a_reset_moves_the_offsets_and_its_dry_run_does_not(console):
    check_reset(console, GROUP, 2)


def test_an_open_transaction_hides_records_until_the_button_aborts_it(console):
    check_transactions(console, partitions=1)


def test_internal_limits_are_one_click_away_from_the_cluster_page(console, browser):
    console.page("cluster", "Disk usage")
    assert console.texts("caption") == ["Nodes"]

    browser.click("main a[href$=limits]")
    browser.see("Address:127.0.0.1", "[aria-label=Limits]")
    assert "topics" in console.texts("[data-name=Resource]")


def test_the_acls_tab_says_that_security_is_off(console):
    console.page(f"topics/{TOPIC}/acls", "Security is off")


def test_both_shards_are_online(console, browser):
    console.page("shards", "Cache hit rate")
    states = browser.run("return [...document.querySelectorAll('main .badge')].map((badge) => badge.textContent)")
    assert states == ["online", "online"], f"both shards are online: {states}"


def test_each_setting_is_shown_with_its_source(console, browser):
    console.page("configuration", "memory.bytes.max", "128MiB", "flag --set", "default")
    browser.click(".check input")
    browser.until("defaults are left out", "return !document.querySelector('main').innerText.includes('spin.us')")


def test_the_plots_show_earlier_traffic_and_have_labels(console, browser):
    console.page("overview")
    browser.driver.refresh()
    browser.find(".frame polyline")
    browser.choose("#field-period", "3600000")
    assert "−1 h" in console.texts(".frame text"), "the plots span an hour"
    browser.until(
        "a latency was seen", "return document.querySelector('svg[aria-label*=p99] :is(polyline, circle)') !== null"
    )
    labels = browser.run(
        "return [...document.querySelectorAll('.frame svg')].map((svg) => svg.getAttribute('aria-label'))"
    )
    assert len(labels) == 6 and all(label.startswith("now:") for label in labels), f"each plot has a text: {labels}"


def test_each_page_fits_each_screen_and_each_control_has_a_label(console, browser):
    pages = {
        "overview": "overview",
        "topics": "topics",
        "topic": f"topics/{TOPIC}/partitions",
        "messages": f"topics/{TOPIC}/messages?partition=1",
        "groups": "groups",
        "group": f"groups/{GROUP}",
        "queues": "queues",
        "group-settings": f"groups/{GROUP}/settings",
        "acls": f"topics/{TOPIC}/acls",
        "decoded": "topics/typed/messages?first=0",
        "readers": f"topics/{TOPIC}/groups",
        "settings": f"topics/{TOPIC}/settings",
        "cluster": "cluster",
        "limits": "cluster/limits",
        "backups": "backups",
        "shards": "shards",
        "configuration": "configuration",
        "quotas": "quotas",
    }
    wide, unnamed = [], []
    for width, height in (SMALL_SCREEN, LARGE_SCREEN):
        browser.size(width, height)
        for name, hash_ in pages.items():
            console.page(hash_)
            browser.until(
                f"{name} is loaded",
                "return document.querySelector('main h1') && !document.querySelector('[aria-busy]')",
            )
            if "messages" in hash_:
                browser.see("Showing")
            browser.run("document.querySelectorAll('details').forEach((node) => { node.open = true; })")
            if browser.run("return document.documentElement.scrollWidth > arguments[0]", width):
                wide.append(f"{name} at {width}")
            unnamed += browser.run(
                """return [...document.querySelectorAll("main :is(input, select, textarea)")]
                .filter((node) => node.labels.length === 0).map((node) => `${arguments[0]} ${node.id}`)""",
                name,
            )
            for scheme in ("dark", "light"):
                browser.scheme(scheme)
                browser.screenshot(f"{name}-{width}-{scheme}")
    assert not wide, f"nothing is wider than its screen: {wide}"
    assert not unnamed, f"every control has a label: {unnamed}"


def test_a_group_is_deleted_after_its_name_is_typed(console):
    check_delete_group(console, GROUP)


def test_a_topic_is_deleted_only_after_its_name_is_typed(console, browser, broker):
    console.page(f"topics/{TOPIC}/partitions", "End offset")
    browser.click("#delete")
    browser.type("#delete-name", "order")
    assert browser.run("return document.querySelector('dialog .danger').disabled"), "half a name deletes nothing"
    browser.type("#delete-name", TOPIC)
    browser.click("dialog .danger")
    browser.until("the list of topics is shown", "return location.hash === '#/topics'")
    assert TOPIC not in broker.run("topic", "list").split(), "the topic is gone"


def test_one_node_shows_and_changes_the_whole_cluster_on_a_dark_phone(testbed, console, browser, broker):
    cluster = testbed.cluster(settings=broker.settings)
    node, groups = cluster.nodes[1], [f"team-{n}" for n in range(6)]
    remote = Console(browser, node)
    browser.size(*SMALL_SCREEN)
    browser.scheme("dark")
    node.run("topic", "create", "spread", "--partitions", 3, "--replication-factor", 1)
    check_produce(remote, "spread")
    remote.page("topics/spread/messages?search=hand&since=2001-01-01T00:00")
    remote.listed(["by hand"] * 2)
    for group in groups:
        node.run("consume", "spread", "--group", group, "--from", "earliest", "--count", 3)
    metrics = node.get("/metrics")[1]  # Only a group's coordinator has series for it.
    foreign = [group for group in groups if f'consumergroup="{group}"' not in metrics]
    assert foreign, "other nodes coordinate groups"
    check_reset(remote, foreign[0], 3)
    remote.page("topics/spread/groups", *groups)
    assert sorted(console.texts("[data-name=Lag]")) == [*"000003"], "each group has its whole lag"
    check_delete_group(remote, foreign[0])
    check_transactions(remote, partitions=3)
    browser.size(*LARGE_SCREEN)
    browser.scheme("light")
    cluster.nodes[2].kill()
    remote.page("cluster", "2 of 3 nodes are up", "Replica sets")
    assert remote.texts("#state .badge")[0] == "unhealthy", "the header agrees with the banner"
    browser.click("#health-summary summary")
    browser.see("Node 3 is down")
    browser.screenshot("cluster-down")
    remote.page("cluster/limits", "Node 3 did not respond.", "Address:127.0.0.1")
    remote.page("topics/spread/messages", " is offline.", "Showing 2 record")
    remote.facts({"Records": "at least 2", "State": "offline"})
    console.page("overview")


def test_the_browser_has_logged_no_error_and_contacted_no_other_host(browser):
    browser.listen()
    # The browser logs each refused request, and some checks send one.
    expected = (
        "topics/nothing",
        "groups/nothing",
        "/records - Failed",
        "topics/merged - Failed",
        "/api/v1/topics - Failed",
    )
    # This broker has no bucket, which the page of backups learns from a 404.
    expected += ("/api/v1/bucket - Failed", "/api/v1/backups - Failed")
    errors = [
        text
        for level, text in browser.said
        if level in ("SEVERE", "WARNING") and not any(part in text for part in expected)
    ]
    assert not errors, f"the console is quiet: {errors}"
    hosts = browser.hosts()
    assert hosts == browser.opened, f"only the broker is asked: {hosts}"


def test_the_page_says_that_the_broker_is_gone(console, browser, broker):
    console.page("overview", "Throughput")
    browser.listen()
    broker.stop()
    browser.see("The broker is not responding")
    browser.see("The page below is out of date")
    assert console.texts("#state .badge") == ["no response"], "the top does not say that all is well"
    browser.screenshot("gone")


def printed(console):
    """Runs the command that the page prints, and returns its output."""
    line = console.browser.find(".command").text.replace("ouzel", console.broker.binary, 1)
    done = subprocess.run(
        f"{line} --bootstrap {console.broker.native}", shell=True, capture_output=True, text=True, timeout=60
    )
    assert done.returncode == 0, f"{line} is accepted: {done.stderr}"
    return done.stdout


def check_produce(console, topic):
    browser = console.browser
    console.page(f"topics/{topic}/messages", "Showing")
    browser.click("#produce")
    for name, text in (("key", "k7"), ("value", "by hand"), ("headers", "via=form"), ("partition", "9" + ENTER)):
        browser.type(f"#produce-{name}", text)
    browser.see("No record was stored")
    for partition in range(3):
        if partition > 0:
            browser.click("#produce")
        if partition == 2:
            browser.click("#produce-null")
        browser.type("#produce-partition", f"{partition}{ENTER}")
        browser.see(f"Produced to partition {partition}")
        browser.wait("the dialog has closed", lambda: not console.texts("dialog"))
    tombstone = ".records > li:has(.value > .badge)"
    browser.click(f"{tombstone} .line")
    for text in ("k7", "via\nform", "null"):
        browser.see(text, tombstone)
    browser.see("by hand", ".records")


def check_reset(console, group, partitions):
    browser = console.browser
    console.page(f"groups/{group}", "The group has no members")
    browser.click("#reset")
    starts, ends = ["0"] * partitions, console.texts("[data-name='End offset']")
    for target, argument, planned in (
        ("earliest", None, starts),
        ("latest", None, ends),
        ("timestamp", "2001-01-01T00:00", starts),
        ("offset", "1", ["1"] * partitions),
    ):
        browser.choose("#reset-to", target)
        if argument:
            browser.choose("dialog input:required", argument)
        browser.click("dialog .main")
        browser.see("Dry run: nothing has changed")
        assert console.texts("dialog [data-name=After]") == planned, f"the plan for {target} has {planned}"
    browser.choose("#reset-to", "shift")
    browser.type("#field-shift", "-1")
    assert not console.texts("#reset-apply"), "a changed form needs a new dry run"
    browser.driver.execute_script(
        "const input = document.querySelector('#field-shift'); input.form.requestSubmit();"
        "input.dispatchEvent(new Event('input', {bubbles: true}))"
    )
    browser.see("You changed the form during the dry run")
    assert not console.texts("#reset-apply"), "a change during the dry run needs a new dry run"
    browser.press(ENTER)
    browser.find("#reset-apply")
    offsets = json.loads(console.broker.run("--json", "group", "describe", group))["offsets"]
    assert all(row["lag"] == 0 for row in offsets), f"a dry run moves no offset: {offsets}"
    browser.screenshot(f"reset-{partitions}")
    browser.click("#reset-apply")
    browser.see("The offsets were reset.", "dialog")
    console.total_lag(str(partitions))
    browser.act("Close")


def check_delete_group(console, group):
    console.page(f"groups/{group}", "The group has no members")
    console.browser.click("#delete")
    console.browser.type("#delete-name", group + ENTER)
    console.browser.until("the list of groups is shown", "return location.hash === '#/groups'")
    assert group not in console.broker.run("group", "list").split(), "the group is gone"


def check_transactions(console, partitions):
    browser = console.browser
    topic, name = "payments", "till/<b>1"
    console.broker.run("topic", "create", topic, "--partitions", partitions, "--replication-factor", 1)
    for partition in range(partitions):
        produce, messages = (
            ["produce", topic, "--partition", str(partition)],
            f"topics/{topic}/messages?partition={partition}",
        )
        console.broker.run(*produce, "--transactional-id", name, lines="paid\n")
        words = [
            console.broker.binary,
            *produce,
            "--transactional-id",
            name,
            "--verbose",
            "--bootstrap",
            console.broker.native,
        ]
        with subprocess.Popen(
            words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, bufsize=0
        ) as producer:
            producer.stdin.write(b"pending\n")
            assert producer.stdout.readline(), "the transaction has a record"
            console.broker.run(*produce, lines="later\n")
            console.page(f"topics/{topic}/partitions", "Last stable offset")
            browser.screenshot(f"topic-held-back-{partitions}")
            console.page(messages, "is holding back newer records")
            console.listed(["paid"])
            browser.screenshot(f"messages-held-back-{partitions}")
            console.page("transactions", name, "Ongoing", f"{topic} {partition}")
            browser.screenshot(f"transactions-{partitions}")
            # The table is drawn again while the age grows, so one script finds the button and clicks it.
            browser.run("setTimeout(() => document.querySelector('td button').click())")
            browser.confirm()
            browser.see(f"Aborted transaction {name}.")
            browser.see("There are no open transactions")
        assert producer.returncode == 1, "the producer cannot commit"
        console.page(messages)
        console.listed(["later", "paid"])
        browser.choose("#field-isolation", "read_uncommitted")
        console.listed(["later", "pending", "paid"])


def end_offsets(console):
    described = json.loads(console.broker.run("--json", "topic", "describe", TOPIC))
    return sum(partition["end_offset"] for partition in described["partitions"])
