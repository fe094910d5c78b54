"""`--record -k picture` takes the screenshots for the README and the guide from `ouzel cluster try --demo`. It also
saves every page in light and dark mode and at a phone's width, for you to look through in target/console.
"""

import time

import pytest

from harness import command
from harness.demo import start_demo
from harness.options import only_if

from .console import ENTER, SMALL_SCREEN

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("console"), only_if(lambda options: options.record)]

PAGES = (
    *("overview", "topics", "topics/orders", "topics/payments"),
    *(f"topics/orders/{tab}" for tab in ("partitions", "groups", "settings", "acls")),
    *("topics/payments/schemas", "schemas", "schemas/payments-value"),
    *("groups", "groups/analytics", "groups/analytics/settings", "queues", "queues/emails", "transactions"),
    *("cluster", "cluster/limits", "backups", "shards", "configuration", "quotas"),
)
CHART_S = 118
WIDTH = 1440


@pytest.fixture(scope="module")
def broker(module_testbed, binary):
    return start_demo(module_testbed, binary)


def test_the_pictures_are_written(console, browser):
    browser.size(WIDTH, 1000)
    # The charts fill in real time.
    time.sleep(CHART_S)

    console.page("overview", "3 of 3 up", "analytics")
    save(console, "console", ".plots:has(.ranking)", margin=8)

    console.page("topics/orders", "Showing 50 records")
    browser.type("#field-search", "customer.city = Osaka and total > 20" + ENTER)
    browser.see("Showing 50 records. Scanned")
    console.open_record(6)
    save(console, "console-topic", ".records > li:nth-child(14)")


def test_each_page_is_saved(console, browser):
    for page in PAGES:
        browser.size(WIDTH, 900)
        console.page(page)
        browser.until(
            "it is loaded", "return document.querySelector('main h1') && !document.querySelector('[aria-busy]')"
        )
        if page in ("topics/orders", "topics/payments"):
            browser.see("Showing")

        name = "demo-" + page.replace("/", "-")
        for scheme in ("dark", "light"):
            browser.scheme(scheme)
            browser.screenshot(f"{name}-{scheme}")
        browser.size(*SMALL_SCREEN)
        browser.screenshot(f"{name}-phone")


def save(console, name, last, margin=0):
    """Saves the page down to the element `last`."""
    browser = console.browser
    browser.wait("the cluster is healthy", lambda: console.texts("#state .badge") == ["healthy"])
    box = browser.find(last).rect
    browser.size(WIDTH, round(box["y"] + box["height"]) + margin)
    browser.driver.save_screenshot(f"{command.ROOT}/docs/{name}.png")
