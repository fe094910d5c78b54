"""Runs the commands and the workers of docs/guides/queues.md as the page shows them."""
import json
import pathlib
import re
import sys
import textwrap

import pytest

from harness import command
from harness.program import Program
from harness.results import until
from harness.runbook import Section

PAGE = "guides/queues.md"


@pytest.mark.parametrize("language", ["python", pytest.param("java", marks=pytest.mark.full)])
def test_a_worker_rejects_a_job_and_gets_its_dead_letter_again(testbed, language):
    def expect_finished(dead_count):
        def progress():
            [group] = [row for row in json.loads(broker.get("/api/v1/cluster/groups")[1])["groups"] if row["jobs"]]
            return group["lag"], group["jobs"]["dead"]
        assert until((0, dead_count), progress) == (0, dead_count)

    broker = testbed.ouzel()
    with Section(PAGE, "Create a queue") as steps:
        assert "ada@example.com" in steps.run_rest(broker)[-1]

    source = pathlib.Path(testbed.path(f"Worker.{language}"))
    source.write_text(Section(PAGE, "Write a worker").blocks(language))
    runner = [sys.executable] if language == "python" else ["java", "-cp", f"{testbed.installed.jars()}/*"]
    testbed.start(Program([*runner, str(source), broker.bootstrap], testbed.path("worker.log")))
    expect_finished(1)

    with Section(PAGE, "Watch a queue") as steps:
        _, described, settings = steps.run_rest(broker)
    assert "Stable (Share)" in described

    with Section(PAGE, "Replay dead letters") as steps:
        steps.run_rest(broker)
    expect_finished(2)
    assert broker.run("consume", "dlq.mail", "-e").split() == ["nobody", "nobody"]

    with Section(PAGE, "Skip or repeat jobs") as steps:
        assert "stop them first" in steps.run(broker, status=1)

    reference = pathlib.Path(command.ROOT, "docs/reference/group-settings.md").read_text()
    assert [key for key in re.findall(r"(?m)^\w+\.\S+", settings) if f"`{key}`" not in reference] == []


def test_the_worker_in_rust_is_part_of_the_example():
    shown = Section(PAGE, "Write a worker").blocks("rust")
    assert shown and textwrap.indent(shown, "    ") in pathlib.Path(command.ROOT, "client/examples/queue.rs").read_text()
