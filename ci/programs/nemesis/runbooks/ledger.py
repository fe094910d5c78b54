"""The records that several producers have sent to a topic with one partition, and the rules for its replicas. Pure.

The ledger of the harness takes a record's index for its offset. That does not hold here, because a producer may fail,
and a restored cluster uses offsets again.
"""

import collections

VALUE_BYTES = 1000

Sent = collections.namedtuple("Sent", "producer number")


class Ledger:
    def __init__(self, topic):
        self.topic = topic
        # Key -> `Sent`.
        self.sent = {}
        # Key -> acknowledged offset, which is None if the response to a retry had no offset.
        self.acked = {}
        # The keys of the records whose loss the guide has announced. They may still be there.
        self.given_up = set()

    def add(self, producer):
        """Notes that a producer sends another record, and returns its key."""
        key = f"<{self.topic} {len(self.sent)}>".encode()
        self.sent[key] = Sent(producer, len(self.sent))
        return key

    def give_up_below(self, end):
        self.given_up |= {key for key, offset in self.acked.items() if offset is None or offset < end}

    def give_up_all_but(self, keys):
        self.given_up |= self.sent.keys() - keys

    def faults(self, records):
        """Yields the rules that a complete read breaks. `records` has the format of `records.copy_of`."""
        counts = collections.Counter(record.key for record in records)
        expected = [key for key in self.acked if key not in self.given_up]
        if missing := [key for key in expected if key not in counts]:
            yield f"{len(missing)} of {len(expected)} acknowledged records are missing, starting at offset {self.acked[missing[0]]}"
        if repeated := [record for record in records if counts[record.key] > 1]:
            yield f"the record at offset {repeated[0].offset} is stored more than once"
        if wrong := [record for record in records if not self.matches(record)]:
            yield f"the record at offset {wrong[0].offset} was never sent, or was acknowledged with another offset"

        last_numbers = {}
        for record in (record for record in records if record.key in self.sent):
            producer, number = self.sent[record.key]
            if number < last_numbers.get(producer, number):
                yield f"the record at offset {record.offset} was overtaken by a later one of producer {producer}"
                break
            last_numbers[producer] = number

    def matches(self, record):
        return (
            record.key in self.sent
            and record.value == digest(value_of(record.key))
            and self.acked.get(record.key) in (None, record.offset)
        )


def value_of(key):
    return key.ljust(VALUE_BYTES, b".")


def digest(value):
    """Returns a value in the form in which `records.copy_of` keeps it."""
    return len(value), hash(value)
