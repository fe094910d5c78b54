"""The pages of the built-in schema registry. Later tests need the subjects of earlier ones."""

import json
import time
import urllib.request
from urllib.parse import quote

import pytest

from harness import wire

from .console import LARGE_SCREEN, SETTINGS, SMALL_SCREEN

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("console")]

MARKUP = "<img src=x onerror=\"document.title='owned'\">"
ITEM, NOTE = {"name": "item", "type": "string"}, {"name": "note", "type": "string", "default": "none"}


@pytest.fixture(scope="module")
def broker(module_testbed):
    """A broker without an `http` listener or an external registry, because the console needs neither."""
    return module_testbed.ouzel(settings=SETTINGS)


def test_an_empty_registry_says_how_to_start(console, browser, broker):
    broker.run("topic", "create", "orders", "--partitions", 1)
    console.page("schemas", "There are no schemas yet", "--http 8081")
    browser.screenshot("empty-schemas")
    console.page("topics/orders/schemas", "This topic has no schemas", "orders-value")

    console.page("schemas/nothing")
    assert "nothing" in browser.find(".notice.bad").text, "the page shows the registry's own message"


def test_a_subject_shows_its_latest_version_with_its_settings_and_changes(console, browser, broker):
    register(broker, "orders-value", order(ITEM))
    second = register(broker, "orders-value", order(ITEM, NOTE))
    change(broker, "PUT", "config/orders-value", {"compatibility": "FULL"})

    console.page("schemas")
    console.cells("Subjects", "Latest version", ["2"])
    browser.click("tbody a")
    console.facts({"Version": "2", "Schema ID": str(second), "Compatibility": "FULL", "Mode": "READWRITE"})
    assert console.texts("[aria-label=Schema]") == [json.dumps(order(ITEM, NOTE), indent=2)]
    added = "".join(text.strip("+ \n") for text in console.texts("ins"))
    assert added == '},{"name": "note","type": "string","default": "none"' and not console.texts("del")


def test_a_deleted_version_and_a_deleted_subject_can_still_be_read(console, browser, broker):
    change(broker, "DELETE", "subjects/orders-value/versions/1")
    console.page("schemas/orders-value?version=1")
    console.facts({"Version": "1", "State": "deleted"})
    console.cells("Versions", "State", ["active", "deleted"])

    register(broker, "retired", "long")
    change(broker, "DELETE", "subjects/retired")
    console.page("schemas")
    console.cells("Subjects", "Subject", ["orders-value"])
    browser.click("#deleted")
    console.cells("Subjects", "Subject", ["retired"])
    browser.click("tbody a")
    console.facts({"Version": "1", "State": "deleted"})


def test_a_record_is_decoded_without_a_setting_and_links_to_its_version(console, browser, broker):
    # An Avro string starts with twice its length.
    value = b"\0" + register(broker, "orders-value", order(ITEM, NOTE)).to_bytes(4, "big") + b"\6tea\6hot"
    register(broker, "orders-value", order(ITEM, NOTE, {"name": "count", "type": "int", "default": 1}))
    with wire.Client(broker.bootstrap) as client:
        client.produce("orders", value, timestamp=int(time.time()) * 1000)

    console.page("topics/orders")
    console.listed(['{"item":"tea","note":"hot"}'])
    console.open_record()
    browser.click(".detail a.badge")
    console.facts({"Version": "2", "Type": "Avro"})
    console.page("schemas/orders-value?id=999", "Schema 999 is not a version of this subject")


def test_a_topic_lists_only_its_own_subjects_and_the_registry_topic_is_internal(console, browser, broker):
    register(broker, "orders-key", "string")
    register(broker, "orders-value-value", "string")
    console.page("topics/orders/schemas")
    console.cells("Subjects", "Subject", ["orders-key", "orders-value"])

    console.page("topics")
    console.cells("Topics", "Topic", ["orders"])
    assert "__ouzel_schemas" in console.texts("[aria-label='Internal topics'] a")


