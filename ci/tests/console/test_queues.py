"""A queue in the console."""

import contextlib

import pytest

from harness.program import execute
from harness.queues import ATTEMPTS, REJECT, Queue
from harness.transactions.client import Client

from .console import ENTER

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("console")]


@pytest.fixture(scope="module")
def broker(module_testbed):
    return module_testbed.ouzel()


def test_the_pages_of_groups_have_the_jobs(console, browser, broker):
    with (
        contextlib.closing(Client(broker.bootstrap)) as client,
        contextlib.closing(Queue(client, client.create())) as queue,
    ):
        queue.start().add(*"abcdef")
        session = queue.session()
        session.settle(session.take(3)[2:], REJECT)

        console.page("groups", "Queues")
        for column, count in ("Waiting", "3"), ("Locked", "2"), ("Dead", "1"):
            console.cells("Queues", column, [count])
        browser.screenshot("queues")
        console.page(f"groups/{queue.group}", "Blocked by key", "First unfinished")
        console.total_lag("5")
        browser.screenshot("queue")

        browser.click(".tabs a[href$=settings]")
        browser.see(ATTEMPTS)


def test_dead_letters_are_inspected_and_redriven(console, browser, broker):
    broker.run("queue", "create", "hooks")
    broker.run("produce", "hooks", lines="a\nb\nc\n")
    execute(
        broker.binary, "queue", "work", "hooks", "--bootstrap", broker.native, "--count", 3, "--", "sh", "-c", "exit 65"
    )

    console.page("groups/hooks", "dlq.hooks holds 3 dead letters")
    browser.click("#dead-letters a")
    console.listed("cba")
    browser.see("a consumer rejected the record")

    console.page("groups/hooks", "dlq.hooks holds 3 dead letters")
    browser.click("#redrive summary")
    browser.type("#redrive-count", "2" + ENTER)
    browser.see("Moved 2 dead letters back to topic hooks.")
    browser.see("dlq.hooks holds 1 dead letter.")
    browser.screenshot("redrive")
    assert broker.run("queue", "work", "hooks", "--count", 2).split() == ["a", "b"]
    broker.run("queue", "delete", "hooks")


def test_a_setting_is_refused_changed_and_restored_before_its_group_exists(console, browser):
    button = f"button[aria-label='Change {ATTEMPTS}']"
    console.page("groups/mail/settings", ATTEMPTS)

    browser.click(button)
    browser.type("#setting-value", "0" + ENTER)
    browser.see("was not changed", "dialog")
    browser.type("#setting-value", "7" + ENTER)
    browser.see("7\tgroup\t5", f"tr:has({button})")

    browser.click(button)
    browser.click("#setting-default")
    browser.see("5\tdefault\t5", f"tr:has({button})")
