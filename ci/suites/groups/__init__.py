"""Plays scenarios of consumer groups with the clients that Kafka's users have, unmodified, against ouzel. Every member
writes a ledger with its partitions, its processed records and its commits. The ledgers are judged afterwards.

Without --all and --kill: every scenario, not all with every client. Clients are installed as by ci/clients. Missing
ones fail. With `, consumer` a client uses Kafka's new protocol. `native` members are those of ouzel-client, and
in `native and confluent-kafka, consumer` both share one group. The last line is `N passed, N failed, N skipped`.
"""
import os
import subprocess
import time
import traceback
from concurrent.futures import ThreadPoolExecutor

from harness import brokers, command, hosts, install, nodes, wire
from harness.results import Cells, Results, table
from suites.groups import self_test

# Number of scenarios that run at the same time. They mostly wait.
AT_ONCE = 5
CONSUMER_GROUP_HEARTBEAT = 68
# Longer than a member takes to start on a busy machine, because a static member must return within this time.
SESSION_MS = 10_000
SETTINGS = {"group.initial.rebalance.delay.ms": "0", "group.consumer.session.timeout.ms": SESSION_MS,
            "group.consumer.min.session.timeout.ms": SESSION_MS, "group.consumer.heartbeat.interval.ms": "500",
            "group.consumer.min.heartbeat.interval.ms": "500"}


def arguments():
    parser = command.parser("ci/groups", __doc__)
    parser.add_argument("--all", action="store_true", help="every scenario with every client it is for")
    parser.add_argument("--kill", action="store_true", help="the broker is killed with -9 at random moments under a group of six "
                        "confluent-kafka members and one of three of those and three native ones, and started again: the groups recover, "
                        "no acknowledged commit is lost, every record is processed")
    parser.add_argument("--self-test", action="store_true", help="the judge of the ledgers finds each fault it looks for")
    parser.add_argument("--only", action="append", default=[], metavar="CLIENT", help="only this client, may be repeated")
    parser.add_argument("--scenario", action="append", default=[], metavar="NAME", help="only this row of the table, may be repeated")
    parser.add_argument("--broker", choices=["ouzel", "kafka"], default="ouzel", help="kafka: Apache Kafka, which is installed from its jars")
    parser.add_argument("--rounds", type=int, default=10, help="kills with --kill (default: 10)")
    parser.add_argument("--seed", type=int, help="the seed of an earlier run with --kill")
    parser.add_argument("--nodes", type=int, choices=[1, 3], default=1, help="3: a cluster of ouzel; --kill then hits the coordinator "
                        "of a group, and the groups must recover before that node returns")
    asked = parser.parse_args()
    if asked.nodes > 1 and asked.broker != "ouzel":
        parser.error("--nodes excludes --broker")
    return parser, asked


def main():
    (parser, asked), results, installed = arguments(), Cells(), install.Installed()
    if asked.self_test:
        results = Results()
        for title, fault in self_test.faults().items():
            results.check(not fault, f"{title}{fault}")
        return results.end()
    command.prepare_clients()
    try:
        installed.use()
        jars = installed.jars() if asked.broker == "kafka" else None
    except install.Unavailable as why:
        results.fail(f"all scenarios: {why}")
        return results.end()
    # Only the interpreter of the environment has confluent-kafka.
    from suites.groups import resume, scenarios
    for names, known in ((asked.only, scenarios.ALL), (asked.scenario, [*scenarios.SCENARIOS, resume.NAME])):
        if unknown := set(names) - set(known):
            parser.error(f"{', '.join(unknown)}: there are only {'; '.join(known)}")
    results.judge("ledger", "self-test", "; ".join(filter(None, self_test.faults().values())))
    if asked.broker == "ouzel":
        asked.ouzel = command.ouzel(asked.profile)
        asked.native = command.built("ouzel-bench", "group_member", asked.profile, "example")
    with results.directory("groups", asked.keep) as directory:
        broker = broker_of(asked, jars, os.path.join(directory, "broker"))
        print(f"{broker.name} at {broker.bootstrap}, ready after {broker.start():.2f} s; logs: {directory}")
        try:
            Run(asked, installed, broker, results, directory).play()
            if asked.nodes > 1:
                broker.wait_until_whole()
        finally:
            broker.stop()
    return results.end()


def broker_of(asked, jars, directory):
    if asked.broker == "kafka":
        return brokers.Kafka(jars, directory, settings=SETTINGS)
    # A broker without the new protocol does not have its settings either.
    known = subprocess.run([asked.ouzel, "config", "--explain"], stdout=subprocess.PIPE, text=True, check=True).stdout
    # Two shards, so that a coordinator and its topics can be on different shards.
    return nodes.ouzel(asked.ouzel, directory, asked.nodes, shards=2, settings={name: value for name, value in SETTINGS.items() if name in known})


