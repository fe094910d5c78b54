"""Runs the clients that Kafka's users have, unmodified, against ouzel. Each client produces with every codec that it
has, and all others read the records back. The results of its other features are compared with those that it has with
Apache Kafka.

Without --all and --kill: 10,000 records without a codec, 500 with each, all features. franz-go and sarama run only the
transactions, and only with --all, --only or `--feature transactions`. Installs missing clients, at pinned versions,
in the cache, and kcat from Debian. A client whose registry cannot be reached fails.
The last line is `N passed, N failed, N skipped`.
"""
import json
import os
import time
from concurrent.futures import ThreadPoolExecutor

from harness import brokers, command, hosts, install, nodes
from harness.results import Cells
from suites.clients import features, matrix, native, native_transactions, sizes, table, transactions

HERE = os.path.dirname(os.path.abspath(__file__))
EXPECTED = os.path.join(HERE, "expected.json")
# Intended differences between ouzel and Kafka: features, steps, reasons, and the outcome of each client.
DIFFERS = os.path.join(HERE, "differs.json")


def arguments():
    parser = command.parser("ci/clients", __doc__)
    parser.add_argument("--all", action="store_true", help="100,000 and 2,000 records; against ouzel with all clients it writes docs/clients.md")
    parser.add_argument("--kill", action="store_true", help="an idempotent producer (confluent-kafka) sends 100,000 records while the "
                        "broker is killed with -9 and started again: no loss, no duplicate, order kept")
    parser.add_argument("--only", action="append", default=[], choices=[*hosts.kinds(None), *hosts.transactional_kinds(None)],
                        help="only this client, may be repeated")
    parser.add_argument("--feature", action="append", default=[], choices=["matrix", *features.FEATURES],
                        help="only this column, may be repeated; `matrix` is producing and reading")
    parser.add_argument("--broker", choices=["ouzel", "kafka", "start"], default="ouzel", help="kafka: Apache Kafka, which is installed "
                        "from its jars; start: a broker that the command in BROKER_START starts; {port} and {dir} in it are filled in")
    parser.add_argument("--bootstrap", help="against a broker that runs already")
    parser.add_argument("--record", action="store_true", help="write the outcomes as the expected ones (expected.json)")
    parser.add_argument("--kills", type=int, default=5, help="default: 5")
    parser.add_argument("--seed", type=int, help="the seed of an earlier run with --kill")
    parser.add_argument("--nodes", type=int, choices=[1, 3], default=1, help="3: a cluster of ouzel, and topics with three replicas")
    parser.add_argument("--shards", type=int, default=1, help="the shards of each ouzel, which may exceed the cores; default: 1")
    asked = parser.parse_args()
    if asked.shards != 1 and (asked.broker != "ouzel" or asked.bootstrap):
        parser.error("--shards excludes --broker and --bootstrap")
    if asked.nodes > 1 and (asked.broker != "ouzel" or asked.record or asked.kill):
        parser.error("--nodes excludes --broker, --record and --kill; ci/cluster kills nodes")
    return asked


def main():
    asked, results, installed = arguments(), Cells(), install.Installed()
    command.prepare_clients()
    try:
        if asked.kill:
            installed.use()
        jars = installed.jars() if asked.broker == "kafka" else None
    except install.Unavailable as why:
        results.fail(why)
        return results.end()
    binary = command.ouzel(asked.profile) if asked.broker == "ouzel" and not asked.bootstrap else None
    with results.directory("clients", asked.keep) as directory:
        broker = broker_of(asked, binary, jars, os.path.join(directory, "broker"))
        print(f"{broker.name} at {broker.bootstrap}, ready after {broker.start():.2f} s; logs: {directory}")
        try:
            if asked.kill:
                # Only the interpreter of the environment has confluent-kafka.
                from suites.clients import kill
                kill.run(asked, broker, results)
            else:
                run(asked, installed, broker, results, directory)
            if isinstance(broker, nodes.Cluster):
                broker.wait_until_whole()
        finally:
            broker.stop()
    return results.end()


def broker_of(asked, binary, jars, directory):
    if asked.bootstrap:
        return brokers.Running(asked.bootstrap)
    if asked.broker == "kafka":
        return brokers.Kafka(jars, directory)
    return nodes.ouzel(binary, directory, asked.nodes, shards=asked.shards) if binary else brokers.Started(directory)


def started_clients(kinds, asked, broker, results, logs):
    clients = []
    for name, recipe in kinds.items():
        if asked.only and name not in asked.only:
            continue
        try:
            kind, words, environment = recipe()
            # A client gets the address of one node, and must find the others.
            client = kind(name, words, logs, broker.bootstrap.rpartition(",")[2], environment)
            client.nodes = asked.nodes
            client.start()
        except install.Unavailable as why:
            results.judge(name, "version", str(why))
        except RuntimeError as error:
            results.judge(name, "starts", str(error))
        else:
            results.cells[name, "version"] = client.version
            clients.append(client)
    return clients


