"""Runs tools of Kafka's ecosystem, unmodified, against a real broker.

Installs the tools at pinned versions in the cache. A tool that cannot be installed fails, with the reason.
The last line is `N passed, N failed, N skipped`, in checks.
"""
import contextlib
import importlib
import os
import time
import traceback

from harness import brokers, command, install, nodes
from harness.results import Results

# Each tool is a module with a function `run`, and may have `BROKER_SETTINGS`, and `NODES` for a cluster of ouzel. The
# first one is the short form.
TOOLS = {"streams": "Kafka Streams", "connect": "Kafka Connect", "debezium": "Debezium", "flink": "Apache Flink",
         "mirror": "MirrorMaker 2", "migration": "Migration from Apache Kafka", "faust": "Faust", "quix": "Quix Streams",
         "registry": "Apicurio Registry",
         "streams-once": "Kafka Streams, exactly once", "flink-once": "Apache Flink, exactly once",
         "connect-once": "Kafka Connect, exactly once"}


def broker_of(kind, asked, found, directory, given, count):
    if kind == "ouzel":
        return nodes.ouzel(asked.ouzel, directory, count, shards=2, settings={"log.retention.check.interval.ms": 100} | given)
    # By default Kafka looks for records to compact every 15 s and for records to delete every 5 min, and creates 50
    # partitions for committed offsets.
    settings = {"log.cleaner.backoff.ms": 200, "log.retention.check.interval.ms": 200, "log.initial.task.delay.ms": 200,
                "offsets.topic.num.partitions": 4}
    # Kafka starts in two thirds of the time if the JVM compiles less.
    os.environ["JDK_JAVA_OPTIONS"] = "-XX:TieredStopAtLevel=1"
    return brokers.Kafka(found.jars(), directory, heap="512M", settings=settings | given)


def try_tool(name, asked, found, checks, directory):
    """Runs the checks of one tool against a broker of its own."""
    # Only the interpreter of the environment has confluent-kafka.
    from harness import kafka
    started = time.monotonic()
    print(TOOLS[name])
    os.makedirs(directory)

    def start(subdirectory, settings=None, kind=asked.broker, count=1):
        """Starts a broker, which runs until the checks end. Returns its client."""
        broker = broker_of(kind, asked, found, os.path.join(directory, subdirectory), settings or {}, count)
        running.callback(broker.stop)
        broker.start()
        client = kafka.Client(broker.bootstrap, count if kind == "ouzel" else 1)
        client.broker, client.start_another = broker, start
        return client

    with contextlib.ExitStack() as running:
        try:
            tool = importlib.import_module(f"suites.ecosystem.{name.replace('-', '_')}")
            client = start("broker", getattr(tool, "BROKER_SETTINGS", None), count=getattr(tool, "NODES", 1))
            tool.run(client, found, checks, directory)
        except install.Unavailable as why:
            checks.fail(why)
        except Exception as error:
            traceback.print_exc()
            checks.equal("all steps end", str(error) or type(error).__name__, "")
    print(f"  {time.monotonic() - started:.0f} s")


def main():
    parser = command.parser("ci/ecosystem", __doc__)
    parser.add_argument("--short", action="store_true", help="Kafka Streams alone")
    parser.add_argument("--only", action="append", choices=list(TOOLS), default=[], help="only this tool, may be repeated")
    parser.add_argument("--broker", choices=["ouzel", "kafka"], default="ouzel",
                        help="kafka: check the checks against Apache Kafka, which is installed from its jars. It has one node, "
                        "so the exactly-once checks run only with --only")
    asked, checks, found = parser.parse_args(), Results(), install.Installed()
    command.prepare_clients()
    if not asked.short and not os.path.exists("/usr/lib/postgresql"):
        # Debezium needs PostgreSQL.
        command.prepared("install_programs", "initdb:postgresql")
    try:
        found.use()
    except install.Unavailable as why:
        checks.fail(why)
        return checks.end()
    asked.ouzel = command.ouzel(asked.profile) if asked.broker == "ouzel" else None
    with checks.directory("ecosystem", asked.keep) as directory:
        usual = [name for name in TOOLS if asked.broker == "ouzel" or not name.endswith(("-once", "migration"))]
        for name in asked.only or usual[:1 if asked.short else None]:
            try_tool(name, asked, found, checks, os.path.join(directory, name))
    return checks.end()
