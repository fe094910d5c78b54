"""A topic's Messages tab."""

import json
import time

import pytest

from harness import wire

from .console import DOWN, ENTER, ESCAPE, LARGE_SCREEN, SMALL_SCREEN, TAB, UP

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("console")]

LAPTOP_SCREEN = (1440, 800)
FILTER = "customer.city = Osaka and total > 100"


@pytest.fixture(autouse=True)
def large_screen(browser):
    browser.size(*LARGE_SCREEN)


@pytest.fixture(scope="module")
def orders(broker):
    """A topic of 60 orders as Python writes them, with spaces and escapes. The fields to look for come last."""
    values = [
        {
            "id": 2**53 + number,
            "items": [{"sku": f"A-{item}", "price": 1234567.125} for item in range(20)],
            "customer": {"name": "Zoë" if number == 7 else "Bob", "city": "Osaka" if number % 20 == 7 else "Lisbon"},
            "total": 5 * number,
        }
        for number in range(60)
    ]
    broker.run("topic", "create", "orders", "--partitions", 1)
    broker.run("produce", "orders", lines="\n".join(map(json.dumps, values)))


def test_the_summary_is_above_the_records_and_stays_up_to_date(console, browser, broker):
    show(console, "summary", "one", "two")
    console.facts({"Records": "2", "Partitions": "2", "Replication factor": "1", "Retention": "7 d", "State": "online"})
    assert browser.find(".facts").rect["y"] < browser.find(".records").rect["y"]

    broker.run("produce", "summary", lines="three")
    broker.run("topic", "alter", "summary", "--config", "retention.bytes=1GiB")
    console.facts({"Records": "3", "Retention": "7 d or 1 GiB per partition"})
    broker.run("topic", "alter", "summary", "--config", "cleanup.policy=compact")
    console.facts({"Cleanup policy": "compact", "Retention": "unlimited"})


def test_the_json_tree_expands_and_collapses_from_the_keyboard(console, browser):
    show(console, "keyboard", '{"address":{"city":"Osaka","zip":"530"},"paid":true}')
    browser.find(".line").send_keys(ENTER)
    browser.see('"city": "Osaka",', ".json")

    browser.press(TAB, TAB, ENTER)
    browser.see('"address": { 2 keys },\n"paid": true', ".json")
    browser.press(" ")
    browser.see("Osaka", ".json")

    browser.press(ESCAPE)
    assert not console.texts(".json")


def test_json_from_python_and_dotnet_is_shown_parsed(console):
    show(console, "dialects", r'{"name": "Zo\u00eb", "ratio": NaN}', '\ufeff{"name": "Zo\\u00eb"}')

    assert sorted(console.texts(".records .line .property + .string")) == ['"Zoë"'] * 2


def test_the_json_tree_shows_numbers_keys_and_markup_exactly_as_written(console, browser):
    value = (
        r'{"id":9007199254740993,"id":[1e999,-0,1.10,{},[],[null]],"2":"\u202e","1":"\\\"]},:",'
        r'"__proto__":{"<b>":"<img/src=x/onerror=alert(1)>"}}'
    )
    show(console, "exact", value, '{"broken":')
    browser.choose("#field-values", "tree")

    assert "".join(browser.find(".json").text.split()) == value
    assert not console.texts(".json :is(b, img)")
    assert console.texts(".whole pre") == ['{"broken":'], "invalid JSON stays text"


def test_a_huge_json_value_is_shown_a_page_at_a_time(console, browser):
    show(console, "huge", json.dumps(["x" * 50_000, *range(1, 50_000)]))
    console.open_record()
    browser.see("49,900 left", ".json")
    assert len(console.texts(".json")[0]) < 1000

    browser.act("Show more (49,900 left)")
    assert console.texts(".json .literal") == [str(number) for number in range(1, 200)]
    assert console.texts(":focus") == ["100,"]
    browser.click(".json .string button")
    assert console.texts(".json .string") == [json.dumps("x" * 50_000)]


