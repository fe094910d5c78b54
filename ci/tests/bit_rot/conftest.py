import random

import pytest


@pytest.fixture
def rng(request, seed):
    """A random generator that follows from the seed, and differs between tests."""
    return random.Random(f"{seed} {request.node.name}")
