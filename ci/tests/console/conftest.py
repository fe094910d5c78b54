"""The browser and the broker that the tests of a module share."""

import os
import shutil
import site
from pathlib import Path

import pytest

from harness import command, install
from harness.fixtures import FAILED

from .console import LARGE_SCREEN, SCREENSHOTS, SETTINGS, Console

SELENIUM = ("selenium", ("selenium==4.51.0", "confluent-kafka[avro,json,protobuf]==2.17.0"))


@pytest.fixture(scope="package")
def packages():
    """Installs the browser, and the packages that browser.py and registry.py import. Collection must not need them."""
    assert command.prepared("install_programs", "chromium:chromium", "chromedriver:chromium-driver", "kcat:kcat")
    [directory] = Path(install.Installed().python(*SELENIUM)).parents[1].glob("lib/*/site-packages")
    site.addsitedir(str(directory))


@pytest.fixture(scope="package", autouse=True)
def screenshots():
    shutil.rmtree(SCREENSHOTS, ignore_errors=True)
    os.makedirs(SCREENSHOTS, exist_ok=True)


@pytest.fixture(scope="package")
def registry(packages):
    from .registry import Registry

    return Registry()


@pytest.fixture(scope="module")
def browser(packages, module_testbed):
    from .browser import Browser

    started = Browser(install.need("chromedriver"), os.path.join(module_testbed.directory, "chromedriver.log"))
    module_testbed.callback(started.driver.quit)
    started.size(*LARGE_SCREEN)
    return started


@pytest.fixture(scope="module")
def broker(module_testbed, registry):
    return module_testbed.ouzel(shards=2, settings={**SETTINGS, "schema.registry.url": registry.url})


@pytest.fixture(autouse=True)
def console(request, broker, browser):
    """The console of `broker`. A failed test leaves a screenshot."""
    yield Console(browser, broker)
    if FAILED in request.node.stash:
        browser.screenshot(f"failed-{request.node.name}")