def test_deeply_nested_json_opens_on_demand_and_ends_in_plain_text(console, browser):
    show(console, "deep", "[" * 100_000 + "]" * 100_000)
    console.open_record()
    browser.see("[ 1 item ]", ".json")
    assert len(console.texts(".json details")) == 4

    browser.until(
        "every level is open",
        """document.querySelector(".json details:not([open]) > summary")?.click();
        return document.querySelector(".json .literal") !== null""",
    )
    assert len(console.texts(".json details")) == 32
    assert browser.run("return document.documentElement.scrollWidth <= innerWidth")


def test_each_record_is_one_line_and_25_fit_on_a_laptop(console, browser, orders):
    browser.size(*LAPTOP_SCREEN)
    console.page("topics/orders", "Showing 50 records")
    boxes = browser.run(
        "return [...document.querySelectorAll('.records > li')].map((item) => item.getBoundingClientRect())"
    )
    assert max(box["height"] for box in boxes) <= 21
    assert sum(box["bottom"] <= LAPTOP_SCREEN[1] for box in boxes) >= 25
    assert console.texts(".line .value")[0].startswith(f'{{"id":{2**53 + 59},"items":[{{"sku":"A-0",')
    browser.screenshot("records-laptop")

    browser.size(*SMALL_SCREEN)
    assert browser.find(".line").rect["height"] < 3 * 20
    assert browser.run("return document.documentElement.scrollWidth") <= SMALL_SCREEN[0]


def test_a_line_resolves_escapes_but_never_shows_an_invisible_character(console, broker):
    cases = {
        r'{"name": "Zo\u00eb \ud83d\ude00", "url": "a\/b"}': '{"name":"Zoë 😀","url":"a/b"}',
        r'["\u202e", "a\nb \"c\"", "\ud800", 1.10]': r'["\u202e","a\nb \"c\"","\ud800",1.10]',
        "two\nlines": "two↵lines",
        # The list only gets the first 4 KiB of these.
        json.dumps({"name": "ë" * 2000}): ('{"name":"' + "ë" * 2000)[:240] + "…",
        "[1] " + "a b " * 2000: ("[1] " + "a b " * 2000)[:240] + "…",
    }
    broker.run("topic", "create", "escapes", "--partitions", 1)
    with wire.Client(broker.bootstrap) as client:
        client.produce("escapes", *(value.encode() for value in cases), timestamp=int(time.time()) * 1000)

    console.page("topics/escapes?order=oldest")
    console.listed(cases.values())


def test_arrow_keys_move_between_records_and_enter_opens_one(console, browser, orders):
    console.page("topics/orders?order=oldest", "Showing 50 records")
    browser.find(".line").send_keys(DOWN)
    browser.press(DOWN, DOWN, UP, ENTER)
    browser.see(f'"id": {2**53 + 2},', ".json")
    console.facts({"Partition": "0", "Offset": "2", "Key": "null"})

    browser.press(DOWN)
    assert console.texts(":focus .offset") == ["offset 3"]


def test_the_details_never_wrap_inside_a_number(console, browser):
    numbers = [-1234567890123.5 - number for number in range(30)]
    text = "".join(f"n={number};" for number in numbers)
    show(console, "numbers", json.dumps({"a": {"long-enough-to-fill-the-line": numbers[0], "c": text}}), text)
    browser.size(*SMALL_SCREEN)
    browser.choose("#field-values", "tree")

    line_counts = browser.run(
        r"""const counts = [];
        const walker = document.createTreeWalker(document.querySelector(".records"), NodeFilter.SHOW_TEXT);
        while (walker.nextNode()) {
            if (!walker.currentNode.parentElement.closest(".detail")) continue;
            for (const { index, 0: number } of walker.currentNode.data.matchAll(/-?\d[\d.]+/g)) {
                const range = new Range();
                range.setStart(walker.currentNode, index);
                range.setEnd(walker.currentNode, index + number.length);
                counts.push(range.getClientRects().length);
            }
        }
        return counts"""
    )
    assert len(line_counts) > len(numbers) and set(line_counts) == {1}


