"""The checks of daily work with a broker as in a container: it listens on all addresses, and the browser uses the name
of an ingress, without TLS. Later checks need the results of earlier ones.
"""
import json
import os
import subprocess
import time

from selenium.webdriver.common.keys import Keys

from harness import brokers, nodes, wire
from suites.console import checks
from suites.console.checks import expect, total_lag

INGRESS, STRANGER = "ouzel.example", "evil.example"
LAPTOP_SCREEN = (1280, 720)
PAGES = {"overview": "overview", "topics": "topics", "messages": "topics/{topic}", "partitions": "topics/{topic}/partitions",
         "readers": "topics/{topic}/groups", "settings": "topics/{topic}/settings", "groups": "groups", "group": "groups/{group}",
         "transactions": "transactions", "cluster": "cluster", "shards": "shards", "configuration": "configuration"}


class Exposed(brokers.Ouzel):
    """An ouzel whose Kafka port listens on all addresses."""

    def command(self):
        return [f"0.0.0.0:{self.port}" if word == self.bootstrap else word for word in super().command()] + ["--insecure"]


class Checks(checks.Checks):
    def under(self, name, hash_, *texts):
        """Opens a page under a host name."""
        self.browser.driver.get(f"http://{self.broker.admin.replace('127.0.0.1', name)}/#/{hash_}")
        for text in texts:
            self.browser.see(text)

    def consumed(self, topic):
        return [json.loads(line) for line in self.broker.run("consume", topic, "-e", "--format", "json").splitlines()]

    def copied(self, selector):
        """Clicks a button that copies. Returns the text that a paste then inserts."""
        self.browser.click(selector)
        self.browser.see("copied", selector)
        self.browser.run("document.body.append(Object.assign(document.createElement('textarea'), { id: 'pasted' })); pasted.focus()")
        self.browser.find("#pasted").send_keys(Keys.CONTROL, "v")
        return self.browser.run("const { value } = pasted; pasted.remove(); return value")

    def exported(self, topic, outcome):
        """Exports the matches of the filter. Returns the records of the file."""
        path = os.path.join(self.broker.directory, f"{topic}.jsonl")
        self.browser.cdp("Browser.setDownloadBehavior", {"behavior": "allow", "downloadPath": self.broker.directory})
        self.browser.click("#export")
        self.browser.see(outcome)
        self.browser.wait(f"{path} is saved", lambda: os.path.exists(path) and os.path.getsize(path))
        with open(path, encoding="utf-8") as file:
            rows = [json.loads(line) for line in file]
        os.remove(path)
        return rows

    def sorted_by(self, name, column):
        """Sorts by the column `name`. Returns the cells of `column`."""
        # A refresh may replace the table, so one script finds the button and clicks it.
        self.browser.run("[...document.querySelectorAll('th button')].find((node) => node.textContent === arguments[0]).click()", name)
        return self.texts(f"[data-name='{column}']")

    def ingress(self):
        """A name in admin.hosts shows the console. Another name gets the advice to use that setting."""
        self.under(STRANGER, "topics", f"under the name {STRANGER}", "admin.hosts")
        self.under(INGRESS, "topics", "There are no topics yet")

    def addresses(self):
        """No page shows 0.0.0.0 as an address, and both show the use of the disk."""
        for page in ("overview", "cluster"):
            self.under(INGRESS, page, f"port {self.broker.port} of this host", self.broker.native, "Disk in use", " % of ")
            expect("0.0.0.0" not in self.browser.find("main").text, f"{page} shows no wildcard")

    def header_search(self):
        """A topic opens on its messages. The search finds names and values of headers."""
        self.broker.run("topic", "create", "traced", "--partitions", 1)
        for header, value in (("trace-id=4BF9", "one"), ("trace-id=77aa", "two"), ("tenant=4bf9", "three")):
            self.broker.run("produce", "traced", "--header", header, lines=f"{value}\n")
        self.under(INGRESS, "topics", "traced")
        self.browser.run("document.querySelector('tbody a').click()")
        self.listed(["three", "two", "one"])
        for search, values in (("trace-id", ["two", "one"]), ("trace-id=4bf9", ["one"]), ("4bf9", ["three", "one"])):
            self.browser.type("#field-search", search + Keys.ENTER)
            self.listed(values)

    def copy(self):
        """A whole value and a whole record are copied, on localhost and under a name without TLS."""
        value = "long " * 2000
        self.broker.run("produce", "traced", "--header", "a=b", lines=f"{value}\n")
        for name in ("localhost", INGRESS):
            self.under(name, "topics/traced", "Shown: 4.")
            expect(self.copied("[aria-label='Copy the value at offset 3']") == value, f"the whole value is copied under {name}")
            record = json.loads(self.copied("[aria-label='Copy the record at offset 0']"))
            expect(record == self.consumed("traced")[0], f"the record is copied as the command prints it: {record}")

    def export(self):
        """The file has all matches with their original bytes, as `ouzel consume` prints them, and names its gaps."""
        self.broker.run("topic", "create", "mixed", "--partitions", 1)
        payloads = [payload for payload, _ in self.registry.sound()]
        with wire.Client(self.broker.bootstrap) as client:
            client.produce("mixed", *payloads, (b"\xff", b"\xfe"), (b"gone", None), b"x" * 9000, *(b"line %d" % n for n in range(600)),
                           timestamp=int(time.time()) * 1000)
        all_rows = self.consumed("mixed")
        for query in ("", "order=oldest"):
            self.under(INGRESS, f"topics/mixed?{query}", "Shown: 50.")
            rows = self.exported("mixed", f"Exported {len(all_rows)} records")
            expect(rows == all_rows, f"the file has all records with “{query}”")
        self.broker.run("topic", "create", "replayed", "--partitions", 1)
        self.broker.run("produce", "replayed", "--format", "json", lines="".join(f"{json.dumps(row)}\n" for row in rows))
        expect([{**row, "topic": "mixed"} for row in self.consumed("replayed")] == all_rows, "the file is replayed")
        self.broker.run("topic", "delete", "replayed")
        self.under(INGRESS, "topics/mixed?search=-12.50", "Shown: 1.")
        expect(self.exported("mixed", "Exported 1 record") == all_rows[:1], "the file has only the match")
        self.broker.run("produce", "traced", lines="y" * 500_000)
        self.under(INGRESS, "topics/traced", "Shown: 5.")
        expect(len(self.exported("traced", "It lacks 1 record")) == 4, "no record is saved in part")
        self.browser.screenshot(f"{self.pictures}/export.png")
        command = self.browser.find(".notice .command").text.replace("ouzel", self.broker.binary, 1)
        printed = subprocess.run([*command.split(), "--bootstrap", self.broker.native], capture_output=True, text=True, timeout=60)
        expect(len(printed.stdout.splitlines()) == 5, f"{command} prints all records: {printed.stderr}")

    def sorting(self):
        """Columns sort by name, number and size, in both directions. The order outlasts a refresh."""
        self.broker.run("topic", "create", "wide", "--partitions", 10)
        self.broker.run("produce", "wide", lines="z" * 700)
        self.under(INGRESS, "topics", "wide")
        self.browser.wait("the size of wide is shown", lambda: self.texts("[data-name=Stored]")[-1] not in ("–", "0 B"))
        expect(self.sorted_by("Stored", "Topic") == ["traced", "mixed", "wide"], "sizes sort by their bytes")
        expect(self.sorted_by("Partitions", "Partitions") == ["10", "1", "1"], "the greatest number is the first")
        expect(self.sorted_by("Topic", "Topic") == ["mixed", "traced", "wide"], "names ascend")
        expect(self.sorted_by("Topic", "Topic") == ["wide", "traced", "mixed"], "a second click reverses the order")
        self.broker.run("topic", "create", "under")
        self.browser.see("under")
        expect(self.texts("[data-name=Topic]") == ["wide", "under", "traced", "mixed"], "a new row takes its place")
        expect(self.texts("th[aria-sort=descending]") == ["Topic"], "the heading names the order")

    def reset_partition(self):
        """A reset of one partition leaves the others. A partition that does not exist is refused."""
        browser = self.browser
        self.broker.run("topic", "create", "pair", "--partitions", 2)
        for partition, lines in enumerate(("a\nb\n", "c\nd\ne\n")):
            self.broker.run("produce", "pair", "--partition", partition, lines=lines)
        self.broker.run("consume", "pair", "--group", "billing", "--from", "earliest", "--count", 5)
        self.under(INGRESS, "groups/billing", "The group has no members")
        browser.click("#reset summary")
        browser.see("pair", "#reset-topic")
        browser.choose("#reset-topic", "pair")
        browser.type("#reset-partition", "2" + Keys.ENTER)
        browser.see("pair has 2 partitions and no partition 2")
        browser.type("#reset-partition", "1" + Keys.ENTER)
        browser.click("#reset-apply")
        total_lag(browser, "3")
        offsets = json.loads(self.broker.run("--json", "group", "describe", "billing"))["offsets"]
        expect([row["lag"] for row in offsets] == [0, 3], f"only partition 1 has moved: {offsets}")

    def node_down(self):
        """At 1280 px no badge breaks and no table scrolls. With a node down, every page says that all is not well."""
        browser, directory = self.browser, os.path.join(self.broker.directory, "cluster")
        with nodes.Cluster(self.broker.binary, directory, 3, settings=self.broker.settings) as cluster:
            node = cluster.nodes[0]
            there = Checks(browser, node, self.pictures, self.registry)
            for topic, copies in (("safe", 3), ("single", 1)):
                node.run("topic", "create", topic, "--partitions", 3, "--replication-factor", copies)
                for partition in range(3):
                    node.run("produce", topic, "--partition", partition, lines="one\n")
            node.run("consume", "single", "--group", "audit", "--from", "earliest", "--count", 3)
            there.every_page("well")
            [lost] = [index for index, replicas in enumerate(cluster.replicas_of("single")) if replicas == [3]]
            cluster.nodes[2].kill()
            there.page("topics/single/partitions", f"Partition {lost} is offline.")
            there.page("topics/safe/partitions", "Partitions 0, 1 and 2 are under-replicated.")
            expect(there.texts("[data-name=State]") == ["under-replicated"] * 3, "no partition looks well")
            there.page("groups/audit", "The lag is not known for all partitions", "at least 0")
            there.every_page("not well")

    def every_page(self, verdict):
        browser, faults = self.browser, []
        for name, hash_ in PAGES.items():
            self.page(hash_.format(topic="safe", group="audit"))
            browser.until(f"{name} is loaded", "return document.querySelector('main h1') && !document.querySelector('[aria-busy]')")
            browser.wait(f"{name} says “{verdict}”", lambda: self.texts("#state .badge")[:1] == [verdict])
            browser.screenshot(f"{self.pictures}/{name}-1280-{verdict.replace(' ', '-')}.png")
            faults += browser.run("""return [...document.querySelectorAll(".badge, .scroll")]
                .filter((node) => node.getClientRects().length > 1 || node.scrollWidth > node.clientWidth)
                .map((node) => `${arguments[0]}: ${node.ariaLabel ?? node.textContent}`)""", name)
        expect(not faults, f"everything fits: {faults}")


ALL = ["ingress", "addresses", "header_search", "copy", "export", "sorting", "reset_partition", "node_down"]
