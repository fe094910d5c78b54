"""Compares the outcomes of the steps in features.py with the recorded ones."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from . import expected, features
from .libraries import LIBRARIES, TRANSACTIONS_ONLY, only_long

pytestmark = pytest.mark.xdist_group("client-features")

CLIENTS_AT_ONCE = 4
CASES = [
    *(pytest.param(library, feature) for library in LIBRARIES for feature in features.FEATURES),
    *(pytest.param(library, "transactions", marks=only_long) for library in TRANSACTIONS_ONLY),
]


@pytest.fixture(scope="module")
def runs(request, clients, options):
    """A future for each client, with the outcomes of its selected features. The clients run at the same time, because
    they mostly wait.
    """
    assert not options.record or options.nodes == 1, "--record needs a single broker"

    selected = {}
    for item in request.session.items:
        if item.parent is request.node:
            selected.setdefault(item.callspec.params["library"], []).append(item.callspec.params["feature"])

    with ThreadPoolExecutor(CLIENTS_AT_ONCE) as pool:
        # Kafka's tools take longest, so they start first.
        order = sorted(selected, key=lambda library: library != "kafka-tools")
        yield {library: pool.submit(features.run, clients, library, selected[library]) for library in order}
        pool.shutdown(cancel_futures=True)


@pytest.mark.parametrize(("library", "feature"), CASES, ids=lambda name: name.replace(" ", "_"))
def test_a_client_has_the_same_outcomes_as_with_kafka(clients, runs, options, record_property, library, feature):
    outcomes = runs[library].result()[feature].result()
    record_property("version", (library, clients.version(library)))
    if options.record:
        expected.record(library, feature, outcomes)

    wanted = expected.outcomes(library, feature, options)
    assert wanted or not outcomes, (
        "no outcome of Apache Kafka is recorded: ci/pytest ci/tests/clients --long --broker kafka --record"
    )
    assert outcomes == wanted, "\n".join(
        f"{step}: expected {wanted.get(step)!r}, got {outcomes.get(step)!r}"
        for step in wanted | outcomes
        if wanted.get(step) != outcomes.get(step)
    )