@pytest.mark.parametrize(
    ("search", "count", "mark"),
    [("zoë", 1, "Zoë"), ('"city":"Osaka"', 3, '"city":"Osaka"'), ('"city" : "Osaka"', 3, '"city":"Osaka"')],
)
def test_a_search_finds_parsed_json_and_the_line_shows_the_match(console, browser, orders, search, count, mark):
    console.page("topics/orders", "Showing 50 records")
    browser.type("#field-search", search + ENTER)
    browser.see(f"Showing {count} record")
    browser.see("Searching keys, values and headers", "#understood")
    assert console.texts(".line mark") == [mark] * count

    for screen in (SMALL_SCREEN, LARGE_SCREEN):
        browser.size(*screen)
        assert_in_sight(browser, ".line mark", ".line")
    console.open_record()
    assert "".join(console.texts(".json mark")).replace(" ", "") == mark


def test_a_filter_marks_its_fields_and_can_be_shared_as_a_link(console, browser, orders):
    console.page("topics/orders", "Showing 50 records")
    browser.type("#field-search", FILTER + ENTER)
    browser.see("Showing 2 records")
    browser.driver.refresh()

    browser.see("Showing 2 records")
    browser.see("Filtering by JSON fields", "#understood")
    assert browser.find("#field-search").get_attribute("value") == FILTER
    assert console.texts(".line mark") == ['"city":"Osaka"', '"total":235', '"city":"Osaka"', '"total":135']
    assert_in_sight(browser, ".line mark", ".line")
    console.open_record()
    assert "".join(console.texts(".json mark")) == '"city": "Osaka""total": 235'
    browser.screenshot("records-filter")


def test_a_search_does_not_bring_back_a_reader_who_is_leaving(console, browser, orders):
    console.page("topics/orders", "Showing 50 records")
    # One script does both, so the search begins before the page gets its `hashchange`.
    browser.run(
        "location.hash = '#/topics/orders/settings'; document.querySelector('#field-search').form.requestSubmit()"
    )
    assert browser.run("return location.hash") == "#/topics/orders/settings"
    browser.see("Common settings")


def test_a_match_deep_inside_a_large_record_is_shown(console, browser):
    show(console, "large", json.dumps({"list": [*range(5000), {"a/b": {"city": "Osaka"}}]}))
    for query, mark in (("osaka", "Osaka"), ('list[5000]["a/b"].city = Osaka', '"city":"Osaka"')):
        browser.type("#field-search", query + ENTER)
        browser.wait(f"the line shows {mark}", lambda mark=mark: console.texts(".line mark") == [mark])
        assert_in_sight(browser, ".line mark", ".line")
        console.open_record()
        assert_in_sight(browser, ".json mark", ".json")


def test_a_match_in_binary_data_is_marked_in_the_line_and_in_the_dump(console, browser):
    show(console, "binary", "\x01" * 14 + "Osaka")
    browser.type("#field-search", "osaka" + ENTER)
    browser.see("Scanned 1 record")
    console.open_record()
    assert console.texts(".line mark") == ["4f 73 61 6b 61 "]
    assert console.texts(".detail mark") == ["4f 73", "Os", "61 6b 61", "aka"]


def test_a_filter_that_finds_nothing_offers_a_text_search(console, browser):
    show(console, "logs", "level=info user=bob", "level=info user=eve")
    browser.type("#field-search", "user=bob" + ENTER)
    browser.see("No records match")
    browser.act("Search as plain text")
    console.listed(["level=info user=bob"])

    browser.driver.refresh()
    console.listed(["level=info user=bob"])
    browser.type("#field-search", "user=eve" + ENTER)
    browser.wait("the same field is still text", lambda: console.texts(".line mark") == ["user=eve"])
    browser.act("Use as a filter instead")
    browser.see("No records match")


