"""The pytest plugin with the options of ci/pytest, and with the choice of the tests that apply to them."""

import os

import pytest


def pytest_addoption(parser):
    add = parser.getgroup("ouzel").addoption
    add(
        "--profile",
        choices=["dev", "release"],
        default="dev",
        help="the build to test (default: dev); OUZEL_BIN names a binary instead",
    )
    add("--short", action="store_true", help="the short form of each suite, which ci/test runs")
    add("--long", action="store_true", help="the long form of the suites that have one, which ci/soak runs")
    add(
        "--broker",
        choices=["ouzel", "kafka", "start"],
        default="ouzel",
        help="kafka: Apache Kafka, which checks the tests themselves; "
        "start: a broker that the command in BROKER_START starts, with {port} and {dir} filled in",
    )
    add("--bootstrap", help="the address of a broker that runs already")
    add("--nodes", type=int, default=1, help="3: a cluster in place of a single broker")
    add("--shards", type=int, help="the shards of each node, which may exceed the cores")
    add("--seed", type=int, help="the seed of an earlier run")
    add("--rounds", type=int, help="the number of faults in a test that repeats them")
    add("--secure", action="store_true", help="brokers have a token, and clients use TLS and log in")
    add(
        "--mutations",
        action="store_true",
        help="break each rule of durability in turn, and expect a checker to report it",
    )
    add(
        "--record",
        action="store_true",
        help="ci/tests/clients: write the outcomes of the features as the expected ones; "
        "ci/tests/formats: write the fixtures of this version",
    )
    add(
        "--node-faults",
        type=lambda text: text.split(","),
        default="kill,stop,term",
        metavar="LIST",
        help="the faults of ci/tests/cluster, which take turns: kill, stop, term, power-cut, blackout (default: the first three)",
    )
    add("--bars", action="store_true", help="judge the gaps of a fail-over as well, on a quiet machine")
    add("--data-dir", type=os.path.abspath, help="the place for data and logs (default: the temporary directory)")
    add(
        "--packages",
        type=os.path.abspath,
        metavar="DIR",
        help="ci/tests/package: only run the files that tools/release has written to DIR",
    )
    add("--keep", action="store_true", help="keep the data and logs of tests that passed as well")


def pytest_collection_modifyitems(config, items):
    config.hook.pytest_deselected(items=[item for item in items if not applies(item, config.option)])
    items[:] = [item for item in items if applies(item, config.option)]


def applies(item, options):
    if options.short and (item.get_closest_marker("slow") or item.get_closest_marker("full")):
        return False
    return all(marker.kwargs["condition"](options) for marker in item.iter_markers("only_if"))


def only_if(condition):
    """Returns the marker of a test that applies only to some options: `@only_if(lambda options: options.nodes > 1)`."""
    return pytest.mark.only_if(condition=condition)
