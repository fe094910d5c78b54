"""The buttons at the top of a page, the dialog for a new topic, and the order of settings."""

import json

import pytest

from .console import ENTER, LARGE_SCREEN, SETTINGS, SMALL_SCREEN, Console

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("console")]

ESCAPE = "\ue00c"
LAPTOP_SCREEN = (1280, 720)


@pytest.fixture(scope="module")
def broker(module_testbed):
    return module_testbed.ouzel(settings={**SETTINGS, "log.retention.ms": "3d", "num.partitions": 2})


@pytest.fixture(autouse=True)
def large_screen(browser):
    browser.size(*LARGE_SCREEN)


def test_a_new_topic_follows_the_defaults_that_its_dialog_shows(console, browser):
    start_topic(console, "plain")
    assert console.texts("#create-retention :checked") == ["3 d (default)"]
    assert console.texts("#create-replicas option") == ["1 (default)"], "a single node cannot keep more"

    browser.press(ENTER)
    browser.see("Created topic plain.")
    console.facts({"Partitions": "2", "Retention": "3 d"})
    assert overrides(console, "plain") == {}


@pytest.mark.parametrize(
    ("topic", "choices", "expected"),
    [
        ("monthly", {"retention": "2592000000"}, {"retention.ms": "2592000000"}),
        ("endless", {"retention": "-1"}, {"retention.ms": "-1"}),
        ("typed", {"retention": "other", "time": "90m"}, {"retention.ms": "5400000"}),
        ("compacted", {"retention": "3600000", "cleanup": "compact"}, {"cleanup.policy": "compact"}),
    ],
)
def test_a_new_topic_gets_the_chosen_retention(console, browser, topic, choices, expected):
    start_topic(console, topic)
    for name, value in choices.items():
        browser.choose(f"#create-{name}", value)
    browser.act("Create topic")
    browser.see(f"Created topic {topic}.")
    assert overrides(console, topic) == expected


def test_both_dialogs_demand_a_unit_for_the_retention(console, browser):
    start_topic(console, "united")
    browser.choose("#create-retention", "other")
    browser.type("#create-time", "2" + ENTER)
    browser.see("needs a unit", "dialog")
    browser.type("#create-time", "1500ms" + ENTER)
    browser.see("Created topic united.")

    console.page("topics/united/settings", "Common settings")
    browser.act("Change retention.ms")
    assert browser.find("#setting-value").get_property("value") == "1500ms"
    browser.type("#setting-value", "2" + ENTER)
    browser.see("needs a unit", "dialog")
    assert overrides(console, "united") == {"retention.ms": "1500"}
    browser.type("#setting-value", "-1" + ENTER)
    console.setting("retention.ms", "unlimited", "topicdefault: 3 d")


def test_a_new_topic_gets_the_chosen_replicas(testbed, browser, broker):
    cluster = testbed.cluster(settings=SETTINGS)
    remote = Console(browser, cluster.nodes[0])
    start_topic(remote, "single")
    assert remote.texts("#create-replicas option") == ["3 (default)", "1"]

    browser.choose("#create-replicas", "1")
    browser.act("Create topic")
    browser.see("Created topic single.")
    assert [len(replicas) for replicas in cluster.replicas_of("single")] == [1]


def test_common_settings_come_first_and_ignored_ones_are_folded_unless_set(console, browser, broker):
    broker.run("topic", "create", "tuned", "-c", "segment.bytes=64MiB", "-c", "preallocate=true")
    browser.size(*LAPTOP_SCREEN)
    console.page("topics/tuned/settings", "Common settings", "preallocate has no effect")

    assert keys(console, "Common settings")[:3] == ["retention.ms", "retention.bytes", "cleanup.policy"]
    assert browser.run("return document.querySelector('tbody tr').getBoundingClientRect().bottom < innerHeight")
    assert keys(console, "Changed settings") == ["preallocate", "segment.bytes"]
    console.setting("retention.bytes", "unlimited", "default")
    console.setting("segment.bytes", "64 MiB", "topicdefault: 1 GiB")
    assert "flush.ms" not in browser.find("main").text

    browser.type("#field-filter", "flush.ms")
    browser.see("flush.ms", "#ignored")


def test_the_broker_confirms_that_each_folded_setting_has_no_effect(console, broker):
    broker.run("topic", "create", "stored")
    console.page("topics/stored/settings", "Common settings")
    folded = keys(console, "Settings without effect")
    defaults = {row["key"]: row["default"] for row in api(console, "topics/stored/settings")["settings"]}
    values = {"false": "true", "": "*", "9": "8"}

    broker.run("topic", "alter", "stored", *(f"--config={key}={values.get(defaults[key], 5000)}" for key in folded))
    warnings = api(console, "topics/stored")["warnings"]
    assert folded and [key for key in folded if "has no effect" in warnings.get(key, "")] == folded