def test_a_mistake_in_a_filter_is_explained_once(console, browser, broker):
    show(console, "mistake", "one")
    for partition in range(2):
        broker.run("produce", "mistake", "--partition", partition, lines="total > 100 and")
    browser.type("#field-search", "total > 100 and" + ENTER)
    browser.see("Showing 0 records")
    [explanation] = console.texts(".notice.bad")
    assert "filter" in explanation

    browser.act("Search as plain text instead")
    console.listed(["total > 100 and"] * 2)


def test_a_field_in_the_details_becomes_a_filter(console, browser):
    values = [{"to": {"city": city}, "a.b": [number]} for city in ("Oslo", "New York") for number in (1, 2)]
    show(console, "fields", *map(json.dumps, values))
    console.open_record()
    browser.act("Filter by to.city")
    browser.see("Showing 2 records")
    console.open_record()
    browser.act("Filter by a.b.0")

    console.listed(['{"to":{"city":"New York"},"a.b":[2]}'])
    assert browser.find("#field-search").get_attribute("value") == 'to.city = "New York" and ["a.b"][0] = 2'


def test_a_filter_over_a_million_records_shows_its_progress_and_can_be_stopped(console, browser, broker):
    broker.run("topic", "create", "million", "--partitions", 1)
    broker.run("produce", "million", lines="".join(f'{{"n":{number}}}\n' for number in range(1_000_000)))
    console.page("topics/million", "Showing 50 records")
    # Records what the page says at each request, and stops a tenth of the way in, however fast the scan is.
    browser.run("""const send = fetch; window.seen = [];
        window.fetch = (path, options) => {
            const bar = document.querySelector(".scan-status progress");
            if (path.includes("filter=")) {
                seen.push({ value: bar.checkVisibility() ? bar.value : null, text: bar.parentNode.innerText });
                if (bar.value > 0.1) window.stoppedAt ??= (document.querySelector("#stop").click(), seen.length);
            }
            return send(path, options);
        }""")
    browser.type("#field-search", "n = 3" + ENTER)
    browser.see("The scan is paused")
    browser.screenshot("records-paused")

    seen = browser.run("return seen")
    values = [step["value"] for step in seen]
    assert values == sorted(values) and values[0] == 0 and 0.1 < values[-1] < 1
    assert all("Searching… Scanned" in step["text"] and "Stop" in step["text"] for step in seen)
    assert len(seen) == browser.run("return stoppedAt"), "no request follows the click"
    browser.see("No matches so far")

    # A slow machine also pauses by itself.
    while not console.texts(".line"):
        browser.act("Continue")
        browser.wait("the scan has paused or ended", lambda: console.texts("#stop[hidden]"))
    console.listed(['{"n":3}'])
    browser.see("Scanned 1,000,000 records, 100%")


def assert_in_sight(browser, selector, container):
    """Checks that there are such elements, and that each lies within its container."""
    inside = browser.run(
        """return [...document.querySelectorAll(arguments[0])].map((node) => {
            const [inner, outer] = [node, node.closest(arguments[1])].map((box) => box.getBoundingClientRect());
            return inner.width > 0 && inner.left >= outer.left && inner.right <= outer.right
                && inner.top >= outer.top && inner.bottom <= outer.bottom;
        })""",
        selector,
        container,
    )
    assert inside and all(inside), f"{selector} is in sight: {inside}"


def show(console, topic, *values):
    """Creates a topic with these values, and opens it."""
    console.broker.run("topic", "create", topic, "--partitions", 2)
    console.broker.run("produce", topic, lines="\n".join(values))
    console.page(f"topics/{topic}", f"Topics / {topic}", f"Showing {len(values)} record")
