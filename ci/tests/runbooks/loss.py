"""The promises of docs/guides/disaster-recovery.md to clients that stay up during a restore or a recovery."""


class Loss:
    """The results of the application's clients since all nodes were down. `sent` has the counts of records until then."""

    def __init__(self, sent):
        self.sent = sent
        self.acknowledged = []
        self.received = []
        self.errors = []

    def has_outcome(self):
        """Returns whether the producer has gone on in all partitions, or has told its program that it cannot."""
        resumed = {message.partition() for message in self.acknowledged if self.is_new(message)}
        return len(resumed) == len(self.sent) or self.is_fatal()

    def judge(self, stored, kept):
        """Checks the values in each partition. Its first records must survive, up to its count in `kept`."""
        names = {error.name() for error in self.errors}
        print(f"since the loss: {len(self.acknowledged)} acknowledged, {len(self.received)} consumed, errors: {names}")
        assert self.is_fatal() or not self.errors, "a producer that goes on delivers each record"
        for index, (values, count) in enumerate(zip(stored, kept)):
            assert values[:count] == list(range(count)), f"partition {index} has its saved records"
            assert values == sorted(set(values)), f"partition {index} has each record once and in order"

        for message in [*self.acknowledged, *self.received]:
            value = int(message.value())
            offset = message.offset()
            # The old cluster may have handled an older record.
            if self.is_new(message) or value != offset:
                assert stored[message.partition()][offset : offset + 1] == [value], (
                    f"partition {message.partition()}, offset {offset}"
                )

    def is_fatal(self):
        return any(error.fatal() or error.code() == error._FATAL for error in self.errors)

    def is_new(self, message):
        return int(message.value()) >= self.sent[message.partition()]