def test_a_setting_is_changed_with_a_preset_or_a_list_and_its_button_keeps_the_focus(console, browser, broker):
    broker.run("topic", "create", "edited")
    console.page("topics/edited/settings", "Common settings")

    browser.click("[aria-label='Change retention.ms']")
    assert browser.find("#setting-value").get_property("value") == "3d"
    browser.act("30 days")
    browser.press(ENTER)
    console.setting("retention.ms", "30 d", "topicdefault: 3 d")
    browser.until("the button has the focus", "return document.activeElement.ariaLabel === 'Change retention.ms'")

    browser.act("Change compression.type")
    browser.choose("select#setting-value", "zstd")
    browser.act("Save")
    browser.see("Updated compression.type.")
    assert overrides(console, "edited") == {"retention.ms": "2592000000", "compression.type": "zstd"}


def test_a_group_shows_the_settings_of_its_own_type_first(console, broker):
    broker.run("queue", "create", "jobs")
    broker.run("produce", "jobs", lines="one\n")
    broker.run("queue", "work", "jobs", "--count", 1)
    broker.run("consume", "jobs", "--group", "audit", "--from", "earliest", "--count", 1)

    for group, first, folded in (
        ("jobs", "share.delivery.count.limit", "consumer.session.timeout.ms"),
        ("audit", "consumer.session.timeout.ms", "share.delivery.count.limit"),
    ):
        console.page(f"groups/{group}/settings", f"/ {group}", "Common settings")
        assert keys(console, "Common settings")[0] == first
        assert folded in keys(console, "Settings without effect")


def test_a_dialog_survives_a_refresh_and_escape_returns_to_its_button(console, browser, broker):
    broker.run("topic", "create", "busy")
    console.page("topics/busy/partitions", "End offset")
    assert console.texts(".actions button") == ["Add partitions", "Empty topic", "Delete topic"]
    browser.click("#delete")
    browser.press("bu")

    broker.run("produce", "busy", lines="one\n")
    console.facts({"Records": "1"})
    browser.press("sy")
    assert browser.find("dialog .danger").is_enabled(), "the field kept its text and the focus"

    browser.press(ESCAPE)
    browser.until("the button has the focus", "return document.activeElement.id === 'delete'")
    assert "busy" in broker.run("topic", "list").split()


def test_the_result_of_an_action_is_shown_on_the_next_page_only(console, browser, broker):
    broker.run("topic", "create", "brief")
    console.page("topics/brief/settings", "Common settings")
    browser.click("#delete")
    browser.press("brief", ENTER)
    browser.see("Deleted topic brief.")

    console.page("quotas", "There are no quotas")
    assert console.texts("#outcome") == [""]


def test_each_dialog_fits_a_phone_and_labels_its_controls(console, browser, broker):
    broker.run("topic", "create", "small")
    broker.run("group", "reset-offsets", "phone", "--topic", "small", "--to-earliest", "--execute")
    browser.size(*SMALL_SCREEN)

    for page, label in (
        ("topics", "Create topic"),
        ("topics/small/settings", "Change retention.ms"),
        ("topics/small/partitions", "Add partitions"),
        ("topics/small/groups", "Delete topic"),
        ("groups/phone", "Reset offsets"),
        ("quotas", "Add a quota"),
    ):
        console.page(page)
        browser.act(label)
        browser.find("dialog")
        browser.screenshot(f"dialog-{label.lower().replace(' ', '-')}")
        faults = browser.run("""const dialog = document.querySelector("dialog");
            dialog.querySelector("details")?.toggleAttribute("open");
            return [...dialog.querySelectorAll("input, select, textarea, button")]
                .filter((node) => node.getBoundingClientRect().right > 375 || !(node.labels.length || node.matches("button")))
                .map((node) => node.id || node.textContent)""")
        assert not faults, label
        browser.press(ESCAPE)


def start_topic(console, name):
    console.page("topics")
    console.browser.act("Create topic")
    console.browser.type("#create-name", name)


def api(console, path):
    return json.loads(console.broker.get(f"/api/v1/{path}")[1])


def overrides(console, topic):
    settings = api(console, f"topics/{topic}/settings")["settings"]
    return {row["key"]: row["value"] for row in settings if row["source"] == "topic"}


def keys(console, table):
    return console.texts(f"[aria-label='{table}'] [data-name=Setting] code")