class Run:
    """A run against one broker, with the clients that are available."""

    def __init__(self, asked, installed, broker, results, logs):
        from harness import kafka
        from suites.groups import scenarios, stage
        self.asked, self.installed, self.broker, self.results, self.logs = asked, installed, broker, results, logs
        self.kafka, self.scenarios, self.stage = kafka.Client(broker.bootstrap, asked.nodes), scenarios, stage
        self.clients = {}
        with wire.Client(broker.bootstrap) as client:
            self.offers_consumer = CONSUMER_GROUP_HEARTBEAT in client.apis()

    def client(self, name):
        """Returns a client. Raises Unavailable if it cannot be installed, or if the broker lacks its protocol."""
        kind, _, protocol = name.partition(", ")
        if name not in self.scenarios.CLASSIC and not self.offers_consumer:
            raise install.Unavailable(f"the broker does not offer ConsumerGroupHeartbeat (key {CONSUMER_GROUP_HEARTBEAT})")
        if name == self.scenarios.MIXED:
            return self.stage.Mixed(name, [self.client(one) for one in (self.scenarios.NATIVE, "confluent-kafka, consumer")])
        if name == self.scenarios.NATIVE:
            return self.stage.Client(name, [self.asked.native], None, self.broker.native, self.logs, "consumer")
        _, words, environment = hosts.kinds(self.installed)[kind]()
        return self.stage.Client(name, words, environment, self.broker.bootstrap, self.logs, protocol or "classic")

    def start_clients(self, names):
        for name in names:
            if self.asked.broker == "kafka" and name in (self.scenarios.NATIVE, self.scenarios.MIXED):
                continue
            try:
                self.clients[name] = self.client(name)
            except install.Unavailable as why:
                self.results.fail(f"{name}: {why}")

    def play(self):
        try:
            if self.asked.kill:
                from suites.groups import broker_kills
                mixed = "confluent-kafka, consumer" if self.asked.broker == "kafka" else self.scenarios.MIXED
                self.start_clients(["confluent-kafka", mixed])
                broker_kills.run(self.asked, self.clients.values(), self.broker, self.kafka, self.results)
            else:
                self.start_clients([name for name in self.scenarios.ALL if not self.asked.only or name in self.asked.only])
                self.play_scenarios()
        finally:
            for client in self.clients.values():
                client.stop()

    def judge(self, client, title, faults):
        """Counts a cell as one check, with all of its faults."""
        self.results.judge(client.name, title, "; ".join(f"{what}: {fault}" for what, fault in faults.items() if fault))

    def play_scenarios(self):
        from suites.groups import resume
        started, asked = time.monotonic(), self.asked
        wanted = [(title, self.clients[name]) for title, function in self.scenarios.SCENARIOS.items() for name in function.clients
                  if name in self.clients and (title in asked.scenario or not asked.scenario and (asked.all or name not in function.long))]
        with ThreadPoolExecutor(AT_ONCE) as pool:
            list(pool.map(lambda one: self.play_one(*one), wanted))
        if not asked.scenario or resume.NAME in asked.scenario:
            plays = [Play(self, client, resume.NAME) for client in self.clients.values()]
            try:
                resume.play(plays, self.broker, lambda client, faults: self.judge(client, resume.NAME, faults))
            finally:
                for play in plays:
                    play.end()
        print(f"done after {time.monotonic() - started:.0f} s\n")
        cells = self.results.cells
        titles = [title for title in [*self.scenarios.SCENARIOS, resume.NAME] if any(column == title for _, column in cells)]
        print(table([["scenario", *self.clients], *([title, *(cells.get((name, title), "–") for name in self.clients)] for title in titles)]))

    def play_one(self, title, client):
        began, play = time.monotonic(), Play(self, client, title)
        try:
            self.judge(client, title, self.scenarios.SCENARIOS[title](play))
        except install.Unavailable as why:
            self.results.fail(f"{title}, {client.name}: {why}")
        except self.stage.Fault as fault:
            self.judge(client, title, {title: str(fault)})
        except Exception as error:
            traceback.print_exc()
            self.judge(client, title, {title: repr(error)})
        finally:
            play.end()
        print(f"{title}, {client.name}: {time.monotonic() - began:.1f} s")


class Play:
    """The environment of a scenario: one client, and unique names."""

    def __init__(self, run, client, title):
        self.run, self.client, self.stages, self.tools = run, client, [], None
        self.prefix = "-".join([*client.name.replace(",", "").split(), *title.split()])

    def stage(self, topics, name=None, **settings):
        own = f"{self.prefix}-{name}" if name else self.prefix
        self.stages.append(self.run.stage.Stage(self.client, self.run.kafka, own, {f"{self.prefix}-{topic}": count for topic, count in topics.items()},
                                                **settings))
        return self.stages[-1]

    def beside(self, other, name):
        """Returns another group that reads the records of the first group's flow."""
        return self.run.stage.Stage(self.client, self.run.kafka, f"{self.prefix}-{name}", other.topics, flow=False)

    def group_command(self):
        """Starts Kafka's own command for groups."""
        from suites.groups.group_command import GroupCommand
        kind, words, environment = hosts.kinds(self.run.installed)["kafka-tools"]()
        self.tools = kind(f"tools-{self.prefix}", words, self.run.logs, self.run.broker.bootstrap, environment)
        self.tools.start()
        return GroupCommand(self.tools)

    def end(self):
        """Ends all groups, also those of a failed scenario, so that they take no time from other scenarios."""
        for one in self.stages:
            one.end()
        if self.tools:
            self.tools.stop()
