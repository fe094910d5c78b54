"""What the copier does if the source's responses are wrong, or only some of its requests succeed."""

import threading

import pytest

from harness import schemas
from harness.mirror_proxy import SourceProxy
from harness.mirror_sides import WITHIN_S, Mirror, eventually
from harness.transactions import errors


@pytest.fixture
def proxy(testbed, source):
    return testbed.start(SourceProxy(source.broker))


@pytest.fixture
def mirror(testbed, source, target, proxy):
    """The commands that read the source through the proxy. Its topic `orders` has two records."""
    source.create(name="orders")
    source.write("orders", "a", "b")
    return Mirror(testbed, source, target, ["--source", proxy.bootstrap])


@pytest.mark.slow
def test_records_beyond_the_high_watermark_are_not_copied_until_it_has_passed_them(mirror, source, target, proxy):
    proxy.edits["Fetch"] = lambda partition: partition.update(HighWatermark=2, LastStableOffset=2)
    mirror.run()
    mirror.expect_equal("orders")

    source.write("orders", "not replicated yet")

    # A partition is only reported after it has been failing for 30 s.
    mirror.expect_problem("orders", "stalled")
    assert "beyond its high watermark, which is 2" in mirror.problem_text("orders", "stalled")
    assert target.ends("orders") == {0: 2}
    proxy.edits.clear()
    mirror.expect_equal("orders")


def test_a_mirror_that_has_never_been_proved_lags_by_all_records(mirror, target, proxy):
    def hide_log_start(partition):
        if partition["Offset"] == 0:
            partition["ErrorCode"] = errors.NOT_LEADER_OR_FOLLOWER

    # A proof needs the log start, while a report only needs the high watermark.
    proxy.edits["ListOffsets"] = hide_log_start

    mirror.run()

    assert eventually(True, lambda: mirror.status().get("orders", {}).get("reported_ms", 0) > 0)
    report = mirror.status()["orders"]
    assert (report["lag"], report["synced_ms"], target.ends("orders")) == (2, 0, {0: 0})


@pytest.mark.slow
def test_a_log_start_that_goes_back_blocks_the_promotion(mirror, target, proxy):
    proxy.edits["Fetch"] = lambda partition: partition.update(LogStartOffset=1 << 60)
    mirror.run()
    assert eventually({0: 2}, lambda: target.starts("orders")) == {0: 2}

    proxy.edits.clear()

    mirror.expect_problem("orders", "deleted")
    assert "still has offsets 0 to 1" in mirror.refusal("orders", "--tail-only")


@pytest.mark.slow
def test_a_source_that_withholds_its_records_stalls_the_partition_and_its_groups(mirror, source, proxy):
    source.commit("billing", "orders", 1)
    proxy.edits["Fetch"] = lambda partition: partition.update(Records=b"")

    mirror.run()

    mirror.expect_problem("orders", "group")
    mirror.expect_problem("orders", "stalled")


@pytest.mark.slow
def test_groups_are_copied_again_after_a_watermark_that_the_source_never_reaches(mirror, source, proxy):
    def raise_end(partition):
        partition["Offset"] += partition["Offset"] == 2

    source.commit("billing", "orders", 1)
    proxy.edits["ListOffsets"] = raise_end
    mirror.run()
    mirror.expect_problem("orders", "group")

    proxy.edits.clear()

    mirror.expect_position("billing", "orders", 1)


@pytest.mark.slow
def test_a_source_with_many_nodes_gets_a_limited_number_of_concurrent_requests(mirror, source, proxy):
    def spread_over_nodes(metadata):
        [node] = metadata["Brokers"]
        metadata["Brokers"] += [node | {"NodeId": 100 + index} for index in range(40)]
        for partitions in schemas.values(metadata, "Partitions"):
            for partition in partitions:
                partition["LeaderId"] = 100 + partition["PartitionIndex"] % 40

    source.create(40, name="wide")
    proxy.hooks["Metadata"] = spread_over_nodes
    mirror.run()
    assert eventually(True, lambda: mirror.status().get("wide", {}).get("synced_ms", 0) > 0)

    for partition in range(40):
        source.write("wide", "every node gets its turn", partition=partition)

    mirror.expect_equal("wide")
    assert proxy.in_flight_peak["Fetch"] <= 16


@pytest.mark.slow
def test_settings_that_arrive_after_a_promotion_are_not_applied(mirror, source, target, proxy):
    is_held, is_promoted = threading.Event(), threading.Event()

    def hold(_):
        is_held.set()
        is_promoted.wait(WITHIN_S)

    mirror.copy("orders")
    retention = target.setting("orders", "retention.ms")
    source.configure("orders", "retention.ms", 3_600_000)
    proxy.hooks["DescribeConfigs"] = hold
    mirror.run()
    assert is_held.wait(WITHIN_S)

    mirror.promote("orders", "--accept-loss")
    source.create(name="next-round")
    is_promoted.set()

    assert eventually(True, lambda: "next-round" in mirror.status())
    assert target.setting("orders", "retention.ms") == retention


@pytest.mark.slow
def test_fetches_shrink_until_a_slow_link_delivers_them_in_five_seconds(mirror, source, proxy):
    sizes = []
    proxy.edits["Fetch"] = lambda partition: sizes.append(len(partition["Records"] or b""))
    proxy.bytes_per_second = 32_000
    source.write("orders", *["x" * 10_000] * 60)

    mirror.run()

    assert eventually(True, lambda: len(sizes) >= 2)
    assert sizes[0] > 250_000
    assert 0 < sizes[1] <= 5 * proxy.bytes_per_second
    proxy.bytes_per_second = None
    mirror.expect_equal("orders")
