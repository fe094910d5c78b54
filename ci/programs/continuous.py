"""Runs ci/lint and then ci/test, also if the first one fails. The last line has the results of both."""

import os

from harness import command
from harness.results import Steps

# This run compiles each crate once, so it pays for nothing that only makes a second build faster
# (docs/design/testing.md). Nobody debugs its programs either, and a panic names its file and line without line tables.
BUILD_ONCE = {"CARGO_INCREMENTAL": "0", "CARGO_PROFILE_DEV_CODEGEN_UNITS": "1", "CARGO_PROFILE_DEV_DEBUG": "false"}


def main():
    command.parser(".ci/run", __doc__, keep=False, profile=False).parse_args()
    os.chdir(command.ROOT)
    os.environ.update(BUILD_ONCE)
    command.interrupt_on_signals()

    steps = Steps()
    for name in ("ci/lint", "ci/test"):
        steps.suite(name, name)
    steps.heading("ci/lint and ci/test")
    return steps.end()
