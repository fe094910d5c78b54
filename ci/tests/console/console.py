"""The console of a broker, as the browser shows it."""

import os

from harness import command

SETTINGS = {"memory.bytes.max": "128MiB", "journal.bytes.max": "32MiB", "group.initial.rebalance.delay.ms": 0}
SCREENSHOTS = os.path.join(command.TARGET, "console")
SMALL_SCREEN = (375, 800)
LARGE_SCREEN = (1600, 1000)
# The codes of keys in the WebDriver standard.
TAB, ENTER, CONTROL = "\ue004", "\ue007", "\ue009"
ESCAPE, UP, DOWN = "\ue00c", "\ue013", "\ue015"


class Console:
    def __init__(self, browser, broker):
        self.browser = browser
        self.broker = broker
        browser.opened.add(broker.admin)

    def page(self, hash_, *texts):
        self.browser.driver.get(f"http://{self.broker.admin}/#/{hash_}")
        for text in texts:
            self.browser.see(text)

    def texts(self, selector):
        return self.browser.run(
            "return [...document.querySelectorAll(arguments[0])].map((node) => node.textContent)", selector
        )

    def cells(self, table, column, values):
        """Waits until a column of a table has exactly these values."""
        self.browser.wait(
            f"{column} of {table} has {values}",
            lambda: self.texts(f"[aria-label='{table}'] [data-name='{column}']") == values,
        )

    def setting(self, key, value, source):
        """Waits until the row of a topic's or a group's setting shows this value and source."""
        cells = f"tr:has([aria-label='Change {key}']) :is([data-name=Value], [data-name=Source])"
        self.browser.wait(f"{key} is {value} from {source}", lambda: self.texts(cells) == [value, source])

    def facts(self, expected):
        """Waits until the page's summary includes these names and values."""
        self.browser.wait(
            f"the summary has {expected}", lambda: set(expected.items()) <= set(zip(self.texts("dt"), self.texts("dd")))
        )

    def charts(self, expected):
        """Waits until the charts with these titles end with these values."""

        def shown():
            script = """return [...document.querySelectorAll(".plot")]
                .map((plot) => [plot.querySelector("h2").textContent, plot.querySelector("svg")?.ariaLabel])"""
            return dict(self.browser.run(script))

        labels = {title: f"now: {values}" for title, values in expected.items()}
        self.browser.wait(f"the charts have {expected}", lambda: labels.items() <= shown().items())

    def listed(self, values):
        """Waits until the list of records has exactly these values."""
        self.browser.see(f"Showing {len(values)} record")
        shown = self.texts(".line .value")
        assert shown == list(values), f"the list has {values}, and not {shown}"

    def open_record(self, position=1):
        """Opens the details of a record in the list, and waits until all of it is there."""
        item = f".records > li:nth-child({position})"
        self.browser.click(f"{item} .line")
        self.browser.find(f"{item} .detail:not(:has(.loading))")

    def total_lag(self, lag):
        self.browser.until(
            f"the lag is {lag}", "return document.querySelector('.total-lag')?.textContent === arguments[0]", lag
        )
