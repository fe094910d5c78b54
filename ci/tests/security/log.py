"""The lines that a broker logs because of one attempt."""

from harness.results import until

LOGGED_WITHIN_S = 10


def lines_with(path, words, start=0):
    """Waits until a log has these words after the position `start`. Returns the lines that have them."""

    def lines():
        with open(path, errors="replace") as log:
            return [line for line in log.read()[start:].splitlines() if all(word in line for word in words)]

    until(True, lambda: bool(lines()), LOGGED_WITHIN_S, 0.05)
    return lines()


def check_explained(node, title, attempt, *words):
    """Checks that `attempt()` is refused, which it reports with a true result, and that one line has these words."""
    start = len(node.logged())
    assert attempt(), f"{title} is accepted"

    lines = lines_with(node.log, ['"result":"failed"', *words], start)
    assert len(lines) == 1, f"{title}: the lines with {words} are {lines}"
