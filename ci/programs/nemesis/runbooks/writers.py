"""The idempotent producers that write to the topics of the operator. They stay up during all procedures."""

import contextlib
import functools
import itertools
import threading

import confluent_kafka

from harness import logins
from programs.nemesis import load
from programs.nemesis.runbooks.ledger import value_of

TURN_S = 1
WRITE_RECORDS = 3
# Besides the first producer, only the latest ones stay up, because each has a thread for every node.
RECENT_PRODUCERS = 2
# A new producer must succeed. An older one may fail or hang after a restore, so it gets less time.
NEW_FLUSH_S_MAX, OLD_FLUSH_S_MAX = 60, 5


class Writers:
    def __init__(self, cluster, ledgers):
        self.cluster, self.ledgers, self.numbers = cluster, ledgers, itertools.count()
        # Number -> producer, oldest first.
        self.producers = {}

    @contextlib.contextmanager
    def trickling(self):
        """Lets the first producer write a little to each topic during the block."""
        ending = threading.Event()

        def work():
            while not ending.wait(TURN_S):
                for number in list(self.producers):
                    self.send(number, 1, self.ledgers, flush_s=0)

        thread = threading.Thread(target=work, daemon=True)
        thread.start()
        try:
            yield
        finally:
            ending.set()
            thread.join()

    def write(self, count=WRITE_RECORDS, topics=None):
        """Writes to these topics or to all, first with a new producer and then with those that have stayed up.

        The order matters: if the cluster hands out a producer id again, the new producer uses it first, and the records
        of its earlier owner then look like duplicates.
        """
        for number in list(self.producers)[1:-RECENT_PRODUCERS]:
            del self.producers[number]
        topics = topics or self.ledgers
        older, new = list(self.producers), next(self.numbers)
        self.producers[new] = confluent_kafka.Producer(
            {
                "bootstrap.servers": self.cluster.bootstrap,
                "enable.idempotence": True,
                "log_level": 0,
                "reconnect.backoff.max.ms": 500,
                **logins.librdkafka(),
            }
        )
        # Without this, librdkafka would ask for the metadata of its topics only after a second.
        self.producers[new].list_topics(timeout=NEW_FLUSH_S_MAX)
        if failure := self.send(new, count, topics, NEW_FLUSH_S_MAX):
            raise RuntimeError(f"a new producer fails: {failure}")
        for number in older:
            if failure := self.send(number, WRITE_RECORDS, topics, OLD_FLUSH_S_MAX):
                print(f"        producer {number}, which has stayed up, fails: {failure[:120]}")

    def send(self, number, count, topics, flush_s):
        """Sends records to each topic. Returns the reason why some are not acknowledged yet, or None."""
        producer, errors = self.producers[number], []

        def delivered(ledger, error, message):
            if error:
                errors.append(error.name())
            else:
                offset = message.offset()
                ledger.acked[message.key()] = None if offset is None or offset < 0 else offset

        try:
            for ledger, _ in itertools.product(map(self.ledgers.get, topics), range(count)):
                key = ledger.add(number)
                producer.produce(ledger.topic, value_of(key), key, 0, on_delivery=functools.partial(delivered, ledger))
            if pending := producer.flush(flush_s):
                return f"{pending} records are pending after {flush_s} s"
        except load.FATAL as error:
            del self.producers[number]
            return str(error.__cause__ or error)
        return errors[0] if errors else None
