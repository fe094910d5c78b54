"""The bucket in the console."""
import pytest

from harness.backups import Backups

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
        console.page(page, "In bucket")
        console.cells(table, "In bucket", ["1.0 MiB"])
    console.page("overview", "In bucket", "Last backup", " ago")
