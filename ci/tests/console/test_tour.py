"""The checks of the console, in the order in which a person would use it. Later checks need the results of earlier
ones.
"""
import json
import os
import subprocess
import time

from selenium.webdriver.common.keys import Keys

from harness import nodes, wire
from suites.console.browser import Failed
from suites.console.registry import framed

TOPIC = "orders"
GROUP = "readers"
SCRIPT = "<script>document.title = 'owned'</script><img src=x onerror=\"document.title='owned'\">"
LARGE = "x" * 6000
# A topic for odd records, a time that browsers cannot show as a date, a value that would need megabytes of spaces if it
# were indented, and a value that browsers would show in another order.
ODD, LONG_AGO, DEEP, TURNED = "odd", -9_000_000_000_000_000, "[" * 2048 + "]" * 2048, "pay \u202e001 OT"
SMALL, LARGE_SCREEN = (375, 800), (1600, 1000)


def expect(holds, what):
    if not holds:
        raise Failed(what)


def total_lag(browser, lag):
    script = "return document.querySelector('.total-lag')?.textContent === arguments[0]"
    browser.until(f"the lag is {lag}", script, lag)


class Checks:
    def __init__(self, browser, broker, pictures, registry):
        self.browser, self.broker, self.pictures, self.registry = browser, broker, pictures, registry
        self.hosts = {broker.admin}

    def page(self, hash_, *texts):
        self.browser.driver.get(f"http://{self.broker.admin}/#/{hash_}")
        for text in texts:
            self.browser.see(text)

    def texts(self, selector):
        return self.browser.run("return [...document.querySelectorAll(arguments[0])].map((node) => node.textContent)", selector)

    def listed(self, values):
        """Waits until the list of records has exactly these values."""
        self.browser.see(f"Shown: {len(values)}.")
        shown = self.texts(".records pre")
        expect(shown == list(values), f"the list has {values}, and not {shown}")

    def printed(self):
        """Runs the command that the page prints, and returns its output."""
        line = self.browser.find(".command").text.replace("ouzel", self.broker.binary, 1)
        done = subprocess.run(f"{line} --bootstrap {self.broker.native}", shell=True, capture_output=True, text=True, timeout=60)
        expect(done.returncode == 0, f"{line} is accepted: {done.stderr}")
        return done.stdout

    def nothing_yet(self):
        """An empty broker says so on every page, and how to begin."""
        self.page("", "Throughput", "Produce latency", "Partitions")
        for plot in range(1, 5):
            self.browser.find(f".plot:nth-child({plot}) text")
            labels = self.texts(f".plot:nth-child({plot}) text")
            expect(len(set(labels)) == len(labels), f"the labels of an idle plot differ: {labels}")
        sizes = self.browser.run("return import('/console/format.js').then(({ bytes }) => [1023, 1023.6, 1048575].map(bytes))")
        expect(sizes == ["1,023 B", "1.0 KiB", "1.0 MiB"], f"no size is rounded to 1,024: {sizes}")
        self.page("topics", "There are no topics yet", "ouzel topic create")
        self.browser.screenshot(f"{self.pictures}/empty-topics.png")
        self.page("groups", "There are no groups yet")
        for hash_ in ("topics/nothing", "groups/nothing", "topics/nothing/messages"):
            self.page(hash_, f"There is no {hash_[:5]} nothing")
            text = self.browser.find("main").text
            expect("Loading" not in text and "Delete" not in text, f"only the reason is shown: {text}")
        self.page("nowhere", "There is nothing here")

    def create(self):
        """The form creates a topic from the keyboard, and shows the reason for a refusal."""
        browser = self.browser
        self.page("topics", "Create a topic")
        browser.run("document.querySelector('summary').focus()")
        browser.press(Keys.ENTER, Keys.TAB)
        browser.press("not a name", Keys.ENTER)
        browser.see("was not created")
        browser.type("#create-name", TOPIC)
        browser.type("#create-partitions", "2")
        browser.press(Keys.ENTER)
        browser.until("the new topic's page is shown", "return location.hash === '#/topics/orders'")
        browser.see("There is nothing to show yet")
        expect(TOPIC in self.broker.run("topic", "list"), "the broker has the topic")

    def messages(self):
        """Records of `ouzel produce` are there, with their keys. Markup in them is text."""
        browser = self.browser
        self.page(f"topics/{TOPIC}/messages?partition=0", "There is nothing to show yet")
        browser.screenshot(f"{self.pictures}/empty-messages.png")
        order = json.dumps({"id": 9007199254740993, "items": [{"sku": "a-1", "count": 2}], "note": None})
        lines = [f"first={order}", f"<b>key</b>={SCRIPT}", f"large={LARGE}"]
        self.broker.run("produce", TOPIC, "--key-separator", "=", "--partition", "0", lines="\n".join(lines) + "\n")
        browser.click("#filter .main")
        for text in ("first", "<b>key</b>", SCRIPT, "Shown: 3", '"id": 9007199254740993,', "Show all 5.9 KiB"):
            browser.see(text)
        inside = browser.run("return document.querySelectorAll('.records script, .records img, .records b').length")
        expect(inside == 0, "no markup was made of a record")
        expect(browser.run("return document.title") != "owned", "no script of a record ran")
        browser.screenshot(f"{self.pictures}/messages-kinds.png")
        browser.click(".records [data-key=toggle]")
        browser.see(LARGE)
        browser.click(".records > li:last-child button")
        browser.see('{\n  "id": 9007199254740993,')
        browser.choose("#field-values", "hex")
        browser.see("7b 22 69 64")
        self.odd_messages()

    def odd_messages(self):
        """Checks odd records. None may hide the others, or look like something else."""
        browser = self.browser
        self.broker.run("topic", "create", ODD, "--partitions", "1")
        with wire.Client(self.broker.bootstrap) as client:
            client.produce(ODD, b"of no date", timestamp=LONG_AGO)
        self.broker.run("produce", ODD, lines=f"{DEEP}\n{TURNED}\nlast\n")
        self.page(f"topics/{ODD}/messages?partition=0", "last", "of no date", "none", DEEP[:100], "e2 80 ae")
        browser.screenshot(f"{self.pictures}/messages-odd.png")
        styles = browser.run("return [...document.querySelectorAll('.records :is(code, pre)')].map((node) => getComputedStyle(node).unicodeBidi)")
        expect(styles and set(styles) == {"isolate"}, f"the text beside a value keeps its direction: {styles}")

    def follow(self):
        """A page that follows shows new records by itself."""
        self.page(f"topics/{TOPIC}/messages", "first")
        self.browser.click("#follow")
        self.broker.run("produce", TOPIC, "--partition", "1", lines="came by itself\n")
        self.browser.see("came by itself", ".records > li")
        self.browser.see("Shown: 4.")

    def headers(self):
        """Headers, values that are no text, and records without a value are marked as such."""
        def kcat(*words, lines):
            subprocess.run(["kcat", "-b", self.broker.bootstrap, "-P", "-t", TOPIC, "-p", "1", *words], input=lines, text=True, check=True,
                           timeout=60)

        kcat("-k", "k1", "-H", "trace-id=4bf92f35", "-H", f"html={SCRIPT}", lines="with headers")
        kcat("-K", ":", "-Z", lines="k2:\n")
        kcat("-k", "k3", lines="a\x01b")
        self.page(f"topics/{TOPIC}/messages?partition=1", "trace-id", "4bf92f35", SCRIPT, "with headers")
        self.browser.see("61 01 62")
        badges = self.browser.run("return [...document.querySelectorAll('.value > .badge')].map((badge) => badge.textContent)")
        expect(badges == ["null"], f"a record without a value says so: {badges}")

    def commands(self):
        """The commands that the list of records prints are accepted."""
        self.broker.run("topic", "create", "wide", "--partitions", 2)
        self.page("topics/wide/messages?partition=1", "There is nothing to show yet")
        self.printed()
        value = "word " * 100_000
        self.broker.run("produce", "wide", "--partition", 1, lines=value)
        self.page("topics/wide/messages", "hello")
        self.browser.click(".records button")
        expect(value in self.printed(), "the command prints the whole value")

    def filters(self):
        """All partitions are merged by time, page by page, and filtered by text, partition, offset and time."""
        browser, values, start = self.browser, [f"line {n}" for n in range(70)], int(time.time()) - 600
        self.broker.run("topic", "create", "merged", "--partitions", 3)
        with wire.Client(self.broker.bootstrap) as client:
            for n, value in enumerate(values):
                client.send(wire.produce_request("merged", wire.batch(value.encode(), timestamp=(start + n) * 1000), min(n % 5, 2)))
        for query, ordered in (("", values[::-1]), ("order=oldest", values)):
            self.page(f"topics/merged/messages?{query}", ordered[0])
            self.listed(ordered[:50])
            browser.click("#more")
            self.listed(ordered)
        browser.choose("#field-partition", "1")
        self.listed(values[1::5])
        browser.click("#range")
        browser.type("#field-from-offset", "2")
        browser.type("#field-to-offset", "3" + Keys.ENTER)
        self.listed(["line 11", "line 16"])
        browser.type("#field-from-offset", "1000" + Keys.ENTER)
        browser.see("No record matches")
        since, until = (time.strftime("%Y-%m-%dT%H:%M:%S", time.localtime(start + n)) for n in (28, 32))
        self.page(f"topics/merged/messages?since={since}&until={until}")
        self.listed(values[32:27:-1])
        browser.type("#field-search", "LINE 2" + Keys.ENTER)
        self.listed(["line 29", "line 28"])

    def search(self):
        """A long search shows its progress, can be stopped and continued, and finds keys and values."""
        browser = self.browser
        self.broker.run("topic", "create", "hay", "--partitions", 1)
        lines = ["needle=by key", *(f"k=old {n}" for n in range(3000)), *["k=hay"] * 20_000, "k=a Needle"]
        self.broker.run("produce", "hay", "--key-separator", "=", lines="\n".join(lines))
        self.page("topics/hay/messages?search=old")
        self.listed([f"old {n}" for n in range(2999, 2949, -1)])
        # Stops at the first match, however fast the scan is.
        browser.run("""const list = document.querySelector(".records");
            new MutationObserver(() => list.children.length === 1 && document.querySelector("#stop:not([hidden])").click())
                .observe(list, { childList: true })""")
        browser.type("#field-search", "needle" + Keys.ENTER)
        browser.see("The scan is paused")
        browser.click("#more")
        self.listed(["a Needle", "by key"])
        browser.see("Scanned 23,002 records, 100 %")

    def produce(self, topic="merged"):
        """The form produces a record with key and headers, and a tombstone."""
        browser = self.browser
        self.page(f"topics/{topic}/messages", "Shown")
        browser.click("#produce summary")
        for name, text in (("key", "k7"), ("value", "by hand"), ("headers", "via=form"), ("partition", "9" + Keys.ENTER)):
            browser.type(f"#produce-{name}", text)
        browser.see("The record was not produced")
        for partition in range(3):
            if partition == 2:
                browser.click("#produce-null")
            browser.type("#produce-partition", f"{partition}{Keys.ENTER}")
            browser.see(f"Produced to partition {partition}")
        for text in ("k7", "via form", "null"):
            browser.see(text, ".records > li:has(.value > .badge)")
        browser.see("by hand", ".records")

    def settings(self):
        """A setting shows its source and default, is changed and restored. Partitions are added."""
        browser, button = self.browser, "[data-key='retention.ms']"
        self.page("topics/merged/settings", "cleanup.policy")
        browser.type("#field-filter", "retention")
        expect("cleanup.policy" not in self.texts("td code"), "the filter hides other settings")
        browser.click(button)
        browser.type("#setting-value", "soon" + Keys.ENTER)
        browser.see("was not changed", "dialog")
        browser.screenshot(f"{self.pictures}/setting.png")
        browser.type("#setting-value", "3d" + Keys.ENTER)
        browser.see("259200000 3 d\ttopic\t604800000 7 d")
        browser.click(button)
        browser.click("#setting-default")
        browser.see("604800000 7 d\tdefault", f"tr:has({button})")
        browser.click(".tabs a[href$=partitions]")
        browser.see("End offset")
        browser.click("#grow summary")
        browser.type("#grow-total", "5" + Keys.ENTER)
        browser.see("has 5 partitions now")
        expect(len(self.texts("tbody tr")) == 5, "the table has the new partitions")

    def schemas(self):
        """Avro, Protobuf and JSON are decoded and searched. Hostile payloads show a reason, and cause few lookups."""
        sound, hostile = self.registry.sound(), self.registry.hostile()
        topics = {"typed": sound, "hostile": hostile, "numbers": [(framed(1000 + n, b""), "") for n in range(200)]}
        with wire.Client(self.broker.bootstrap) as client:
            for topic, cases in topics.items():
                self.broker.run("topic", "create", topic, "--partitions", 1)
                client.produce(topic, *(payload for payload, _ in cases), timestamp=int(time.time()) * 1000)
        self.page("topics/typed/messages?order=oldest")
        self.listed([text for _, text in sound])
        self.browser.type("#field-search", "-12.50" + Keys.ENTER)
        self.listed([sound[0][1]])
        self.page("topics/hostile/messages?order=oldest", f"Shown: {len(hostile)}.")
        reasons = self.texts(".value .hint")
        expect(len(reasons) == len(hostile) and all(part in reason for (_, part), reason in zip(hostile, reasons)), f"each has its reason: {reasons}")
        before = self.registry.lookups
        self.page("topics/numbers/messages?search=nowhere", "No record matches")
        expect(self.registry.lookups - before <= 64, "unknown ids do not flood the registry")

    def lag(self):
        """A group's lag falls when it reads and rises when others write."""
        consume = ["consume", TOPIC, "--group", GROUP, "--from", "earliest", "--timeout-ms", "3000"]
        before = self.end_offsets()
        self.broker.run(*consume, "--count", str(before))
        self.page("topics/merged/groups", "No group reads this topic")
        self.page(f"topics/{TOPIC}/groups", GROUP)
        self.browser.click("tbody a")
        self.browser.see("The group has no members")
        total_lag(self.browser, "0")
        self.broker.run("produce", TOPIC, lines="".join(f"more {n}\n" for n in range(40)))
        total_lag(self.browser, "40")
        self.browser.screenshot(f"{self.pictures}/group-lag.png")
        self.page("groups", "40")
        self.page(f"groups/{GROUP}", "Lag")
        self.broker.run(*consume, "--count", "40")
        total_lag(self.browser, "0")

    def reset(self, group=GROUP, partitions=2):
        """A dry run changes nothing, and the reset after it moves the offsets."""
        browser = self.browser
        self.page(f"groups/{group}", "The group has no members")
        browser.click("#reset summary")
        starts, ends = ["0"] * partitions, self.texts("[data-name=End]")
        for target, argument, planned in (("earliest", None, starts), ("latest", None, ends), ("timestamp", "2001-01-01T00:00", starts),
                                          ("offset", "1", ["1"] * partitions)):
            browser.choose("#reset-to", target)
            if argument:
                browser.choose("#reset input:required", argument)
            browser.click("#reset .main")
            browser.see("Dry run: nothing has changed")
            expect(self.texts("#reset [data-name=After]") == planned, f"the plan for {target} has {planned}")
        browser.choose("#reset-to", "shift")
        browser.type("#field-shift", "-1")
        expect(not self.texts("#reset-apply"), "a changed form needs a new dry run")
        browser.driver.execute_script("const input = document.querySelector('#field-shift'); input.form.requestSubmit();"
                                      "input.dispatchEvent(new Event('input', {bubbles: true}))")
        browser.see("The form has changed meanwhile")
        expect(not self.texts("#reset-apply"), "a change during the dry run needs a new dry run")
        browser.press(Keys.ENTER)
        browser.find("#reset-apply")
        offsets = json.loads(self.broker.run("--json", "group", "describe", group))["offsets"]
        expect(all(row["lag"] == 0 for row in offsets), f"a dry run moves no offset: {offsets}")
        browser.screenshot(f"{self.pictures}/reset-{partitions}.png")
        browser.click("#reset-apply")
        total_lag(browser, str(partitions))

    def delete_group(self, group=GROUP):
        """A group is deleted after its name is typed."""
        self.page(f"groups/{group}", "The group has no members")
        self.browser.click("#delete summary")
        self.browser.type("#delete-name", group + Keys.ENTER)
        self.browser.until("the list of groups is shown", "return location.hash === '#/groups'")
        expect(group not in self.broker.run("group", "list").split(), "the group is gone")

    def transactions(self, partitions=1):
        """An open transaction hides records until the button aborts it. Aborted records are shown only on request."""
        browser, topic, name = self.browser, "payments", "till/<b>1"
        self.broker.run("topic", "create", topic, "--partitions", partitions, "--replication-factor", 1)
        for partition in range(partitions):
            produce, messages = ["produce", topic, "--partition", str(partition)], f"topics/{topic}/messages?partition={partition}"
            self.broker.run(*produce, "--transactional-id", name, lines="paid\n")
            words = [self.broker.binary, *produce, "--transactional-id", name, "--verbose", "--bootstrap", self.broker.native]
            with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, bufsize=0) as producer:
                producer.stdin.write(b"pending\n")
                expect(producer.stdout.readline(), "the transaction has a record")
                self.broker.run(*produce, lines="later\n")
                self.page(f"topics/{topic}/partitions", "Last stable offset")
                browser.screenshot(f"{self.pictures}/topic-held-back-{partitions}.png")
                self.page(messages, "hides its records")
                self.listed(["paid"])
                browser.screenshot(f"{self.pictures}/messages-held-back-{partitions}.png")
                self.page("transactions", name, "Ongoing", f"{topic} {partition}")
                browser.screenshot(f"{self.pictures}/transactions-{partitions}.png")
                # The table is drawn again while the age grows, so one script finds the button and clicks it.
                browser.run("setTimeout(() => document.querySelector('td button').click())")
                browser.confirm()
                browser.see(f"Aborted: the transaction of {name}.")
                browser.see("No transaction is open")
            expect(producer.returncode == 1, "the producer cannot commit")
            self.page(messages)
            self.listed(["later", "paid"])
            browser.choose("#field-transactions", "read_uncommitted")
            self.listed(["later", "pending", "paid"])

    def cluster(self):
        """On a dark phone, one node shows and changes the partitions and groups of others, and shows a lost node."""
        browser, directory = self.browser, os.path.join(self.broker.directory, "cluster")
        with nodes.Cluster(self.broker.binary, directory, 3, settings=self.broker.settings) as cluster:
            node, groups = cluster.nodes[1], [f"team-{n}" for n in range(6)]
            there = Checks(browser, node, self.pictures, self.registry)
            self.hosts.add(node.admin)
            browser.size(*SMALL)
            browser.scheme("dark")
            node.run("topic", "create", "spread", "--partitions", 3, "--replication-factor", 1)
            there.produce("spread")
            there.page("topics/spread/messages?search=hand&since=2001-01-01T00:00")
            there.listed(["by hand"] * 2)
            for group in groups:
                node.run("consume", "spread", "--group", group, "--from", "earliest", "--count", 3)
            own = node.get("/api/v1/groups")[1]
            foreign = [group for group in groups if group not in own]
            expect(foreign, "other nodes coordinate groups")
            there.reset(foreign[0], 3)
            there.page("topics/spread/groups", *groups)
            expect(sorted(self.texts("[data-name=Lag]")) == [*"000003"], "each group has its whole lag")
            there.delete_group(foreign[0])
            there.transactions(partitions=3)
            browser.size(*LARGE_SCREEN)
            browser.scheme("light")
            cluster.nodes[2].kill()
            there.page("cluster", "Node 3 is down", "Replica sets", "Nodes without a report: 3.", "Address:127.0.0.1")
            browser.screenshot(f"{self.pictures}/cluster-down.png")
            there.page("topics/spread/messages", " is offline.", "Shown: 2.")
            self.page("overview")

    def end_offsets(self):
        described = json.loads(self.broker.run("--json", "topic", "describe", TOPIC))
        return sum(partition["end_offset"] for partition in described["partitions"])

    def shards(self):
        """Both shards are shown and online."""
        self.page("shards", "Read from memory")
        states = self.browser.run("return [...document.querySelectorAll('main .badge')].map((badge) => badge.textContent)")
        expect(states == ["online", "online"], f"both shards are online: {states}")

    def configuration(self):
        """Every setting is shown with where it came from."""
        self.page("configuration", "memory.bytes.max", "128MiB", "flag --set", "default")
        self.browser.click(".check input")
        self.browser.until("defaults are left out", "return !document.querySelector('main').innerText.includes('spin.us')")

    def overview(self):
        """The plots of a new page show earlier traffic, and have labels."""
        self.page("overview")
        self.browser.driver.refresh()
        self.browser.find(".frame polyline")
        self.browser.choose("#field-period", "3600000")
        expect("−60 min" in self.texts(".frame text"), "the plots span an hour")
        self.browser.until("a latency was seen", "return document.querySelector('.plot:nth-child(3) .frame :is(polyline, circle)') !== null")
        labels = self.browser.run("return [...document.querySelectorAll('.frame svg')].map((svg) => svg.getAttribute('aria-label'))")
        expect(len(labels) == 4 and all(label.startswith("now:") for label in labels), f"each plot has a text: {labels}")

    def screens(self):
        """Every page fits a small and a large screen, in both schemes; every control has a label."""
        pages = {"overview": "overview", "topics": "topics", "topic": f"topics/{TOPIC}/partitions",
                 "messages": f"topics/{TOPIC}/messages?partition=1", "groups": "groups", "group": f"groups/{GROUP}",
                 "decoded": "topics/typed/messages?first=0", "readers": f"topics/{TOPIC}/groups", "settings": f"topics/{TOPIC}/settings",
                 "cluster": "cluster", "shards": "shards", "configuration": "configuration"}
        wide, unnamed = [], []
        for width, height in (SMALL, LARGE_SCREEN):
            self.browser.size(width, height)
            for name, hash_ in pages.items():
                self.page(hash_)
                self.browser.until(f"{name} is loaded", "return document.querySelector('main h1') && !document.querySelector('[aria-busy]')")
                if "messages" in hash_:
                    self.browser.see("Shown")
                self.browser.run("document.querySelectorAll('details').forEach((node) => { node.open = true; })")
                if self.browser.run("return document.documentElement.scrollWidth > arguments[0]", width):
                    wide.append(f"{name} at {width}")
                unnamed += self.browser.run("""return [...document.querySelectorAll("main :is(input, select, textarea)")]
                    .filter((node) => node.labels.length === 0).map((node) => `${arguments[0]} ${node.id}`)""", name)
                for scheme in ("dark", "light"):
                    self.browser.scheme(scheme)
                    self.browser.screenshot(f"{self.pictures}/{name}-{width}-{scheme}.png")
        expect(not wide, f"nothing is wider than its screen: {wide}")
        expect(not unnamed, f"every control has a label: {unnamed}")

    def delete(self):
        """A topic is deleted only by who types its name."""
        self.page(f"topics/{TOPIC}/partitions", "End offset")
        self.browser.click("#delete summary")
        self.browser.type("#delete-name", "order")
        expect(self.browser.run("return document.querySelector('button.danger').disabled"), "half a name deletes nothing")
        self.browser.type("#delete-name", TOPIC)
        self.browser.click("button.danger")
        self.browser.until("the list of topics is shown", "return location.hash === '#/topics'")
        expect(TOPIC not in self.broker.run("topic", "list").split(), "the topic is gone")

    def quiet(self):
        """The browser's console has no errors but the intended ones, and no request went to another host."""
        self.browser.listen()
        # The browser logs each refused request, and some checks send one.
        expected = ("topics/nothing", "groups/nothing", "/records - Failed", "topics/merged - Failed", "/api/v1/topics - Failed")
        errors = [text for level, text in self.browser.said if level in ("SEVERE", "WARNING") and not any(part in text for part in expected)]
        expect(not errors, f"the console is quiet: {errors}")
        hosts = self.browser.hosts()
        expect(hosts == self.hosts, f"only the broker is asked: {hosts}")

    def gone(self):
        """A broker that is gone is said to be."""
        self.page("overview", "Throughput")
        self.browser.listen()
        self.broker.stop()
        self.browser.see("The broker does not respond")
        self.browser.see("The page below is out of date")
        expect(self.texts("#state .badge") == ["no response"], "the top does not say that all is well")
        self.browser.screenshot(f"{self.pictures}/gone.png")


ALL = ["nothing_yet", "create", "messages", "follow", "headers", "commands", "filters", "search", "produce", "settings", "schemas",
       "lag", "reset", "transactions", "shards", "configuration", "overview", "screens", "delete_group", "delete",
       "cluster", "quiet", "gone"]
