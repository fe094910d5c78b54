"""The words of a node, and of `ouzel doctor`, about a bucket."""

import json
import os
import subprocess

from harness.program import execute
from harness.tiered_topic import eventually


def run(node, *words, status=0):
    return execute(
        node.binary,
        *words,
        status=status,
        env={**os.environ, "OUZEL_ADMIN": node.admin, "OUZEL_BOOTSTRAP": node.native},
    )


def expect_status(node, text, is_shown=True):
    """Waits until `ouzel cluster status` has a text, or until it lacks it."""
    status = lambda: " ".join(run(node, "cluster", "status", status=None).split())
    assert eventually(lambda: (text in status()) == is_shown), status()


def doctor(testbed, settings, status=0, **environment):
    """Returns the state and the text of the finding about the bucket."""
    flags = [f"--set={key}={value}" for key, value in settings.items()]
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")}
    report = execute(
        testbed.binary,
        "doctor",
        "--json",
        "--shards=1",
        "--data-dir",
        testbed.path("doctor"),
        *flags,
        status=status,
        stderr=subprocess.DEVNULL,
        env=inherited | environment,
    )
    [finding] = [finding for finding in json.loads(report)["findings"] if finding["check"] == "bucket"]
    return f"{finding['state']}: {finding['seen']}"
