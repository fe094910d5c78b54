"""A queue in the console."""
import contextlib

import pytest

from harness.queues import REJECT, Queue
from harness.transactions.client import Client

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("console")]


@pytest.fixture(scope="module")
def broker(module_testbed):
    return module_testbed.ouzel()


def test_the_pages_of_groups_have_the_jobs(console, broker):
    with contextlib.closing(Client(broker.bootstrap)) as client, contextlib.closing(Queue(client, client.create())) as queue:
        queue.start().add(*"abcdef")
        session = queue.session()
        session.settle(session.take(3)[2:], REJECT)

        console.page("groups", "Queues")
        for column, count in ("Waiting", "3"), ("Locked", "2"), ("Dead", "1"):
            console.cells("Queues", column, [count])
        console.page(f"groups/{queue.group}", "Blocked by key", "First unfinished")
        console.total_lag("5")
