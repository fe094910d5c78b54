"""The checks of one run of rounds. Apart from the bars, they hold at any load."""

import statistics
import subprocess

import pytest

from harness import vdisk, verdict, wire
from harness.options import only_if
from harness.results import some

from . import faults, replicas
from .rounds import CLIENTS, FAST, LIBRDKAFKA, Rounds, plan_of

pytestmark = pytest.mark.xdist_group("cluster")

# Limits for the gaps of librdkafka: fault, statistic, seconds.
BARS = [("kill", statistics.median, 0.5), ("kill", max, 3.0), ("stop", max, 2.0)]


def needs(fault):
    return only_if(lambda options: fault in plan_of(options))


@pytest.fixture(scope="module")
def rounds(request, module_testbed, options):
    """The finished rounds, with the clients that the selected tests name, or else with librdkafka."""
    named = {
        item.callspec.params["library"]
        for item in request.session.items
        if item.path == request.path and "library" in item.fixturenames
    }
    plan = [fault for fault in plan_of(options) if fault not in faults.NEED_DISKS or not vdisk.missing()]

    played = Rounds(module_testbed, sorted(named or [LIBRDKAFKA], key=CLIENTS.index), plan)
    played.play()
    played.end_streams()
    return played


@pytest.fixture
def cluster(rounds):
    """The cluster of the rounds, with all nodes running."""
    rounds.cluster.start()
    return rounds.cluster


@pytest.mark.parametrize("fault", [pytest.param(fault, marks=needs(fault)) for fault in faults.FAULTS])
def test_the_clients_go_on_in_each_round(rounds, options, fault):
    if fault not in rounds.plan:
        verdict.excuse(vdisk.missing())
    for stream in rounds.streams:
        assert len(rounds.gaps[fault][stream.name]) == plan_of(options).count(fault)


@pytest.mark.parametrize(
    "library", [name if name in FAST else pytest.param(name, marks=pytest.mark.slow) for name in CLIENTS]
)
def test_every_record_is_stored_and_read_once_in_order(rounds, library):
    assert {rule: some(texts) for rule, texts in rounds.violations[library].items() if texts} == {}, rounds


@needs("stop")
def test_a_woken_node_never_responds_from_its_stale_log(rounds):
    """A slow node may be elected again before it handles a request. It then has the records of its successor."""
    for seen in rounds.observed["stop"]:
        assert seen.produce_error in wire.NO_LEADER_HERE or (
            seen.produce_error == 0 and seen.offset > seen.successor_offset
        ), rounds
        assert seen.fetch_error in wire.NO_LEADER_HERE or (
            seen.fetch_error == 0 and seen.high_watermark > seen.successor_offset
        ), rounds


@needs("term")
def test_each_shard_ends_its_handover_before_the_listener_closes(rounds):
    assert {len(kept) for kept in rounds.observed["term"]} == {rounds.cluster.nodes[0].shards}


def test_the_replicas_of_a_partition_have_the_same_bytes(rounds, cluster):
    ends = {(stream.name, index): stream.turns for stream in rounds.streams for index in range(rounds.partitions)}
    first, second, third = (replicas.digests(cluster, node, ends) for node in cluster.nodes)
    assert first == second == third, rounds


def test_the_nodes_stop_cleanly_and_their_files_are_undamaged(cluster):
    assert cluster.stop()
    for node in cluster.nodes:
        done = subprocess.run(
            [node.binary, "inspect", node.data, "--verify"], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
        )
        assert done.returncode == 0, f"node {node.id}: {done.stdout[-3000:]}"


@pytest.mark.timed
@only_if(lambda options: options.bars)
@pytest.mark.parametrize("library", [LIBRDKAFKA])
@pytest.mark.parametrize("fault, statistic, limit_s", [pytest.param(*bar, marks=needs(bar[0])) for bar in BARS])
def test_the_gaps_stay_below_their_bar(rounds, library, fault, statistic, limit_s):
    assert statistic(rounds.gaps[fault][library]) < limit_s
