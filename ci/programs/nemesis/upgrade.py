"""The scenario `upgrade`: an operator follows the upgrade guide, from the previous release to the binary under test.

The only disturbances are the guide's own restarts, so the usual checks show whether clients notice an upgrade. The
features that are tried here are those of the newest feature level, so replace them when a version adds the next one.
"""

import functools
import json
import os
import time

from harness import brokers, logins
from harness.program import Program, execute
from harness.registry import Registry, labelled
from harness.results import until
from harness.runbook import Section
from programs.nemesis import load
from programs.nemesis.history import Fault
from programs.nemesis.transactions import run as transactions

PAGE = "guides/upgrades.md"
CHECKS = {
    "upgrade": "each step of the guide works, and the feature level only rises when the operator raises it",
    "new features": "features of the new level say what to do until it is raised, and work afterwards",
}
HTTP_PORT = 8081
POSTED, MIRRORED, MIRRORED_COUNT = "posted", "mirrored", 100
# Every refusal has to name the step that is missing.
ADVICE = "`ouzel cluster upgrade`"
REGISTRY_CHANGES = [("POST", "/subjects/s/versions", labelled("early")), ("PUT", "/config", {"compatibility": "FULL"})]
NEW_COMMANDS = ["schema register orders-value order.avsc", "mirror run --source-profile source"]
WITHIN_S, LOOK_S = 90, 0.5


