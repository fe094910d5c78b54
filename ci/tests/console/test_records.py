"""A topic's Messages tab."""

import json

import pytest

from .console import ENTER, TAB

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("console")]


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
    browser.find("[data-key=toggle]").send_keys(ENTER)
    browser.see('"city": "Osaka",', ".json")

    browser.press(TAB, TAB, ENTER)
    browser.see('"address": { 2 keys },\n"paid": true', ".json")
    browser.press(" ")
    browser.see("Osaka", ".json")

    browser.act("Collapse")
    assert not console.texts(".json")


def test_the_json_tree_shows_numbers_keys_and_markup_exactly_as_written(console, browser):
    value = (
        r'{"id":9007199254740993,"id":[1e999,-0,1.10,{},[],[null]],"2":"\u202e","1":"\\\"]},:",'
        r'"__proto__":{"<b>":"<img/src=x/onerror=alert(1)>"}}'
    )
    show(console, "exact", value, '{"broken":')
    browser.choose("#field-values", "tree")

    assert "".join(browser.find(".json").text.split()) == value
    assert not console.texts(".json :is(b, img)")
    assert console.texts(".records pre") == ['{"broken":'], "invalid JSON stays text"


def test_a_huge_json_value_is_shown_a_page_at_a_time(console, browser):
    show(console, "huge", json.dumps(["x" * 50_000, *range(1, 50_000)]))
    browser.click("[data-key=toggle]")
    browser.see("49,900 left", ".json")
    assert len(console.texts(".json")[0]) < 1000

    browser.act("Show more (49,900 left)")
    assert console.texts(".json .literal") == [str(number) for number in range(1, 200)]
    assert console.texts(":focus") == ["100,"]
    browser.click(".json .string button")
    assert console.texts(".json .string") == [json.dumps("x" * 50_000)]


def test_deeply_nested_json_opens_on_demand_and_ends_in_plain_text(console, browser):
    show(console, "deep", "[" * 100_000 + "]" * 100_000)
    browser.click("[data-key=toggle]")
    browser.see("[ 1 item ]", ".json")
    assert len(console.texts(".json details")) == 4

    browser.until(
        "every level is open",
        """document.querySelector(".json details:not([open]) > summary")?.click();
        return document.querySelector(".json .literal") !== null""",
    )
    assert len(console.texts(".json details")) == 32
    assert browser.run("return document.documentElement.scrollWidth <= innerWidth")


def show(console, topic, *values):
    """Creates a topic with these values, and opens it."""
    console.broker.run("topic", "create", topic, "--partitions", 2)
    console.broker.run("produce", topic, lines="\n".join(values))
    console.page(f"topics/{topic}", f"Topics / {topic}", f"Showing {len(values)} record")
