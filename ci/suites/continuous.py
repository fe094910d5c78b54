"""Runs ci/lint and then ci/test, also if the first one fails. The last line has the results of both."""
import os

from harness import command
from harness.results import Steps


def main():
    command.parser(".ci/run", __doc__, keep=False, profile=False).parse_args()
    os.chdir(command.ROOT)
    command.interrupt_on_signals()
    steps = Steps()
    for name in ("ci/lint", "ci/test"):
        steps.suite(name, name)
    steps.heading("ci/lint and ci/test")
    return steps.end()
