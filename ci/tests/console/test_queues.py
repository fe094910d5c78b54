"""A queue in the console."""

import contextlib
import itertools
import json

import pytest

from harness.program import execute
from harness.queues import ATTEMPTS, REJECT, Queue
from harness.transactions import errors
from harness.transactions.client import Client

from .console import ENTER

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("console")]


@pytest.fixture(scope="module")
def broker(module_testbed):
    return module_testbed.ouzel()


@pytest.fixture
def queue(broker):
    with (
        contextlib.closing(Client(broker.bootstrap)) as client,
        contextlib.closing(Queue(client, client.create())) as created,
    ):
        yield created.start()


def test_the_list_and_the_page_of_a_queue_have_its_jobs_and_the_dead_ones_stand_out(console, browser, queue):
    console.page("queues", queue.group)
    assert not console.texts("main .bad:is(.badge, .notice)")

    queue.add(*"abcdef")
    session = queue.session()
    session.settle(session.take(3)[2:], REJECT)
    for column, count in ("Waiting", "3"), ("Running", "2"), ("Dead", "1"):
        console.cells("Queues", column, [count])
    browser.see(f"Queue {queue.group} has 1 dead job.", ".notice.bad")
    assert console.texts("[data-name=Dead] .badge.bad") == ["1"]
    console.charts({"Waiting": "jobs 3", "Running": "jobs 2", "Dead": "total 1"})
    browser.screenshot("queues")

    console.page("overview")
    browser.see("1 dead job", ".facts .badge.bad")

    console.page(f"groups/{queue.group}", "Blocked by key", "First unfinished")
    assert console.texts("#nav [aria-current]") == ["Queues"], "a link to the group leads to the queue"
    console.facts({"Waiting": "3", "Running": "2", "Dead": "1"})
    console.charts({"Waiting": "jobs 3", "Running": "jobs 2", "Dead": "total 1"})
    browser.screenshot("queue")

    browser.click(".tabs a[href$=settings]")
    browser.see(ATTEMPTS)
    assert console.texts("h1") == [f"Queues / {queue.group}"]
    assert queue.try_delete() == errors.NONE


def test_finished_jobs_add_up_and_those_that_a_reset_skips_are_not_among_them(console, browser, broker, queue):
    def samples():
        _, body = broker.get(f"/api/v1/groups/{queue.group}/history")
        return [sample for sample in json.loads(body)["samples"] if "jobs" in sample]

    def wait_for(what, **jobs):
        def holds():
            if worker:
                worker.heartbeat()
            return any(jobs.items() <= sample["jobs"].items() for sample in samples()[-1:])

        browser.wait(what, holds)

    def finished():
        intervals = itertools.pairwise(samples())
        return round(
            sum((now["jobs"]["finished_per_s"] or 0) * (now["at_ms"] - then["at_ms"]) / 1000 for then, now in intervals)
        )

    worker = queue.join()
    queue.add(*"x" * 100)
    wait_for("a sample has the worker and the backlog", waiting=100)

    session = queue.session()
    jobs = session.take(63)
    session.settle(jobs[:60])
    session.settle(jobs[60:], REJECT)
    wait_for("a sample has the outcome", waiting=37, locked=0, dead=3)
    assert finished() == 60

    console.page(f"queues/{queue.group}")
    browser.find(".plot :is(circle, polyline).good")

    worker.leave()
    worker = None
    assert queue.try_reset(100) == errors.NONE
    wait_for("a sample has the reset", waiting=0)
    assert finished() == 60
    assert queue.try_delete() == errors.NONE


def test_dead_letters_are_inspected_and_redriven(console, browser, broker):
    broker.run("queue", "create", "hooks")
    broker.run("produce", "hooks", lines="a\nb\nc\n")
    execute(
        broker.binary, "queue", "work", "hooks", "--bootstrap", broker.native, "--count", 3, "--", "sh", "-c", "exit 65"
    )

    console.page("queues/hooks", "dlq.hooks holds 3 dead letters")
    browser.click("#dead-letters a")
    console.listed("cba")
    console.open_record()
    browser.see("a consumer rejected the record")

    console.page("queues/hooks", "dlq.hooks holds 3 dead letters")
    browser.click("#redrive")
    browser.type("#redrive-count", "2" + ENTER)
    browser.see("Moved 2 dead letters back to topic hooks.")
    browser.see("dlq.hooks holds 1 dead letter.")
    browser.screenshot("redrive")
    assert broker.run("queue", "work", "hooks", "--count", 2).split() == ["a", "b"]

    console.page("queues", "Queue hooks has 1 dead job.")
    console.cells("Queues", "Dead", ["3"])
    console.cells("Queues", "Dead letters", ["1"])
    broker.run("queue", "redrive", "hooks")
    console.cells("Queues", "Dead letters", ["0"])
    assert not console.texts("main .bad:is(.badge, .notice)"), "jobs that were redriven need no attention"
    broker.run("queue", "delete", "hooks")


def test_a_setting_is_refused_changed_and_restored_before_its_group_exists(console, browser):
    button = f"button[aria-label='Change {ATTEMPTS}']"
    console.page("groups/mail/settings", ATTEMPTS)

    browser.click(button)
    browser.type("#setting-value", "0" + ENTER)
    browser.see("was not changed", "dialog")
    browser.type("#setting-value", "7" + ENTER)
    console.setting(ATTEMPTS, "7", "groupdefault: 5")

    browser.click(button)
    browser.click("#setting-default")
    console.setting(ATTEMPTS, "5", "default")
