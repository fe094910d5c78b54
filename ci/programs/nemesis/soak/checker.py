"""The rules for the records of the HTTP senders, the mirror and the stalling consumers. Pure.

A log is partition -> pairs of offset and value. The registry has its rules in registry/ledger.py.
"""

import collections
import itertools

CHECKS = {
    "schemas": "ids and versions keep their meaning, and every node has exactly the schemas that were not deleted",
    "http": "each record with status 200 is stored once, at its offset, and no rejected record is stored",
    "mirror": "the mirror has the records and the committed offsets of its source, and its copier never ends",
    "stalls": "consumers that stall behind a slow link get each record once and in order",
}
# The results of a POST, other than the partition and the offset of its record.
REJECTED, UNKNOWN = "rejected", "unknown"


def http_faults(results, log):
    """Yields the texts of violations. `results` has the result of each value that was sent."""
    places = collections.defaultdict(list)
    for partition, records in log.items():
        for offset, value in records:
            places[value].append((partition, offset))

    for value, result in results.items():
        found = places[value]
        if len(found) > 1:
            yield f"{value} is stored at {found}"
        elif result == REJECTED and found:
            yield f"{value} was rejected, and is stored at {found[0]}"
        elif result not in (REJECTED, UNKNOWN) and found != [result]:
            yield f"{value} was acknowledged at {result}, and is at {found or 'no offset'}"


def mirror_faults(source, copy):
    """Yields the first difference in each partition of two logs."""
    for partition in sorted(source.keys() | copy.keys()):
        for original, copied in itertools.zip_longest(source.get(partition, []), copy.get(partition, [])):
            if original != copied:
                yield f"partition {partition} has {copied} where its source has {original}"
                break


def read_fault(records, position, offset, value):
    """Returns what is wrong with a record that a consumer gets at its `position` in a partition, or None."""
    if offset != position:
        return f"gets offset {offset} instead of {position}"
    if offset >= len(records) or records[offset].value != value:
        return f"gets a value at offset {offset} that was not sent there"
    return None