def run(asked, installed, broker, results, logs):
    started, guests = time.monotonic(), []
    clients = started_clients(hosts.kinds(installed), asked, broker, results, logs)
    has_transactions = not asked.feature or "transactions" in asked.feature
    # The first build of these clients takes a minute.
    if has_transactions and (asked.all or asked.only or asked.feature):
        guests = started_clients(hosts.transactional_kinds(installed), asked, broker, results, logs)
    print(f"{len(clients)} clients at hand after {time.monotonic() - started:.0f} s")
    if not any(client.profile == "full" for client in clients):
        results.fail("no remaining client can create topics")
        return
    # The helper creates topics for clients that cannot, and reads the results of the others.
    helper = helper_of(clients, logs, "matrix")
    try:
        base = int(time.time() * 1000) - 600_000
        prefix = f"c{os.getpid()}"
        count, codec_count = (100_000, 2_000) if asked.all else (10_000, 500)
        if not asked.feature or "matrix" in asked.feature:
            matrix.run(clients, helper, results, prefix, base, count, codec_count, logs)
            if isinstance(broker, (brokers.Ouzel, nodes.Cluster)):
                native.run(broker, helper, results, prefix, base)
            if isinstance(broker, brokers.Ouzel):
                sizes.run(broker, results, prefix, base)
            print(f"everything read by everyone after {time.monotonic() - started:.0f} s")
        run_features(asked, clients, guests, results, prefix, base, logs)
        if has_transactions:
            print(f"features done after {time.monotonic() - started:.0f} s")
            cross_transactions(asked, [*clients, *guests], broker, helper, results, prefix, logs)
    finally:
        for client in {*clients, *guests, helper}:
            client.stop()
    print(f"done after {time.monotonic() - started:.0f} s\n")
    shown = table.shown(results.cells)
    print(shown)
    if asked.all and not asked.only and not asked.feature and not asked.bootstrap and asked.broker == "ouzel" and asked.nodes == 1:
        table.write(shown, DIFFERS)


def helper_of(clients, logs, name):
    """Starts another process of confluent-kafka, or of the first client that can create topics. With it, no client has
    to check itself.
    """
    first = next((c for c in clients if c.name == "confluent-kafka"), None) or next(c for c in clients if c.profile == "full")
    helper = type(first)(first.name, first.command[:-1], logs, first.bootstrap, first.environment)
    helper.log, helper.nodes = os.path.join(logs, f"helper-{name}.log"), first.nodes
    helper.start()
    return helper


def cross_transactions(asked, clients, broker, helper, results, prefix, logs):
    """Lets all clients read the transactions of all others. With ouzel, its own client is among them."""
    if not isinstance(broker, (brokers.Ouzel, nodes.Cluster)):
        transactions.cross(clients, helper, results, prefix, is_ouzel=False)
        return
    own = native_transactions.Native(broker, command.built("ouzel-bench", "transactor", asked.profile, "example"), logs)
    try:
        native_transactions.run(own, helper, results, prefix)
        transactions.cross([*clients, own], helper, results, prefix, is_ouzel=True)
    finally:
        own.stop()


def run_features(asked, clients, guests, results, prefix, base, logs):
    expected, differences = {}, []
    if os.path.exists(EXPECTED):
        with open(EXPECTED) as file:
            for feature, step, outcome, having in json.load(file):
                for name in having:
                    expected.setdefault(feature, {}).setdefault(name, {})[step] = outcome
    if asked.broker != "kafka":
        with open(DIFFERS) as file:
            differences = json.load(file)
    names = [name for name in features.FEATURES if not asked.feature or name in asked.feature]

    def row(client):
        """Runs all features of one client, in order. Rows run at the same time, because they mostly wait."""
        own = helper_of(clients, logs, client.name)
        try:
            return {name: features.run(name, client, own, f"{prefix}-{client.name}-{name.replace(' ', '-')}", base)
                    for name in (["transactions"] if client in guests else names)}
        finally:
            own.stop()

    with ThreadPoolExecutor(4) as pool:
        rows = dict(zip(clients + guests, pool.map(row, clients + guests)))
    for client, found in rows.items():
        for name, (outcomes, can) in found.items():
            if asked.record:
                expected.setdefault(name, {})[client.name] = outcomes
            wanted = expected.get(name, {}).get(client.name)
            known = [(mark, differs) for mark, differs in enumerate(differences, 1)
                     if differs["feature"] == name and client.name in differs["clients"]]
            if wanted is not None:
                wanted = wanted | {differs["step"]: differs["clients"][client.name] for _, differs in known}
                wanted = {step: features.on_cluster(name, step, outcome, asked.nodes)
                          for step, outcome in wanted.items()}
            if not can:
                results.cells.setdefault((client.name, name), "–")
            elif wanted is None:
                results.judge(client.name, name, "no outcome of Apache Kafka is recorded: ci/clients --all --broker kafka --record")
            else:
                results.judge(client.name, name, "; ".join(
                    f"{title}: expected {wanted.get(title)!r}, got {outcomes.get(title)!r}"
                    for title in {**wanted, **outcomes} if wanted.get(title) != outcomes.get(title)))
                if known and results.cells[client.name, name] == "yes":
                    # Numbers of the intended differences.
                    results.cells[client.name, name] = f"yes [{', '.join(str(mark) for mark, _ in known)}]"
    if asked.record:
        with open(EXPECTED, "w") as file:
            file.write(written(expected))


def written(expected):
    """Returns a line for each outcome: the feature, the step, the outcome, and the clients that have it."""
    having = {}
    for feature, clients in expected.items():
        for client, outcomes in clients.items():
            for step, outcome in outcomes.items():
                line = json.dumps([feature, step, outcome], ensure_ascii=False, sort_keys=True)
                having.setdefault(line.removesuffix("]"), []).append(client)
    return "[\n" + ",\n".join(f"{line}, {json.dumps(sorted(clients))}]" for line, clients in sorted(having.items())) + "\n]\n"
