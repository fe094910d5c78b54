"""The bucket in the console."""

import re

import pytest

from harness.backups import Backups

from .console import LARGE_SCREEN, SMALL_SCREEN

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("console")]


@pytest.fixture(scope="module")
def broker(module_testbed):
    fast = {"remote.storage.chunk.bytes": 1024, "remote.storage.upload.interval.ms": 100}
    return module_testbed.ouzel(settings=Backups(module_testbed).settings | fast)


def test_the_pages_have_the_tiered_bytes_and_the_age_of_the_last_backup(console, broker):
    broker.run("topic", "create", "orders", "--partitions", 1)
    broker.run("produce", "orders", lines="x" * 512 * 1024)
    broker.run("produce", "orders", lines="x" * 512 * 1024)

    for page, table in ("topics", "Topics"), ("topics/orders/partitions", "Partitions"):
        console.page(page, "Tiered")
        console.cells(table, "Tiered", ["1.0 MiB"])
    console.page("overview", "Tiered", "Last backup", " ago")


def test_the_backups_page_creates_a_backup_and_shows_how_to_restore_it(console, browser):
    console.page("overview", "Last backup")
    # Each refresh replaces the link, so one script finds it and clicks it.
    browser.run("document.querySelector('main a[href$=backups]').click()")
    browser.see("ouzel backup restore --topic NAME")
    browser.see("--data-dir DIR")

    browser.click("#back-up")
    browser.see("Created backup")

    number = re.search(r"Created backup (\d+)\.", browser.find("main .notice.good").text)[1]
    assert number in console.texts("[aria-label=Backups] [data-name=Number]")
    assert set(console.texts("[aria-label=Backups] [data-name=State]")) == {"ok"}
    for width, height in (SMALL_SCREEN, LARGE_SCREEN):
        browser.size(width, height)
        browser.screenshot(f"backups-with-bucket-{width}")
        assert browser.run("return document.documentElement.scrollWidth") <= width, "the page fits the screen"


def test_a_deleted_topic_points_to_its_backup_and_the_gap_of_the_restore_is_not_counted(console, browser, broker):
    broker.run("topic", "create", "bills", "--partitions", 1)
    broker.run("produce", "bills", lines="a\n" * 10)
    broker.run("backup", "create")
    broker.run("produce", "bills", lines="b\n" * 500)
    broker.run("topic", "delete", "bills", "--yes")

    console.page("topics/x%3Breboot", "There is no topic x;reboot")
    assert not console.texts(".notice code"), "a link cannot choose the command"
    console.page("topics/bills", "There is no topic bills", "ouzel backup restore --topic bills")
    assert "a gap of 500 offsets" in broker.run(*console.texts(".notice code")[0].split()[1:])
    broker.run("produce", "bills", lines="c\n")

    console.page("topics/bills/partitions")
    console.cells("Partitions", "End offset", ["511"])
    console.facts({"Records": "11"})
    console.page("topics")
    browser.type("#field-filter", "bills")
    console.cells("Topics", "Records", ["11"])
