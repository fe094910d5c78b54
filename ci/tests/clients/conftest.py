"""The broker and the clients that the tests of this suite share, and the writing of docs/reference/clients.md."""

import pathlib

import pytest

from harness import nodes
from harness.fixtures import testbed_of

from . import table
from .libraries import ClientPool, is_single_ouzel


@pytest.fixture(scope="package")
def clients(request):
    """The clients of the broker that the command line selects. A cluster must be whole after the last test."""
    with testbed_of(request) as testbed:
        broker = testbed.broker()
        yield ClientPool(testbed, broker)
        if isinstance(broker, nodes.Cluster):
            broker.wait_until_whole()


def pytest_terminal_summary(terminalreporter, exitstatus, config):
    passed = terminalreporter.stats.get("passed")
    if (
        passed
        and exitstatus == pytest.ExitCode.OK
        and is_whole_suite(config)
        and config.option.long
        and is_single_ouzel(config.option)
    ):
        table.write(dict(value for report in passed for name, value in report.user_properties if name == "version"))
        terminalreporter.write_line(f"wrote {table.DOCUMENT}")


def is_whole_suite(config):
    is_part = hasattr(config, "workerinput") or any(
        map(config.getoption, ("keyword", "markexpr", "deselect", "ignore", "lf", "stepwise"))
    )
    return not is_part and [pathlib.Path(path).resolve() for path in config.args] == [
        pathlib.Path(__file__).resolve().parent
    ]