class Run(transactions.Run):
    checks = transactions.Run.checks | CHECKS

    def __init__(self, cluster, installed, directory, seed, native, binary):
        super().__init__(cluster, installed, directory, seed, native)
        self.previous, self.binary = cluster.binary, binary
        self.first_level = self.levels().pop()
        self.source = brokers.Ouzel(self.previous, os.path.join(directory, "source"))
        # The values that the HTTP listeners have acknowledged, with their partitions and offsets.
        self.posted = {}

    def rounds(self, _):
        first, *_, last = nodes = self.cluster.nodes
        return [
            self.prepare,
            *(functools.partial(self.upgrade_node, node) for node in nodes),
            # After a rollback, the previous release must be able to restore what the new one has backed up.
            functools.partial(self.keep_backup, self.previous),
            functools.partial(self.roll_back, first),
            functools.partial(self.upgrade_node, first),
            self.raise_level,
            self.use_new_features,
            functools.partial(self.refuse_previous, last),
        ]

    def round(self, number, step, chance):
        self.rest(chance)
        step()
        self.queues.expect_progress()
        self.expect_commits(time.monotonic(), "after a step of the upgrade")
        return self.heal()

    def prepare(self):
        """Makes the backup of the previous release, and starts the source of a mirror."""
        self.keep_backup(self.binary)
        self.cluster.binary = self.binary
        self.cluster.run("topic", "create", POSTED, "--partitions", load.PARTITIONS)

        self.cluster.leaving.append(self.source)
        self.source.start()
        self.source.run("topic", "create", MIRRORED)
        self.source.run("produce", MIRRORED, lines="record\n" * MIRRORED_COUNT)
        profile = self.ouzel(self.source, "profile export --for cli", stderr=None)
        self.ouzel(self.source, "profile set source --import -", stdin=None, input=profile)
        with open(os.path.join(self.directory, "order.avsc"), "w") as file:
            file.write('"string"')

    def keep_backup(self, binary):
        """Waits for a new backup, which `binary` has to restore at the end of the run."""
        began = time.monotonic()
        if not until(True, lambda: any(one.began > began for one in self.drill.backups), WITHIN_S, LOOK_S):
            raise RuntimeError(f"the cluster makes no backup: {self.drill.failure}")
        self.drill.restores.append((self.drill.backups[-1], binary))

    def upgrade_node(self, node):
        with Section(PAGE, "Give each node the new binary") as steps:
            steps.run(node)
            node.http_listener = f"{node.ip}:{HTTP_PORT}"
            self.restart(node, self.binary, "gets the new binary", lambda: steps.run(node))
        self.try_too_early()

    def roll_back(self, node):
        with Section(PAGE, "Roll back") as steps:
            steps.run(node)
            steps.quote("http")

            def forget_the_setting():
                self.expect_failed_start(node, "--http")
                node.http_listener = None
                node.spawn()
                steps.run(node)

            self.restart(node, self.previous, "is rolled back", forget_the_setting)
        self.try_too_early()

    def refuse_previous(self, node):
        def return_to_the_new_binary():
            self.expect_failed_start(node, "install a newer ouzel")
            node.binary = self.binary
            self.heal()

        node.http_listener = None
        self.restart(node, self.previous, "is rolled back too late", return_to_the_new_binary)

    def restart(self, node, binary, text, wait):
        """Stops a node with SIGTERM, starts it with a binary, and calls `wait`."""
        began = time.monotonic()
        print(f"{began - self.began:4.0f} s  node {node.id} {text}")
        fault = Fault(text, [node.id], kind="upgrade", began=began, held=began, is_visible=False)
        self.history.faults.append(fault)

        node.end(is_clean=True)
        self.expect("upgrade", not node.has_failed(), f"node {node.id} does not stop cleanly: {node.last_words()}")
        node.binary = binary
        node.spawn()
        wait()
        fault.ended = fault.healed = time.monotonic()

    def expect_failed_start(self, node, reason):
        until(False, node.runs, WITHIN_S)
        is_refused = node.has_failed() and node.process.returncode > 0 and reason in node.reason()
        self.expect("upgrade", is_refused, f"the previous release does not refuse to start: {node.reason()}")
        node.kill()
        node.process = None

    def try_too_early(self):
        """Tries everything that needs the new level at every node, with the new command line."""
        old = [node for node in self.cluster.nodes if node.binary == self.previous]
        for node in self.cluster.others(*old):
            if old:
                output = self.ouzel(node, "cluster upgrade", status=1)
                self.expect("upgrade", any(f"node {one.id} " in output for one in old), f"no node is named: {output}")

            listener = self.listener_of(node)
            for request in REGISTRY_CHANGES:
                status, response = listener.call(*request)
                self.expect("new features", ADVICE in str(response), f"{request} gets {status}: {response}")
            self.post_records(listener)

        for node in self.cluster.nodes:
            for line in NEW_COMMANDS:
                output = self.ouzel(node, line, status=1)
                self.expect("new features", ADVICE in output, f"`ouzel {line}` at node {node.id} says: {output}")

        self.cluster.expect_running()
        self.expect("upgrade", self.levels() == {self.first_level}, f"the levels are {self.levels()}")

    def post_records(self, listener):
        """Produces over HTTP, which needs no level, to partitions that are led by nodes of either version."""
        for index in range(load.PARTITIONS):
            value = f"value {len(self.posted)}"
            status, response = listener.call("POST", f"/topics/{POSTED}/record?partition={index}", value.encode())
            self.expect("new features", status == 200, f"a POST gets {status}: {response}")
            if status == 200:
                self.posted[value] = index, response["offsets"][0]["offset"]

    def raise_level(self):
        node = self.cluster.nodes[0]
        print(f"{time.monotonic() - self.began:4.0f} s  the feature level is raised")
        with Section(PAGE, "Raise the level") as steps:
            steps.run(node)
        newest = {json.loads(self.ouzel(node, "version --json"))["feature_level"]}
        self.expect("upgrade", until(newest, self.levels, WITHIN_S) == newest, f"the levels are {self.levels()}")

    def use_new_features(self):
        ids = set()
        for node in self.cluster.nodes:
            listener = self.listener_of(node)
            ids.add(listener.register("orders-value", labelled("first")))
            self.post_records(listener)
        self.expect("new features", len(ids) == 1, f"one schema has the ids {ids}")

        words = [self.binary, "mirror", "run", "--source-profile", "source", "-b", self.cluster.bootstrap]
        copier = Program(["env", f"XDG_CONFIG_HOME={self.directory}", *words], f"{self.directory}/copier.log")
        self.cluster.leaving.append(copier)
        copier.start()
        count = until(MIRRORED_COUNT, self.mirrored_count, WITHIN_S, LOOK_S)
        self.expect("new features", count == MIRRORED_COUNT, f"the mirror has {count} of {MIRRORED_COUNT} records")

    def mirrored_count(self):
        return len(self.reader.read(MIRRORED)) if MIRRORED in self.reader.topics() else 0

    def judge_records(self):
        messages = [one for found in self.reader.messages(POSTED).values() for one in found]
        stored = sorted((one.value().decode(), (one.partition(), one.offset())) for one in messages)
        self.expect("lost", stored == sorted(self.posted.items()), f"{POSTED} has {stored}, and not {self.posted}")
        super().judge_records()

    def listener_of(self, node):
        login = logins.current()
        client = Registry(node.http_listener, headers={"Authorization": login.basic()}, tls=login.tls_context())
        return client.when_ready()

    def ouzel(self, node, line, **options):
        """Runs the new command line against a node of either version. Returns its output."""
        environment = os.environ | {"XDG_CONFIG_HOME": self.directory, "OUZEL_BOOTSTRAP": node.bootstrap}
        return execute(self.binary, *line.split(), cwd=self.directory, env=environment, timeout=WITHIN_S, **options)

    def levels(self):
        return {node.api("cluster")["feature_level"] for node in self.cluster.nodes}

    def expect(self, check, holds, text):
        if not holds:
            self.history.note(check, text, time.monotonic())
