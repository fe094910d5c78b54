"""Our compatibility check for Avro agrees with `avro.compatibility`, which is a port of the Java library's check."""

import pytest
from avro.compatibility import ReaderWriterCompatibilityChecker, SchemaCompatibilityType
from avro.schema import parse

from . import avro_pairs

pytestmark = pytest.mark.full

# Each variant is checked against its base in both directions, which makes 10,000 pairs of a reader and a writer.
BASE_COUNT = 500
VARIANT_COUNT = 10
SEED = 1


def can_read(reader, writer):
    result = ReaderWriterCompatibilityChecker().get_compatibility(parse(reader), parse(writer))
    return result.compatibility is SchemaCompatibilityType.compatible


def test_the_check_agrees_with_pythons_on_ten_thousand_pairs(own_registry):
    families = list(avro_pairs.families(SEED, BASE_COUNT, VARIANT_COUNT))
    for number, (base, _) in enumerate(families):
        own_registry.register(f"base-{number}", {"schema": base})

    results = []
    for level in ("BACKWARD", "FORWARD"):
        own_registry.ok("PUT", "/config", {"compatibility": level})
        for number, (old, variants) in enumerate(families):
            path = f"/compatibility/subjects/base-{number}/versions/1?verbose=true"
            for new in variants:
                expected = can_read(new, old) if level == "BACKWARD" else can_read(old, new)
                response = own_registry.ok("POST", path, {"schema": new})
                assert response["is_compatible"] == expected, f"{level} from {old} to {new}: {response}"
                assert bool(response["messages"]) != expected, "only an incompatible schema has messages"
                results.append(expected)

    assert len(results) == 10_000
    assert 4000 < sum(results) < 6000, "about half of the pairs are compatible"
