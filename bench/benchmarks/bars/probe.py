"""A light open loop over Kafka's protocol that keeps every latency, so that slices of a run can be pooled.

Arguments: topic, requests per second, records of 1 KiB in a request, `ack` or `receipt`, and the leader's address for
each partition. Prints an empty line when it is connected. Each line of the input starts or stops the load. After a
stop, prints pairs of the intended send (time.monotonic) and the seconds until the acknowledgement, or until the receipt
by a consumer.
"""

import collections
import gc
import json
import os
import select
import sys
import time

from harness import wire


class Partition:
    def __init__(self, topic, index, address, batch, has_consumer):
        self.topic, self.index, self.frame = topic, index, wire.produce_request(topic, batch, index)
        self.producer, self.consumer = wire.Client(address), has_consumer and wire.Client(address)
        self.intended, self.samples = collections.deque(), []
        self.handlers = {self.producer.socket: self.take_ack}
        if self.consumer:
            self.handlers[self.consumer.socket] = self.take_records
            self.offset = self.consumer.fetch(topic, index, 0)[1]
            self.ask()

    def send(self, due):
        self.producer.socket.sendall(self.frame)
        self.intended.append(due)

    def ask(self):
        self.consumer.socket.sendall(wire.fetch_request(self.topic, 4 << 20, self.index, self.offset, wait_ms=500))

    def take_ack(self, now):
        self.producer.expect_produced()
        if not self.consumer:
            self.complete(now)

    def take_records(self, _):
        error, _, records = self.consumer.fetched()
        now = time.monotonic()
        if error:
            raise wire.Refused(f"a fetch has error {error}")
        for _, self.offset, _ in wire.batches(records):
            self.complete(now)
        self.ask()

    def complete(self, now):
        due = self.intended.popleft()
        self.samples.append((due, now - due))


def load(partitions, rate):
    """Sends until the input has a line, and waits for the last responses."""
    handlers = {socket: handler for partition in partitions for socket, handler in partition.handlers.items()}
    started, sent, is_sending, watched = time.monotonic(), 0, True, [*handlers, sys.stdin]
    while is_sending or any(partition.intended for partition in partitions):
        due = started + sent / rate
        ready, _, _ = select.select(watched, [], [], max(0, due - time.monotonic()) if is_sending else 1)
        now = time.monotonic()
        if is_sending and now >= due:
            partitions[sent % len(partitions)].send(due)
            sent += 1
        for source in ready:
            if source is not sys.stdin:
                handlers[source](now)
            elif os.read(0, 1):
                is_sending, deadline = False, now + wire.WITHIN_MS / 1000
            else:
                sys.exit()
        if not is_sending and now > deadline:
            sys.exit("some records did not arrive")


def main(topic, rate, records, end, *leaders):
    # Neither a collection nor a late timer may count as the broker's latency.
    gc.disable()
    with open("/proc/self/timerslack_ns", "w") as slack:
        slack.write("1")
    batch = wire.batch(*(os.urandom(1024) for _ in range(int(records))), timestamp=int(1000 * time.time()))
    partitions = [Partition(topic, index, address, batch, end == "receipt") for index, address in enumerate(leaders)]
    print(flush=True)
    while os.read(0, 1):
        load(partitions, float(rate))
        print(json.dumps(sorted(sample for partition in partitions for sample in partition.samples)), flush=True)
        for partition in partitions:
            partition.samples.clear()


if __name__ == "__main__":
    main(*sys.argv[1:])
