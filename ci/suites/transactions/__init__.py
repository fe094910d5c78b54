"""Checks transactions with single requests of Kafka's protocol, in both of its transaction protocols.

Most cases share one broker and run side by side. Those that kill a broker or move partitions have their own. With
`--broker kafka`, the cases that hold for Apache Kafka run against it, which checks the cases themselves. `--growth` and
`--costs` measure, and run no cases. The last line is `N passed, N failed, N skipped`, in cases.
"""
import concurrent.futures
import contextlib
import os
import time
import traceback

from harness import brokers, command, install
from harness.results import Results
from suites.transactions import codes, costs, faults, growth, inspection, log_life, offsets, reading, restarts
from suites.transactions.scene import Scene, Stage, nodes_of, terms

# The slowest cases come first.
CASES = [case for module in (restarts, log_life, faults, reading, offsets, codes, inspection) for case in module.CASES]
CASES_AT_ONCE = 12
KAFKA_SETTINGS = {"log.cleaner.backoff.ms": 200, "log.retention.check.interval.ms": 500,
                  "log.initial.task.delay.ms": 0, "transaction.abort.timed.out.transaction.cleanup.interval.ms": 500,
                  "group.initial.rebalance.delay.ms": 0, "group.consumer.assignment.interval.ms": 0,
                  "offsets.topic.num.partitions": 3, "transaction.state.log.num.partitions": 3}


def main():
    parser = command.parser("ci/transactions", __doc__)
    parser.add_argument("--nodes", type=int, help="nodes of the broker (default: 1; with --costs, 1 and 3)")
    parser.add_argument("--shards", type=int, default=2, help="shards of each node (default: 2)")
    parser.add_argument("--broker", choices=["ouzel", "kafka"], default="ouzel", help="the broker of the cases")
    parser.add_argument("--only", action="append", choices=[case.name for case in CASES], metavar="CASE",
                        help="only this case; may be repeated")
    parser.add_argument("--long", action="store_true", help="also the cases that use up all epochs of a producer")
    parser.add_argument("--growth", type=int, metavar="N", help="measure disk, memory and start over N transactions")
    parser.add_argument("--costs", action="store_true", help="measure the rate of transactions beside Apache Kafka")
    parser.add_argument("--short", action="store_true", help="with --costs: short rounds, whose figures mean little")
    asked, results = parser.parse_args(), Results()
    if asked.broker == "kafka" and (asked.nodes or asked.growth or asked.costs):
        parser.error("--broker kafka runs only the cases, on one node")
    command.prepare_python()
    install.Installed().use()
    # The layouts of the requests come from the jar of Kafka's clients.
    command.prepared("install_programs", "java:default-jdk-headless", "mvn:maven")
    install.Installed().jars()
    binary = command.ouzel(asked.profile) if asked.broker == "ouzel" else None
    with results.directory("transactions", asked.keep) as directory:
        stage = Stage(binary, directory, asked.nodes or 1, asked.shards)
        if asked.growth:
            growth.run(results, stage, asked.growth)
        elif asked.costs:
            costs.run(results, stage, [asked.nodes] if asked.nodes else [1, 3], asked.short)
        else:
            run_cases(results, stage, chosen(asked, stage))
    return results.end()


def chosen(asked, stage):
    if asked.only:
        return [case for case in CASES if case.name in asked.only]
    return [case for case in CASES if (asked.long or not case.is_long) and case.applies_to(stage)]


def run_cases(results, stage, cases):
    """Runs the cases with their own brokers one after another. Clusters would lose their leaders for lack of CPU if
    they ran beside the other cases.
    """
    def run_alone():
        for case in cases:
            if case.own_broker:
                results.check(*run_case(stage, None, case, *case.protocols))
    shared = [(case, protocol) for case in cases if not case.own_broker for protocol in case.protocols]
    with concurrent.futures.ThreadPoolExecutor(CASES_AT_ONCE) as pool:
        beside = pool.submit(run_alone) if stage.nodes == 1 else None
        if shared:
            with shared_broker(stage) as broker:
                for run in concurrent.futures.as_completed(
                    [pool.submit(run_case, stage, broker, *one) for one in shared]
                ):
                    results.check(*run.result())
                results.check(all(node.runs() for node in nodes_of(broker)), "the shared broker still runs")
        (beside or pool.submit(run_alone)).result()


@contextlib.contextmanager
def shared_broker(stage):
    if stage.binary:
        with stage.started("shared") as broker:
            yield broker
        return
    broker = brokers.Kafka(install.Installed().jars(), os.path.join(stage.directory, "kafka"), settings=KAFKA_SETTINGS)
    try:
        broker.start()
        yield broker
    finally:
        broker.kill()


def run_case(stage, broker, case, protocol):
    """Returns whether a case passes, and its lines of the report."""
    began = time.monotonic()
    with Scene(stage, broker, protocol) as scene:
        try:
            before = terms(broker)
            case.run(scene)
            if broker and any(client.closings for client in scene.clients) and terms(broker) == before:
                scene.faults.append("a connection was closed, although no leader has changed")
        except Exception as error:
            frames = [
                frame for frame in traceback.extract_tb(error.__traceback__) if "/transactions/" in frame.filename
            ]
            path = " > ".join(f"{os.path.basename(frame.filename)}:{frame.lineno}" for frame in frames[1:])
            scene.faults.append(f"{type(error).__name__}: {error} ({path})")
    suffix = f", protocol {protocol}" * (len(case.protocols) > 1)
    return not scene.faults, "\n           ".join(
        [f"{case.name}{suffix} ({time.monotonic() - began:.1f} s)", *scene.faults]
    )
