"""Results of a soak for the scenario `planted`: correct ones, and others that each break a rule."""

from harness.ledger import Record
from programs.nemesis.soak import checker, trends

LOG = {0: [(0, "a"), (1, "b")]}
RECORDS = [Record(None, start, 10, 0, None) for start in (0, 10)]


def verdicts():
    """Yields the name of a check of the scenario, its fact, and the reason why it fails or an empty text."""
    for case, found, is_fault in (
        ("leaks: a cache fills", leaks(1, trends.HEAP, lambda at: min(at, 15) * 10), False),
        ("leaks: a MiB is lost each minute", leaks(1, trends.HEAP, lambda at: at), True),
        ("leaks: the copier loses a MiB each minute", leaks(trends.COPIER, trends.COPIER_MEMORY, lambda at: at), True),
        ("leaks: child processes pile up", leaks(1, trends.CHILDREN, lambda at: at // 5), True),
        ("coverage: a node keeps serving", idleness(lambda at: at), False),
        ("coverage: a node stops serving", idleness(lambda at: min(at, 20)), True),
        ("http: correct results", http(a=(0, 0), b=checker.UNKNOWN, c=checker.UNKNOWN, d=checker.REJECTED), False),
        ("http: a record is missing", http(c=(0, 2)), True),
        ("http: a record has another offset", http(a=(0, 1)), True),
        ("http: a rejected record is stored", http(a=checker.REJECTED), True),
        ("http: a record is stored twice", http({**LOG, 1: [(0, "a")]}, a=checker.UNKNOWN), True),
        ("mirror: an equal copy", list(checker.mirror_faults(LOG, LOG)), False),
        ("mirror: a record is missing", list(checker.mirror_faults(LOG, {0: LOG[0][:1]})), True),
        ("mirror: an offset differs", list(checker.mirror_faults(LOG, {0: [(0, "a"), (2, "b")]})), True),
        ("stalls: the next record", checker.read_fault(RECORDS, 1, 1, RECORDS[1].value), False),
        ("stalls: a record is skipped", checker.read_fault(RECORDS, 0, 1, RECORDS[1].value), True),
        ("stalls: a value differs", checker.read_fault(RECORDS, 1, 1, RECORDS[0].value), True),
    ):
        yield case, "caught" if is_fault else "passes", "" if bool(found) == is_fault else f"the check found {found}"


def hour_of(node, values_at):
    return trends.Trends([trends.Sample(60 * at, node, 1, values_at(at)) for at in range(60)], [node])


def leaks(node, figure, value_at):
    return list(hour_of(node, lambda at: {figure: value_at(at)}).violations())


def idleness(count_at):
    return list(hour_of(1, lambda at: dict.fromkeys(trends.SERVED, count_at(at))).idleness())


def http(log=LOG, **results):
    return list(checker.http_faults(results, log))
