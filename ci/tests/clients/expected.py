"""The outcomes that the steps of each feature must have."""

import functools
import json
import pathlib

from . import features

# The outcomes with Apache Kafka.
RECORDED = pathlib.Path(__file__).with_name("expected.json")
# Intended differences between ouzel and Kafka: features, steps, reasons, and the outcome of each client.
DIFFERENCES = json.loads(RECORDED.with_name("differs.json").read_text())


def outcomes(library, feature, options):
    """Returns step -> outcome for the broker that the options select."""
    wanted = with_kafka(library, feature)
    if options.broker != "kafka":
        wanted = wanted | {one["step"]: one["clients"][library] for one in differences(library, feature).values()}
    return {step: features.on_cluster(feature, step, outcome, options.nodes) for step, outcome in wanted.items()}


def has(library, feature):
    """Returns whether the client has any part of the feature."""
    return any(outcome != features.UNSUPPORTED for outcome in with_kafka(library, feature).values())


def differences(library, feature):
    """Returns the intended differences by their numbers in docs/reference/clients.md."""
    return {
        number: one
        for number, one in enumerate(DIFFERENCES, 1)
        if one["feature"] == feature and library in one["clients"]
    }


def record(library, feature, found):
    """Replaces the recorded outcomes of one client and feature."""
    recorded().setdefault(feature, {})[library] = found
    RECORDED.write_text(written(recorded()))


def with_kafka(library, feature):
    return recorded().get(feature, {}).get(library, {})


@functools.cache
def recorded():
    """Returns feature -> client -> step -> outcome."""
    found = {}
    for feature, step, outcome, libraries in json.loads(RECORDED.read_text()):
        for library in libraries:
            found.setdefault(feature, {}).setdefault(library, {})[step] = outcome
    return found


def written(expected):
    """Returns a line for each outcome: the feature, the step, the outcome, and the clients that have it."""
    having = {}
    for feature, clients in expected.items():
        for client, outcomes in clients.items():
            for step, outcome in outcomes.items():
                line = json.dumps([feature, step, outcome], ensure_ascii=False, sort_keys=True)
                having.setdefault(line.removesuffix("]"), []).append(client)
    return (
        "[\n"
        + ",\n".join(f"{line}, {json.dumps(sorted(clients))}]" for line, clients in sorted(having.items()))
        + "\n]\n"
    )
