"""The scenario `slow-links`: the nodes send to each other at 100 Mbit/s, and each of two leaders is offered twice that."""

import itertools
import threading
import time

import confluent_kafka

from harness import ledger, logins, wire
from harness.results import until
from programs.nemesis.history import Fault, History
from programs.nemesis.outcome import Outcome

TOPIC, PARTITIONS = "flood", 12
# The settings of the producer of each leader. One has many batches in flight, and the other one has large batches.
PRODUCERS = [{"linger.ms": 50}, {"linger.ms": 500, "batch.size": 8_000_000, "message.max.bytes": 8_000_000}]
MEGABITS = 100
LINK_BYTES_PER_S = MEGABITS * 125_000
VALUE_BYTES = 100_000
# Records in a row for one partition.
RUN_RECORDS = 80
# Bytes that a producer may have in flight or in its queue.
QUEUE_KIB = 32 << 10
SECONDS = 20
LAG_S_MAX = 2
CHECKS = {
    "saturated": "the links are the limit, and a leader acknowledges at least a quarter of their rate",
    "elections": "no replica set elects a leader",
    "lag": f"the consumer gets each record within {LAG_S_MAX} s of its acknowledgement",
    "failed": "no client gives up",
}


def play(cluster):
    with wire.Client(cluster.bootstrap) as client:
        client.create_topics([TOPIC], PARTITIONS, [("max.message.bytes", "16000000")], replicas=3)
    cluster.wait_until_whole()
    cluster.wait_for_preferred_leaders()
    terms, leaders, flood = terms_of(cluster), cluster.nodes[0].leaders(TOPIC), Flood(cluster.bootstrap)
    for node in cluster.nodes:
        node.interface.limit(MEGABITS)
    began = time.monotonic()
    flood.run([[index for index, leader in leaders.items() if leader == node.id] for node in cluster.nodes])
    ended, history = time.monotonic(), History()
    history.faults.append(
        Fault(
            f"{MEGABITS} Mbit/s to the other nodes",
            [node.id for node in cluster.nodes],
            kind="slow",
            began=began,
            held=began,
        )
    )
    elections = sum(term - terms.get(number, term) for number, term in terms_of(cluster).items())
    # A leader shares its link between two followers, and needs one of them.
    share = (
        len(flood.acked)
        * VALUE_BYTES
        / len(PRODUCERS)
        / (max(flood.acked.values(), default=ended) - began)
        / LINK_BYTES_PER_S
    )
    lag_s = max((flood.read.get(place, ended) - at for place, at in flood.acked.items()), default=0)
    for check, text in violations(share, elections, lag_s, flood.failures):
        history.note(check, text)
    outcome = Outcome.of(history, CHECKS, began, ended, acked=len(flood.acked))
    outcome.figures = [
        ["acknowledged, of a link's rate", "elections", "longest lag of the consumer"],
        [f"{share:.0%}", str(elections), f"{lag_s:.2f} s"],
    ]
    return outcome


def violations(share, elections, lag_s, failures):
    if not 0.25 <= share <= 1.05:
        yield "saturated", f"a leader acknowledges {share:.0%} of the rate of its link"
    if elections:
        yield "elections", f"the terms have grown by {elections}"
    if lag_s > LAG_S_MAX:
        yield "lag", f"a record was read {lag_s:.1f} s after its acknowledgement, or never"
    for text in failures:
        yield "failed", text


def terms_of(cluster):
    return {one["id"]: one["term"] for one in cluster.nodes[0].replica_sets()}


class Flood:
    """The producers, and one consumer. `acked` and `read` are (partition, number) -> time."""

    def __init__(self, bootstrap):
        self.settings = {"bootstrap.servers": bootstrap, "log_level": 0, **logins.librdkafka()}
        self.acked, self.read, self.failures = {}, {}, []
        self.ending = threading.Event()

    def run(self, led):
        """Floods the first nodes. `led` has the partitions that each node leads."""
        producers = [threading.Thread(target=self.produce, args=pair, daemon=True) for pair in zip(PRODUCERS, led)]
        consumer = threading.Thread(target=self.consume, daemon=True)
        for thread in [consumer, *producers]:
            thread.start()
        for thread in producers:
            thread.join()
        until(True, lambda: len(self.read) >= len(self.acked), 2 * LAG_S_MAX)
        self.ending.set()
        consumer.join()

    def produce(self, settings, partitions):
        producer = confluent_kafka.Producer(
            {**self.settings, **settings, "queue.buffering.max.kbytes": QUEUE_KIB, "enable.idempotence": True}
        )
        began = time.monotonic()
        for number in itertools.takewhile(lambda _: time.monotonic() < began + SECONDS, itertools.count()):
            producer.poll(0)
            time.sleep(max(0, began + number * VALUE_BYTES / (2 * LINK_BYTES_PER_S) - time.monotonic()))
            try:
                producer.produce(
                    TOPIC,
                    ledger.POOL[:VALUE_BYTES],
                    b"%d" % number,
                    partitions[number // RUN_RECORDS % len(partitions)],
                    on_delivery=self.delivered,
                )
            except BufferError:
                continue
        if left := producer.flush(SECONDS):
            self.failures.append(f"{left} records are not acknowledged after {SECONDS} s")

    def delivered(self, error, message):
        if error:
            self.failures.append(f"a record was refused: {error.name()}")
        else:
            self.acked[message.partition(), message.key()] = time.monotonic()

    def consume(self):
        consumer = confluent_kafka.Consumer(
            {**self.settings, "group.id": "never-joined", "enable.auto.commit": False, "auto.offset.reset": "error"}
        )
        consumer.assign([confluent_kafka.TopicPartition(TOPIC, index, 0) for index in range(PARTITIONS)])
        while not self.ending.is_set():
            for message in consumer.consume(100, 0.05):
                if message.error():
                    self.failures.append(f"the consumer gets {message.error().name()}")
                else:
                    self.read.setdefault((message.partition(), message.key()), time.monotonic())
        consumer.close()
