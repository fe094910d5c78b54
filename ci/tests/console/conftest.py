"""Uses the web console in a real browser (Debian's Chromium without a window) with a real broker, as a person would.
Takes screenshots of every page on a small and on a large screen, light and dark, in target/console.

Installs Chromium, its driver and kcat (apt-get) and selenium and Confluent's serializers (PyPI) when they are missing.
The last line is `N passed, N failed, N skipped`.
"""
import os
import shutil

from harness import brokers, command, install
from harness.results import Results

SETTINGS = {"memory.bytes.max": "128MiB", "journal.bytes.max": "32MiB", "group.initial.rebalance.delay.ms": 0}
SELENIUM = ("selenium", ("selenium==4.49.0", "confluent-kafka[avro,json,protobuf]==2.16.1"))


def main():
    parser = command.parser("ci/console", __doc__)
    parser.add_argument("--picture", action="store_true", help="only write docs/console.png, the picture in README.md")
    asked, results = parser.parse_args(), Results()
    command.prepare_python()
    command.prepared("install_programs", "chromium:chromium", "chromedriver:chromium-driver", "kcat:kcat")
    try:
        install.need("chromium")
        install.need("kcat")
        driver = install.need("chromedriver")
        install.Installed().use(*SELENIUM)
    except install.Unavailable as why:
        results.fail(why)
        return results.end()
    binary, pictures = command.ouzel(asked.profile), os.path.join(command.TARGET, "console")
    if not asked.picture:
        shutil.rmtree(pictures, ignore_errors=True)
    os.makedirs(pictures, exist_ok=True)
    with results.directory("console", asked.keep) as directory:
        play(brokers.Ouzel(binary, directory, shards=2, settings=SETTINGS), driver, pictures, results, asked.picture)
    if not asked.picture:
        with results.directory("console-secure", asked.keep) as directory:
            play_secure(brokers.Ouzel(binary, directory, settings=SETTINGS, extra=["--secure"]), driver, pictures, results)
    print(f"screenshots are in {pictures}")
    return results.end()


def play(broker, driver, pictures, results, only_picture):
    """Runs the checks, one after the other."""
    # Only the interpreter of this environment has selenium.
    from suites.console import browser as browsers
    from suites.console import checks, picture, registry
    schemas = registry.Registry()
    broker.settings = {**broker.settings, "schema.registry.url": schemas.url}
    broker.start()
    try:
        browser = browsers.Browser(driver, os.path.join(broker.directory, "chromedriver.log"))
        try:
            browser.size(*checks.LARGE_SCREEN)
            each = checks.Checks(browser, broker, pictures, schemas)
            if only_picture:
                picture.take(each, os.path.join(command.ROOT, "docs", "console.png"))
                results.check(True, "docs/console.png is written")
                return
            run(each, checks.ALL, results)
            play_daily(each, results)
        finally:
            browser.driver.quit()
    finally:
        broker.stop()


def play_daily(earlier, results):
    """Runs the checks of daily work, with the browser of the `earlier` checks and a new broker."""
    from suites.console import daily
    settings = {**earlier.broker.settings, "admin.hosts": f"other.example,{daily.INGRESS}"}
    broker = daily.Exposed(earlier.broker.binary, os.path.join(earlier.broker.directory, "daily"), settings=settings)
    broker.start()
    try:
        earlier.browser.size(*daily.LAPTOP_SCREEN)
        run(daily.Checks(earlier.browser, broker, earlier.pictures, earlier.registry), daily.ALL, results)
    finally:
        broker.stop()


def play_secure(broker, driver, pictures, results):
    """Runs the checks of the login."""
    from suites.console import browser as browsers
    from suites.console import checks, secure
    broker.start()
    try:
        browser = browsers.Browser(driver, os.path.join(broker.directory, "chromedriver.log"))
        try:
            browser.size(*checks.LARGE_SCREEN)
            run(secure.Checks(browser, broker, pictures), secure.ALL, results)
        finally:
            browser.driver.quit()
    finally:
        broker.stop()


def run(each, names, results):
    from selenium.common.exceptions import WebDriverException

    from suites.console.browser import Failed
    for name in names:
        check = getattr(each, name)
        try:
            check()
            results.check(True, f"{name}: {check.__doc__}")
        except (Failed, WebDriverException, RuntimeError) as why:
            results.check(False, f"{name}: {why}")
            each.browser.screenshot(os.path.join(each.pictures, f"failed-{name}.png"))
