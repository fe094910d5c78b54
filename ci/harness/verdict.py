"""The pytest plugin that keeps a run from passing or failing by accident. A skip fails unless the machine cannot run
the test, timed tests refuse to run beside others, and the last line is `N passed, N failed, N skipped`.
"""

import os

import pytest

from harness.results import ALLOW_SKIPS, Results

EXCUSE = "Skipped: because of this machine: "


def excuse(why):
    """Skips a test that the machine cannot run, for example without root. Such a skip does not fail the run."""
    pytest.skip(EXCUSE.removeprefix("Skipped: ") + why)


def pytest_addoption(parser):
    parser.getgroup("ouzel").addoption("--allow-skips", action="store_true", help="pass although tests are skipped")


def pytest_runtest_setup(item):
    if item.get_closest_marker("timed") and hasattr(item.config, "workerinput"):
        pytest.fail("a timed test runs alone: use -n only with -m 'not timed'", pytrace=False)


def pytest_configure(config):
    if config.option.allow_skips:
        os.environ[ALLOW_SKIPS] = "yes"


@pytest.hookimpl(wrapper=True)
def pytest_cmdline_main(config):
    status = yield
    if config.option.help or config.option.collectonly or config.option.showfixtures or config.option.markers:
        return status

    reports = config.pluginmanager.get_plugin("terminalreporter")
    if hasattr(config, "workerinput") or not reports:
        return status
    return results_of(reports.stats, status).end()


def results_of(reports, status):
    results = Results()
    results.add(len(reports.get("passed", [])), len(reports.get("failed", [])) + len(reports.get("error", [])))

    for report in reports.get("skipped", []):
        reason = report.longrepr[2]
        if reason.startswith(EXCUSE):
            results.excuse(f"{report.nodeid}: {reason.removeprefix(EXCUSE)}")
        else:
            results.skip(report.nodeid)
    for report in reports.get("xfailed", []) + reports.get("xpassed", []):
        results.skip(f"{report.nodeid} is expected to fail")

    if status and not results.failed:
        results.fail(f"pytest ended with exit code {int(status)} and no failed test: an interruption, or no test")
    return results
