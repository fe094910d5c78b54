"""Runs ci/test and then ci/lint, also if the first one fails. The last line has the results of both."""
import os

from harness import command
from harness.results import Steps


def main():
    command.parser(".ci/run", __doc__, keep=False, profile=False).parse_args()
    os.chdir(command.ROOT)
    steps = Steps()
    for name in ("ci/test", "ci/lint"):
        steps.suite(name, name)
    steps.heading("ci/test and ci/lint")
    return steps.end()