def test_a_reference_links_to_the_version_that_it_names(console, browser, broker):
    place = 'syntax = "proto3";\nmessage Place {\n  string city = 1;\n}\n'
    for text in place, place + "message Region {}\n":
        change(broker, "POST", "subjects/shop%2Fplace.proto/versions", {"schemaType": "PROTOBUF", "schema": text})
    parcel = {
        "schemaType": "PROTOBUF",
        "schema": 'syntax = "proto3";\nimport "place.proto";\nmessage Parcel {\n  Place to = 1;\n}\n',
        "references": [{"name": "place.proto", "subject": "shop/place.proto", "version": 1}],
    }
    change(broker, "POST", "subjects/parcels-value/versions", parcel)

    console.page("schemas/parcels-value", "message Parcel")
    browser.click("[aria-label=References] a")
    browser.see("string city = 1;")
    console.facts({"Version": "1", "Type": "Protobuf"})


def test_markup_and_invisible_characters_in_names_and_schemas_stay_visible_text(console, browser, broker):
    name = f"{MARKUP}?#%\u202e"
    for doc in "first", f"{MARKUP}\u202e{'wide' * 500}":
        register(broker, name, {**order(ITEM), "doc": doc})

    console.page("schemas", f"{MARKUP}?#%\\u202e")
    browser.click("tbody a[href*=onerror]")
    browser.see("\\u202ewide", "ins")
    assert not console.texts("main img") and "\u202e" not in console.texts("main")[0]


def test_the_pages_fit_each_screen(console, browser):
    pages = {"schemas": "onerror", "schemas/orders-value": "Changes since", "topics/orders/schemas": "orders-key"}
    for width, height in SMALL_SCREEN, LARGE_SCREEN:
        browser.size(width, height)
        for hash_, text in pages.items():
            console.page(hash_, text)
            browser.screenshot(f"{hash_.replace('/', '-')}-{width}")
            assert browser.run("return document.documentElement.scrollWidth") <= width, hash_


def test_a_huge_schema_is_shown_in_part(console, browser, broker):
    for count in 6000, 6001:
        register(broker, "huge", {"type": "enum", "name": "Huge", "symbols": [f"S{n}" for n in range(count)]})
    console.page("schemas/huge", "Only the first 5,000 lines are shown", "too large to compare")
    assert len(console.texts("[aria-label=Schema]")[0].splitlines()) == 5000


def test_the_broker_filters_the_subjects_and_returns_a_page_at_a_time(console, browser, broker):
    names = [f"sensor-{number:03}" for number in range(130)]
    for name in names:
        register(broker, name, "double")

    console.page("schemas", "1 to 100")
    browser.type("#field-filter", "sensor-")
    console.cells("Subjects", "Subject", names[:100])
    browser.act("Next")
    console.cells("Subjects", "Subject", names[100:])
    console.cells("Subjects", "Type", ["Avro"] * 30)
    browser.type("#field-filter", "ensor")
    browser.see("No subjects match the filter")

    browser.listen()
    lists = [url for url in browser.asked if "/registry/subjects?" in url or "/registry/schemas?" in url]
    assert lists and all("limit=" in url for url in lists), "no list is unbounded"


def order(*fields):
    return {"type": "record", "name": "Order", "fields": list(fields)}


def register(broker, subject, schema):
    """Registers an Avro schema, and returns its id."""
    body = {"schema": json.dumps(schema, ensure_ascii=False)}
    return change(broker, "POST", f"subjects/{quote(subject, safe='')}/versions", body)["id"]


def change(broker, method, path, body=None):
    """Changes the registry through the admin port, and returns the response."""
    headers = {"Content-Type": "application/json", "X-Ouzel-Console": "1"}
    data = body and json.dumps(body).encode()
    request = urllib.request.Request(f"http://{broker.admin}/api/v1/registry/{path}", data, headers, method=method)
    with urllib.request.urlopen(request, timeout=30) as response:
        return json.load(response)
