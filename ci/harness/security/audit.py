"""The audit log of a node."""

import json

from harness.results import until


def lines(node, **fields):
    """Returns the lines so far that have these fields."""
    found = [json.loads(line) for line in node.logged().split("\n")[:-1] if line.startswith('{"audit"')]
    return [line for line in found if fields.items() <= line.items()]


def awaited(node, **fields):
    """Waits for a line with these fields. Returns all such lines."""
    until(True, lambda: bool(lines(node, **fields)), 30, 0.05)
    return lines(node, **fields)
