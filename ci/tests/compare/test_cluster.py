"""The ledger, the signs of starvation, and a whole quick run."""

import json
import os
from pathlib import Path
from xml.etree import ElementTree

import pytest

from benchmarks import compare, measuring
from benchmarks.compare import cpu, report, sides
from harness import kafka
from harness.program import Program, execute

pytestmark = pytest.mark.full


@pytest.mark.parametrize(
    ("sent", "stored", "arrivals", "faults"),
    [
        (3, 3, "012", "{}"),
        (3, 2, "01", "{lost=1}"),
        (3, 3, "011", "{lost=1, repeated=1}"),
        (3, 3, "021", "{reordered=1}"),
        (3, 4, "012", "{unread=1}"),
        (4, 3, "012", "{refused=1}"),
    ],
)
def test_the_ledger_names_each_fault(testbed, sent, stored, arrivals, faults):
    class_path = testbed.installed.compiled(
        "ledger-script", str(Path(__file__).with_name("LedgerScript.java")), parts=[f"{sides.SOURCES}/Ledger.java"]
    )
    assert execute("java", "-cp", class_path, "LedgerScript", sent, stored, arrivals, stderr=None) == faults


def test_a_copied_and_a_changed_record_reach_the_ledger(testbed):
    side = small_side(testbed)
    assert not report.faults([side.turn(100, 1, 0.5)])

    client = kafka.Client(side.cluster.bootstrap, login=side.login.librdkafka())
    _, value = client.read("steady")[0]
    assert not client.produce("steady", [{"value": value}, {"value": value[:-1]}])
    assert report.faults([side.turn(100, 1, 0.5)]) == "1 damaged, 1 repeated"


def test_busy_cores_lower_the_rate(testbed):
    side = small_side(testbed)
    for core in os.sched_getaffinity(0):
        testbed.start(Program(["taskset", "-c", str(core), "sha256sum", "/dev/zero"], testbed.path("busy.log")))

    rate, [sentence] = compare.choose_rate([side], [200, 100], compare.QUICK)
    assert rate == 100
    assert "ouzel had too little CPU" in sentence


@pytest.mark.parametrize(
    ("change", "count", "evidence"),
    [
        ({"idle": 0.1}, 1, "None"),
        ({"idle": 0.1}, 2, "saturated in 2 of 60"),
        ({"idle": 0.4}, 60, "idle for only 20%"),
        ({"stolen": 0.2}, 60, "hypervisor"),
        ({"waiting": 3}, 60, "threads waited"),
    ],
)
def test_each_sign_of_starvation_is_named(change, count, evidence):
    calm = {"all": 2, "idle": 1, "stolen": 0, "waiting": 0.5}
    assert evidence in str(cpu.starvation([{"cores": calm | change}] * count + [{"cores": calm}] * (60 - count)))


def test_a_quick_run_beside_kafka_has_a_clean_ledger_and_a_void_plot(testbed):
    directory = Path(testbed.mkdir("report"))
    execute("bench/compare", "kafka", "--quick", "--rate", 500, "--ouzel", testbed.binary, "--report", directory)

    turns = json.loads((directory / "samples.json").read_text())["turns"]
    assert all(turns[name][-1]["end_to_end"]["p50"] > 0 for name in ("ouzel", "Kafka"))
    assert (directory / "report.md").read_text().count("each arrived once") == 2
    assert "Void: this is a quick run." in "".join(ElementTree.parse(directory / "plot.svg").getroot().itertext())


def small_side(testbed):
    machine = measuring.Machine(testbed.binary, testbed.directory, is_quick=True)
    return sides.Ouzel(testbed, machine, sides.Setup(nodes=1, shards=1, rate=100, has_keys=True, limits=None))
