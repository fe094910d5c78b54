"""An exactly-once pipeline of a stock client, which notes every error."""

import contextlib
import time

import confluent_kafka

from harness import kafka

PARTITION_COUNT = 3
WITHIN_S = 60


class Pipeline:
    """A source, and a processor that copies its records in transactions.

    The topics, the group and the transactional id are new, and their names begin with `name`.
    """

    def __init__(self, name, settings):
        self.input, self.output = f"{name}-input", f"{name}-output"
        self.sent, self.errors, self.latencies_s = [], [], []
        self.client = kafka.Client(settings["bootstrap.servers"], replicas=3, login=settings)
        for topic in (self.input, self.output):
            self.client.create(topic, PARTITION_COUNT)

        settings = {**settings, "error_cb": self.errors.append, "retry.backoff.ms": 10}
        self.source = confluent_kafka.Producer({**settings, "enable.idempotence": True, "compression.type": "lz4"})
        self.sink = confluent_kafka.Producer({**settings, "transactional.id": name, "compression.type": "zstd"})
        self.consumer = confluent_kafka.Consumer(
            {**settings, "group.id": name, "enable.auto.commit": False, "auto.offset.reset": "earliest"}
        )

    def __enter__(self):
        self.consumer.subscribe(
            [self.input], on_lost=lambda *_: self.errors.append("the consumer has lost its partitions")
        )
        self.sink.init_transactions(WITHIN_S)
        self.step()
        # The first step includes the rebalance.
        self.latencies_s.clear()
        return self

    def __exit__(self, *_):
        for client in (self.consumer, self.source, self.sink):
            client.close()

    def step(self):
        """Passes one record of each partition through the pipeline."""
        began = time.monotonic()
        for partition in range(PARTITION_COUNT):
            self.sent.append(b"%01000d" % len(self.sent))
            self.source.produce(self.input, self.sent[-1], partition=partition, on_delivery=self.delivered)
        assert self.source.flush(WITHIN_S) == 0

        messages = self.consumer.consume(PARTITION_COUNT, WITHIN_S)
        assert [message.error() for message in messages] == [None] * PARTITION_COUNT

        self.sink.begin_transaction()
        for message in messages:
            self.sink.produce(self.output, message.value(), partition=message.partition(), on_delivery=self.delivered)
        offsets = self.consumer.position(self.consumer.assignment())
        self.sink.send_offsets_to_transaction(offsets, self.consumer.consumer_group_metadata(), WITHIN_S)
        self.sink.commit_transaction(WITHIN_S)
        self.latencies_s.append(time.monotonic() - began)

    def delivered(self, error, _):
        if error:
            self.errors.append(error)

    def stored(self):
        """Returns the committed values of the output, sorted."""
        with contextlib.closing(self.client.consumer(self.output)) as consumer:
            consumer.assign(self.client.partitions(self.output))
            partitions = kafka.read_to_end(consumer, PARTITION_COUNT)
        return sorted(message.value() for messages in partitions.values() for message in messages)

    def latency_ms(self, quantile):
        return round(1000 * sorted(self.latencies_s)[round(quantile * (len(self.latencies_s) - 1))])
