"""The numbers of shards with which a test runs."""

import pytest

from harness.options import only_if


def with_shards(full, short=()):
    """Runs a test with each number in `full`, or with --short in `short`. The value of --shards replaces both."""

    def cases(counts, is_short):
        applies = only_if(lambda options: options.short == is_short and not options.shards)
        return [pytest.param(count, id=f"{count}-shards", marks=applies) for count in counts]

    given = pytest.param(None, id="given-shards", marks=only_if(lambda options: options.shards))
    return pytest.mark.parametrize("shards", [*cases(short, True), *cases(full, False), given], indirect=True)
